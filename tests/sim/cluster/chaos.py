"""Clients that pipeline appends and reads of a few common lists, under `faults`, with lulls in which groups quiesce.

Beyond `crowd`, the order of each connection's requests is checked (`checker`), and that a refused write stays refused.
"""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

import hiredis

from tests.sim.cluster import faults
from tests.sim.cluster.checker import Operation, check
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import MS

KEYS = [b"k0", b"k1", b"k2"]
APPEND_IF = b"""
if redis.call('LLEN', KEYS[1]) == tonumber(ARGV[1]) then return redis.call('RPUSH', KEYS[1], ARGV[2]) end
return 0
"""
"""Appends to a list of a certain length alone."""


class Client:
    """Sends a few transactions at a time to one node, and connects to another one when that dies."""

    def __init__(self, world: "World", number: int) -> None:
        self.world = world
        self.number = number
        self.rng = Random(world.rng.random())
        self.scripts = Random(f"scripts {world.seed} {number}")
        self.connections = 0
        self.waiting: list[tuple[Operation, str]] = []
        self.connect()

    # -- connection

    def connect(self) -> None:
        up = self.world.up()
        if not up:
            self.world.clock.after(100 * MS, self.connect)
            return
        self.process = self.rng.choice(up)
        self.connections += 1
        self.waiting = []
        self.reader = hiredis.Reader()
        self.connection = faults.connect(self.process, partial(self._on_data, self.connections), self.rng)
        self._think()

    def crashed(self, process: Process) -> None:
        """What is unanswered will never be."""
        if process is self.process:
            self.connections += 1  # the node may be up again before this client notices
            self.world.clock.after(self.rng.randint(1, 50) * MS, self.connect)

    def disconnect(self) -> None:
        self.connection.close()
        self.connect()

    # -- requests

    def _think(self) -> None:
        connection = self.connections
        self.world.clock.after(self.rng.randint(0, 80 * MS), lambda: self._speak(connection))

    def _speak(self, connection: int) -> None:
        if connection != self.connections or not self.process.is_up or self.world.is_over:
            return
        if self.world.clock.now < self.world.lull_until:
            self.world.clock.after(self.world.lull_until - self.world.clock.now, lambda: self._speak(connection))
            return
        if self.rng.random() < 0.01:
            self.disconnect()
            return
        requests: list[list[bytes]] = []
        if self.rng.random() < 0.3:
            requests += self._series()
        else:
            for _ in range(self.rng.choice((1, 1, 2, 5))):
                requests += self._transaction()
        self.connection.say(*requests)

    def _series(self) -> list[list[bytes]]:
        """Equal commands, which are run together, each a transaction of its own to the client."""
        requests = []
        for _ in range(self.rng.randint(3, 6)):
            operation = self._operation()
            requests.append(self._append(operation))
            operation.parts = requests[-1:]  # type: ignore[attr-defined]
            self.waiting.append((operation, "single"))
        return requests

    def _operation(self) -> Operation:
        world = self.world
        operation = Operation(
            f"{self.number}.{len(world.operations)}", self.number * 1_000_000 + self.connections, world.clock.now
        )
        world.operations.append(operation)
        return operation

    def _transaction(self) -> list[list[bytes]]:
        operation = self._operation()
        if self.rng.random() < 0.5:
            return self._single(operation)
        requests = [[b"MULTI"], *(self._part(operation) for _ in range(self.rng.randint(2, 4))), [b"EXEC"]]
        self.waiting += [(operation, "ignore")] * (len(requests) - 1) + [(operation, "exec")]
        operation.parts = requests[1:-1]  # type: ignore[attr-defined]
        return requests

    def _single(self, operation: Operation) -> list[list[bytes]]:
        request = self._append_if(operation) if self.scripts.random() < 0.2 else self._part(operation)
        operation.parts = [request]  # type: ignore[attr-defined]
        self.waiting.append((operation, "single"))
        return [request]

    def _part(self, operation: Operation) -> list[bytes]:
        key = self.rng.choice(KEYS)
        if self.rng.random() < 0.5:
            return [b"LRANGE", key, b"0", b"-1"]
        return self._append(operation, key)

    def _append(self, operation: Operation, key: bytes | None = None) -> list[bytes]:
        key, value = key or self.rng.choice(KEYS), b"%d" % self.world.next_value()
        operation.appends.append((key, value))
        return [b"RPUSH", key, value]

    def _append_if(self, operation: Operation) -> list[bytes]:
        """What is refused must not happen later, when the list has got that length."""
        _, key, value = self._append(operation)
        length = self.world.lengths.get(key, 0) + self.scripts.choice([0, 1, 1, 2, 3])
        return [b"EVAL", APPEND_IF, b"1", key, b"%d" % length, value]

    # -- answers

    def _on_data(self, connection: int, data: bytes) -> None:
        if connection != self.connections:
            return  # of one that was given up, as when its node crashed twice before any other was up
        self.reader.feed(data)
        while (reply := self.reader.gets()) is not False:
            if connection == self.connections:
                self._answered(reply)

    def _answered(self, reply: Any) -> None:
        operation, kind = self.waiting.pop(0)
        assert not isinstance(reply, hiredis.ReplyError), f"{operation.name} failed: {reply}"
        if kind != "ignore":
            operation.end = self.world.clock.now
            self.world.answered += 1
            replies = [reply] if kind == "single" else reply
            for request, each in zip(operation.parts, replies, strict=True):  # type: ignore[attr-defined]
                if request[0] in (b"EVAL", b"RPUSHX") and each == 0:
                    operation.appends.clear()
                elif request[0] in (b"RPUSH", b"RPUSHX", b"EVAL"):
                    key = operation.appends[0][0] if request[0] == b"EVAL" else request[1]
                    operation.lengths.append(((key, request[-1]), each))
                    self.world.lengths[key] = each
                elif request[0] == b"LLEN":
                    self.world.counts.append((operation, request[1], each))
                else:
                    operation.reads.append((request[1], each))
        if not self.waiting:
            self._think()


class Member(Client):
    """One of a crowd, whose clients send equal commands at the same moments: these are run together."""

    MOMENT_US = 20 * MS

    def _think(self) -> None:
        connection, now = self.connections, self.world.clock.now
        moment = now // self.MOMENT_US + self.rng.choice((1, 1, 2))
        self.world.clock.after(moment * self.MOMENT_US - now, lambda: self._speak(connection))

    def _speak(self, connection: int) -> None:
        if connection != self.connections or not self.process.is_up or self.world.is_over:
            return
        if self.rng.random() < 0.01:
            self.disconnect()
            return
        moment = Random(f"{self.world.seed} {self.world.clock.now}")
        name = moment.choice((b"RPUSH", b"RPUSH", b"RPUSHX", b"LLEN"))
        self.connection.say(*[self._request(name) for _ in range(self.rng.choice((1, 1, 1, 2)))])
        if self.rng.random() < 0.1:  # it says more before it has its answers
            self.world.clock.after(self.rng.randint(0, 5 * MS), lambda: self.waiting and self._speak(connection))

    def _request(self, name: bytes) -> list[bytes]:
        operation, key = self._operation(), self.rng.choice(self.world.lists())
        request = [name, key] if name == b"LLEN" else [name, *self._append(operation, key)[1:]]
        operation.parts = [request]  # type: ignore[attr-defined]
        self.waiting.append((operation, "single"))
        return request


class World(faults.World):
    """One run."""

    milliseconds = 4000

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        super().__init__(seed, shards, **focus)
        self.operations: list[Operation] = []
        self.lull_until = 0
        self._values = 0
        self.counts: list[tuple[Operation, bytes, int]] = []
        """Reads that have only seen how long a list was."""
        self.keys = list(KEYS)
        self.lengths: dict[bytes, int] = {}
        """Of the lists, as clients have heard last."""

    def next_value(self) -> int:
        self._values += 1
        return self._values

    def lists(self) -> list[bytes]:
        """What a crowd uses: now and then a list that nobody has begun yet, where RPUSHX is refused."""
        key = b"new %d" % (self.clock.now // (300 * MS))
        if key not in self.keys:
            self.keys.append(key)
        return [KEYS[0], key]

    def _make_clients(self) -> list[Any]:
        """For every other seed, mostly a crowd."""
        kinds = [Client] * 2 + [Member] * 8 if self.seed % 2 else [Client] * 5
        return [kind(self, number) for number, kind in enumerate(kinds)]

    def _faults(self) -> list[Callable[[], None]]:
        return super()._faults() + [self._lull] * bool(self.settings["quiesce_seconds"])

    def _lull(self) -> None:
        self.lull_until = self.clock.now + self.rng.randint(300, 3_000) * MS

    def _await_answers(self) -> None:
        self._settle(lambda: not any(client.waiting for client in self.clients))
        for client in self.clients:
            unanswered = [operation.name for operation, _ in client.waiting]
            assert not unanswered, f"in peace nobody answers {unanswered} of node {client.process.id}"

    def _check(self) -> None:
        final, *others = map(self._lists, self.copies())
        assert all(each == final for each in others), "the replicas differ"
        for operation, key, length in self.counts:
            operation.reads.append((key, final[key][:length]))
        check(self.operations, final)

    def _lists(self, spaces: list[Any]) -> dict[bytes, list[bytes]]:
        databases = [space.databases[0] for space in spaces]
        return {key: [each for database in databases for each in database.get(key) or ()] for key in self.keys}
