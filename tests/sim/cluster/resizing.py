"""Shards come and go under load and faults, on nodes with the real loader, membership, checkpoints and snapshots."""

from collections import Counter
from collections.abc import Generator
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any, ClassVar

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.group.loader import SOLE_SHARD, GroupLoader
from makoredis.cluster.membership.driver import Membership
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.state.keepers import Keepers
from makoredis.cluster.state.row_loading import load_table
from makoredis.storage.disk import DiskState, Durability
from makoredis.storage.layout import key_shard
from makoredis.storage.state import StateTable
from resp.decode import ReplyParser
from resp.replies import Error
from tests.sim.cluster.node import SimulatedNode
from tests.sim.cluster.shards_node import Client, ShardsProcess, ShardsWorld
from tests.sim.consensus.network import Clock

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


def _quiet(text: str) -> None:
    """Nobody reads it."""


class ResizingNode(SimulatedNode):
    def __init__(self, process: "ResizingProcess", settings: NodeSettings) -> None:
        settings = replace(settings, log_bytes_keep=CHECKPOINT_BYTES)
        super().__init__(process, settings)
        rows, earlier = process.rows, list(process.lives)
        process.lives.append(self.incarnation)
        folder = process.world.folder / str(process.id)
        folder.mkdir(parents=True, exist_ok=True)
        self.store: Any = SimpleNamespace(
            engine=rows,
            is_open=True,
            write_ops=lambda ops, sync: rows.write(ops),
            directory=SimpleNamespace(path=folder, begin_process=lambda incarnation: earlier),
        )
        loader = GroupLoader(self.store, self.disk, Durability.SYNC, settings, self.outbox.send_group)
        loader.rng, loader.now = Random(process.rng.random()), self.now
        table, executor, self._space = StateTable(rows, SOLE_SHARD), self.host.executor, self.host.space
        loader.initialise(table)
        load_table(rows, table, executor, _quiet)
        self.host = loader.host(table, executor)
        self.host.flush_peers = self.outbox.flush
        self.keepers = Keepers(self.host, self.store, table, Durability.SYNC)
        self.host.snapshots = self.keepers.snapshots
        self.host.applied_index = table.checkpoint.index
        self.membership = Membership(settings.id, self.host, {}, lambda book: None, self._report_followed, dict)
        self._load_shards(loader, _quiet)

    def load_core(self, process: Any, shard: ShardId) -> Any:
        """The base class cannot read checkpoints. Its host is replaced before it runs."""
        return None, None


class ResizingProcess(ShardsProcess):
    node_class = ResizingNode
    own_settings: ClassVar[dict[str, Any]] = {"shards": 2, "spreads_leaders": True}

    def _on_tick(self) -> None:
        self.node._resize()
        super()._on_tick()
        self.node.membership.tick()
        self.node.keepers.tick(CHECKPOINT_BYTES, DiskState.RUNNING, is_refusing=False)

    def crash(self) -> None:
        self.node.keepers.close()
        super().crash()


class Actor:
    """Runs a script on one node, over a new connection after each crash."""

    def __init__(self, process: ShardsProcess, script: Script, prelude: list[list[bytes]], pause_ms: int) -> None:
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


class ResizingWorld(ShardsWorld):
    """Three nodes that begin with two shards."""

    process_class = ResizingProcess

    def __init__(self, folder: Path, seed: int, *, has_faults: bool = False) -> None:
        self.folder, self.has_faults = folder / str(seed), has_faults
        self.clock, self.rng = Clock(), Random(seed)
        self.is_over = False
        self.counts: Counter[str] = Counter()
        self.acknowledged: Counter[bytes] = Counter()
        self.attempted: Counter[bytes] = Counter()
        self.actors: list[Actor] = []
        members = (NodeId(1), NodeId(2), NodeId(3))
        self.processes = {id: self.process_class(self, id, members) for id in members}
        for process in self.processes.values():
            process.start()
        self.run(3000)
        pairs = [word for key in ACCOUNTS for word in (key, b"%d" % BALANCE)]
        pairs += [word for key in COUNTERS for word in (key, b"0")]
        self.ask(self.processes[members[0]], [b"MSET", *pairs])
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
        first = self.processes[NodeId(self.rng.randint(1, 3))]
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

    def operate(self, process: ShardsProcess) -> Script:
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
            self.isolated = None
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

    def finish(self) -> None:
        """Every change ends, every client is answered, and all nodes have the same shards and keys."""
        self.is_over = True
        nodes: list[Any] = [each.node for each in self.processes.values()]
        for _ in range(60):
            self.go_on(1000)
            if not any(node.resizer.is_busy() for node in nodes) and not any(each.awaited for each in self.actors):
                break
        self.go_on(2500)
        check(not any(each.awaited for each in self.actors), "a client waits for ever")
        known = nodes[0].shards.slots.set
        check(not known.is_changing, f"the change does not end: {known}")
        self.counts["removed"] += len(known.tombstones)
        self.counts["added"] += known.last - 2
        for process in self.processes.values():
            shards: Any = process.node.shards
            check(shards.slots.set == known and sorted(shards.replicas) == known.shards, "nodes differ in shards")
            check({key_shard(key) for key in process.rows.by_key} == {0, *known.shards}, "rows are left")
            check(shards.snapshot.is_whole and not shards.snapshot.waiting_count(), "the snapshot stands still")
            values = [int(value) for value in self.ask(process, [b"READONLY"], [b"MGET", *COUNTERS, *ACCOUNTS])]
            for key, value in zip(COUNTERS, values):
                check(self.acknowledged[key] <= value <= self.attempted[key], f"{key!r} ends as {value}")
            check(sum(values[len(COUNTERS) :]) == BALANCE * len(ACCOUNTS), f"the accounts end as {values}")
