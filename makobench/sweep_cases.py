"""The commands that `sweep` measures: every command of Redis's core types.

A case is one or more commands with semicolons between them, and leaves the key `big` at its size. A case that has
brackets or `{n}` is measured twice: with one element and with many. These placeholders are replaced:

    [...]     repeated for each of n random elements
    {n}       that number; {k} is n - 1
    {i}       an element's number; {m} is its name, and {x} a name that is absent
    {a} {b}   the numbers of the first and the last of n consecutive elements
    <...>     repeated for each of those
    {u}       a number that was not used before
    {size}    the number of elements
    DUMPED    the reply to `DUMP big`
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Kind:
    """A kind of value, and the cases for it."""

    fill: str
    """The commands that add some elements to `big`. They also give the key `ten` ten elements."""
    cases: str
    """The cases, with a bar or a line break between them. Those that replace elements for good come last."""
    name: str = "member:{}"
    """The format of an element's name."""


_WHOLE = """
    COPY big to REPLACE | DUMP big | RESTORE to 0 DUMPED REPLACE | RENAME big moved; RENAME moved big
    OBJECT ENCODING big | MEMORY USAGE big
"""
_KEYS = """
    GET {m} | MGET [{m}] | SET {m} {u} | SET {m} 1 NX | SET {m} 1 GET | SETNX {m} 1 | GETSET {m} 1 | MSET [{m} 1]
    INCR {m} | DECR {m} | INCRBY {m} 5 | DECRBY {m} 5 | INCRBYFLOAT {m} 1.5 | STRLEN {m} | DIGEST {m} | TYPE {m}
    EXISTS [{m}] | TOUCH [{m}] | MSETNX [{x} 1]; DEL [{x}] | UNLINK [{m}]; MSET [{m} 1] | GETDEL {m}; SET {m} 1
    SET {m} 1; DELEX {m} IFEQ 1; SET {m} 1 | SET {m} 1; DELIFEQ {m} 1; SET {m} 1 | LCS {m} {m}
    RENAMENX {m} {x}; RENAME {x} {m} | MOVE {m} 0; SET {m} 1 | RANDOMKEY | SCAN 0 | SCAN 0 COUNT 100 | KEYS *:1
    INCREX {m} BYINT 5 LBOUND 0
    OBJECT IDLETIME {m} | OBJECT REFCOUNT {m} | SET {m} 1 EX 9999 | SETEX {m} 9999 1 | PSETEX {m} 9999999 1
    MSETEX {n} [{m} 1] EX 9999 | GETEX {m} EX 9999 | EXPIRE {m} 9999 | PEXPIRE {m} 9999999; PERSIST {m}
    EXPIREAT {m} 9999999999 | PEXPIREAT {m} 9999999999000 | TTL {m} | PTTL {m} | EXPIRETIME {m} | PEXPIRETIME {m}
"""
_STRING = """
    GET big | GETRANGE big {a} {b} | SUBSTR big {a} {b} | SETRANGE big {i} y | GETBIT big {i}
    SETBIT big {i} 1; SETBIT big {i} 0 | BITCOUNT big | BITCOUNT big {a} {b} | BITPOS big 1 | BITOP AND to big ten
    BITOP NOT to big | BITFIELD big [INCRBY u8 #{i} 1] | BITFIELD_RO big [GET u8 #{i}] | APPEND big x
"""
_LIST = """
    LLEN big | LINDEX big {i} | LRANGE big {a} {b} | LRANGE big 0 -1 | LPOS big {m} | LPOS big {x} | LSET big {i} {m}
    LPUSH big x; LPOP big | RPUSH big x; RPOP big | LPUSHX big [{x}]; LPOP big {n} | RPUSHX big [{x}]; RPOP big {n}
    LPUSH big [{x}]; LTRIM big {n} -1 | RPUSH big [{x}]; LMPOP 1 big RIGHT COUNT {n} | LPUSH big x; BLPOP big 1
    RPUSH big x; BRPOP big 1 | LPUSH big [{x}]; BLMPOP 1 1 big LEFT COUNT {n} | LPUSH big x; LREM big 1 x
    LINSERT big BEFORE {m} x; LREM big 0 x | SORT big ALPHA LIMIT 0 10 | SORT_RO big BY nosort
    LMOVE big big LEFT RIGHT | BLMOVE big big LEFT RIGHT 1 | RPOPLPUSH big big | BRPOPLPUSH big big 1
"""
_HASH = """
    HLEN big | HGET big {m} | HGET big {x} | HMGET big [{m}] | HEXISTS big {m} | HSTRLEN big {m} | HGETALL big
    HKEYS big | HVALS big | HRANDFIELD big | HRANDFIELD big {n} WITHVALUES | HSCAN big 0 | HSCAN big 0 COUNT 100
    HSETNX big {m} 1 | HINCRBY big {m} 1 | HINCRBYFLOAT big {m} 1.5 | HSET big [{m} v{u}]
    HMSET big [{m} short]; HMSET big [{m} somewhat-longer] | HSET big [{x} 1]; HDEL big [{x}]
    HDEL big [{m}]; HSET big [{m} 1] | HGETDEL big FIELDS {n} [{m}]; HSET big [{m} 1]
    HEXPIRE big 9999 FIELDS {n} [{m}] | HPEXPIRE big 9999999 FIELDS {n} [{m}]; HPERSIST big FIELDS {n} [{m}]
    HEXPIREAT big 9999999999 FIELDS {n} [{m}] | HPEXPIREAT big 9999999999000 FIELDS {n} [{m}]
    HTTL big FIELDS {n} [{m}] | HPTTL big FIELDS {n} [{m}] | HEXPIRETIME big FIELDS {n} [{m}]
    HPEXPIRETIME big FIELDS {n} [{m}] | HGETEX big EX 9999 FIELDS {n} [{m}] | HSETEX big EX 9999 FIELDS {n} [{m} 1]
"""
_SET = """
    SCARD big | SISMEMBER big {m} | SISMEMBER big {x} | SMISMEMBER big [{m}] | SMISMEMBER big [{x}] | SMEMBERS big
    SRANDMEMBER big | SRANDMEMBER big {n} | SSCAN big 0 | SSCAN big 0 COUNT 100 | SINTER big ten
    SINTERCARD 2 big ten | SINTERSTORE to big ten | SUNION big ten | SUNIONSTORE to big ten | SDIFF ten big
    SDIFF big ten | SDIFFSTORE to big ten | SINTER big twin | SORT big ALPHA LIMIT 0 10 | SADD big [{m}]
    SADD big [{x}]; SREM big [{x}] | SREM big [{m}]; SADD big [{m}] | SMOVE big other {m}; SMOVE other big {m}
    SADD big {u}; SPOP big | SADD big [{u}]; SPOP big {n}
"""
_SORTED_SET = """
    ZCARD big | ZSCORE big {m} | ZSCORE big {x} | ZMSCORE big [{m}] | ZRANK big {m} | ZREVRANK big {m}
    ZCOUNT big {a} {b} | ZRANGE big {a} {b} | ZRANGE big 0 -1 WITHSCORES | ZREVRANGE big 0 {k} WITHSCORES
    ZRANGEBYSCORE big {a} {b} | ZREVRANGEBYSCORE big {b} -inf LIMIT 0 {n} | ZRANGESTORE to big {a} {b}
    ZRANDMEMBER big | ZRANDMEMBER big {n} WITHSCORES | ZSCAN big 0 | ZSCAN big 0 COUNT 100 | ZINTER 2 big ten
    ZINTERCARD 2 big ten | ZINTERSTORE to 2 big twin | ZUNION 2 big ten | ZUNIONSTORE to 2 big ten | ZDIFF 2 ten big
    ZDIFFSTORE to 2 big ten | ZADD big [{i} {x}]; ZREM big [{x}] | ZADD big [-1 {x}]; ZPOPMIN big {n}
    ZADD big [{u} {x}]; ZPOPMAX big {n} | ZADD big [-1 {x}]; ZMPOP 1 big MIN COUNT {n} | ZADD big -1 x; BZPOPMIN big 1
    ZADD big {u} x; BZPOPMAX big 1 | ZADD big [-1 {x}]; BZMPOP 1 1 big MIN COUNT {n}
    ZREMRANGEBYRANK big {a} {b}; ZADD big <{i} {m}> | ZREMRANGEBYSCORE big {a} {b}; ZADD big <{i} {m}>
    ZINCRBY big 1 {m} | ZADD big [{i}.{u} {m}] | ZADD big GT [{u} {m}]
"""
_WORDS = """
    ZLEXCOUNT big ({m} + | ZRANGEBYLEX big ({m} + LIMIT 0 {n} | ZREVRANGEBYLEX big ({m} - LIMIT 0 {n}
    ZADD big [0 z{i}]; ZREMRANGEBYLEX big (z +
"""
_GEO = """
    GEOPOS big [{m}] | GEOHASH big [{m}] | GEODIST big {m} member:0 | GEOSEARCH big FROMMEMBER {m} BYRADIUS 50 m ASC
    GEOSEARCHSTORE to big FROMMEMBER {m} BYBOX 99 99 m | GEORADIUS big 13 38 99 m WITHDIST | GEORADIUS_RO big 13 38 99 m
    GEORADIUSBYMEMBER big {m} 50 m | GEORADIUSBYMEMBER_RO big {m} 50 m | GEOADD big [13.{i:07} 38.{u} {m}]
"""
_STREAM = """
    XLEN big | XRANGE big {a} + COUNT {n} | XREVRANGE big {b} - COUNT {n} | XREAD COUNT {n} STREAMS big {a}
    XGROUP CREATE big h 0; XGROUP DESTROY big h | XGROUP CREATECONSUMER big g e; XGROUP DELCONSUMER big g e
    XINFO STREAM big | XINFO GROUPS big | XINFO CONSUMERS big g | XPENDING big g | XPENDING big g {a} + {n}
    XCLAIM big g d 0 [{i}-1] | XAUTOCLAIM big g c 0 {a} COUNT {n} | XSETID big {u}-1
    XGROUP SETID big g {a}; XREADGROUP GROUP g c COUNT {n} STREAMS big >; XACK big g <{i}-1>
    [XADD big {u}-1 f x;] XDEL big [{u}-1] | [XADD big {u}-1 f x;] XDELEX big IDS {n} [{u}-1]
    XCLAIM big g c 0 [{i}-1] FORCE JUSTID; XACKDEL big g ACKED IDS {n} [{i}-1]
    XNACK big g FAIL IDS {n} [{i}-1] FORCE | XCFGSET big IDMP-MAXSIZE 100 | XIDMPRECORD big p {u} {i}-1
    XADD big MAXLEN ~ {size} * [{m} x] | XADD big * f x; XTRIM big MAXLEN {size}
"""
_COUNTER = "PFCOUNT big | PFCOUNT big ten | PFADD big [{m}] | PFMERGE to big ten | PFADD new [{m}]; DEL new"

KINDS = {
    "keys": Kind("MSET [{m} 1]", _KEYS),
    "string": Kind("[APPEND big x;]", _WHOLE + _STRING),
    "list": Kind("RPUSH big [{m}]", _WHOLE + _LIST),
    "hash": Kind("HSET big [{m} {i}]", _WHOLE + _HASH),
    "set": Kind("SADD big [{m}]; SADD twin [{m}]", _WHOLE + _SET),
    "intset": Kind("SADD big [{m}]; SADD twin [{m}]", _WHOLE + _SET, "7{}31"),
    "zset": Kind("ZADD big [{i} {m}]; ZADD twin [{i} {m}]", _WHOLE + _SORTED_SET),
    "lex": Kind("ZADD big [0 {m}]", _WORDS),
    "geo": Kind("GEOADD big [13.{i:05} 38.{i:05} {m}]", _GEO),
    "stream": Kind("[XADD big {i}-1 f x;]", _WHOLE + _STREAM),
    "hyperloglog": Kind("PFADD big [{m}]", _COUNTER),
}
