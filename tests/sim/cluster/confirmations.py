"""Checks what WAIT and WAITAOF confirm, and what READONLY clients see, while links and disks change their speed."""

import re
from collections import Counter
from functools import partial
from typing import Any, ClassVar

from tests.sim.cluster import deployments
from tests.sim.cluster.waits import Client, Group, Waits
from tests.sim.cluster.world import MS

SPELLS, SPELL_MS, EXCUSED_MS = 12, 400, 600
WRITES = ("MSET A NEW", "MSET A NEW", "MSET A NEW B NEW", "MULTI; SET A NEW; SET B NEW; EXEC")
WAITS = (*["WAIT ALL 0"] * 4, "WAIT ALL 20", "WAIT MORE 30", "WAITAOF 1 0 0")


class Confirmer(Client):
    """Writes rising numbers to two keys of its own, and has all replicas or its node's disk confirm each write."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        keys = [self.run.rng.choice(each) for each in self.run.rng.choices(self.keys, k=2)]
        self.names = {name: f"{key}{name}{self.process.id}-{self.session.id}" for name, key in zip("AB", keys)}
        self.written, self.number = list[str](), 100_000
        self.run.pairs.append([*self.names.values()])

    def _send(self) -> None:
        rng, self.number = self.run.rng, self.number + 1
        blanks = self.names | {"NEW": self.number, "ALL": self.run.replica_count, "MORE": self.run.replica_count + 1}
        line = f"{rng.choice(WRITES)}; {rng.choice(WAITS)}".replace(";", " ;")
        self.text = " ".join(str(blanks.get(word, word)) for word in line.split())
        self.written = [each for each in self.names.values() if each in self.text.split()]
        self._say_text()

    def _check(self, reply: Any) -> None:
        if self.due or not self.written:
            return
        run, (name, *_, wanted, timeout_ms) = self.run, self.text.split(";")[-1].split()
        if name == "WAITAOF":
            assert reply[0] == 1, f"WAITAOF does not wait: {reply}"
            self._check_disk()
        elif reply < int(wanted):
            assert run.clock.now - self.sent_us >= (int(timeout_ms) - 1) * MS > 0, f"WAIT ends early: {self.text}"
        else:
            assert reply == run.replica_count, f"WAIT counts replicas that do not exist: {reply}"
            run.confirmed |= Counter(dict.fromkeys(self.written, self.number))
            for node in run.world.members:
                run.clock.after(run.rng.randint(1, 10 * MS), partial(self._probe, node, self.written[0], self.number))

    def _probe(self, node: int, key: str, least: int) -> None:
        """A viewer may still wait for an earlier read, so a new connection reads as well."""

        def check(data: bytes) -> None:
            for value in re.findall(rb"\$-1|\d{6}", data):
                assert value != b"$-1" and int(value) >= least, f"WAIT is early: {value} for {key}, and not {least}"
                probe.close()

        probe = self.run.world.send(node, "READONLY", f"GET {key}")
        probe.socket.on_data = check

    def _check_disk(self) -> None:
        rows, slots = self.process.rows.by_key, self.process.node.shards.slots
        for key in (each.encode() for each in self.written):
            is_stored = any(key in row and b"%d" % self.number in row for row in reversed(rows.values()))
            assert is_stored or not self.process.has_group(slots.shard_of(key)), f"WAITAOF is early: {self.text}"


class Viewer(Client):
    """Reads its node's replicas. It sees what WAIT has confirmed, and never goes back."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.seen, self.least = Counter[str](), dict[str, int]()

    def _send(self) -> None:
        run = self.run
        keys = [key for pair in run.pairs for key in pair]
        keys = run.rng.sample(keys, run.rng.choice((2, len(keys), len(keys))))
        self.least = {key: max(run.confirmed[key], self.seen[key]) for key in keys}
        self.text = f"MGET {' '.join(keys)}"
        self._say_text()

    def _check(self, reply: Any) -> None:
        for (key, least), value in zip(self.least.items(), reply):
            self.seen[key] = int(value or 0)
            assert self.seen[key] >= least, f"a replica's read is stale: {value} for {key}, and not {least}"
        for one, other in self.run.pairs:
            is_whole = other not in self.least or one not in self.least or self.seen[one] >= self.seen[other]
            assert is_whole, f"a replica shows a part of a transaction: {self.seen[one]} and {self.seen[other]}"


class Confirmations(Waits):
    """One run of spells. In each, some links and disks are slow, but none enough to count as failed."""

    CLIENTS: ClassVar = {"confirming": Confirmer, "viewing": Viewer}

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        super().__init__(seed, shards)
        settings = deployments.draw_settings(self.rng, ("three nodes", "three nodes", "four nodes", "five voters"))
        shards = shards or self.rng.choice((1, 2, 3, 3, 3))
        self.drawn = {"shards": shards, "settings": settings, "election_ms": 500} | focus
        settings.pop("log_bytes_per_checkpoint", None)  # the log on a disk has to show the last write
        self.replica_count = settings.get("replication_factor", settings["size"]) - 1
        self.confirmed, self.pairs = Counter[str](), list[list[str]]()

    def _draw_groups(self) -> list[Group]:
        size = self.rng.choice((3, 5, 8))
        return [Group("confirming", size, pause_ms=5), Group("viewing", 3, "READONLY", pause_ms=5)]

    def run(self) -> None:
        """Raises: AssertionError."""
        drawn, rng = self.drawn, self.rng
        self.world = world = deployments.begin(rng.getrandbits(30), drawn["shards"], drawn["settings"], 1)
        self.clock, self.shards = world.clock, range(1, drawn["shards"] + 1)
        for group in self._draw_groups():
            self._add(group, group.pause_ms * MS * group.size)
        for _ in range(SPELLS):
            ways = [rng.sample(world.members, 2) for _ in range(rng.choice((1, 2, 2, 4)))]
            world.slow = {(sender, to): rng.choice((10, 30, 100)) * MS for sender, to in ways}
            for process in world.up():
                process.rows.delay_us = rng.choice((0, 0, 0, 0, 30)) * MS
            self._watch(SPELL_MS, EXCUSED_MS)
