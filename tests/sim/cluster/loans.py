"""The `crowd` with a hot key in each shard, so that most scripts and watched blocks run at a home."""

from collections import Counter
from random import Random
from typing import Any
from unittest.mock import patch

from makoredis.server.request import homes
from tests.sim.cluster import crowd
from tests.sim.cluster.own_requests import Words
from tests.sim.txn.workload import Operation


class Borrower(crowd.Client):
    """Sends scripts only. They name their first key, and most others."""

    def _requests(self, operations: list[Operation]) -> list[Words]:
        pairs = [(key.encode(), b"" if kind == "r" else b"%d" % value) for kind, key, value in operations]
        named = [key for at, (key, _) in enumerate(pairs) if at == 0 or self.rng.random() < 0.8]
        return [[b"EVAL", crowd.RUN_ALL, b"%d" % len(named), *named, *(word for pair in pairs for word in pair)]]


class World(crowd.World):
    """One run."""

    milliseconds = 1500

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        super().__init__(seed, shards or 2 + seed % 3, **{"is_synchronous": False} | focus)
        self.hot = ["{a}hot", "{b}hot", "{c}hot"]
        self.cold = self.keys
        self.keys = self.hot + self.cold

    def run(self, milliseconds: int = 0) -> None:
        """Hot keys are lent too."""
        with patch.object(homes, "RIVAL_SHARE_MAX", 2.0):
            super().run(milliseconds)

    def keys_for(self, rng: Random) -> list[str]:
        return [rng.choice(self.hot), *rng.sample(self.cold, 2)]

    def counts(self) -> Counter[str]:
        found = super().counts()
        for scheduler in self.coordinators:
            found["loans"] += scheduler.home_last.committed_loans
            found["guests"] += scheduler.home_last.committed_requests
        return found

    def _make_clients(self) -> list[Any]:
        kinds = (Borrower, Borrower, Borrower, crowd.Client, crowd.Optimist)
        return [kinds[number % 5](self, number) for number in range(self.rng.choice((10, 25)))]
