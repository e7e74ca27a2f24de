"""The `crowd` on nodes that write checkpoints all the time, while leaders change and clocks are skewed.

Blocks over several shards keep places queued on slow links. Scripts wait behind those, and write undeclared keys.
"""

from random import Random
from unittest.mock import patch

from makoredis.txn.shard import write_times
from tests.sim.cluster import crowd
from tests.sim.cluster.world import MS


class Latecomer(crowd.Client):
    """Sends scripts that declare a key of the blocks, and append to another one in the same slot."""

    def _speak(self, life):
        world = self.world
        if life == self.life and not world.is_over:
            tag = self.rng.choice("abc")
            self.ask([["append", f"{{{tag}}}{name}", world.next_number()] for name in ("common", "undeclared")])

    def _requests(self, operations):
        if operations[0][0] == "r":
            return super()._requests(operations)
        words = [word for _, key, value in operations for word in (key.encode(), b"%d" % value)]
        return [[b"EVAL", crowd.RUN_ALL, b"1", words[0], *words]]


class Block(crowd.Client):
    """Appends to the common keys of two shards in a MULTI, which takes a place in each."""

    def _speak(self, life):
        if life == self.life and not self.world.is_over:
            self._is_plain = True
            self.ask([["append", key, self.world.next_number()] for key in self.rng.sample(self.world.common[:3], 2)])


class Writer(crowd.Client):
    """Appends to single keys that nobody waits for, so its timestamps overtake those of the places."""

    def _speak(self, life):
        if life == self.life and not self.world.is_over:
            self.ask([["append", self.rng.choice(self.world.single), self.world.next_number()]])


class World(crowd.World):
    """One run."""

    milliseconds = 2500
    think_ms = 20

    def __init__(self, seed, shards=None, **focus):
        settings = {"size": 3, "is_synchronous": False, "spreads_leaders": True, "log_bytes_per_checkpoint": 500}
        super().__init__(seed, shards or 3, **settings | focus)
        self.common = [f"{{{tag}}}common" for tag in "abc"] + [f"list:{number}" for number in range(30)]
        self.single = [f"single:{number}" for number in range(30)]
        self.keys = self.common + self.single + [f"{{{tag}}}undeclared" for tag in "abc"]
        self.togetherness, self.fault_ms = 0.1, 1000
        self.distance_us = self.rng.choice((10, 30)) * MS

    def run(self, milliseconds=0):
        """In most runs, leaders forget when keys were written, as they do on a large or full node."""
        with patch.object(write_times, "WRITES_MAX", self.rng.choice((0, 0, write_times.WRITES_MAX))):
            super().run(milliseconds)

    def delay_us(self, sender, to):
        return super().delay_us(sender, to) + self.distance_us

    def keys_for(self, rng: Random):
        return [rng.choice(self.keys[-3:] if rng.random() < 0.2 else self.common[:3]), *rng.sample(self.common[3:], 2)]

    def _make_clients(self):
        kinds = [crowd.Client] + [Block] * 3 + [Latecomer] * 3 + [Writer] * 14
        return [kind(self, number) for number, kind in enumerate(kinds)]

    def _draw_faults(self):
        return [self._transfer, self._set_clocks, self._crash_one, self._isolate, self._pause, self._slow_down]
