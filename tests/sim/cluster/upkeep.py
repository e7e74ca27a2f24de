"""Checks the bounds on work and traffic for what no client's command causes: checkpoints, elections and reports.

The same *acts* run beside little data and beside a hundred times as much. Each follows a few small writes.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial
from random import Random
from typing import Any

from makoredis.data.slots import slot_of
from tests.sim.cluster.world import Client, World
from tests.sim.consensus.network import Clock
from tests.swarm import work
from tests.swarm.weights import WEIGHTS, Words, commands_of

COLLECTIONS = ("list", "hash", "field deadlines", "set", "zset", "stream", "pending entries")
KEYS = ("keys", "keys in one slot", "keys with deadlines")
REPORTS = (
    "INFO everything; MEMORY STATS; MEMORY DOCTOR; LATENCY LATEST; LATENCY HISTOGRAM; SLOWLOG GET; ROLE; LASTSAVE",
    "MAKO STATUS; MAKO HEALTH; MAKO SLOTS; MAKO PLAN; SENTINEL MASTERS; CLUSTER INFO; CLUSTER SLOTS; CLUSTER SHARDS",
    f"CLUSTER NODES; CLUSTER COUNTKEYSINSLOT {slot_of(b'a')}; CLUSTER GETKEYSINSLOT {slot_of(b'a')} 5",
    "HELLO 2; CLIENT INFO; CLIENT LIST ID 1; CLIENT KILL ID 999999; CLIENT UNBLOCK 999999; CLIENT TRACKINGINFO; RESET",
    "PUBSUB NUMSUB a; PUBSUB NUMPAT; PUBSUB SHARDNUMSUB a; ACL WHOAMI; ACL GETUSER default; ACL DRYRUN default GET a",
    "SCRIPT LOAD 'return 1'; SCRIPT EXISTS none; FUNCTION STATS; CONFIG RESETSTAT; CLIENT PAUSE 1; CLIENT UNPAUSE",
    "CONFIG SET maxmemory 10gb maxmemory-policy allkeys-lru; SET new 1; CONFIG SET maxmemory 0; CONFIG GET *",
    "SET cached 1; SELECT 2; SET other 1; SWAPDB 2 3; FLUSHDB; SELECT 3; FLUSHDB",
)
SLACK = {"lines": 5000, "sent": 2000, "logged": 10_000}
FUNCTION_SLACK = 1000
"""A cost may grow by its slack, and then double. Each function's lines are also judged alone."""
WRITTEN_BYTES_MAX = 30_000
"""A node writes at most this much in an act. Beside little data it may write more, because it writes values whole."""


class Upkeep:
    """One run, with two deployments that differ only in their amounts of data."""

    def __init__(self, seed: int, shards: int | None = None) -> None:
        self.seed, rng = seed, Random(f"upkeep {seed}")
        self.size, self.shards = (3, shards) if shards else ((1, 1), (3, 1), (1, 1), (3, 3))[seed % 4]
        short = [name for name in WEIGHTS if not name.endswith("long")]
        lives = [[name for name in short if name.startswith(f"{each}, ")] for each in COLLECTIONS]
        chosen = {WEIGHTS[name].kind: name for name in map(rng.choice, rng.sample(lives, len(lives)))}
        self.names = [*rng.sample([*chosen.values()], 5 if self.size == 1 else 2), KEYS[seed % len(KEYS)]]
        self.clock = Clock()

    def story(self) -> str:
        return f"{self.size} nodes and {self.shards} shards with {self.names}"

    def run(self) -> None:
        """Raises: AssertionError."""
        little, much = self._play(1), self._play(100)
        found = {
            f"{name} of {act}": (was[name], cost)
            for (act, was), (_, costs) in zip(little, much)
            for name, cost in costs.items()
            if (name != "allocated" and cost > 2 * (was[name] + SLACK.get(name, FUNCTION_SLACK)))  # tables double
            or (name == "logged" and cost > WRITTEN_BYTES_MAX * self.size)
        }
        assert not found, f"upkeep grows with the data: {found}"

    def _play(self, percent: int) -> list[tuple[str, Counter[str]]]:
        self.world = world = World(self.seed, self.size, shards=self.shards, spreads_leaders=False)
        self.clock, rows = world.clock, [WEIGHTS[name] for name in self.names]
        self._ask(words for row in rows for words in row.add(row.much * percent // 100))
        self._save()
        acts: list[tuple[str, Callable[[], Any]]] = [("a checkpoint", self._save), ("another checkpoint", self._save)]
        acts += [(text, partial(self._ask, commands_of(text))) for text in REPORTS]
        acts += [("leadership transfers", self._transfer), ("a cut", self._cut)] * (self.size > 1)
        acts += [("", self._restart), ("a checkpoint behind a restart", self._save)]
        costs = []
        for at, (name, act) in enumerate(acts):
            changes = [row.own(row.much * percent // 100) for row in rows]
            self._ask([*(each[at % len(each)] for each in changes if each), *commands_of(f"SET old{at} 2")])
            world.run(500)
            costs += [(name, self._measure(act))] if name else act() or []
        return costs

    def _measure(self, act: Callable[[], Any]) -> Counter[str]:
        costs = Counter[str]()
        with ExitStack() as stack:
            work._count(stack, costs, work.LINES_MAX * 10)
            act()
            self.world.run(300)
        return costs

    def _ask(self, requests: Iterable[Words], process: Any = None) -> None:
        client = Client(process or self.world.node(1), [*requests, [b"ECHO", b"the end"]])
        self.world.until(lambda: client.replies.endswith(b"the end\r\n"), 60_000)
        client.close()

    def _save(self) -> None:
        for process in self.world.up():
            self._ask([[b"SAVE"]], process)

    def _transfer(self) -> None:
        for shard in range(1, self.shards + 1):
            self.world.transfer(self.world.follower(shard), shard)

    def _cut(self) -> None:
        """The leader misses an election and a write."""
        self.world.isolate(leader := self.world.leader())
        self._ask(commands_of("SET {a}missed 1"), self.world.node(leader.peers()[0]))
        self.world.heal()
        self.world.run(500)

    def _restart(self) -> None:
        self._save()
        for process in self.world.up():
            process.crash()
            process.start()
        self.world.run(2000)
