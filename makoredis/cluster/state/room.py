"""A checkpoint reserves its disk space before it begins, and is abandoned if that space vanishes (docs/adr/0230)."""

from makoredis.base import console
from makoredis.cluster.reports import group_name
from makoredis.cluster.state.checkpointer import ShardCheckpointer
from makoredis.data.tally import KEY_BYTES
from makoredis.storage.blocks import WORN_SHARE
from makoredis.storage.engine import COMPACTION_STEP_BYTES, WRITE_BUFFER_BYTES_MAX
from makoredis.storage.state import STATE_TABLES
from makoredis.storage.store import Store

RETRY_FACTOR = 1.25
"""A checkpoint that ran out of space reserves this multiple the next time."""
UPDATE_BYTES = 1 << 20
"""A reservation shrinks in steps of this size."""


def work_bytes(store: Store, written_bytes: int, live_bytes: int) -> int:
    """Returns the space in which a store flushes its write buffer and compacts one step, after some more writes."""
    work = WRITE_BUFFER_BYTES_MAX + COMPACTION_STEP_BYTES
    if store.space.available_bytes() >= written_bytes + work:
        return work  # the files need not be measured
    try:
        size, journal = store.disk_bytes()
    except OSError:
        return work
    step = min(COMPACTION_STEP_BYTES, 2 * live_bytes)  # a compaction writes only what is live
    return min(size + written_bytes, min(journal + written_bytes, WRITE_BUFFER_BYTES_MAX) + step)


class CheckpointRoom:
    """The reservation of one group's checkpoints."""

    def __init__(self, checkpointer: ShardCheckpointer) -> None:
        self._checkpointer = checkpointer
        self._factor = 1.0
        self._least_share = 0.0
        """After an attempt has exceeded its estimate, the share of the data that the next one reserves at least."""
        self._is_short = False
        self._start_bytes = self._end_bytes = self._reserved_bytes = self._needed_bytes = 0
        self._count = 0
        self.problem = ""
        """Why the checkpoint that is due cannot begin; empty if it can, or only waits for another job."""

    def fits(self, *, is_short: bool) -> bool:
        """Returns whether the next checkpoint has room. While space is short, that may take the ballast."""
        return self._fits(self._size(), is_short=is_short)

    def _fits(self, size: int, *, is_short: bool) -> bool:
        checkpointer = self._checkpointer
        space = checkpointer.store.space
        # The work space of an ordinary incremental checkpoint is `disk_free_bytes_min`.
        if is_short or self._least_share or checkpointer.is_next_full():
            size += work_bytes(checkpointer.store, size, self._data_bytes())
        self._needed_bytes = size
        fits = space.make_room(size, self) if is_short else space.available_bytes(self) >= size
        if fits or space.free_bytes() >= size:
            self.problem = ""
        elif not self.problem:
            self.problem = (
                f"node {checkpointer.store.identity.node_id} needs about {-(-size // 10**6):,} MB of free disk space "
                f"for a checkpoint of {group_name(checkpointer.replica.shard)}, and its log grows until then; free "
                "disk space, or delete keys"
            )
            console.log("warning", self.problem)
        return fits

    def reserve(self, *, is_short: bool) -> bool:
        """Returns whether a checkpoint may begin now. `follow` has to be called behind each of its steps."""
        self._start_bytes, self._is_short = self._checkpointer.written_bytes, is_short
        return self._take(self._size())

    def _take(self, size: int) -> bool:
        if not self._fits(size, is_short=self._is_short):  # even a brief reservation makes other workers refuse writes
            return False
        self._set(size)  # before the second look, so that two workers cannot both count on the same bytes
        self._end_bytes = self._checkpointer.written_bytes + size
        return self._fits(size, is_short=self._is_short)

    def follow(self) -> None:
        """Reserves only what is still to be written. A full checkpoint that can no longer end is abandoned."""
        checkpointer = self._checkpointer
        if checkpointer.count != self._count:
            self._count, self._factor, self._least_share, self.problem = checkpointer.count, 1.0, 0.0, ""
        if self.problem and checkpointer.store.space.free_bytes() >= self._needed_bytes:
            self.problem = ""
        if not checkpointer.is_capturing():
            self.release()
            return
        left = max(0, self._end_bytes - checkpointer.written_bytes)
        if checkpointer.written_bytes > self._end_bytes + UPDATE_BYTES:
            self._extend()
        elif checkpointer.is_writing_all() and checkpointer.store.space.free_bytes() < left:
            self.abandon()
        elif left + UPDATE_BYTES <= self._reserved_bytes:
            self._set(left)

    def _extend(self) -> None:
        """Reserves more, or abandons the checkpoint. A short entry such as SETBIT or COPY can change a large value."""
        written = self._checkpointer.written_bytes - self._start_bytes
        self._least_share = min(1.0, RETRY_FACTOR * written / max(1, self._data_bytes()))
        if not self._take(int((RETRY_FACTOR - 1) * written)):
            self.abandon()

    def abandon(self) -> None:
        """Ends the checkpoint under way for lack of space. It stays requested."""
        self._factor *= RETRY_FACTOR
        self._checkpointer.abandon()
        self.release()

    def release(self) -> None:
        self._set(0)

    def _set(self, size: int) -> None:
        if size != self._reserved_bytes:
            self._reserved_bytes = size
            self._checkpointer.store.space.reserve(self, size)

    def _data_bytes(self) -> int:
        space = self._checkpointer.state().space
        return sum(space.counts()) + sum(each.cold_bytes for each in space.used())

    def _size(self) -> int:
        """Returns about how much the next checkpoint writes."""
        checkpointer = self._checkpointer
        state, size = checkpointer.state(), checkpointer.replica.log_size.bytes
        key_count = state.space.key_count()
        data_bytes = max(0, self._data_bytes() - KEY_BYTES * key_count)
        if checkpointer.is_next_full():
            engine = checkpointer.store.engine
            size += sum(engine.approximate_size(*checkpointer.table.span(table)) for table in STATE_TABLES)
        elif checkpointer.has_values_in_blocks():
            size += WORN_SHARE * sum(map(len, state.written.changed_keys())) * data_bytes // max(1, key_count)
        return int(self._factor * max(min(size, data_bytes), self._least_share * self._data_bytes()))
