"""Core commands and log entries run only code that `setup.py` compiles."""

import re
import sys

import mypy_extensions
import pytest

from makoredis.commands.registry import load
from makoredis.data.config import DataConfig
from makoredis.data.rdb.payload import dump
from makoredis.server.net.reactor import Reactor
from setup import ROOT, hot_files
from tests.sim.cluster.transactions.test_block_order import deploy
from tests.sim.cluster.world import replies

CORE_GROUPS = {"string", "generic", "hash", "list", "set", "sorted_set", "sorted-set", "stream"}
COMMANDS = """
SET @s 1; SET @s 2 XX GET EX 100; SETNX @t 1; SETEX @t 100 v; PSETEX @t 100000 v; GET @s; GETSET @s 5; GETEX @s EX 100
INCR @s; DECR @s; INCRBY @s 2; DECRBY @s 2; INCRBYFLOAT @s 0.5; APPEND @t w; STRLEN @t; SETRANGE @t 1 x
GETRANGE @t 0 1; SUBSTR @t 0 1; LCS @s @t; MSET @s 1 @t 2; MSETNX @u 1 @v 2; MGET @s @t; GETDEL @u
MSETEX 1 @u 1 EX 100; DIGEST @u; DELEX @u IFEQ 1
EXISTS @s; TYPE @s; TOUCH @s; EXPIRE @s 100; PEXPIRE @s 100000 GT; EXPIREAT @s 9999999999; PEXPIREAT @s 9999999999000
TTL @s; PTTL @s; EXPIRETIME @s; PEXPIRETIME @s; PERSIST @s; RENAME @s @u; RENAMENX @u @s; COPY @s @u; MOVE @u 1
OBJECT ENCODING @s; OBJECT IDLETIME @s; OBJECT REFCOUNT @s; SCAN 0 MATCH @* COUNT 5; KEYS @*; RANDOMKEY; DUMP @s
DEL @s; UNLINK @t
HSET @h a 1 b 2 c 3 d 4 e 5; HMSET @h a 2; HSETNX @h f 1; HGET @h a; HMGET @h a b; HGETALL @h; HKEYS @h; HVALS @h
HLEN @h; HEXISTS @h a; HSTRLEN @h a; HINCRBY @h a 1; HINCRBYFLOAT @h a 0.5; HRANDFIELD @h 2; HSCAN @h 0; HDEL @h f
HEXPIRE @h 100 FIELDS 1 a; HPEXPIRE @h 100000 FIELDS 1 a; HEXPIREAT @h 9999999999 FIELDS 1 a
HPEXPIREAT @h 9999999999000 FIELDS 1 a; HTTL @h FIELDS 1 a; HPTTL @h FIELDS 1 a; HEXPIRETIME @h FIELDS 1 a
HPEXPIRETIME @h FIELDS 1 a; HPERSIST @h FIELDS 1 a; HGETEX @h EX 100 FIELDS 1 a; HSETEX @h EX 100 FIELDS 1 a 1
HGETDEL @h FIELDS 1 a
RPUSH @l 1 2 3 4 5 6 7 8 9 10 11 12; LPUSH @l 0; LPUSHX @l 0; RPUSHX @l 0; LLEN @l; LRANGE @l 0 -1; LINDEX @l 1
LSET @l 1 7; LINSERT @l BEFORE 7 8; LPOS @l 7; LREM @l 1 8; LTRIM @l 1 -1; SORT @l; SORT_RO @l DESC; LPOP @l; RPOP @l
RPOPLPUSH @l @m; LMOVE @l @m LEFT RIGHT; LMPOP 1 @l LEFT; BLPOP @l 1; BRPOP @l 1; BRPOPLPUSH @l @m 1
BLMOVE @l @m LEFT RIGHT 1; BLMPOP 1 1 @l LEFT
SADD @a 1 2 3 4 5 6; SADD @b 1 x; SCARD @a; SISMEMBER @a 1; SMISMEMBER @a 1 9; SMEMBERS @a; SRANDMEMBER @a
SRANDMEMBER @a 2; SRANDMEMBER @a -2; SSCAN @a 0; SINTER @a @b; SUNION @a @b; SDIFF @a @b; SINTERCARD 2 @a @b
SINTERSTORE @c @a @b; SUNIONSTORE @c @a @b; SDIFFSTORE @c @a @b; SMOVE @a @b 2; SREM @a 3; SPOP @a; SPOP @a 2
ZADD @z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i 10 j 11 k; ZADD @y GT CH 1.5 a; ZINCRBY @y 1 a; ZCARD @z; ZSCORE @z a
ZMSCORE @z a b; ZRANK @z b; ZREVRANK @z b; ZCOUNT @z 1 (3; ZLEXCOUNT @z - [c; ZRANGE @z 0 2 WITHSCORES
ZRANGE @z 1 3 BYSCORE LIMIT 0 2; ZREVRANGE @z 0 2; ZRANGEBYSCORE @z -inf 3; ZREVRANGEBYSCORE @z 3 1; ZRANGEBYLEX @z - +
ZREVRANGEBYLEX @z + -; ZRANGESTORE @w @z 0 1; ZRANDMEMBER @z 2; ZSCAN @z 0; ZUNION 2 @z @y; ZINTER 2 @z @y
ZDIFF 2 @z @y; ZINTERCARD 2 @z @y; ZUNIONSTORE @w 2 @z @y; ZINTERSTORE @w 2 @z @y; ZDIFFSTORE @w 2 @z @y; ZREM @z a
ZREMRANGEBYRANK @z 0 0; ZREMRANGEBYSCORE @z 3 3; ZREMRANGEBYLEX @z - [d; ZPOPMIN @z; ZPOPMAX @z; ZMPOP 1 @z MIN
BZPOPMIN @z 1; BZPOPMAX @z 1; BZMPOP 1 1 @z MIN
XADD @x 1-1 f v; XADD @x 2-1 f v; XADD @x 3-1 f v; XADD @x 4-1 f v; XADD @x MAXLEN ~ 100 * f v; XLEN @x; XRANGE @x - +
XREVRANGE @x + - COUNT 1; XREAD COUNT 2 STREAMS @x 0; XGROUP CREATE @x g 0; XGROUP CREATECONSUMER @x g d
XREADGROUP GROUP g c BLOCK 1 STREAMS @x >; XREADGROUP GROUP g c STREAMS @x 0; XPENDING @x g; XPENDING @x g - + 5
XCLAIM @x g d 0 1-1; XAUTOCLAIM @x g d 0 0; XACK @x g 1-1; XACKDEL @x g IDS 1 2-1; XDELEX @x IDS 1 3-1; XDEL @x 1-1
XINFO STREAM @x; XINFO GROUPS @x; XINFO CONSUMERS @x g; XTRIM @x MAXLEN 1; XSETID @x 99999999999999-0
XGROUP SETID @x g 0; XGROUP DELCONSUMER @x g d; XGROUP DESTROY @x g
ZADD @Z &; ZINCRBY @Z 5 m1; ZRANK @Z m7; ZRANGE @Z 5 9 BYSCORE; ZREM @Z m2; ZSCAN @Z 0; HSET @H &; HDEL @H 1
HRANDFIELD @H 2; HSCAN @H 0; SADD @A &; SPOP @A; RPUSH @L &; LINSERT @L AFTER m9 x; LPOP @L 9; RESTORE @r 0 %
MULTI, INCR @n, INCR @o, EXEC; MULTI, INCR a, INCR b, INCR c, EXEC; MSET a 1 b 2 c 3; MGET a b c; RENAME a b
BLPOP @none 0.005; XREAD BLOCK 5 STREAMS @x $; DELIFEQ @v 2; WATCH @n; MULTI; INCR @n; EXEC
"""
ELEMENTS = " ".join(f"{number} m{number}" for number in range(300))
STEPS = [step for line in COMMANDS.strip().splitlines() for step in line.split("; ")]
"""`@` stands for a prefix with a hash tag, `&` for `ELEMENTS`, and `%` for a payload of DUMP."""
PAYLOAD = dump(b"value", DataConfig())
UNTRIED = {"OBJECT|FREQ", "OBJECT|HELP", "XGROUP|HELP", "XINFO|HELP", "MAKO|RANGE", "MAKO.LOAD"}
UNTRIED |= {"INCREX", "XCFGSET", "XIDMPRECORD", "XNACK"}
HOT = {str(path) for path in hot_files()}
EXEMPT = (str(ROOT / "tests"), mypy_extensions.__file__, re.__file__)
"""The simulated system; `i64`, which is no call in compiled code; and a glob pattern's first use."""
ROUNDS_MAX = 8


def interpreted_calls(world, client, step: str) -> set[str]:
    """The uncompiled functions that compiled ones call, on any node, in the turns that follow a step."""
    found, depth = set(), 0

    def note(frame, event, _) -> None:
        nonlocal depth
        code = frame.f_code
        if code is Reactor._turn.__code__:
            depth += {"call": 1, "return": -1}.get(event, 0)
        elif event == "call" and depth and code.co_filename not in HOT and not code.co_filename.startswith(EXEMPT):
            caller = frame.f_back.f_code
            if caller.co_filename in HOT:
                found.add(f"{caller.co_qualname} calls {code.co_name} in {code.co_filename}")

    lines = step.replace("&", ELEMENTS).encode().split(b", ")
    client.replies = b""
    sys.setprofile(note)
    try:
        client.say(*[[PAYLOAD if word == b"%" else word for word in line.split()] for line in lines])
        world.run(15)
    finally:
        sys.setprofile(None)
    world.until(lambda: len(replies(client)) == len(lines))
    assert not isinstance(replies(client)[-1], Exception), step
    return found


def test_every_core_command_is_tried() -> None:
    names = {name for name, command in load().items() if command.row.group in CORE_GROUPS}
    assert names - {"|".join(step.split()[:count]) for step in STEPS for count in (1, 2)} == UNTRIED


@pytest.mark.parametrize(("deployment", "protocol"), [("follower", 2), ("shards", 3)])
def test_nothing_is_interpreted(deployment, protocol) -> None:
    """Periodic messages fall into some of the turns, so a call counts only if it happens in every round."""
    world, node = deploy(deployment)
    client = world.send(node, f"HELLO {protocol}")
    world.run(100)
    always = None
    for number in range(ROUNDS_MAX):
        steps = [(step, step.replace("@", f"{{a}}{number}")) for step in STEPS]
        calls = {(step, call) for step, text in steps for call in interpreted_calls(world, client, text)}
        always = calls if always is None else always & calls
        if not always:
            break
        world.run(17 * number)
    assert not always, "\n".join(map(str, sorted(always)))
