"""Snapshots between nodes: the driver's half of what `consensus/snapshot.py` asks for.

The `sender` reads a checkpoint, and the `receiver` installs it from a `spool`. Both are jobs
(`makoredis.cluster.jobs`), so requests are served in between.

A transfer starts again from its beginning after a restart of either side.
"""

from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.checkpoints.room import CheckpointRoom
from makoredis.cluster.checkpoints.snapshots.receiver import SnapshotReceiver
from makoredis.cluster.checkpoints.snapshots.sender import SnapshotSender
from makoredis.consensus.ready import Ready


class Snapshots:
    """Both directions, for one shard."""

    def __init__(self, checkpointer: ShardCheckpointer) -> None:
        replica = checkpointer.replica
        self.checkpointer = checkpointer
        self.room = CheckpointRoom(checkpointer)
        self.sender = SnapshotSender(replica, checkpointer.store, checkpointer)
        self.receiver = SnapshotReceiver(replica, checkpointer.store, checkpointer.table, checkpointer)

    def perform(self, ready: Ready) -> None:
        """What a `Ready` wants of snapshots."""
        for number in ready.closed_transfers:
            self.sender.close(number)
        for request in ready.chunk_requests:
            self.sender.request(request)
        for chunk in ready.chunk_writes:
            self.receiver.write(chunk)
        if ready.install is not None:
            self.receiver.install(ready.install)

    def close(self) -> None:
        self.room.close()
        self.sender.close_all()
        self.receiver.close()
