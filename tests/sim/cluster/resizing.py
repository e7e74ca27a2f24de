"""A world for stories in which shards come and go. Its clients accept no error, so they meet no faults."""

from collections import Counter
from collections.abc import Generator
from typing import Any

from makoredis.base.ids import NodeId
from makoredis.storage.layout import key_shard
from resp.decode import ReplyParser
from resp.replies import Error
from tests.sim.cluster import verifying, world
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import Client

ACCOUNTS = [b"account:%d" % number for number in range(16)]
COUNTERS = [b"counter:%d" % number for number in range(8)]
BALANCE = 100
CHECKPOINT_BYTES = 4000

Script = Generator[list[list[bytes]], list[Any], None]
"""Yields requests, and is sent their replies."""


class Violation(AssertionError):
    """A client has seen what must not be."""


def check(condition: object, text: str) -> None:
    if not condition:
        raise Violation(text)


class Actor:
    """Runs a script on one connection."""

    def __init__(self, process: Process, script: Script, prelude: list[list[bytes]], pause_ms: int) -> None:
        self.world: ResizingWorld = process.world
        self.script, self.prelude, self.pause_ms = script, prelude, pause_ms
        self.client, self.parser, self.requests = Client(process), ReplyParser(), next(script)
        self.replies: list[Any] = []
        self.awaited = self.due_us = 0

    def step(self) -> None:
        if self.awaited:
            data, self.client.replies = self.client.replies, b""
            self.replies += self.parser.parse(data) if data else []
            if len(self.replies) == self.awaited:
                self._resume(self.replies[-len(self.requests) :])
        elif self.world.clock.now >= self.due_us and not self.world.is_over:
            requests, self.prelude = self.prelude + self.requests, []
            self.replies, self.awaited = [], len(requests)
            self.client.say(*requests)

    def _resume(self, replies: list[Any]) -> None:
        check(not any(isinstance(each, Error) for each in replies), f"{self.requests} was answered {replies}")
        self.awaited = 0
        self.due_us = self.world.clock.now + self.world.rng.randint(0, 2000 * self.pause_ms)
        self.requests = self.script.send(replies)


class ResizingWorld(world.World):
    """Three nodes that begin with two shards, unless `settings` say otherwise."""

    shards = 2

    def __init__(self, seed: int, **settings: Any) -> None:
        small = {"log_bytes_keep": CHECKPOINT_BYTES, "log_bytes_per_checkpoint": CHECKPOINT_BYTES}
        super().__init__(seed, **small | {"spreads_leaders": True} | settings)
        self.first_count = self.known(self.node(1)).last
        self.is_over = False
        self.counts: Counter[str] = Counter()
        self.acknowledged: Counter[bytes] = Counter()
        self.attempted: Counter[bytes] = Counter()
        self.actors: list[Actor] = []
        pairs = [word for key in ACCOUNTS for word in (key, b"%d" % BALANCE)]
        pairs += [word for key in COUNTERS for word in (key, b"0")]
        self.ask(self.node(1), [b"MSET", *pairs])
        self.run(2000)

    def delay_us(self, sender: NodeId, to: NodeId) -> int:
        return self.rng.randint(100, 3000)

    def ask(self, process: Any, *requests: list[bytes], milliseconds: int = 10_000) -> Any:
        """The reply to the last request; None if there is none in time."""
        client, parser, replies = Client(process), ReplyParser(), []
        client.say(*requests)
        for _ in range(milliseconds // 10):
            self.go_on(10)
            data, client.replies = client.replies, b""
            replies += parser.parse(data) if data else []
            if len(replies) == len(requests):
                return replies[-1]
        return None

    def go_on(self, milliseconds: int) -> None:
        for _ in range(milliseconds // 10):
            self.run(10)
            for actor in self.actors:
                actor.step()

    def known(self, process: Any) -> Any:
        return process.node.shards.slots.set

    # -- clients

    def add_clients(self) -> None:
        for process in self.processes.values():
            self.actors.append(Actor(process, self._write(), [], 150))
            self.actors.append(Actor(process, self._read("reads"), [], 150))
            self.actors.append(Actor(process, self._read("snapshots"), [[b"READONLY"]], 80))
        first = self.node(self.rng.choice(self.members))
        self.actors.append(Actor(first, self._flush(), [[b"SELECT", b"1"]], 200))

    def _write(self) -> Script:
        while True:
            source, target = self.rng.sample(ACCOUNTS, 2)
            yield [[b"MULTI"], [b"DECRBY", source, b"7"], [b"INCRBY", target, b"7"], [b"EXEC"]]
            key = self.rng.choice(COUNTERS)
            least = self.acknowledged[key] + 1
            self.attempted[key] += 1
            if replies := (yield [[b"INCR", key]]):
                self.acknowledged[key] += 1
                self.counts["writes"] += 1
                check(least <= replies[0] <= self.attempted[key], f"{key!r} is {replies[0]}")

    def _read(self, kind: str) -> Script:
        while True:
            if replies := (yield [[b"DBSIZE"]]):
                check(replies[0] == len(ACCOUNTS) + len(COUNTERS), f"{kind}: DBSIZE is {replies[0]}")
            if replies := (yield [[b"MGET", *ACCOUNTS]]):
                total = sum(int(value or 0) for value in replies[0])
                check(total == BALANCE * len(ACCOUNTS), f"{kind}: the accounts hold {replies[0]}")
                self.counts[kind] += 1

    def _flush(self) -> Script:
        while True:
            keys = [b"%d" % self.rng.getrandbits(40) for _ in range(6)]
            if (yield [[b"MSET", *(word for key in keys for word in (key, key))]]) and (yield [[b"FLUSHDB"]]):
                replies = yield [[b"EXISTS", *keys]]
                check(replies == [0], "keys have outlived FLUSHDB")

    def spaces(self) -> list[Any]:
        return [local.space for each in self.up() for local in each.node.shards.snapshot.local.values()]

    def _is_at_rest(self) -> bool:
        """Whether no request, change of the shard set or slot move is under way. Each can begin the next."""
        spaces = [each for each in self.spaces() if each.slot_table]  # a new shard has none at first
        is_moving = any(each.slot_table.goals or (each.staged and each.staged.size) for each in spaces)
        is_resizing = any(each.node.resizer.is_busy() for each in self.processes.values())
        return not (is_moving or is_resizing or any(each.awaited for each in self.actors))

    def finish(self) -> None:
        """Every change ends, every client is answered, and all nodes have the same shards and keys."""
        self.is_over = True
        nodes: list[Any] = [each.node for each in self.processes.values()]
        for _ in range(60):
            self.go_on(1000)
            if self._is_at_rest():
                break
        self.go_on(2500)
        check(not any(each.awaited for each in self.actors), "a client waits for ever")
        known = nodes[0].shards.slots.set
        check(not known.is_changing, f"the change does not end: {known}")
        self.counts["removed"] += len(known.tombstones)
        self.counts["added"] += known.last - self.first_count
        for process in self.processes.values():
            shards: Any = process.node.shards
            check(shards.slots.set == known and sorted(shards.replicas) == known.shards, "nodes differ in shards")
            check({key_shard(key) for key in process.rows.by_key} == {0, *known.shards}, "rows are left")
            check(shards.snapshot.is_whole and not shards.snapshot.waiting_count(), "the snapshot stands still")
            values = [int(value) for value in self.ask(process, [b"READONLY"], [b"MGET", *COUNTERS, *ACCOUNTS])]
            for key, value in zip(COUNTERS, values):
                check(self.acknowledged[key] <= value <= self.attempted[key], f"{key!r} ends as {value}")
            check(sum(values[len(COUNTERS) :]) == BALANCE * len(ACCOUNTS), f"the accounts end as {values}")
        verifying.check(self)
