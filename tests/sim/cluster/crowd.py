"""Many clients on few lists, through whole servers, under `faults`.

In `foretold` no two clients have a key in common. Here all do, so that requests are bundled, wait in waves, and borrow
values that others have just changed. The history has to be strictly serializable (`tests.sim.txn.checkers`).
"""

from functools import partial
from random import Random
from typing import Any
from unittest.mock import patch

import hiredis

from makoredis.server.execute import values
from tests.sim.cluster import faults
from tests.sim.cluster.faults import MOMENT_US, connect
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import MS, Connection, Words
from tests.sim.txn.checkers import check
from tests.sim.txn.workload import Event, History, Operation

RUN_ALL = b"""
local answers = {}
for at = 1, #ARGV, 2 do
  local key, value = ARGV[at], ARGV[at + 1]
  answers[#answers + 1] = value == '' and redis.call('LRANGE', key, 0, -1) or redis.call('RPUSH', key, value)
end
return answers
"""
"""Appends and reads, whether it has named the keys or not."""


class Client:
    """One transaction at a time: as MULTI, as a script, or as a single command."""

    def __init__(self, world: "World", number: int) -> None:
        self.world = world
        self.rng = Random(f"client {world.seed} {number}")
        self.connection: Connection | None = None
        self.event: Event | None = None
        self._is_plain = False
        """Whether its present transaction is a single command in any case."""
        self.connect()

    def connect(self) -> None:
        process = self.world.pick(self.rng)
        if process is None:
            self.world.clock.after(100 * MS, self.connect)
            return
        self.life = self.world.next_number()
        self.reader = hiredis.Reader()
        self.connection = connect(process, partial(self._hear, self.life), self.rng)
        self._think()

    def crashed(self, process: Process) -> None:
        if self.connection is not None and process is self.connection.process:
            self.connection, self.event, self.life = None, None, 0
            self.world.clock.after(self.rng.randint(1, 50) * MS, self.connect)

    def _think(self) -> None:
        pause_us = 1 + int(self.rng.expovariate(1 / (self.world.think_ms * MS)))
        if self.rng.random() < self.world.togetherness:
            pause_us += -(self.world.clock.now + pause_us) % MOMENT_US
        self.world.clock.after(pause_us, partial(self._speak, self.life))

    def _speak(self, life: int) -> None:
        world, rng = self.world, self.rng
        if life == self.life and not world.is_over:
            self._is_plain = world.plain_share > 0 and rng.random() < world.plain_share
            keys = rng.sample(world.keys_for(rng), rng.randint(1, 3) if not self._is_plain else 1)
            self.ask([["append", key, world.next_number()] if rng.random() < 0.6 else ["r", key, None] for key in keys])

    def ask(self, operations: list[Operation]) -> None:
        self.event = self.world.history.invoke(self.life, operations, self.world.clock.now)
        self._send(self._requests(operations))

    def _send(self, requests: list[Words]) -> None:
        assert self.connection is not None
        self.requests = requests
        self.replies: list[Any] = []
        self.connection.say(*requests)

    def _requests(self, operations: list[Operation]) -> list[Words]:
        pairs = [(key.encode(), b"" if kind == "r" else b"%d" % value) for kind, key, value in operations]
        if self.rng.random() < 0.4 and not self._is_plain:
            named = [key for key, _ in pairs if self.rng.random() < 0.7]
            return [[b"EVAL", RUN_ALL, b"%d" % len(named), *named, *(word for pair in pairs for word in pair)]]
        commands = [[b"RPUSH", key, value] if value else [b"LRANGE", key, b"0", b"-1"] for key, value in pairs]
        return commands if len(commands) == 1 else [[b"MULTI"], *commands, [b"EXEC"]]

    def _hear(self, life: int, data: bytes) -> None:
        if life != self.life or not data:
            return
        assert self.event is not None, f"{data!r} came for nothing"
        self.reader.feed(data)
        while (reply := self.reader.gets()) is not False:
            assert not isinstance(reply, hiredis.ReplyError) or self._is_expected(reply), f"{reply} for {self.requests}"
            self.replies.append(reply)
        if len(self.replies) >= len(self.requests):
            self._answered()

    def _is_expected(self, error: hiredis.ReplyError) -> bool:
        return False

    def _answered(self) -> None:
        self._complete(self.replies[-1] if self.requests[-1][0] in (b"EVAL", b"EXEC") else self.replies)

    def _complete(self, answers: list[Any]) -> None:
        event, world = self.event, self.world
        assert event is not None
        for operation, answer in zip(event.operations, answers, strict=True):
            if operation[0] == "r":
                operation[2] = list(map(int, answer))
            else:
                world.places[operation[2]] = answer
        event.completed_us, self.event = world.clock.now, None
        world.answered += 1
        self._think()


class World(faults.World):
    """One run."""

    milliseconds = 2500
    plain_share = 0.0

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        super().__init__(seed, shards, **focus)
        self.keys = [f"list:{number}" for number in range(self.rng.choice((4, 8, 30)))]
        self.history = History()
        self.places: dict[int, int] = {}
        """By element, the length that RPUSH has answered."""
        self._number = 0

    def keys_for(self, rng: Random) -> list[str]:
        """Those among which a transaction picks its own."""
        return self.keys

    def next_number(self) -> int:
        self._number += 1
        return self._number

    def run(self, milliseconds: int = 0) -> None:
        """All lists count as large."""
        with patch.multiple(values, WEIGHT_MIN=1, ELEMENTS_PER_CHANGE=0):
            super().run(milliseconds)

    def _make_clients(self) -> list[Any]:
        return [Client(self, number) for number in range(self.rng.choice((6, 20)))]

    def _await_answers(self) -> None:
        self._await_clients()
        self.run_until(self.clock.now + 2000 * MS)  # what lost nodes have left undecided is resolved
        self.clients[0].ask([["r", key, None] for key in self.keys])
        self._await_clients()

    def _await_clients(self) -> None:
        self._settle(lambda: not any(client.event for client in self.clients))
        waiting = [client.requests for client in self.clients if client.event]
        assert not waiting, f"in peace somebody is not answered: {waiting}"

    def _check(self) -> None:
        problems = check(self.history.events)
        assert not problems, problems[0][:2000]
        for _, key, elements in self.history.events[-1].operations:
            for place, element in enumerate(elements, 1):
                assert self.places.get(element, place) == place, f"{element} was said to be elsewhere in {key}"
            for spaces in self.copies():
                values = [space.databases[0].get(key.encode()) or () for space in spaces]
                stored = [int(element) for value in values for element in value]
                assert stored == elements, f"a replica has another {key}"


class Throng(World):
    """Many more clients, who mostly send single commands at the same moments. Their series fall into parts where the
    transactions of the others are in the way."""

    milliseconds = 1500
    plain_share = 0.8

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        super().__init__(seed, shards, **focus)
        self.keys = [f"list:{number}" for number in range(self.rng.choice((15, 60)))]
        self.togetherness = 0.95

    def _make_clients(self) -> list[Any]:
        return [Client(self, number) for number in range(60)]
