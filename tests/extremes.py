"""Random programs of all write commands, whose arguments are the ends of their ranges.

A template is a command. In it, `{name}` is one of `VALUES`, `a|b` is a choice, and `[...]` is optional.
"""

import re
from collections.abc import Iterator
from random import Random
from struct import pack

from makoredis.data.config import DataConfig
from makoredis.data.rdb.payload import dump

Words = list[bytes]

_ENDS = [2**bits + step for bits in (7, 8, 15, 16, 31, 32, 53, 62, 63, 64) for step in (-2, -1, 0)]
_INTEGERS = [*_ENDS, *(-number for number in _ENDS[12:]), *[0, 1, 2, -1, 3, 2**63 - 1] * 6]
_FLOATS = """0 -0.0 1 -1 0.5 2.5 1e308 -1e308 1.7976931348623157e308 -1.7976931348623157e308 5e-324 -5e-324 1e-308 1e154
    3.4028235e38 -3.5e38 1e-46 1e19 9007199254740993 9223372036854775807 -9223372036854775808 18446744073709551615"""
_IDS = [0, 1, 2, 2**63 - 1, 2**63, 2**64 - 2, 2**64 - 1]
_DEEP = ["[" * depth + "]" * depth for depth in (1, 63, 126, 127, 128)] + ['{"a":' * 126 + "{}" + "}" * 126]
_COUNTS = [0, 2**63 - 1, 2**64 - 1]
_BLOOM_HEADERS = [
    pack("<QIIIQQQddIQB", size, 1, options, growth, 8, 64, size, rate, 2.0, 2, capacity, 0)
    for size in _COUNTS for capacity in (1, 2**64 - 1) for options in (0, 5)
    for growth in (0, 1) for rate in (0.5, 0.99)
]  # fmt: skip
_CUCKOO_HEADERS = [pack("<QQQQHHH", size, 1, deletions, 1, 255, 1, 1) for size in _COUNTS for deletions in _COUNTS]

VALUES: dict[str, list[str]] = {
    "int": [str(number) for number in _INTEGERS],
    "size": [str(number) for number in (0, -1, *[1, 2, 3, 8] * 3, 48, 127, 255, 256, 2**53, 2**63 - 1, 2**64 - 1)],
    "time": [str(number) for number in (0, -1, 2**42, 2**46 - 1, 2**48 - 1, 2**48, 2**53, 2**62, *_ENDS[24:27])],
    "float": [*_FLOATS.split(), "inf", "-inf", "nan", "1e4932"],
    "rate": ["0.5", "0.01", "0.9", "1", "5e-324", "1e-323", "1e-300", "0.9999999999999999", "0"],
    "word": ["", "", "a", "a", "b", "\0", "\xff\xfe", "-0", "007", "x" * 70, "y" * 4100, *map(str, _ENDS[21:])],
    "id": [*(f"{ms}-{sequence}" for ms in _IDS for sequence in (0, 1, 2**63, 2**64 - 1)), "0", f"{2**64 - 1}-*"],
    "json": [*_FLOATS.split(), *_DEEP * 2, '""', '"\\u0000"', '"\\ud800"', "null", '{"":1,"a":[1e308]}', "[1,2]"],
    "path": ["$", "$", ".", "$.a", "$.n", "$.n", "$.s", "$.t", "$..*", "$..a", '$[""]', "$.a[0]", "$" + ".a" * 126],
    "bloom_header": [each.decode("latin-1") for each in _BLOOM_HEADERS],
    "cuckoo_header": [each.decode("latin-1") for each in _CUCKOO_HEADERS],
    "fingerprints": [bytes(range(1, 256)).decode("latin-1")],
    "shape": ["180,90", "1e308,nan", "POINT (1e308 -1e308)", "POLYGON ((0 0, 1e308 0, 0 -1e308, 0 0))", "\xff" * 4],
    "side": ["LEFT", "RIGHT"],
    "db": ["0", "1"],
    "bits": ["u1", "i1", "u63", "i64"],
    "longitude": ["-180", "180", "0", "5e-324"],
    "latitude": ["-85.05112878", "85.05112878", "0"],
    "aggregation": "avg sum min max range count first last std.p std.s var.p var.s twa".split(),  # noqa: SIM905
    "policy": ["BLOCK", "FIRST", "LAST", "MIN", "MAX", "SUM", "SUM"],
}  # fmt: skip
_EXPIRY = "[EX|PX|EXAT|PXAT {time}]"
_SERIES = (
    "[RETENTION {int}] [CHUNK_SIZE {size}] [DUPLICATE_POLICY {policy}] [IGNORE {int} {float}] [LABELS {word} {word}]"
)
_FIELDS = "[AS {word}] TEXT|TAG|NUMERIC|GEO|GEOSHAPE [SORTABLE] [t TEXT WEIGHT {float}] [g TAG SEPARATOR {word}]"
_INDEX = "[SCORE {rate}] [SCORE_FIELD|LANGUAGE_FIELD|PAYLOAD_FIELD n] [TEMPORARY {time}] [STOPWORDS 1 {word}]"
_VECTOR = "TYPE FLOAT32|FLOAT16|INT8 DIM {int} DISTANCE_METRIC L2|COSINE"

FAMILIES: dict[str, tuple[str, str]] = {
    "string": ("SET {key} {int}", f"""
        SET {{key}} {{word}} [NX|XX|GET] {_EXPIRY}; SET|SETNX|GETSET {{key}} {{float}}
        SETEX|PSETEX {{key}} {{time}} {{word}}
        GETEX {{key}} {_EXPIRY}; MSETEX 1 {{key}} {{word}} {_EXPIRY}""" + """
        APPEND {key} {word}; SETRANGE {key} {size} {word}; INCR|DECR|GETDEL {key}; INCRBY|DECRBY {key} {int}
        INCRBYFLOAT {key} {float}; MSET|MSETNX {key} {word} {key} {int}; DELEX {key} [IFEQ {word}]; DELIFEQ {key} {word}
        INCREX {key} [BYINT {int}] [LBOUND {int}] [UBOUND {int}] [SATURATE] [EX|PX|EXAT|PXAT {time}] [ENX]
        INCREX {key} BYFLOAT {float} [LBOUND {float}] [UBOUND {float}] [SATURATE] [PERSIST]
        SETBIT {key} {size} 0|1; BITOP AND|OR|XOR|DIFF|DIFF1|ANDOR|ONE {key} {key} {key}
        BITFIELD {key} [OVERFLOW WRAP|SAT|FAIL] SET|INCRBY {bits} {size} {int}"""),
    "hyperloglog": ("PFADD {key} a", """
        PFADD {key} [{word}] [{int}]; PFMERGE {key} {key} [{key}]; PFCOUNT {key}; PFDEBUG TODENSE {key}"""),
    "list": ("RPUSH {key} a b a", """
        LPUSH|RPUSH|LPUSHX|RPUSHX {key} {word} [{int}]; LPOP|RPOP {key} [{int}]; LSET|LREM {key} {int} {word}
        LINSERT {key} BEFORE|AFTER {word} {word}; LTRIM {key} {int} {int}; RPOPLPUSH {key} {key}
        LMOVE {key} {key} {side} {side}; LMPOP 1 {key} {side} [COUNT {int}]; BLPOP|BRPOP {key} 0.001
        BRPOPLPUSH {key} {key} 0.001; BLMOVE {key} {key} {side} {side} 0.001; BLMPOP 0.001 1 {key} {side}
        SORT {key} [LIMIT {int} {int}] [GET {word}] ALPHA STORE {key}; RPUSH {key} {many}"""),
    "array": ("ARINSERT {key} a 1 b", """
        ARSET {key} {int} {word} [{float}]; ARMSET {key} {int} {word} {int} {int}; ARDEL {key} {int} [{int}]
        ARDELRANGE {key} {int} {int}; ARINSERT {key} {word} [{float}]; ARRING {key} {size} {word} [{int}]
        ARSEEK {key} {int}; ARINSERT {key} {many}"""),
    "hash": ("HSET {key} a {int} b {float}", """
        HSET|HMSET|HSETNX {key} {word} {word}; HDEL {key} {word}; HINCRBY {key} {word} {int}
        HINCRBYFLOAT {key} {word} {float}; HEXPIRE|HPEXPIRE|HEXPIREAT|HPEXPIREAT {key} {time} FIELDS 2 a {word}
        HPERSIST|HGETDEL {key} FIELDS 1 {word}; HGETEX {key} EX|PX|EXAT|PXAT {time} FIELDS 1 {word}
        HSETEX {key} [EX|PX|EXAT|PXAT {time}] FIELDS 1 {word} {word}; HSET {key} {many}"""),
    "set": ("SADD {key} {int} 1", """
        SADD|SREM {key} {int} [{word}]; SPOP {key} [{int}]; SMOVE {key} {key} {int}
        SUNIONSTORE|SINTERSTORE|SDIFFSTORE {key} {key} {key}; SADD {key} {many}"""),
    "sorted set": ("ZADD {key} 1 a inf b -inf c", """
        ZADD {key} [GT|LT|NX] [INCR] {float} {word}; ZINCRBY {key} {float} {word}; ZREM {key} {word}; ZADD {key} {many}
        ZUNIONSTORE|ZINTERSTORE {key} 2 {key} {key} [WEIGHTS {float} {float}] [AGGREGATE SUM|MIN|MAX]
        ZDIFFSTORE {key} 2 {key} {key}; ZRANGESTORE {key} {key} {int} {int}; ZPOPMIN|ZPOPMAX {key} [{int}]
        ZMPOP 1 {key} MIN|MAX; BZMPOP 0.001 1 {key} MIN|MAX; BZPOPMIN|BZPOPMAX {key} 0.001
        ZREMRANGEBYRANK {key} {int} {int}; ZREMRANGEBYSCORE {key} {float} {float}; ZREMRANGEBYLEX {key} - (b
        GEOADD {key} {longitude} {latitude} {word}; GEORADIUSBYMEMBER {key} {word} {float} km STORE|STOREDIST {key}
        GEORADIUS {key} {longitude} {latitude} {float} m STORE|STOREDIST {key}
        GEOSEARCHSTORE {key} {key} FROMLONLAT {longitude} {latitude} BYBOX {float} {float} km [STOREDIST]"""),
    "stream": ("XGROUP CREATE {key} g 0 MKSTREAM; XADD {key} 1-1 a b; XSETID {key} 1-1 ENTRIESADDED {int}", """
        XCLAIM {key} g a 0 1-1 RETRYCOUNT {int} FORCE
        XADD {key} [MAXLEN ~|= {size}] {id} {word} {word}; XADD {key} * {word} {int} [{word} {word}]; XDEL {key} {id}
        XTRIM {key} MINID [~] {id}; XTRIM {key} MAXLEN {size}
        XSETID {key} {id} [ENTRIESADDED {int}] [MAXDELETEDID {id}]
        XGROUP CREATE {key} {word} {id} [MKSTREAM] [ENTRIESREAD {int}]; XGROUP SETID {key} g {id} [ENTRIESREAD {int}]
        XGROUP CREATECONSUMER|DELCONSUMER {key} g {word}; XGROUP DESTROY {key} {word}; XACK {key} g {id}
        XREADGROUP GROUP g {word} [COUNT {int}] [NOACK] STREAMS {key} >|>|0; XAUTOCLAIM {key} g {word} 0 0 [JUSTID]
        XCLAIM {key} g {word} 0 1-1|2-0|{id} [IDLE|TIME {int}] [RETRYCOUNT {int}] [FORCE] [JUSTID] [LASTID {id}]
        XNACK {key} g SILENT|FAIL|FATAL IDS 1 1-1|{id} [RETRYCOUNT {int}] [FORCE]
        XREADGROUP GROUP g {word} CLAIM 0|{int} STREAMS {key} >; XADD {key} IDMP {word} {word} * a b
        XADD {key} IDMPAUTO {word} * {word} {word}; XIDMPRECORD {key} {word} {word} 1-1|{id}
        XCFGSET {key} IDMP-DURATION|IDMP-MAXSIZE {size}
        XDELEX {key} [KEEPREF|DELREF|ACKED] IDS 1 {id}; XACKDEL {key} g [KEEPREF|DELREF|ACKED] IDS 1 {id}"""),
    "json": ('JSON.SET {key} $ {"a":[[],1],"n":1e300,"s":"","t":true}', """
        JSON.SET|JSON.MERGE|JSON.MSET|JSON.ARRAPPEND|JSON.STRAPPEND {key} {path} {json}; JSON.SET {key} $ {json}
        JSON.NUMINCRBY|JSON.NUMMULTBY|JSON.NUMPOWBY {key} {path} {float}; JSON.ARRINSERT {key} {path} {int} {json}
        JSON.ARRPOP {key} {path} [{int}]; JSON.ARRTRIM {key} {path} {int} {int}
        JSON.CLEAR|JSON.DEL|JSON.FORGET|JSON.TOGGLE {key} {path}"""),
    "time series": ("TS.CREATE {key} DUPLICATE_POLICY SUM", f"""
        TS.CREATE|TS.ALTER {{key}} {_SERIES}
        TS.ADD {{key}} {{int}} {{float}} [ON_DUPLICATE {{policy}}] {_SERIES}""" + """
        TS.MADD {key} {int} {float} {key} {int} {float}; TS.INCRBY|TS.DECRBY {key} {float} TIMESTAMP {int}
        TS.CREATERULE {key} {key} AGGREGATION {aggregation} {int} [{int}]; TS.DELETERULE {key} {key}
        TS.CREATERULE {key} {key} AGGREGATION {aggregation} {int}; TS.DEL {key} {int} {int}"""),
    "bloom filter": ("BF.LOADCHUNK {key} 1|2 {bloom_header}; BF.RESERVE {key} {rate} {size} [EXPANSION 1]", """
        BF.RESERVE {key} {rate} {size} [EXPANSION {size}] [NONSCALING]; BF.ADD {key} {new}; BF.MADD {key} {word} {new}
        BF.INSERT {key} [CAPACITY {size}] [ERROR {rate}] [EXPANSION {size}] ITEMS {new}
        BF.LOADCHUNK {key} {int} {word}"""),
    "cuckoo filter": ("CF.LOADCHUNK {key} 1|2 {cuckoo_header}; CF.RESERVE {key} {size} [BUCKETSIZE 1]", """
        CF.RESERVE {key} {size} [BUCKETSIZE {size}] [MAXITERATIONS {size}] [EXPANSION 0|1]; CF.COMPACT {key}
        CF.ADD|CF.ADDNX|CF.DEL {key} {word}|{new}; CF.INSERT|CF.INSERTNX {key} [CAPACITY {size}] ITEMS {word} {new}
        CF.LOADCHUNK {key} {int} {word}; CF.LOADCHUNK {key} 256 {fingerprints}"""),
    "count-min sketch": ("CMS.INITBYDIM {key} 3 2", """
        CMS.INITBYDIM {key} {size} {size}; CMS.INITBYPROB {key} {rate} {rate}; CMS.INCRBY {key} {word} {int}
        CMS.MERGE {key} 2 {key} {key} [WEIGHTS {int} {int}]"""),
    "top-k": ("TOPK.RESERVE {key} 2 2 2 {rate}", """
        TOPK.RESERVE {key} {size} [{size} {size} {rate}]; TOPK.ADD {key} {word} {new}
        TOPK.INCRBY {key} {word} {size}"""),
    "t-digest": ("TDIGEST.CREATE {key} COMPRESSION 1|2|10", """
        TDIGEST.CREATE {key} [COMPRESSION {int}]; TDIGEST.ADD {key} {float} [{float}]; TDIGEST.ADD {key} 1e308 -1e308
        TDIGEST.MERGE {key} 2 {key} {key} [COMPRESSION {size}] [OVERRIDE]; TDIGEST.RESET {key}
        TDIGEST.ADD {key} {many}"""),
    "vector set": ("VADD {key} VALUES 2 1 0 a [NOQUANT|Q8|BIN]", """
        VADD {key} [REDUCE {size}] VALUES 2 {float} {float} {word} [NOQUANT|Q8|BIN] [M {int}] [SETATTR {json}]
        VADD {key} VALUES 2 {float} {float} {word}; VREM {key} {word}; VSETATTR {key} {word} {json}|{word}"""),
    "suggestions": ("FT.SUGADD {key} a 1", """
        FT.SUGADD {key} {word} {float} [INCR] [PAYLOAD {word}]; FT.SUGDEL {key} {word}"""),
    "definitions": ("FT.CREATE i PREFIX 1 {key} SCHEMA a TEXT n NUMERIC", f"""
        FT.CREATE|FT._CREATEIFNX {{word}} PREFIX 1 {{key}} {_INDEX} SCHEMA a|n|{{word}} {_FIELDS}
        FT.ALTER|FT._ALTERIFNX i SCHEMA ADD {{new}} {_FIELDS}
        FT.CREATE {{new}} PREFIX 1 {{key}} SCHEMA a VECTOR FLAT 8 {_VECTOR} INITIAL_CAP|BLOCK_SIZE {{int}}
        FT.CREATE {{new}} PREFIX 1 {{key}} SCHEMA a VECTOR HNSW 8 {_VECTOR} M|EPSILON {{int}}|{{float}}""" + """
        FT.CREATE {word} ON JSON PREFIX 1 {key} SCHEMA {path} AS a TEXT|TAG|NUMERIC|GEO [SORTABLE]
        JSON.SET {key} $ {json}; HSET {key} a|n|t|g {word}|{float}|{shape}
        FT.DROPINDEX|FT.DROP|FT._DROPINDEXIFX|FT.ALIASDEL|FT._ALIASDELIFX {word}; FT.SYNUPDATE i {word} {word} {word}
        FT.ALIASADD|FT.ALIASUPDATE|FT._ALIASADDIFNX {word} i; FT.DICTADD|FT.DICTDEL {word} {word}
        FT.ADD i {key} {rate} [REPLACE] FIELDS a {word} n {float}; FT.DEL i {key}; HSET {key} {word} {word} n {float}
        FUNCTION LOAD REPLACE {library}; FUNCTION DELETE l; FUNCTION FLUSH; FUNCTION RESTORE {word}"""),
}  # fmt: skip
"""By family, the templates that create a key, and those that follow."""
ON_ANY_KEY = """
    EXPIRE|PEXPIRE|EXPIREAT|PEXPIREAT {key} {time} [NX|GT|LT]; PERSIST|DEL|UNLINK {key}; RENAME|RENAMENX {key} {key}
    COPY {key} {key} [DB {db}] [REPLACE]; MOVE {key} {db}
    RESTORE {key} {time} {payload} REPLACE [ABSTTL] [IDLETIME {int}]"""
ON_DATABASES = "SWAPDB {db} {db}; FLUSHDB; FLUSHALL"
_LIBRARY = "#!lua name=l\nredis.register_function('f', function() return 1 end)"
_PAYLOAD = dump(b"a", DataConfig()).decode("latin-1")
REPEATS = (1, 1, 1, 1, 1, 1, 2, 3, 70)
"""Counters grow, and filters and digests fill, when a command is repeated."""


def templates(text: str) -> list[str]:
    return [each.strip() for each in re.split(r"[;\n]", text) if each.strip()]


def command_names() -> set[str]:
    """Returns the names of all commands that have a template."""
    names: set[str] = set()
    for text in (ON_ANY_KEY, ON_DATABASES, *(text for pair in FAMILIES.values() for text in pair)):
        for first, second, *_ in (f"{each} -".split() for each in templates(text)):
            is_container = first in ("XGROUP", "FUNCTION")
            names.update([f"{first}|{name}" for name in second.split("|")] if is_container else first.split("|"))
    return names


def program(family: str, seed: int, length: int = 20, *, is_alone: bool = True) -> Iterator[list[Words]]:
    """Yields runs of one repeated command.

    Args:
        is_alone: whether it has the keyspace to itself. If not, it uses only keys of its own, and makes large values.
    """
    rng = Random(f"{family} {seed}")
    keys = ["", "k"] if is_alone else [f"{family} {seed} {letter}" for letter in "ab"]
    create, follow = map(templates, FAMILIES[family])
    follow = [each for each in follow if not (is_alone and "{many}" in each)]
    others = templates(ON_ANY_KEY) * 4 + templates(ON_DATABASES) * is_alone
    for key in keys:
        for template in create:
            yield _filled(template, rng, [key], 1)
    for _ in range(length):
        yield _filled(rng.choice(others if rng.random() < 0.1 else follow), rng, keys, rng.choice(REPEATS))


def _filled(template: str, rng: Random, keys: list[str], count: int) -> list[Words]:
    """`{new}` is another word in each repetition. `{many}` are enough of those for a value that is stored in parts."""
    if "{many}" in template:
        template, count = template.replace("{many}", " ".join(["{new}"] * 2200)), 1
    elif template.startswith("FT."):
        count = min(count, 3)
    values = {**VALUES, "key": keys, "library": [_LIBRARY], "payload": [_PAYLOAD]}
    template = re.sub(r" \[(.*?)\]", lambda match: f" {match[1]}" * (rng.random() < 0.35), template)
    words = [rng.choice(word.split("|")) for word in template.split()]
    words = [rng.choice(values[word[1:-1]]) if word[0] == "{" and word[1:-1] in values else word for word in words]
    return [
        [b"%d" % rng.getrandbits(32) if word == "{new}" else word.encode("latin-1") for word in words]
        for _ in range(count)
    ]
