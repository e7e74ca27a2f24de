"""Transfers by redis-py clients with default settings, while their own nodes are killed and slots move.

redis-py resends a block to its node by itself. When it gives up, the banker tries the next node of its list.
Each transfer also counts its own executions.
"""

import time
from collections import Counter
from contextlib import suppress
from itertools import count
from random import Random
from typing import Any

import redis

from tests.cluster.processes import Cluster, wait_for
from tests.cluster.threads import Threads

SETTINGS = {"shards": 3, "disk_free_bytes_min": 0, "disk_ballast_bytes": 0}
ACCOUNTS = [f"account:{number}" for number in range(8)]
BANKERS = 9


class Bank(Threads):
    """The bankers, and what they have been told."""

    def __init__(self, cluster: Cluster, seed: int, *, uses_once: bool) -> None:
        super().__init__()
        self.cluster = cluster
        self.uses_once = uses_once
        self.transfers: list[tuple[str, str, str, int]] = []
        """The acknowledged ones: name, source, target, amount."""
        self.repeats: list[str] = []
        """Those that were answered from their record."""
        self.errors: list[str] = []
        self.rng = Random(seed)
        for number in range(BANKERS):
            self.run(self._work, number, Random(f"{seed} {number}"))

    def _work(self, number: int, rng: Random) -> None:
        clients = [redis.Redis(node.host, node.port) for node in self.cluster.nodes]
        try:
            for serial in count():
                if self.is_over.is_set():
                    return
                transfer = (f"{number}.{serial}", *rng.sample(ACCOUNTS, 2), rng.randint(1, 100))
                at = number
                while not self._send(clients[at % len(clients)], *transfer):
                    at += 1
                self.transfers.append(transfer)
        except redis.RedisError as error:
            self.errors.append(repr(error))
        finally:
            for client in clients:
                client.close()

    def _send(self, client: Any, name: str, source: str, target: str, amount: int) -> bool:
        """Returns whether the transfer is acknowledged."""
        with client.pipeline() as block:
            if self.uses_once:
                block.execute_command("MAKO", "ONCE", f"once:{name}", 3600)
                block.execute_command("MAKO", "ATOMIC")
            block.decrby(source, amount).incrby(target, amount).incr(f"made:{name}")
            try:
                replies = block.execute()
            except redis.ConnectionError, redis.TimeoutError, redis.exceptions.ClusterDownError:
                return False
            except redis.ResponseError as error:
                if str(error).startswith("UNKNOWN"):
                    return False
                raise
        if self.uses_once and not replies[0]:
            self.repeats.append(name)
        return True

    def disturb(self) -> str:
        """Moves some slots, kills a node meanwhile, and starts it again. Returns what was done."""
        rng, cluster, wanted = self.rng, self.cluster, len(self.transfers) + 3 * BANKERS
        wait_for(lambda: self.errors or len(self.transfers) > wanted, "the bankers go on")
        first, shard, victim = rng.randrange(12_000), rng.randint(1, 3), rng.choice(cluster.nodes)
        with cluster.nodes[0].client() as client, suppress(redis.ResponseError):  # the last move may not be over
            client.execute_command("MAKO", "MOVE", "SLOTS", first, first + 4000, "TO", shard)
        time.sleep(rng.uniform(0, 0.5))
        victim.kill()
        time.sleep(rng.choice((0, 0, 3)))
        cluster.start(victim)
        return f"moved slots to shard {shard} and killed {victim}"

    def miscounted(self) -> dict[str, int]:
        """The acknowledged transfers that were not made exactly once, and how often they were."""
        names = [name for name, *_ in self.transfers[:]]
        counts = self._read([f"made:{name}" for name in names])
        return {name: made for name, made in zip(names, counts) if made != 1}

    def check(self) -> None:
        """When the bankers have stopped. Raises: AssertionError."""
        assert not self.errors, self.errors
        assert not (wrong := self.miscounted()), f"transfers were not made exactly once: {wrong}"
        balances: Counter[str] = Counter()
        for _, source, target, amount in self.transfers:
            balances.update({source: -amount, target: amount})
        assert self._read(ACCOUNTS) == [balances[each] for each in ACCOUNTS], "the balances are wrong"

    def _read(self, keys: list[str]) -> list[int]:
        with self.cluster.nodes[0].client() as client:
            pages = [keys[at : at + 1000] for at in range(0, len(keys), 1000)]
            return [int(value or 0) for page in pages for value in client.mget(page)]
