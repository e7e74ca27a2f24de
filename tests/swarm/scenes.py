"""Short fixed sequences of requests that the grammar cannot draw, because their parts depend on each other."""

from random import Random
from typing import NamedTuple

from tests.swarm.contents import ABSOLUTE_MS

Words = list[bytes]
BLOCK_SECONDS = 2
WAITS = {
    "BLPOP|BRPOP KEYS SECONDS": "RPUSH FED a b c",
    "BLMOVE FED TARGET LEFT|RIGHT LEFT|RIGHT SECONDS": "RPUSH FED a b",
    "BRPOPLPUSH FED TARGET SECONDS": "LPUSH FED a b",
    "BLMPOP SECONDS NUMKEYS KEYS LEFT|RIGHT COUNT 2": "RPUSH FED a b c",
    "BZPOPMIN|BZPOPMAX KEYS SECONDS": "ZADD FED 1 a 2 b",
    "BZMPOP SECONDS NUMKEYS KEYS MIN|MAX": "ZADD FED 1 a 2 b",
    "XREAD BLOCK MS STREAMS KEYS ZEROS": "XADD FED 1-1 f v",
    "XREADGROUP GROUP g c BLOCK MS STREAMS FED >": "XADD FED 1-1 f v",
}
"""Each blocking command has the write with which another client wakes it."""
TOUCHES = (
    "EXISTS KEY; TYPE KEY",
    "HGETALL KEY; HSETNX KEY FIELD w; HGET KEY FIELD",
    "HSETNX KEY FIELD w",
    "HINCRBY KEY FIELD 1",
    "HDEL KEY FIELD",
    "RENAME KEY TARGET",
    "COPY KEY TARGET REPLACE",
    "MSETNX KEY 1 TARGET 2",
    "SUNIONSTORE TARGET KEY",
    "LPUSHX KEY 1; RPUSH KEY 1",
    "INCR KEY; PERSIST KEY",
    "DEL KEY TARGET",
    f"PERSIST KEY; PEXPIREAT KEY {ABSOLUTE_MS}",
    "APPEND KEY 1",
    "SET KEY 1 NX",
    "SADD KEY 1; SINTERCARD 2 KEY KEY",
    "SORT TARGET BY nosort STORE KEY",
    "SET KEY 1 XX; GETDEL KEY",
    "ZADD KEY 1 a; ZUNIONSTORE TARGET 2 KEY KEY",
)
"""One of these is the first to meet a key or a field that has expired."""
_UNKNOWN = "ERR unknown command 'NOSUCH', with args beginning with: 'a' "
_ABORTED = "EXECABORT Transaction discarded because of previous errors."


class Frame(NamedTuple):
    """Surrounds one command, which is written as `*`, with requests that change no data."""

    requests: str
    outcomes: dict[int, str | None]
    """The replies at these places have to be these errors, or nil."""


FRAMES = {
    "unknown command": Frame("NOSUCH a; *", {0: _UNKNOWN}),
    "wrong arity": Frame("SET KEY; *", {0: "ERR wrong number of arguments for 'set' command"}),
    "refused block": Frame("*; MULTI; DEL KEY; NOSUCH a; EXEC", {3: _UNKNOWN, 4: _ABORTED}),
    "own write under WATCH": Frame("WATCH KEY; *; MULTI; DEL NONE; EXEC", {4: None}),
}


def expand(rng: Random, text: str, **blanks: Words) -> list[Words]:
    """Returns the commands of a text, with one of each choice, and with the words for each blank."""
    lines = ([rng.choice(token.split("|")) for token in line.split()] for line in text.split(";"))
    return [[word for token in line for word in blanks.get(token, [token.encode()])] for line in lines]


def draw_wait(rng: Random, prefix: bytes) -> tuple[list[Words], Words, Words, Words]:
    """Returns the commands that prepare a wait, the blocking command, the write that wakes it, and a last DEL."""
    wait, fill = rng.choice([*WAITS.items()])
    fed, target, *empty = (b"%bwait%d" % (prefix, rng.getrandbits(40)) for _ in range(rng.choice((2, 2, 3, 5))))
    keys = rng.sample([fed, *empty], 1 + len(empty))
    blanks = {"FED": [fed], "TARGET": [target], "KEYS": keys, "NUMKEYS": [b"%d" % len(keys)]}
    blanks |= {"ZEROS": [b"0"] * len(keys), "SECONDS": [b"%d" % BLOCK_SECONDS], "MS": [b"%d000" % BLOCK_SECONDS]}
    setup = "XGROUP CREATE FED g 0 MKSTREAM; XGROUP CREATECONSUMER FED g c" if "GROUP" in wait else "EXISTS FED"
    return expand(rng, setup, **blanks), *expand(rng, f"{wait}; {fill}; DEL FED TARGET", **blanks)
