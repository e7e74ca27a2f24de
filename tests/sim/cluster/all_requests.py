"""Random requests of all commands on keys, made up from what COMMAND DOCS says, for keys that nobody else uses."""

from collections.abc import Callable
from random import Random
from typing import Any

from makoredis.commands.table import TABLE, documents
from tests.compat.test_random_documented import ODD_WORDS, START, WORDS, Maker
from tests.sim.cluster.own_requests import CLOCKS_DIFFER_MS, FAR_AWAY, OwnRequests, Words

_GROUPS = {"generic", "string", "list", "hash", "set", "sorted_set", "stream", "bitmap", "hyperloglog", "geo"}
_LEFT_OUT = {
    "RANDOMKEY", "SPOP", "SRANDMEMBER", "HRANDFIELD", "ZRANDMEMBER", "KEYS", "SCAN", "SSCAN", "HSCAN", "ZSCAN",
    "EXPIRE", "PEXPIRE", "SETEX", "PSETEX", "TTL", "PTTL", "OBJECT|IDLETIME", "OBJECT|FREQ",
    "MIGRATE", "RESTORE", "WAIT", "WAITAOF", "PFSELFTEST", "PFDEBUG", "DUMP", "OBJECT|ENCODING",
}  # fmt: skip
"""What they are answered depends on chance, on the time, on others' keys, or on other servers. Of a sorted set that was
large for a moment of a transaction, the shards' leaders hear only what it is in the end."""
_LEFT_OUT_WORDS = {b"EX", b"PX", b"BLOCK", b"IDLE", b"TIME", b"4294967296", b"4294967295", b"9223372036854775807"}
"""Options that depend on the time, and positions that make values of half a gigabyte."""
_KEYS = b"""
s1 n1 n2 l1 l2 h1 h2 e1 e2 e3 z1 z2 x1 x2 g1 p1 p2 t1 t2 t3 b1 b2 c1 c2 m1 m2 m3 k1 k2 d1 d2 d3 none none2
""".split()
_NEWEST = b"""
HSETEX h1|h2 FNX|FXX| KEEPTTL| FIELDS 2 f1 a f2|g b
HSETEX h1|h2 PXAT %b FIELDS 1 f1|f3 c
HGETEX h1|h2 PERSIST| FIELDS 2 f1|g f2
HGETDEL h1|h2 FIELDS 2 f1|g f3
HPEXPIREAT h1|h2 %b FIELDS 1 f1|f2
HPERSIST|HPEXPIRETIME h1|h2 FIELDS 2 f1|f2 g
XDELEX x1|x2 KEEPREF|DELREF|ACKED| IDS 2 1-1|5-0 2-0
XACKDEL x1|x2 G KEEPREF|DELREF|ACKED| IDS 2 1-1 2-0|3-5
MSETEX 2 s1|l1 a n1|none 5 NX|XX| KEEPTTL|
SET s1|n1 a|5 IFEQ|IFNE a|hello GET|
DELEX s1|n1|none IFEQ|IFNE a|hello
DELIFEQ s1|n1 a|hello
DIGEST s1|n1
BITOP DIFF|DIFF1|ANDOR|ONE none s1|n1 n1|s1
TS.CREATE t1|t2|t3 DUPLICATE_POLICY last|max
TS.ADD t1|t2 1|5|12|25|31|48 1|2.5|-3 ON_DUPLICATE last|sum
TS.MADD t1 3|17|26 1|4 t2 5|40|70 2
TS.INCRBY t1|t2 2 TIMESTAMP 50|60
TS.DEL t1|t2 1|12 20|40
TS.CREATERULE t1 t2|t3 AGGREGATION sum|avg|twa|last 10
TS.DELETERULE t1 t2|t3
TS.RANGE|TS.REVRANGE t1|t2|t3 - + LATEST|
TS.RANGE t1|t2 0 50 AGGREGATION avg|min 10 EMPTY|
TS.GET t1|t2|t3 LATEST|
TS.NRANGE|TS.NREVRANGE 2 t1|t2 t3|t1 - + LATEST|
TS.INFO t1|t2|t3
RENAME|COPY|RENAMENX t1|t2|t3 t1|t2|t3
DEL t1|t2|t3
BF.RESERVE b1|b2 0.1 5 EXPANSION 1|2
BF.INSERT b1|b2 CAPACITY 3|20 NONSCALING| ITEMS a b|c d|e
BF.MADD|BF.MEXISTS b1|b2 a|b|c d|e f
BF.DEBUG|BF.INFO|BF.CARD b1|b2
CF.INSERT|CF.INSERTNX c1|c2 CAPACITY 4|16 ITEMS a|b c|d e|f
CF.DEL|CF.COUNT c1|c2 a|b|c
CF.COMPACT|CF.DEBUG c1|c2
CMS.INITBYDIM m1|m2|m3 5 2
CMS.INCRBY m1|m2 a|b 1|2 c 3
CMS.MERGE m3|m1 2 m1 m2 WEIGHTS 1|2 1
CMS.QUERY m1|m2|m3 a b c
TOPK.RESERVE k1|k2 2 3 2 1
TOPK.ADD k1|k2 a|b|c c|d
TOPK.LIST k1|k2 WITHCOUNT
TDIGEST.CREATE d1|d2|d3 COMPRESSION 1|100
TDIGEST.ADD d1|d2 1|2|3.5 4|5 6
TDIGEST.MERGE d3|d1 2 d1 d2 OVERRIDE
TDIGEST.QUANTILE|TDIGEST.CDF|TDIGEST.RANK d1|d2|d3 0 0.5 1
COPY b1|c1|m1|k1|d1 b2|c2|m2|k2|d2 REPLACE|
DEL b1|c1|m1|k1|d1
""" % (FAR_AWAY, FAR_AWAY)
"""Commands and options that are newer than the server whose documentation COMMAND DOCS has. `|` is a choice."""
_RUN_ALL = b"""
local answers, at = {}, 1
while ARGV[at] do
  local count = tonumber(ARGV[at])
  answers[#answers + 1] = redis.pcall(unpack(ARGV, at + 1, at + count))
  at = at + count + 1
end
return answers
"""
"""Runs requests, each behind the number of its words."""
_END_FIELD = b"redis.call('HPEXPIREAT', KEYS[1], ARGV[1], 'FIELDS', 1, 'f') return 1"
"""The command's own reply would say whether the field is gone already."""
_LIBRARY = b"""#!lua name=l%b
redis.register_function('f%b', function(keys, args) return {%d, redis.pcall(unpack(args))} end)
"""


def _shows_times(words: Words) -> bool:
    """Whether the reply says when a stream's consumers were seen, or their entries delivered."""
    if words[0] == b"XINFO":
        return not {b"FULL", b"CONSUMERS"}.isdisjoint(word.upper() for word in words)
    return words[0] == b"XPENDING" and len(words) > 3


def _encoded(documented: Any) -> Any:
    """As a server answers, which is what `Maker` reads."""
    if isinstance(documented, dict):
        return {name: _encoded(value) for name, value in documented.items()}
    if isinstance(documented, list):
        return [_encoded(value) for value in documented]
    return documented.encode() if isinstance(documented, str) else documented


_CONTAINERS = {name.partition("|")[0] for name in TABLE if "|" in name}
_COMMANDS = [
    (name, TABLE[name].group.replace("_", "-"), _encoded(documents()[name].get("arguments", [])))
    for name in sorted(TABLE.keys() & documents().keys() - _CONTAINERS - _LEFT_OUT)
    if TABLE[name].group in _GROUPS and not name.endswith("|HELP")
]
_READS = [each for each in _COMMANDS if "readonly" in TABLE[each[0]].flags]


class AllRequests(OwnRequests):
    """What a client asks for that knows every command, beside what the others ask for."""

    def __init__(self, name: bytes, rng: Random, now_ms: Callable[[], int]) -> None:
        super().__init__(name, rng, now_ms)
        self.maker, self.reader = Maker(rng, _COMMANDS), Maker(rng, _READS)
        # No patterns: the order in which KEYS names several keys depends on where slots are.
        words = [word.encode("latin-1") for word in (*WORDS.split(), *ODD_WORDS) if not set(word) & set("*?[")]
        self.keys += [self._own(word) for word in (*_KEYS, *words)]
        self.reads = (*self.reads, *[self._read] * 6)
        self.writes = (*self.writes, *[self._any] * 14)
        self.across = (*self.across, *[self._any] * 6, *[self._run] * 3)
        self.has_begun = False
        self.ends = [0] * 6
        """By key that has a deadline: when it is gone, whatever clock is asked."""

    def some(self) -> list[Words]:
        """At first, something to begin with."""
        if self.has_begun:
            return super().some()
        self.has_begun = True
        return [self._with_own_keys(line.encode().split()) for line in START]

    def _own(self, word: bytes) -> bytes:
        return b"%b:%b" % (word, self.name)

    def _with_own_keys(self, words: Words) -> Words:
        name, of_container = words[0].decode(), b"|".join(words[:2]).decode("latin-1")
        for at, _ in TABLE[of_container if of_container in TABLE else name].key_positions(words):
            words[at] = self._own(words[at])
        return words

    def _make(self, maker: Maker) -> Words:
        while True:
            words = maker.request()
            if _LEFT_OUT_WORDS & {word.upper() for word in words} or _shows_times(words):
                continue
            if words[0] == b"XADD":
                words = [b"99999999999999-*" if word == b"*" else word for word in words]
            elif words[0] == b"PFCOUNT" and len(words) == 2:
                words.append(words[1])  # a single key is to keep the estimate, which not every node does
            return self._with_own_keys(words)

    def _any(self) -> Words:
        if self.rng.random() < 0.15:
            line = self.rng.choice(_NEWEST.strip().splitlines())
            words = [self.rng.choice(choices.split(b"|")) for choices in line.split()]
            return self._with_own_keys([word for word in words if word])
        return self._make(self.maker)

    def _read(self) -> Words:
        return self._make(self.reader)

    def _run(self) -> Words:
        """A script that names its keys or not."""
        some = [self._any() for _ in range(self.rng.choice((1, 1, 3, 8)))]
        named = self.rng.sample([self._own(key) for key in _KEYS], self.rng.choice((0, 0, 1, 3)))
        words = [word for each in some for word in (b"%d" % len(each), *each)]
        return [b"EVAL", _RUN_ALL, b"%d" % len(named), *named, *words]

    def _expire(self) -> list[Words]:
        """What is done to a key, of any type, that is past its deadline, or whose field is. Nobody looks before."""
        number = self.rng.randrange(len(self.ends))
        key, target = b"gone%d:%b" % (number, self.name), self._key(b"s")
        if self.now_ms() < self.ends[number]:
            return []
        deadline = self.now_ms() + self.rng.randint(1, 100)
        self.ends[number] = deadline + CLOCKS_DIFFER_MS
        looks: list[list[Words]] = [
            [[b"EXISTS", key], [b"TYPE", key]],
            [[b"HGETALL", key], [b"HSETNX", key, b"f", b"w"], [b"HGET", key, b"f"]],
            [[b"HINCRBY", key, b"f", b"1"]],
            [[b"HDEL", key, b"f"]],
            [[b"RENAME", key, target]],
            [[b"COPY", key, target, b"REPLACE"]],
            [[b"MSETNX", key, b"1", target, b"2"]],
            [[b"SUNIONSTORE", target, key]],
            [[b"LPUSHX", key, b"1"], [b"RPUSH", key, b"1"]],
            [[b"INCR", key], [b"PERSIST", key]],
            [[b"DEL", key, target]],
            [[b"PERSIST", key], [b"PEXPIREAT", key, FAR_AWAY]],
            [[b"MULTI"], [b"EXISTS", key], [b"APPEND", key, b"1"], [b"EXEC"]],
            [[b"EVAL", b"return {redis.call('EXISTS', ARGV[1]), redis.call('SET', ARGV[1], 1, 'NX')}", b"0", key]],
            [[b"SADD", key, b"1"], [b"SINTERCARD", b"2", key, key]],
            [[b"SORT", target, b"BY", b"nosort", b"STORE", key]],
            [[b"SET", key, b"1", b"XX"], [b"GETDEL", key]],
            [[b"ZADD", key, b"1", b"a"], [b"ZUNIONSTORE", target, b"2", key, key]],
        ]
        makes: list[Words] = [
            [b"SET", key, b"v"],
            [b"RPUSH", key, b"a", b"b"],
            [b"SADD", key, b"a", b"1"],
            [b"ZADD", key, b"1", b"a"],
            [b"XADD", key, b"1-1", b"f", b"v"],
            [b"HSET", key, b"f", b"v"],
        ]
        at = b"%d" % deadline
        if self.rng.random() < 0.3:
            end = [[b"HSET", key, b"f", b"v", b"g", b"v"], [b"EVAL", _END_FIELD, b"1", key, at]]
        else:
            end = [self.rng.choice(makes), [b"PEXPIREAT", key, at]]
        return [*self.rng.choice(looks), [b"DEL", key], *end]

    def _wait(self) -> list[Words]:
        """For keys of any type that another client is to fill."""
        self.waits += 1
        name = b"%b:%d" % (self.name, self.waits)
        fed, scored, stream, target = b"w:" + name, b"v:" + name, b"u:" + name, self._key(b"l")
        empty = [b"nothing:%b:%d" % (self.name, at) for at in range(self.rng.choice((0, 0, 1, 3)))]
        keys = self.rng.sample([*empty, fed], len(empty) + 1)
        count = b"%d" % len(keys)
        scored_keys = [scored if key == fed else key for key in keys]
        end = self.rng.choice((b"LEFT", b"RIGHT"))
        choices: list[list[Words]] = [
            [[self.rng.choice((b"BLPOP", b"BRPOP")), *keys, b"0"]],
            [[b"BLMOVE", fed, target, end, b"RIGHT", b"0"]],
            [[b"BRPOPLPUSH", fed, target, b"0"]],
            [[b"BLMPOP", b"0", count, *keys, end, b"COUNT", b"2"]],
            [[self.rng.choice((b"BZPOPMIN", b"BZPOPMAX")), *scored_keys, b"0"]],
            [[b"BZMPOP", b"0", count, *scored_keys, b"MAX"]],
            [[b"XREAD", b"BLOCK", b"0", b"STREAMS", *empty, stream, *[b"0"] * len(empty), b"0"]],
            [
                [b"XGROUP", b"CREATE", stream, b"g", b"0", b"MKSTREAM"],
                [b"XREADGROUP", b"GROUP", b"g", b"c", b"BLOCK", b"0", b"STREAMS", stream, b">"],
            ],
            [[self.rng.choice((b"BLPOP", b"BZPOPMIN")), *(empty or [b"nothing:" + self.name]), b"0.02"]],
        ]
        return self.rng.choice(choices)

    def _session(self) -> list[Words]:
        """Functions of its own, too."""
        if self.rng.random() < 0.85:
            found = self._expire() if self.rng.random() < 0.4 else super()._session()
            return [*found, [b"READWRITE"]] if found[:1] == [[b"READONLY"]] else found
        self.waits += 1
        name = self.name.replace(b".", b"_")
        library = _LIBRARY % (name, name, self.waits)
        return [[b"FUNCTION", b"LOAD", b"REPLACE", library], [b"FCALL", b"f" + name, b"0", *self._any()]]
