"""Random commands on every type, with awkward names and empty values: the feed's replay ends equal to the source.

DIFFERENTIAL_EXAMPLES changes the number of sequences.
"""

import os
import re
from random import Random
from unittest.mock import Mock

import pytest

from makoredis.base.errors import ClientError
from makoredis.base.levels import LEVEL_MAX
from makoredis.commands.lua.engine import ScriptEngine
from makoredis.copying.feed.translation import commands_of, in_databases, steps_of
from makoredis.copying.from_redis.verify import _content
from makoredis.copying.loader.requests import field_deadlines
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import MoveValue
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.payload import dump
from makoredis.data.values import Stream
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.lookup.routes import Routes
from resp.replies import Error

SEQUENCES = int(os.environ.get("DIFFERENTIAL_EXAMPLES", "25"))
STEPS = 60
ROUTES = Routes()
NAMES = ["", "a", "b", "\xff\0", "a b", '"', "'", "$", "*", "0", "-1", "NX", "LABELS", "ITEMS", "PAYLOAD", "x" * 70]
MEMBERS = ["", "a", "b", '\\"', "'", "\\\\", "\\n", "\\u0000", "\\u00e9", "\\ud83d\\ude00", "a.b", "*", "0", "$", "]"]
CHOICES = {
    "key": ["k", "k", "k", "", "\xff LABELS"],
    "name": NAMES,
    "few": NAMES[:4],
    "n": "0 1 1 2 3 7",
    "size": "1 2 3 8",
    "index": "0 0 1 2 -1 -2 9",
    "real": "0 -0 1 -1 0.1 2.5 1e-320 1e30 1.7e308 inf -inf",
    "side": "LEFT RIGHT",
    "ms": "1 30 200 100000",
    "db": "0 0 1",
    "id": "0 0-1 1 1 2 2 3 3-1 9 $ *",
    "policy": "KEEPREF DELREF ACKED",
    "member": [f'"{each}"' for each in MEMBERS],
    "json": '[] {} [1] [[]] [[1],[]] null "" "a" 0 -0.0 1.0 1e300 18446744073709551615 true {<member>:<json>} '
    "{<member>:null} [<json>,<json>] {<member>:<json>,<member>:<json>} [<json>]",
    "path": "$ $ $ . $.* $..* $[*] $[<index>] $[0,1] $[1:] $[<member>] $[<member>] $.*.* $.a $..a $[<member>][<index>]",
    "time": "0 1 5 9 10 11 19 20 25 40 100",
    "sample": "0 -0 1 1 1.5 2 -3 1e308 nan",
    "duplicates": "BLOCK FIRST LAST MIN MAX SUM",
    "aggregation": "sum avg twa min last count std.p",
}
ON_ANY_KEY = """DEL <key> | RENAME <key> <key> | COPY <key> <key> [REPLACE] [DB <db>] | MOVE <key> <db>
| PEXPIRE <key> <ms> | PERSIST <key> | SWAPDB 0 1 | FLUSHDB | RESTORE <key> 0 <payload> REPLACE"""
SERIES = """[RETENTION <time>] [DUPLICATE_POLICY <duplicates>] [IGNORE <n> <n>] [ENCODING UNCOMPRESSED]
[LABELS <name> <name>]"""
FAMILIES = {
    "string": """SET <key> <name> [KEEPTTL] | SET <key> <n> PX <ms> | APPEND <key> <name> | SETRANGE <key> <n> <name>
    | INCRBYFLOAT <key> <real> | INCR <key> | GETDEL <key> | GETEX <key> PX <ms> | SETBIT <key> <time> 0
    | BITFIELD <key> INCRBY u8 <n> <n> | BITOP XOR <key> <key> <key> | MSET <key> <name> <key> <name>
    | PFADD <key> [<name> <name>] | PFCOUNT <key> | PFMERGE <key> <key>""",
    "list": """RPUSH <key> <few> <few> | LPUSH <key> <name> <few> | LPOP <key> [<n>] | RPOP <key> [<n>]
    | LINSERT <key> AFTER <few> <name> | LINSERT <key> BEFORE <few> <few> | LREM <key> <index> <few>
    | LSET <key> <index> <name> | LTRIM <key> <index> <index> | LMOVE <key> <key> <side> <side>
    | LMPOP 2 <key> <key> <side> COUNT <size> | SORT <key> ALPHA STORE <key>""",
    "hash": """HSET <key> <few> <name> <name> <n> | HDEL <key> <few> <few> | HINCRBY <key> <few> 1
    | HINCRBYFLOAT <key> <few> <real> | HPEXPIRE <key> <ms> FIELDS 2 <few> <few> | HPERSIST <key> FIELDS 1 <few>
    | HSETEX <key> KEEPTTL FIELDS 2 <few> <n> <few> <n> | HSETEX <key> PX <ms> FIELDS 1 <few> <n>
    | HGETEX <key> PX <ms> FIELDS 1 <few> | HGETDEL <key> FIELDS 1 <few> | HSETNX <key> <few> <name>""",
    "set": """SADD <key> <name> <n> | SREM <key> <name> <n> | SPOP <key> [<n>] | SMOVE <key> <key> <few>
    | SUNIONSTORE <key> <key> <key> | SDIFFSTORE <key> <key> <key>""",
    "sorted set": """ZADD <key> [GT] <real> <name> <real> <few> | ZINCRBY <key> <real> <few> | ZREM <key> <few>
    | ZPOPMIN <key> [<n>] | ZPOPMAX <key> [<n>] | ZREMRANGEBYRANK <key> <index> <index> | ZREMRANGEBYLEX <key> - (b
    | ZREMRANGEBYSCORE <key> <real> <real> | ZUNIONSTORE <key> 2 <key> <key> WEIGHTS <real> 1
    | ZRANGESTORE <key> <key> <index> <index> | GEOADD <key> 1.5 <n> <name>""",
    "stream": """XADD <key> [MAXLEN <n>] <id> <name> <name> | XADD <key> <n>-* <few> <few> | XADD <key> <n>-* a b
    | XDEL <key> <id> | XTRIM <key> MAXLEN [~] <n> [<policy>] | XTRIM <key> MINID <id> [<policy>]
    | XGROUP CREATE <key> <few> <id> [MKSTREAM] [ENTRIESREAD <n>] | XGROUP CREATE <key> g 0 MKSTREAM
    | XGROUP SETID <key> g <id> [ENTRIESREAD <n>] | XGROUP DESTROY <key> <few> | XGROUP DELCONSUMER <key> g <few>
    | XGROUP CREATECONSUMER <key> g <few> | XREADGROUP GROUP g <few> [COUNT 1] [NOACK] STREAMS <key> >
    | XREADGROUP GROUP g <few> STREAMS <key> > | XREADGROUP GROUP g <few> STREAMS <key> 0 | XACK <key> g <id>
    | XCLAIM <key> g <few> 0 <id> [FORCE] [JUSTID] [LASTID <id>] | XAUTOCLAIM <key> g <few> 0 0 [COUNT 1]
    | XSETID <key> <id> [ENTRIESADDED <n>] [MAXDELETEDID <id>] | XDELEX <key> <policy> IDS 1 <id>
    | XACKDEL <key> g <policy> IDS 1 <id>""",
    "json": """JSON.SET <key> $ <json> | JSON.SET <key> <path> <json> | JSON.DEL <key> <path> | JSON.CLEAR <key> <path>
    | JSON.MERGE <key> <path> <json> | JSON.ARRAPPEND <key> <path> <json> | JSON.ARRPOP <key> [<path> <index>]
    | JSON.ARRINSERT <key> <path> <index> <json> | JSON.ARRTRIM <key> <path> <index> <index> | JSON.TOGGLE <key> <path>
    | JSON.STRAPPEND <key> <path> <member> | JSON.NUMMULTBY <key> <path> <real>
    | JSON.MSET <key> <path> <json> <key> <path> <json>""",
    "bloom filter": """BF.RESERVE <key> 0.1 <size> [NONSCALING] | BF.ADD <key> <name> | BF.MADD <key> <name> <few> <few>
    | BF.INSERT <key> CAPACITY <size> [EXPANSION <n>] ITEMS <name> <name> <name>""",
    "cuckoo filter": """CF.RESERVE <key> 4 [BUCKETSIZE 1] [MAXITERATIONS 2] [EXPANSION <n>] | CF.ADD <key> <name>
    | CF.INSERTNX <key> CAPACITY 4 ITEMS <name> <name> | CF.INSERT <key> CAPACITY 4 ITEMS <name> <few> <few>
    | CF.DEL <key> <few> | CF.COMPACT <key>""",
    "sketch": """CMS.INITBYDIM <key> 3 2 | CMS.INCRBY <key> <name> <n> <few> 4294967295 | CMS.INCRBY <key> <name> <n>
    | CMS.MERGE <key> 1 <key> WEIGHTS <n> | TOPK.RESERVE <key> <size> [2 2 0.9] | TOPK.ADD <key> <name> <few>
    | TOPK.INCRBY <key> <name> <n>""",
    "t-digest": """TDIGEST.CREATE <key> [COMPRESSION <size>] | TDIGEST.ADD <key> <real> <real> <n> <n> <time> <time>
    | TDIGEST.MERGE <key> 1 <key> [OVERRIDE] | TDIGEST.RESET <key> | TDIGEST.QUANTILE <key> 0.5""",
    "time series": f"""TS.CREATE <key> {SERIES} | TS.ALTER <key> {SERIES} | TS.ADD <key> <time> <sample> {SERIES}
    | TS.ADD <key> <time> <sample> [ON_DUPLICATE <duplicates>] | TS.MADD <key> <time> <sample> <key> <time> <sample>
    | TS.INCRBY <key> <sample> TIMESTAMP <time> | TS.DEL <key> <time> <time> | TS.DELETERULE <key> <key>
    | TS.CREATERULE <key> <key> AGGREGATION <aggregation> 10 [<n>] | TS.CREATERULE k <key> AGGREGATION sum 10""",
    "vector set": """VADD <key> [REDUCE 1] VALUES 2 <real> <n> <few> [NOQUANT] [SETATTR <json>] | VREM <key> <few>
    | VADD <key> VALUES 2 <n> <n> <name> | VSETATTR <key> <few> <name>""",
    "suggestions": """FT.SUGADD <key> <name> <real> [INCR] [PAYLOAD <name>] | FT.SUGADD <key> a <index> INCR
    | FT.SUGDEL <key> <few>""",
    "definitions": """FUNCTION LOAD [REPLACE] <library> | FUNCTION DELETE l<n> | FUNCTION FLUSH
    | FUNCTION RESTORE <libraries> [REPLACE] | FUNCTION RESTORE <libraries> FLUSH | FT.CREATE <few> SCHEMA <name> TEXT
    | FT.ALTER <few> SCHEMA ADD <name> TAG | FT.DROPINDEX <few> | FT.ALIASUPDATE <name> <few> | FT.DICTADD <few> <name>
    | FT.DICTDEL <few> <name> | FT.SYNUPDATE <few> <name> <name>""",
}


class Side:
    def __init__(self, **config):
        self.space = Keyspace(2, DataConfig(stream_node_max_entries=2, **config))
        self.space.scripting = ScriptEngine(None, ROUTES.by_name)

    def run(self, commands, now_ms):
        """One transaction. Returns its effects and its errors."""
        access, errors = Access(self.space, Random(now_ms), now_ms=now_ms), []
        for words in commands:
            try:
                if words[0] == b"SELECT":
                    access.select(int(words[1]))
                elif isinstance(reply := ROUTES.find(words).run(access, list(words)), Error):
                    errors.append((words, reply.text))
            except ClientError as error:
                errors.append((words, error.text))
        return access.effects, errors

    def replay(self, commands):
        """Much later, as a standby may."""
        assert not self.run([[name.encode(), *words] for name, *words in commands], 10**13)[1], commands

    def contents(self):
        found = {}
        for number, database in enumerate(self.space.databases):
            for key in list(database.keys()):
                value = database.get(key)
                found[number, key] = (_content(value), field_deadlines(value), database.deadline(key), _rest(value))
        return found, self.space.libraries, self.space.catalog


def _rest(value):
    """What XINFO shows of a stream, but for the times of its consumers."""
    if not isinstance(value, Stream):
        return None
    groups = {
        name: (set(group.consumers), {id: each.delivery_count for id, each in group.pending.entries.items()})
        for name, group in value.groups.items()
    }
    return value.entries_added, value.max_deleted_id, groups


def command(rng, source, templates):
    def filled(match):
        choices = CHOICES[match[1]]
        return re.sub(r"<(\w+)>", filled, rng.choice(choices.split() if isinstance(choices, str) else choices))

    def word(text):
        if text == "<payload>":
            return dump(source.space.databases[0].get(b"k") or b"", DataConfig())
        if text == "<libraries>":
            return ROUTES.by_name["FUNCTION|DUMP"].handler(Access(source.space, rng))
        if text == "<library>":
            names = (rng.randrange(3), rng.randrange(3))
            return b"#!lua name=l%d\nredis.register_function('f%d', function() return '\xff' end)" % names
        return re.sub(r"<(\w+)>", filled, text).encode("latin-1")

    template = re.sub(r"\[(.*?)\]", lambda match: match[1] * (rng.random() < 0.3), rng.choice(templates.split("|")))
    return [word(each) for each in template.split()]


def divided(source, effects, rng):
    """Returns the logs of three shards in any order, as a transaction over them leaves them."""
    scratch = Mock(effects=effects, space=source.space, **{"node.levels.active": LEVEL_MAX})
    logs = Scratch.effects_by_shard(scratch, lambda key: 1 + min(len(key), 2), (1, 2, 3))
    return dict(rng.sample(list(logs.items()), len(logs)))


def check(steps, *, is_sharded=False):
    """One copy follows from the start, and one from a snapshot of the middle."""
    source, copies, done = Side(is_followed=True), [Side(is_standby=True)], []
    for number, commands in enumerate(steps(source)):
        effects, _ = source.run(commands, 1000 + 5 * number)
        done += [commands] * bool(effects)
        logs = {0: [each for each in effects if each.db < 0 and not hasattr(each, "first")]}
        logs[1] = [each for each in effects if each not in logs[0]]
        if is_sharded and MoveValue not in map(type, effects):  # a value moves only within a shard
            logs |= divided(source, logs.pop(1), Random(number))
        for copy in copies:
            copy.replay(commands_of(logs, None))
        if number == STEPS // 2:
            copies.append(Side(is_standby=True))
            copies[-1].replay(in_databases(steps_of(source.space, None)))
        for copy in copies if effects or number == STEPS // 2 else ():
            assert copy.contents() == source.contents(), done


@pytest.mark.sample(15)
@pytest.mark.parametrize("is_sharded", [False, True])
@pytest.mark.parametrize("family", FAMILIES)
def test_a_replay_ends_equal(family, is_sharded):
    for seed in range(SEQUENCES // 10 if is_sharded and family != "time series" else SEQUENCES):
        rng = Random(f"{family} {seed}")

        def steps(source, rng=rng):
            for _ in range(STEPS):
                kinds = rng.choices([FAMILIES[family], ON_ANY_KEY], [12, 1], k=rng.randint(1, 8 if is_sharded else 2))
                yield [command(rng, source, each) for each in kinds]

        check(steps, is_sharded=is_sharded)


RULE = "TS.CREATERULE s d AGGREGATION sum 10"
KNOWN = [
    "JSON.SET j $ [1] | JSON.ARRPOP j | JSON.ARRAPPEND j $ 2",
    'JSON.SET j $ {"\\n":1,"\\\\\\"":2} | JSON.NUMINCRBY j $.* 1',
    "FT.SUGADD s a 1 | FT.SUGADD s a -1 INCR | FT.SUGADD s b inf | FT.SUGADD s b -inf INCR",
    f"TS.CREATE d | TS.INCRBY s 1e308 TIMESTAMP 1 | {RULE} | TS.INCRBY s 1e308 TIMESTAMP 2 | TS.ADD s 20 1",
    f"TS.CREATE s | TS.MADD s 5 3 s 100 1 | TS.ADD d 20 1 RETENTION 40 | TS.ADD d 100 1 | {RULE} | TS.DEL s 9 100",
]


@pytest.mark.parametrize("lines", KNOWN)
def test_known_cases(lines):
    check(lambda source: ([line.encode().split()] for line in lines.split(" | ")))
