"""Checks the bound on remains for clients that come and go, and for keys that nobody uses again.

It is the soak in the simulation, without faults: rounds of the same requests on new names, with a count after each.
"""

from collections import Counter
from itertools import count

from tests.sim.cluster.waits import KINDS, MESSAGE_MS, Group, Waits
from tests.sim.cluster.world import MS, World, replies
from tests.swarm.remains import QUIET_SECONDS, holdings, rising
from tests.swarm.weights import VISITS, commands_of

VISITORS = 3
EXPIRING, EXPIRY_MS = 2000, 1000
"""This many keys, and as many fields, expire at once. They are gone within this time."""


class Visitors(Waits):
    """One run of three rounds, or of up to five while something grows."""

    def _draw_groups(self) -> list[Group]:
        return [Group(kind, 2, pause_ms=60) for kind in self.rng.sample([*KINDS], 4)]

    def story(self) -> str:
        return f"{self.drawn['shards']} shards: {self.drawn['groups']}"

    def run(self) -> None:
        """Raises: AssertionError."""
        settings = {"shards": self.drawn["shards"], "log_bytes_keep": 4096, "spreads_leaders": True}
        settings |= {"tick_seconds": 0.25, "quiesce_seconds": 5}  # the quiet times cost little
        if self.drawn["shards"] > 1 and self.rng.random() < 0.5:  # then some nodes lack a shard
            settings |= {"size": 4, "replication_factor": 3}
        self._begin(world := World(self.rng.getrandbits(30), **settings))
        world.message_us, self.names = MESSAGE_MS * MS, count()
        counts: list[Counter[str]] = []
        while len(counts) < 3 or (rising(counts) and len(counts) < 5):
            for group in self.drawn["groups"]:
                self._add(group, group.pause_ms * MS * group.size)
            self._visit()
            self._check_expiry(EXPIRING if not counts else 10)
            self._ask(1, "FLUSHALL", ["ACL", "DELUSER", *self.users])
            world.run(500)
            for process in world.up():
                self._ask(process.id, "BGREWRITEAOF")
            world.run(1000 * QUIET_SECONDS)
            counts.append(sum(map(holdings, world.up()), Counter()))
        assert not rising(counts), f"something grows with every round: {rising(counts)}"

    def _ask(self, node: int, *requests: str | list[str]) -> None:
        client = self.world.send(node, *requests)
        self.world.until(lambda: len(replies(client)) == len(requests))
        assert not any(isinstance(each, Exception) for each in replies(client)), client.replies
        client.close()

    def _visit(self) -> None:
        """Visitors mostly follow one another, and sometimes overlap. The steady clients leave with the last."""
        world, rng, present, self.users = self.world, self.rng, [], []
        for text in rng.sample(VISITS * VISITORS, len(VISITS) * VISITORS):
            commands = commands_of(text.replace("#", f"visitor{next(self.names)}:"))
            self.users += [words[2].decode() for words in commands if words[:2] == [b"ACL", b"SETUSER"]]
            present.append(world.send(rng.choice(world.members), *([*map(bytes.decode, each)] for each in commands)))
            world.run(rng.choice((0, 3, 30, 30)))
            while present and rng.random() < 0.8:
                present.pop(0).close()
        for client in self.clients:
            client.is_leaving = True
        for client in present + self.clients:
            client.close()
        self.clients.clear()

    def _check_expiry(self, number: int) -> None:
        """Only the nodes' own tables are read, because a command could delete what it finds expired."""
        world, names = self.world, [f"expiring{next(self.names)}" for _ in range(number)]
        pairs = [word for name in names for word in (name, "1")]
        fields = ["HSETEX", "expiring", "PX", "300", "FIELDS", str(number), *pairs]
        self._ask(1, ["MSETEX", str(number), *pairs, "PX", "300"], fields)
        world.run(300 + EXPIRY_MS)
        databases = [each for process in world.up() for space in process.node.spaces() for each in space.used()]
        left = {name for name in ["expiring", *names] for each in databases if each.stored(name.encode()) is not None}
        assert not left, f"expired keys pile up: {len(left)} of {number} are left"
