"""Clients of real clusters that remember what they did and saw, for `tests.sim.cluster.checker`."""

import itertools
import threading
import time
from random import Random
from typing import Any

import redis

from tests.cluster.processes import Cluster, Node
from tests.sim.cluster.checker import Operation, check

LISTS = 4
APPENDS_PER_LIST = 250
"""Then the next lists are used: all of a list is read again and again, and checked each time."""
ACCOUNTS = [f"account:{number}" for number in range(5)]
ACCOUNT_TOTAL = 500
ANSWER_SECONDS = 45.0
_values = itertools.count(1)
_sessions = itertools.count(1)


class Client:
    """A thread that talks to one node, and to it again when the connection broke."""

    def __init__(self, node: Node, seed: int) -> None:
        self.node = node
        self.rng = Random(seed)
        self.done = 0
        """Commands that were answered."""
        self.longest_seconds = 0.0
        self.wrong: list[str] = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> "Client":
        self._thread.start()
        return self

    def stop(self) -> None:
        self._stop.set()
        self._thread.join(2 * ANSWER_SECONDS)
        assert not self._thread.is_alive(), f"a client of {self.node} waits for ever"
        assert not self.wrong, self.wrong[:3]

    def _run(self) -> None:
        while not self._stop.is_set():
            session = next(_sessions)
            try:
                client = self.node.client(single_connection_client=True, socket_timeout=ANSWER_SECONDS)
                while not self._stop.is_set():
                    started = time.monotonic()
                    self._step(client, session)
                    self.done += 1
                    self.longest_seconds = max(self.longest_seconds, time.monotonic() - started)
            except (redis.ConnectionError, redis.TimeoutError):
                time.sleep(0.02)
            except redis.RedisError as error:
                self.wrong.append(f"{self.node}: {error!r}")
                return

    def _step(self, client: Any, session: int) -> None:
        raise NotImplementedError


class Appender(Client):
    """Appends unique elements to shared lists, and reads them, alone and in transactions."""

    def __init__(self, node: Node, seed: int) -> None:
        super().__init__(node, seed)
        self.operations: list[Operation] = []
        self.parts: dict[str, list[tuple[bytes, bytes | None]]] = {}

    def _step(self, client: Any, session: int) -> None:
        operation = Operation(f"{self.node}:{session}:{self.done}", session, time.monotonic_ns())
        parts: list[tuple[bytes, bytes | None]] = []
        for _ in range(self.rng.choice((1, 2, 3))):
            number = next(_values)
            key = b"append:%d:%d" % (number // (2 * LISTS * APPENDS_PER_LIST), self.rng.randrange(LISTS))
            value = b"%d" % number if self.rng.random() < 0.5 else None
            parts.append((key, value))
            if value is not None:
                operation.appends.append((key, value))
        self.operations.append(operation)
        self.parts[operation.name] = parts
        with client.pipeline(transaction=len(parts) > 1) as pipeline:
            for key, value in parts:
                if value is None:
                    pipeline.lrange(key, 0, -1)
                else:
                    pipeline.rpush(key, value)
            replies = pipeline.execute()
        operation.end = time.monotonic_ns()
        for (key, value), reply in zip(parts, replies):
            if value is None:
                operation.reads.append((key, reply))
            else:
                operation.lengths.append(((key, value), reply))


class Banker(Client):
    """Moves money between accounts, some of it under WATCH; the sum never changes."""

    def _step(self, client: Any, session: int) -> None:
        source, target = self.rng.sample(ACCOUNTS, 2)
        if self.rng.random() < 0.3:
            total = sum(int(value) for value in client.mget(ACCOUNTS))
            if total != ACCOUNT_TOTAL:
                self.wrong.append(f"the accounts add up to {total}")
            return
        try:
            with client.pipeline() as pipeline:
                pipeline.watch(source, target)
                left, right = int(pipeline.get(source)), int(pipeline.get(target))
                pipeline.multi()
                pipeline.set(source, left - 1)
                pipeline.set(target, right + 1)
                pipeline.execute()
        except redis.WatchError:
            return


def open_accounts(cluster: Cluster) -> None:
    share = ACCOUNT_TOTAL // len(ACCOUNTS)
    cluster[1].client().mset(dict.fromkeys(ACCOUNTS, share))


def check_appends(cluster: Cluster, appenders: list[Appender]) -> int:
    """Holds what every replica has, once drained, against what clients were told. Returns the number of operations."""
    operations = [operation for appender in appenders for operation in appender.operations]
    keys = sorted({key for appender in appenders for parts in appender.parts.values() for key, _ in parts})
    leader = cluster.leader().client()
    final = {key: leader.lrange(key, 0, -1) for key in keys}
    cluster.wait_until_shown(lambda client: {key: client.lrange(key, 0, -1) for key in keys}, final)
    check(operations, final)
    return len(operations)
