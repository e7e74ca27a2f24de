"""Simulated nodes whose free disk space falls with what they store."""

from makoredis.storage.engine import ops_size
from tests.sim.cluster.node import FREE_BYTES, Process
from tests.sim.cluster.restarts import digests_of
from tests.sim.cluster.world import World
from tests.sim.rows import Rows

MIB = 1 << 20
VALUE_BYTES = MIB // 4


class SizedRows(Rows):
    """A deleted row returns its space at once."""

    size = 0

    def write(self, ops):
        for key, value in ops:
            for sign, each in ((-1, self.by_key.get(key)), (1, value)):
                self.size += 0 if each is None else sign * ops_size([(key, each)])
            super().write([(key, value)])


class SizedProcess(Process):
    def __init__(self, world, settings):
        super().__init__(world, settings)
        self.rows = SizedRows(self.rows.place)

    def spool_bytes(self):
        return sum(file.stat().st_size for file in self.folder.glob("snapshot.receiving*"))

    def used_bytes(self):
        return self.rows.size + self.spool_bytes()

    @property
    def free_bytes(self):
        return max(0, self.capacity - self.used_bytes())

    @free_bytes.setter
    def free_bytes(self, size):
        self.capacity = size if size == FREE_BYTES else self.used_bytes() + size

    def checkpointer(self, shard=1):
        return self.node.keepers.of[shard].checkpointer

    def receiver(self):
        return self.node.keepers.of[1].receiver

    def digests(self):
        return digests_of(self.node.shards.snapshot.local[1].space)


class SizedWorld(World):
    process_class = SizedProcess

    def fill(self, count, letter="v", prefix="key"):
        """Writes so many values of `VALUE_BYTES`."""
        for number in range(count):
            assert self.ask(self.leader().id, ["SET", f"{prefix}{number}", letter * VALUE_BYTES]) == "OK"

    def save(self):
        """Has every node write its checkpoints, and delete what they replace."""
        self.run(500)
        for process in self.up():
            process.node.keepers.request()
        self.until(lambda: all(not each.node.keepers.is_busy() and each.node.keepers.is_clean() for each in self.up()))
        self.run(200)

    def request_full(self, *processes):
        for process in processes:
            for checkpointer in process.node.keepers.checkpointers():
                checkpointer._forget_changes()
            process.node.keepers.request()
