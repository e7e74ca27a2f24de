"""Checks a full cache: memory stays near `maxmemory`, no write is refused, and the policy keeps the right keys.

The random test lets any key be missing under an evicting policy, so it cannot tell which keys went, or how many.
"""

import re
from random import Random
from typing import Any

from makoredis.data.eviction import POLICIES
from makoredis.server.memory.policy import STARTUP_BYTES
from tests.sim.cluster.world import World, replies
from tests.sim.consensus.network import Clock

WRITES = ("SET KEY VALUE", "HSET KEY a VALUE b 1", "RPUSH KEY VALUE 1", "ZADD KEY 1 VALUE", "XADD KEY * f VALUE")
ROOM_BYTES, VALUE = 600_000, "v" * 500
KEYS_PER_ROUND, ROUNDS, KEPT_KEYS = 25, 50, 30
"""So many rounds write more than the cache holds."""
SHARE_MIN, SHARE_MAX, KEPT_SHARE_MIN = 0.8, 1.1, 0.9


class Cache:
    """One run. A client adds keys, and uses a few others that the policy should keep."""

    def __init__(self, seed: int, shards: int | None = None) -> None:
        self.rng = rng = Random(f"cache {seed}")
        self.size, self.shards = (3, shards) if shards else rng.choice(((1, 1), (1, 1), (3, 1), (3, 3)))
        policies = [each for each in POLICIES if each != "noeviction"]
        self.policy, self.databases = policies[seed % len(policies)], rng.choice(((0,), (0, 3)))
        self.clock = Clock()

    def story(self) -> str:
        return f"{self.policy} on {self.size} nodes, {self.shards} shards and the databases {self.databases}"

    def run(self) -> None:
        """Raises: AssertionError."""
        settings = {"shards": self.shards, "log_bytes_keep": 4096, "tick_seconds": 0.25, "quiesce_seconds": 5}
        self.world = world = World(self.rng.getrandbits(30), self.size, spreads_leaders=True, **settings)
        self.clock = world.clock
        for process in world.up():
            self._ask(process, f"CONFIG SET maxmemory {STARTUP_BYTES + ROOM_BYTES} maxmemory-policy {self.policy}")
        self._for_kept("SET KEY 1 EX 999999")
        self._ask(world.node(1), *(f"SET lasting{at} 1" for at in range(KEPT_KEYS)))
        for number in range(2 * ROUNDS):
            self._play_round(is_full=number >= ROUNDS)
        self._check_kept()

    def _ask(self, process: Any, *requests: str) -> list[Any]:
        client = self.world.send(process.id, *requests, "ECHO end")
        self.world.until(lambda: client.replies.endswith(b"end\r\n"))
        client.close()
        errors = [each for each in replies(client) if isinstance(each, Exception)]
        assert not errors, f"a cache refuses a request: {errors[0]}"
        return replies(client)[:-1]

    def _for_kept(self, line: str) -> list[Any]:
        lines = [line.replace("KEY", f"kept{at}") for at in range(KEPT_KEYS)]
        return self._ask(self.rng.choice(self.world.up()), *lines)

    def _play_round(self, is_full: bool) -> None:
        rng, lines = self.rng, [f"SELECT {self.rng.choice(self.databases)}"]
        for key in (f"new{rng.getrandbits(40)}" for _ in range(KEYS_PER_ROUND)):
            lines += [rng.choice(WRITES).replace("VALUE", VALUE).replace("KEY", key), f"EXPIRE {key} 9999"]
        self._ask(rng.choice(self.world.up()), *lines)
        self._for_kept("INCR KEY" if self.policy.endswith("lrm") else "GET KEY")
        self.world.run(300)
        process = rng.choice(self.world.up())
        counts = re.findall(r"mem_account_(?:keys|values):(\d+)", self._ask(process, "INFO memory")[0])
        used = sum(map(int, counts)) - STARTUP_BYTES
        assert used <= SHARE_MAX * ROOM_BYTES, f"a cache outgrows its limit: node {process.id} uses {used} bytes"
        assert used >= SHARE_MIN * ROOM_BYTES * is_full, f"a cache evicts too much: node {process.id} uses {used} bytes"

    def _check_kept(self) -> None:
        if self.policy.startswith("volatile"):
            [left] = self._ask(self.world.node(1), " ".join(["EXISTS", *(f"lasting{at}" for at in range(KEPT_KEYS))]))
            assert left == KEPT_KEYS, f"keys without a deadline are evicted: {left} are left"
        if not self.policy.endswith("random"):
            left = sum(each > 900_000 for each in self._for_kept("TTL KEY"))
            assert left >= KEPT_SHARE_MIN * KEPT_KEYS, f"a cache evicts its best keys: {left} are left"
