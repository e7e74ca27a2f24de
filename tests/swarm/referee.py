"""A real redis-server decides whether the model is right, for each command that it has.

Before a command, Redis gets that command's keys from the model. Afterwards the replies and the values have to agree.
So commands that Redis lacks can come in between.
"""

import shutil
import socket
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

from makobench.servers import start_redis
from makoredis.commands.table import TABLE
from makoredis.data.rdb.payload import dump
from tests.swarm.connection import Connection
from tests.swarm.contents import ABSOLUTE_MS, RELATIVE_MS, Contents, short
from tests.swarm.model import PICKS, is_random_write, name_of
from tests.swarm.replies import Error, agrees

GROUPS = ("string", "bitmap", "list", "hash", "set", "sorted_set", "stream", "generic")
LEFT_OUT = (
    *PICKS,
    "MOVE",
    "COPY",
    "SORT",
    "SORT_RO",
    "RESTORE",
    "EXISTS",
    "XSETID",
    "XCLAIM",
    "XAUTOCLAIM",
    "XREADGROUP",
    "XINFO|GROUPS",
)
"""These depend on chance or on other keys, or differ between Redis 7.0 and later versions."""
OF_THE_CLOCK = ("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME")
BYTES_MAX = 20_000
_REAL_SOCKET = socket.socket


@contextmanager
def refereed(history):
    """Gives a simulated run's history a referee for the time of a block, if there is a redis-server."""
    if not shutil.which("redis-server"):
        yield
        return
    with ExitStack() as stack:
        with patch.object(socket, "socket", _REAL_SOCKET):  # the compiled simulation replaces it for all modules
            port = stack.enter_context(start_redis("memory")).target.addresses[0][1]
            referee = Referee(SimpleNamespace(port=port, driver=SimpleNamespace(now=int, deadlines=None)))
            stack.enter_context(closing(referee.redis))
            referee.ahead_ms = 1000 * int(referee.redis.ask("TIME")[0]) - history.model.start_ms
        history.referee = referee
        yield
        history.referee = None


class Referee:
    ahead_ms = 0
    """Redis's clock is this far ahead of a simulated one, and so are its relative deadlines."""

    def __init__(self, server):
        # The socket blocks all tasks, so that none meets the model in the middle of a transaction.
        connect = partial(socket.create_connection, ("127.0.0.1", server.port))
        self.redis = Connection(SimpleNamespace(id="Redis", connect=connect, redirects=False, driver=server.driver))

    def watch(self, model, words):
        """Runs a command that the model is about to run. Returns a function that judges the model's reply, or None."""
        name, database = name_of(words), model.access.database
        keys = list(dict.fromkeys(TABLE[name].keys(words)))
        if TABLE[name].group not in GROUPS or name in LEFT_OUT or is_random_write(words) or not keys or len(keys) > 8:
            return None
        if (name == "PEXPIRE" and int(words[2]) < RELATIVE_MS) or (self.ahead_ms and name in OF_THE_CLOCK):
            return None
        if self.ahead_ms and name == "XPENDING" and len(words) > 3:
            return None  # it shows idle times
        if name == "XADD" and not {b"IDMP", b"IDMPAUTO"}.isdisjoint(words):
            return None  # Redis 7 takes the option for an id; tests/compat compares it with Redis 8
        loads = [
            [b"RESTORE", key, self._moved(database.deadline(key)), dump(value, model.space.config, 0), b"ABSTTL"]
            for key in keys
            if (value := database.get(key)) is not None
        ]
        if sum(len(each[3]) for each in loads) > BYTES_MAX or self._contents(model, keys).expiring:
            return None
        self.redis.send(requests := ["FLUSHALL", *loads, "MULTI", words, "EXEC"])
        *_, results = replies = [self.redis.receive() for _ in requests]
        if any(isinstance(each, Error) for each in replies) or results == [Error("ERR syntax error")]:
            return None  # it lacks the type, the command or an option
        theirs = self.redis.read([(0, key) for key in keys], Contents(model.start_ms + self.ahead_ms)).families

        def judge(reply):
            is_right = agrees(name, results[0], reply) or are_equal_numbers(results[0], reply)
            assert is_right, f"Redis replies otherwise: {short(words)}: {short(results[0])}, not {short(reply)}"
            mine = self._contents(model, keys).families
            assert mine == theirs, (
                f"Redis stores something else: {short(words)}: {short({**theirs})}, not {short({**mine})}"
            )

        return judge

    def _moved(self, deadline_ms):
        return b"%d" % (deadline_ms + self.ahead_ms * (0 < deadline_ms < ABSOLUTE_MS // 2))

    def _contents(self, model, keys):
        contents, database = Contents(model.start_ms), model.access.database
        for key in keys:
            contents.add(0, key, database.get(key), database.deadline(key))
        return contents


def are_equal_numbers(one, other):
    """Redis 7.0 prints 17 digits, and later versions the shortest form."""
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(are_equal_numbers, one, other))
    try:
        return one == other or (type(one) is type(other) is bytes and float(one) == float(other))
    except ValueError:
        return False
