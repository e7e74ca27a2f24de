"""The table of commands: it expands the grammar of `commands.txt`, and says why the other commands are not drawn."""

import re
from functools import cache
from importlib import import_module
from pathlib import Path

from makoredis.commands.table import TABLE
from makoredis.data import blocks
from makoredis.data.rdb.payload import dump_libraries
from tests.swarm.contents import ABSOLUTE_MS, RELATIVE_MS
from tests.swarm.model import Model, name_of

TYPES = "string number bits list hash set zset geo stream hll json series vectors bloom cuckoo sketch top digest words"
TYPES += " array"
LENGTHS = (
    (0, 44),
    (63, 66),
    (200, 400),
    (1000, 1050),
    (1900, 2200),
    (4000, 9000),
    (65_000, 66_000),
    (270_000, 1_300_000),
)
"""Values end on both sides of the limits for packing, cold values, blocks, chunks, pieces and large values."""
COUNTS = ((4, 12), (30, 70), (126, 130), (254, 284), (510, 514), (1020, 1104))
"""Collections do the same for the limits of listpacks, chunks, packing and parts."""
COMMAND_BYTES_MAX = 1_400_000
STREAM_MS = 9_000_000_000_000
FILL_COUNT = 60
FILLS = {
    "lists": "RPUSH <list> <element>",
    "hashes": "HSET <hash> <member> <element>",
    "field-deadlines": "HSETEX <hash> PXAT <at-ms> FIELDS 1 <member> <element>",
    "sets": "SADD <set> <member> <element>",
    "sorted-sets": "ZADD <zset> <score> <member> <score> <element>",
    "streams": "XADD <stream> <new-id> f <element>",
    "arrays": "ARMSET <array> <position> <element>",
}
"""The sections whose values can change shards in steps are here, each with a line that makes a value grow."""
_BLANK = re.compile(r"<([a-z-]+)>")
SHAPES = {"long-values": 0.5, "large-collections": 0.35, "many-names": 0.5, "tags": 0.3, "wrong-types": 0.25}
SHAPES |= {"several-databases": 0.5, "odd-bytes": 0.2, "documented": 0.1}
"""These rows change the arguments of all commands. Each has its chance."""

SENT_BY_THE_RUN = [
    "SELECT",
    "MULTI",
    "EXEC",
    "DISCARD",
    "WATCH",
    "UNWATCH",
    "MAKO|ONCE",
    "MAKO|ATOMIC",
    "MAKO.ONCE",
    "MAKO.ATOMIC",
    "EVAL",
    "EVAL_RO",
    "EVALSHA",
    "EVALSHA_RO",
    "FCALL",
    "FCALL_RO",
    "SCRIPT|LOAD",
    "READONLY",
    "READWRITE",
    "WAIT",
    "SAVE",
    "BGSAVE",
    "BGREWRITEAOF",
    "MEMORY|PURGE",
    "CONFIG|SET",
    "CLIENT|KILL",
    "CLIENT|PAUSE",
    "INFO",
    "SUBSCRIBE",
    "PSUBSCRIBE",
    "HELLO",
    "CLIENT|TRACKING",
    "CLIENT|REPLY",
    "MAKO|DEFINITIONS",
    "MAKO|HEALTH",
    "MAKO|STATUS",
    "SYNC",
    "MIGRATE",
    "SHUTDOWN",
    "AUTH",
    "ACL|SETUSER",
]
"""Clients, actions and checks send these themselves."""
NOT_DRAWN = {
    "A verb of `actions` or `copies` sends it.": """
        MAKO|ADD MAKO|JOIN MAKO|RECOVER MAKO|REMOVE MAKO|REPLACE MAKO|TRANSFER MAKO|FINALIZE MAKO|SPREAD MAKO|DRAIN
        MAKO|UNDRAIN MAKO|PLAN MAKO|BALANCER MAKO|SET MAKO|UNSET MAKO|PROMOTE MAKO|ADDSHARD MAKO|REMOVESHARD MAKO|MOVE
        MAKO|DEFINE MAKO|CLEAR MAKO|SLOTS MAKO|VERIFY MAKO|SNAPSHOT MAKO|ARCHIVE MAKO|RESTORE MAKO|STANDBY MAKO|BACKUP
    """,
    "It reports on the server, and touches no data.": """
        *|HELP COMMAND COMMAND|* LATENCY|* SLOWLOG|* MEMORY|DOCTOR MEMORY|MALLOC-STATS MEMORY|STATS MODULE|LIST LOLWUT
        CONFIG|GET CONFIG|RESETSTAT LASTSAVE MONITOR ROLE TIME CLUSTER|* SENTINEL|* PUBSUB|* FUNCTION|STATS PFSELFTEST
        WAITAOF
    """,
    "It changes only the state of a connection.": """
        ASKING QUIT RESET CLIENT|CACHING CLIENT|GETNAME CLIENT|GETREDIR CLIENT|ID CLIENT|INFO CLIENT|LIST
        CLIENT|NO-EVICT CLIENT|NO-TOUCH CLIENT|SETINFO CLIENT|SETNAME CLIENT|TRACKINGINFO CLIENT|UNBLOCK
        CLIENT|UNPAUSE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE REPLCONF
    """,
    "The server refuses it.": "DEBUG FAILOVER PSYNC REPLICAOF SLAVEOF MODULE|*LOAD* SCRIPT|DEBUG",
    "It concerns one node's scripts, cursors or file.": "*|KILL SCRIPT|FLUSH FT.CURSOR FT.CONFIG CONFIG|REWRITE",
    "The model has no rights; tests/cluster/security has them.": """
        ACL|CAT ACL|DELUSER ACL|DRYRUN ACL|GENPASS ACL|GETUSER ACL|LIST ACL|LOAD ACL|LOG ACL|SAVE ACL|USERS ACL|WHOAMI
    """,
}


def read_sections(path):
    sections = {}
    for line in path.read_text().splitlines():
        if line.startswith("["):
            lines = sections[line.strip("[]")] = []
        elif line and not line.startswith("#"):
            lines.append(line)
    return sections


def types_in(lines):
    return [name for name in TYPES.split() if any(f"<{name}>" in line for line in lines)]


@cache
def names_in(line):
    """Returns the commands that a line can become."""
    first, second, *_ = (word.encode().split(b"|") for word in [*line.removeprefix("+ ").split(), ""])
    return sorted({name_of([name, word]) for name in first for word in second})


def is_definition(name):
    """Returns whether a command changes functions or indexes, which reach the other nodes with a delay."""
    return name.startswith("FUNCTION") or (TABLE[name].group == "search" and TABLE[name].is_write)


def _defines(line):
    return any(map(is_definition, names_in(line)))


def uses_all_keys(name):
    whole = ("FLUSHALL", "FLUSHDB", "SWAPDB", "KEYS", "SCAN", "DBSIZE", "RANDOMKEY", "MAKO|RANGE")
    return name in whole or name.startswith(("TS.MGET", "TS.MR", "TS.QUERY")) or TABLE[name].group == "search"


SECTIONS = read_sections(Path(__file__).with_suffix(".txt"))
TYPED = [name for name, lines in SECTIONS.items() if types_in(lines)]


class Commands:
    """Makes the commands of one client. For a while they have a *focus*: a few types and lines, with own weights."""

    def __init__(self, plan, client=0):
        self.plan, self.rng = plan, plan.rng(f"commands {client}")
        self.definitions = [
            line.removeprefix("+ ")
            for section in filter(plan.has, SECTIONS)
            for line in SECTIONS[section]
            if _defines(line)
            for _ in range(3 if line[0] == "+" else 1)
        ]
        self.creators = [line[2:] for name in TYPED if name in plan for line in SECTIONS[name] if line[0] == "+"]
        self.lengths = plan.rng("lengths").choices(LENGTHS, (2, 3, 2, 3, 5, 5, 2, 1), k=2)
        self.counts = plan.rng("counts").sample(COUNTS, 2)
        self.databases = (0, 1, plan.rng("shapes").choice((1, 2, 3))) if "several-databases" in plan else (0,)
        self.serial = 0
        # It loads Hypothesis, which gevent disturbs, so `make chaos` must not import it.
        self._documented = import_module("tests.swarm.documented") if "documented" in plan else None
        self.refocus()

    def refocus(self):
        plan, rng = self.plan, self.rng
        typed = rng.choices([name for name in TYPED if name in plan], k=rng.choice((1, 1, 2)))
        others = [name for name in SECTIONS if name in plan and name not in TYPED and rng.random() < 0.6]
        self.weights, self._tastes = {}, {}
        for section in dict.fromkeys([*typed, *others]):
            self._draw_lines(section)
        self.types = types_in([line for name in typed for line in SECTIONS[name] if line[0] == "+"])
        self.long_share, self.integer_share = rng.choice((0, 0.1, 0.5, 1)), rng.choice((0, 0.5, 1))
        self.name_count = rng.choice((2, 15, 60, 300) if "many-names" in plan else (1, 2, 4))
        self.spread = rng.choice((2, 6, 6))
        """It is the number of members, and the scale of times and ids."""

    def focus_on_one_collection(self, family):
        """Has all commands use one key, and mostly add to it. Returns commands that fill it with some elements."""
        rng = self.rng
        section = rng.choice([name for name in FILLS if name in self.plan] or [*FILLS])
        self.weights, self.types, self.name_count = {}, types_in(SECTIONS[section][:1]), 1
        self._draw_lines(section)
        self.long_share, self.spread = 0, FILL_COUNT
        return [self.expand(FILLS[section], family) for _ in range(FILL_COUNT)]

    def focus_on_few_keys(self, section):
        """Has all commands use three keys of each type. Returns the lines that create them, and those of a section."""
        self.refocus()
        self.name_count, self.spread, self.long_share = 3, self.rng.choice((2, 6)), self.long_share / 10
        typed = section if section in TYPED else self.rng.choice([*filter(self.plan.has, TYPED)])
        creators = [line[2:] for line in SECTIONS[typed] if line[0] == "+" and not _defines(line)]
        self.types = types_in(creators)
        return creators, [line.removeprefix("+ ") for line in SECTIONS[section] if not _defines(line)]

    def _draw_lines(self, section):
        rng, lines = self.rng, [line for line in SECTIONS[section] if not _defines(line)]
        share = rng.choice((0.1, 0.3, 1))
        chosen = [line for line in lines if line[0] == "+" or rng.random() < share]
        for line in chosen or rng.sample(lines, min(1, len(lines))):
            weight = rng.choice((1, 1, 4)) * (2 if line[0] == "+" else 4 / max(1, len(chosen)))
            weight *= 0.06 if uses_all_keys(names_in(line)[0]) else 1 if section in TYPED else 0.3
            self.weights[line.removeprefix("+ ")] = weight

    def _choose(self, token):
        choices = token.removesuffix("...").split("|")
        if len(choices) > 1 and token not in self._tastes:
            self._tastes[token] = [self.rng.choice((1, 1, 1, 10)) for _ in choices]
        return self.rng.choices(choices, self._tastes[token])[0] if len(choices) > 1 else choices[0]

    def draw(self, family):
        if self._documented and self.rng.random() < 0.4:
            return self._documented.draw_documented(self.rng, b"%d:" % family)
        return self.expand(self.rng.choices(list(self.weights), list(self.weights.values()))[0], family)

    def expand(self, line, family):
        """Returns a command of one line of the grammar, on the keys of one family."""
        self._family, self._type, self._bytes = family, self.rng.choice(self.types), 0
        words = []
        for token in line.split():
            self._repeats = self._count() if token.endswith("...") else 1
            for _ in range(self._repeats):
                choice = self._choose(token).split(",")
                words += [_BLANK.sub(self._fill, word) if "<" in word else word for word in choice if word]
        return [word.encode("latin-1") for word in words if word != "<none>"]

    def writes_to(self, key):
        """Returns one command for each way of this plan to create a value, all on one key."""
        lines = [line for line in self.creators if line.split()[1].startswith("<")]
        return [[words[0], key, *words[2:]] for words in (self.expand(line, 1) for line in lines)]

    def _fill(self, match):
        name = self._type if match[1] == "key" else match[1]
        found = self._key(name) if name in TYPES.split() else getattr(self, f"_{name.replace('-', '_')}")()
        return found.decode("latin-1") if isinstance(found, bytes) else str(found)

    def _prefix(self):
        return f"{self._family}:" + (f"{{{self._family}}}" if "tags" in self.plan and self._family % 3 else "")

    def _key(self, kind):
        if "wrong-types" in self.plan and self.rng.random() < 0.2:
            kind = self.rng.choice(self.types)
        number = self.rng.randrange(self.rng.choice((self.name_count, min(self.name_count, 5))))
        return f"{self._prefix()}{kind}{number}{self._oddity(number)}"

    def _oddity(self, number):
        return "\xff\r\n '{" if "odd-bytes" in self.plan and number % 3 == 0 else ""

    def _count(self):
        is_large = "large-collections" in self.plan and self.rng.random() < 0.08
        return self.rng.randint(*self.rng.choice(self.counts)) if is_large else self.rng.choice((1, 1, 2, 3))

    def _length(self):
        length = self.rng.randint(*self.rng.choice(self.lengths))
        is_long = "long-values" in self.plan and self.rng.random() < min(self.long_share, 4000 / (1 + length))
        if not is_long or self._bytes + length > COMMAND_BYTES_MAX / (50 if self._repeats > 3 else 1):
            return 6
        self._bytes += length
        return length

    def _value(self):
        self.serial += 1
        length = self._length()
        return (f"{self.serial}v" * length)[:length]

    def _element(self):
        return self._value().ljust(40, "e")

    def _member(self):
        number = self.rng.randrange(self.spread if self._repeats < 4 else 8 * self._repeats)
        if self.rng.random() < self.integer_share:
            return number
        length = self._length() if self.rng.random() < 0.2 else 0
        return f"m{number}{self._oddity(number)}".ljust(length * (length > 6), "m")

    def _index(self):
        return self.rng.choice((0, -1, self._count(), -self._count()))

    def _position(self):
        """Most indexes of an array are near its start, and others at the edge of a slice or far away."""
        return self.rng.choice((0, 0, 0, 4094, 1 << 40, 1 << 52)) + self.rng.randrange(self.spread * self._repeats)

    def _offset(self):
        return self.rng.randint(0, 2 * self._length())

    def _score(self):
        return self.rng.choice((self.rng.randint(-3, 9), self.rng.randint(-999, 999) / 4, "inf", 1))

    def _degrees(self):
        return self.rng.randint(1, 20_000) / 1000

    def _db(self):
        return self.rng.choice(self.databases)

    def _time(self):
        return self.rng.randint(1, self.spread**2 * 3 * self._repeats)

    def _ms(self):
        return RELATIVE_MS * self.rng.randint(1, 99)

    def _s(self):
        return self._ms() // 1000

    def _at_ms(self):
        return ABSOLUTE_MS + self.rng.randrange(10**9)

    def _at_s(self):
        return self._at_ms() // 1000

    def _new_id(self):
        return f"{STREAM_MS}-*"

    def _id(self):
        return f"{STREAM_MS}-{self.rng.randrange((self.spread + 2) * self._repeats)}"

    def _second_hll(self):
        """A lone key may cache its count or not, which string commands could show."""
        return self._key("hll") if "wrong-types" in self.plan or self.rng.random() < 0.5 else "<none>"

    def _scalar(self):
        return self.rng.choice(("1", "2.5", "null", "true", '"\\u00e9"', f'"{self._value()}"'))

    def _document(self):
        if self._choose("array|object|object") == "array":
            return f"[{self._scalar()}]"
        return f'{{"s":"{self._value()}","n":2,"b":true,"a":[1,{self._scalar()}],"o":{{"n":0.5,"a":[],"a.b\'":1}}}}'

    def _payload(self):
        family, lines = self._family, [line for line in self.creators if f"<{self._type}>" in line]
        words = self.expand(lines[0].replace(f"<{self._type}>", "k"), family)
        return _last_reply(words, [b"SETNX", b"k", b"v"], [b"DUMP", b"k"])

    def _block(self):
        return blocks.block_of([b""], [self._value().encode()], [self.rng.choice((0, self._at_ms()))]).encode()

    def _bloom_head(self):
        return _last_reply(b"BF.ADD k a".split(), b"BF.SCANDUMP k 0".split())[1]

    def _cuckoo_head(self):
        return _last_reply(b"CF.ADD k a".split(), b"CF.SCANDUMP k 0".split())[1]

    def _library(self):
        name = self.rng.choice(("l1", "l2"))
        return f"#!lua name={name}\nredis.register_function('{name}', function() return '{self._value()}' end)"

    def _libraries(self):
        return dump_libraries([self._library().encode()])


def _last_reply(*commands):
    return Model(ABSOLUTE_MS * 2 // 3, has_scripts=False).run(0, commands)[-1]
