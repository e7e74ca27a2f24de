"""Checks that a follower which answers, but hardly takes entries, costs the leader neither time, traffic nor memory.

The log in memory has a low limit, and some entries are large. The follower's disk or link is slow, and its connection
may break. Beside a log witness, which gets no values, the run also writes many short entries.
"""

from random import Random
from typing import Any

from makoredis.consensus.core import ElectionRule
from makoredis.storage.layout import log_key
from tests.sim.cluster import deployments
from tests.sim.cluster.world import MS, World, replies
from tests.swarm.remains import disk_remains

KIB = 1 << 10
KEYS, LOG_BYTES_MAX = 4, 2048 * KIB
WRITE_MS_MAX = 100
SPELLS = ("slow disk", "hung disk", "slow link", "narrow link")
SHORT_WRITES, SHORT_CHECKPOINT_BYTES = 400, 4 * KIB


class Laggards:
    """One run with each spell, or with a witness."""

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        self.rng = rng = Random(f"laggards {seed}")
        self.drawn = {
            "size": rng.choice((3, 3, 5)),
            "election_rule": rng.choice([*ElectionRule]),
            "log_bytes_keep": rng.choice((4, 512, 1024)) * KIB,
            "log_bytes_per_checkpoint": rng.choice((1024, 64 * 1024)) * KIB,
        } | focus
        if seed % 4 == 0:
            self.drawn |= {"size": 3, "witnesses": (3,), "log_bytes_per_checkpoint": SHORT_CHECKPOINT_BYTES}
        self.events = list[str]()

    def story(self) -> str:
        return f"{self.drawn}: {'; '.join(self.events)}"

    def run(self) -> None:
        """Raises: AssertionError."""
        with deployments.lowered({"loader.LOG_BYTES_MAX": LOG_BYTES_MAX}):
            self.world = world = World(self.rng.getrandbits(30), **self.drawn)
            self.clock, world.message_us = world.clock, MS
            if "witnesses" in self.drawn:
                self._load_witness()
            for spell in () if "witnesses" in self.drawn else self.rng.sample(SPELLS, len(SPELLS)):
                self._lag(spell, world.follower(), is_flooded=False)
                self._lag(spell, world.follower(), is_flooded=True)
            world.run(3000)
            left = {each.id: found for each in world.up() if (found := disk_remains(each))}
            assert not left, f"something is left on a disk: {left}"

    def _write(self, size: int, milliseconds: int = WRITE_MS_MAX) -> int:
        world, leader = self.world, self.world.leader()
        client = world.send(leader.id, ["SET", f"key{self.rng.randrange(KEYS)}", self.rng.randbytes(size // 2).hex()])
        world.until(lambda: client.replies)
        assert replies(client) == ["OK"], f"a write fails beside a slow follower: {client.replies!r}"
        assert client.waited_ms() <= milliseconds, f"a write waits for a slow follower: {client.waited_ms()} ms"
        held = leader.group(1).core.state.log.bytes
        assert held <= LOG_BYTES_MAX, f"the log in memory outgrows its limit: {held} bytes"
        client.close()
        return size

    def _lag(self, spell: str, victim: Any, *, is_flooded: bool) -> None:
        """The victim lacks one large entry, or else several times what the log in memory holds."""
        world, rng, leader = self.world, self.rng, self.world.leader()
        if "disk" in spell:
            victim.rows.delay_us = (400 if spell == "slow disk" else 3600_000) * MS
        else:
            world.slow[leader.id, victim.id] = (200 if spell == "slow link" else 40) * MS
            world.window_bytes = 1 << 30 if spell == "slow link" else 128 * KIB
        if breaks := rng.random() < 0.7:
            leader.hang_up(victim.id)
            victim.hang_up(leader.id)
            world.run(rng.choice((0, 1, 5)))
        world.sent_bytes, size = 0, rng.choice((30, 100, 300) if is_flooded else (100, 300)) * KIB
        written = sum(self._write(size) for _ in range(3 * LOG_BYTES_MAX // size if is_flooded else 1))
        world.run(1200)
        victim.rows.delay_us, world.window_bytes = 0, 1 << 30
        world.heal()
        world.until(lambda: len({each.group(1).applied_index for each in world.up()}) == 1, 4000)
        allowed = 1.1 * written * (len(world.members) - 1 + breaks) + (50 + 600 * KEYS * is_flooded) * KIB
        self.events.append(f"{spell} of node {victim.id}: {world.sent_bytes} of {allowed:.0f} bytes for {written}")
        assert world.sent_bytes <= allowed, f"entries are sent again and again: {self.events[-1]}"
        world.run(1000)

    def _load_witness(self) -> None:
        world, witness = self.world, self.world.node(3)
        world.sent_bytes = 0
        written = sum(self._write(100 * KIB) for _ in range(10))
        assert world.sent_bytes <= 1.2 * written, f"a witness gets values: {world.sent_bytes} bytes for {written}"
        for _ in range(SHORT_WRITES):
            self._write(2)
        world.run(3000)
        for process in world.up():
            count = sum(log_key(1, 0) <= key < log_key(1, 1 << 60) for key in process.rows.by_key)
            assert count < SHORT_WRITES // 2, f"a log keeps growing: node {process.id} has {count} entries"
        held = witness.group(1).core.state.log.bytes
        assert held <= max(self.drawn["log_bytes_keep"], 16 * KIB), f"a witness keeps its log in memory: {held} bytes"
