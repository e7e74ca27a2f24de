"""What a core wants done. A class of its own, compiled: it is made some three times for each entry."""

from makoredis.consensus.core import ChunkRequest, ChunkWrite, Outgoing, ReadState, RoleChange
from makoredis.consensus.types import Entry, HardState, SnapshotMetadata


class Ready:
    """What the driver has to do, as an ordering contract.

    * `role_change` comes first: whoever lost the leadership must stop acting on it before anything else.
    * `messages` may leave at once, before anything is written.
    * `hard_state` and `entries` go to disk, in the order in which Readies were taken; several may be in flight.
      `entries` replace everything stored from their first index on, including what lies behind their last.
    * `messages_after_persist` leave only once the hard state and the entries of this Ready, and of all Readies before
      it, are synced; at once if nothing is in flight.
    * When entries are synced, call `persisted(last.index, last.term, cut_count)`. Only then they count as stored here.
    * `committed` entries are to be applied in this order; then call `applied(index)`. They may still be on their way
      to this replica's own disk, so a checkpoint must be written behind them, not past them.
    * `install`: the snapshot whose chunks were kept aside replaces the whole state and log, atomically and synced;
      then call `snapshot_installed`. Nothing is handed out to be applied in between.
    """

    def __init__(
        self,
        hard_state: HardState | None,
        entries: list[Entry],
        messages: list[Outgoing],
        messages_after_persist: list[Outgoing],
        committed: list[Entry],
        role_change: RoleChange | None,
        read_states: list[ReadState],
        failed_reads: list[int],
        chunk_requests: list[ChunkRequest],
        closed_transfers: list[int],
        chunk_writes: list[ChunkWrite],
        install: SnapshotMetadata | None,
        cut_count: int = 0,
    ) -> None:
        """
        Args:
            failed_reads: contexts of reads that got no answer because the leadership changed; ask again.
            closed_transfers: transfers that need no more bytes: the snapshot may be released.
        """
        self.hard_state = hard_state
        self.entries = entries
        self.messages = messages
        self.messages_after_persist = messages_after_persist
        self.committed = committed
        self.role_change = role_change
        self.read_states = read_states
        self.failed_reads = failed_reads
        self.chunk_requests = chunk_requests
        self.closed_transfers = closed_transfers
        self.chunk_writes = chunk_writes
        self.install = install
        self.cut_count = cut_count

    @property
    def must_sync(self) -> bool:
        """Whether there is something to write before `messages_after_persist` may leave."""
        return self.hard_state is not None or len(self.entries) > 0
