"""Shards come and go under load and faults, in a cluster or on a standalone node."""

from collections import Counter
from collections.abc import Generator
from random import Random
from typing import Any

from makoredis.base.ids import NodeId
from makoredis.storage.layout import key_shard
from resp.decode import ReplyParser
from resp.replies import Error
from tests.sim.cluster import verifying, world
from tests.sim.cluster.faults import draw_settings
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import Client

ACCOUNTS = [b"account:%d" % number for number in range(16)]
COUNTERS = [b"counter:%d" % number for number in range(8)]
BALANCE = 100
CHECKPOINT_BYTES = 4000
EXCUSES = (b"CLUSTERDOWN", b"UNKNOWN", b"STALE", b"TRYAGAIN")
"""Errors that faults may cause."""

Script = Generator[list[list[bytes]], list[Any] | None, None]
"""Yields requests, and is sent their replies; None if one was an excused error, or the node has died."""


class Violation(AssertionError):
    """A client has seen what must not be."""


def check(condition: object, text: str) -> None:
    if not condition:
        raise Violation(text)


class Actor:
    """Runs a script on one node, over a new connection after each crash."""

    def __init__(self, process: Process, script: Script, prelude: list[list[bytes]], pause_ms: int) -> None:
        self.world: ResizingWorld = process.world
        self.process, self.script, self.prelude, self.pause_ms = process, script, prelude, pause_ms
        self.client: Client | None = None
        self.server: object = None
        self.parser = ReplyParser()
        self.requests = next(script)
        self.replies: list[Any] = []
        self.awaited = 0
        self.due_us = 0

    def step(self) -> None:
        process = self.process
        if self.client is not None and (not process.is_up or process.server is not self.server):
            self.client = None
            if self.awaited:
                self._resume(None)
        if self.client is not None and self.awaited:
            data, self.client.replies = self.client.replies, b""
            self.replies += self.parser.parse(data) if data else []
            if len(self.replies) == self.awaited:
                self._resume(self._without_errors(self.replies[-len(self.requests) :]))
        elif process.is_up and self.world.clock.now >= self.due_us and not self.world.is_over:
            requests = self.requests
            if self.client is None:
                self.client, self.server, self.parser = Client(process), process.server, ReplyParser()
                requests = self.prelude + requests
            self.replies, self.awaited = [], len(requests)
            self.client.say(*requests)

    def _without_errors(self, replies: list[Any]) -> list[Any] | None:
        errors = [reply.text for reply in replies if isinstance(reply, Error)]
        for text in errors:
            is_excused = self.world.has_faults and any(excuse in text for excuse in EXCUSES)
            check(is_excused or self.requests[0][0] == b"MAKO", f"{self.requests} was answered {text!r}")
        return None if errors else replies

    def _resume(self, replies: list[Any] | None) -> None:
        self.awaited = 0
        self.due_us = self.world.clock.now + self.world.rng.randint(0, 2000 * self.pause_ms)
        self.requests = self.script.send(replies)


class ResizingWorld(world.World):
    """Three nodes that begin with two shards, unless `settings` say otherwise."""

    shards = 2

    def __init__(self, seed: int, *, has_faults: bool = False, **settings: Any) -> None:
        small = {"log_bytes_keep": CHECKPOINT_BYTES, "log_bytes_per_checkpoint": CHECKPOINT_BYTES}
        super().__init__(seed, **small | {"spreads_leaders": True} | settings)
        self.has_faults = has_faults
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
                check(replies in (None, [0]), "keys have outlived FLUSHDB")

    # -- the operator and faults

    def operate(self, process: Process) -> Script:
        """Adds shards, moves slots and removes shards, by what one node knows."""
        while True:
            known, first = self.known(process), self.rng.randrange(12_000)
            if len(known.shards) == 1 or (len(known.shards) < 4 and self.rng.random() < 0.5):
                yield [[b"MAKO", b"ADDSHARD", b"%d" % (known.last + 1)]]
            else:
                yield [[b"MAKO", b"REMOVESHARD", b"%d" % self.rng.choice(known.shards)]]
            target = self.rng.choice(self.known(process).shards[-2:])
            yield [[b"MAKO", b"MOVE", b"SLOTS", b"%d" % first, b"%d" % (first + 4000), b"TO", b"%d" % target]]

    def fault(self) -> None:
        """One fault from its beginning to its end."""
        kind = self.rng.choice(("crash", "crash all", "isolate", "pause", "closed store", "closed store"))
        victim: Any = self.rng.choice(list(self.processes.values()))
        milliseconds = self.rng.choice((100, 1000, 5000))
        self.counts[kind] += 1
        if kind.startswith("crash"):
            victims = list(self.processes.values()) if kind == "crash all" else [victim]
            for each in victims:
                each.crash()
            self.go_on(milliseconds if kind == "crash" else 100)
            for each in victims:
                each.start()
        elif kind == "isolate":
            self.isolate(victim)
            self.go_on(milliseconds)
            self.heal()
        elif kind == "pause":
            victim.pause()
            self.go_on(milliseconds)
            victim.resume()
        else:
            victim.node.store.is_open = False  # as after a full disk: it follows its logs, and keeps its old set
            self.go_on(milliseconds)
            victim.node.store.is_open = True

    def play(self, seconds: int) -> None:
        self.add_clients()
        self.actors += [Actor(each, self.operate(each), [], 900) for each in self.processes.values()]
        end_us = self.clock.now + seconds * 1_000_000
        while self.clock.now < end_us:
            self.go_on(self.rng.randint(200, 2500))
            if self.has_faults:
                self.fault()
        self.finish()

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


class World:
    """A run under faults whose deployment the seed chooses, for `tests.sim.run`."""

    def __init__(self, seed: int, shards: int | None = None) -> None:
        drawn = draw_settings(Random(f"settings {seed}"))
        self.settings = {name: drawn[name] for name in ("size", "shards", "election_rule", "is_synchronous")}
        self.settings["shards"] = shards or min(drawn["shards"], 3)
        self.world = ResizingWorld(seed, has_faults=True, **self.settings)
        self.clock = self.world.clock

    def run(self) -> None:
        self.world.play(10)

    def story(self) -> str:
        return f"{self.settings} {dict(self.world.counts)}"
