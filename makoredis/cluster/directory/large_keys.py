"""Drives the copies of large collections for a slot migration (`makoredis.data.staging`, `journal_copy`).

Nothing of a copy outlives its source's leadership: the next leader begins again. The target deletes what has not
advanced for a while, so no failure has to be reported to it.

A target pages out what arrives, and declines steps while it is behind with that or its disk is full. Replicas
have a step in memory until the global watermark passes it, so only a few full steps are sent ahead of that.
"""

from math import inf
from typing import cast

from makoredis.base import console
from makoredis.base.errors import Unreadable
from makoredis.cluster.directory.journal_copy import Collection, JournalCopy
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.stored.page_store import PageStore
from makoredis.data import paging, sizes, staging
from makoredis.data.keyspace import Keyspace
from makoredis.data.moves import Name
from makoredis.data.paging import Paged
from makoredis.data.staging import Copy, Outgoing
from makoredis.data.values.page import Page
from makoredis.txn.messages import Part
from makoredis.txn.shard.slot_migration import BUSY, LOST, content, drop_staged, keys_in

ABANDONED_SECONDS = 30.0
"""Staged values that are unchanged for this long are deleted."""
STEPS_AHEAD_MAX = 8
AHEAD_SHARE = 24
"""Those steps take at most 1/N of a value's memory limit. A replica has each several times."""
DECLINED_STEPS_MAX = 60
VAIN_PASSES_MAX = 5
"""After so many declined steps in a row, or passes that gain nothing, the delay is reported."""
RESTARTS_MAX = 3
"""A collection without pages moves in one step after this many of its copies have had to begin again."""

_TARGET_IS_BUSY = "the target cannot store it; check the disk of that shard's leader"
_SHARD_IS_DOWN = "its copy pauses until every shard has a leader"
_WRITTEN_TOO_FAST = "it is written faster than it can be copied; it moves when its writers slow down"
_CANNOT_PAGE_OUT = "its newest part cannot be written to the source's disk; free some space there"


class Unmovable(Exception):
    """A key has to stay where it is. It has a cause if a read has failed."""

    def __init__(self, name: Name, reason: str) -> None:
        self.name = name
        self.reason = reason


def whole_bytes(replica: ShardReplica, space: Keyspace, name: Name) -> int | None:
    """What a key takes in a batch; None if it goes in parts. Raises: Unmovable."""
    db, key = name
    try:
        value = space.by_id[db].get(key)
        if _goes_by_pages(replica, value) or _goes_by_journal(space, name, value):
            return None
        size = len(key) + len(content(space, db, key)[0])
    except Unreadable as error:
        raise Unmovable(name, str(error)) from error
    bytes_max = replica.core.entry_bytes_max // 10 * 9  # an entry has more than the value
    if size > bytes_max:
        raise Unmovable(name, f"it has {size:,} bytes, and a transaction may write {bytes_max:,}; shrink or delete it")
    return size


def large_values(replica: ShardReplica, space: Keyspace, position: int) -> dict[Name, Collection]:
    """The values at a position that are sent in chunks. Raises: Unmovable."""
    names = [(db, key) for _, db, key in keys_in(space, position, position)]
    large = [name for name in names if whole_bytes(replica, space, name) is None]
    return {(db, key): cast(Collection, space.by_id[db].get(key)) for db, key in large}


def _goes_by_journal(space: Keyspace, name: Name, value: object) -> bool:
    if not isinstance(value, Collection) or sizes.memory_bytes(value) <= staging.STEP_BYTES:
        return False
    may_get_pages = isinstance(value, Paged) and (value.is_paged or space.config.cold_values)
    return not may_get_pages and staging.outgoing(space).restarts[name] < RESTARTS_MAX


def _goes_by_pages(replica: ShardReplica, value: object) -> bool:
    if not isinstance(value, Paged) or not paging.has_more_than(value, staging.STEP_BYTES):
        return False
    return _writable_pages(replica) is not None or paging.exceeds_memory(value)


def _writable_pages(replica: ShardReplica) -> PageStore | None:
    pages, config = replica.pages, replica.snapshot.local[replica.shard].space.config
    is_used = pages is not None and config.cold_values and pages.has_room() and not replica.is_volatile
    return pages if is_used else None


def warn(shard: int, name: Name, reason: str) -> None:
    key = name[1].decode(errors="backslashreplace")[:200]
    console.log("warning", f"shard {shard}: the key {key!r} in database {name[0]} cannot be moved: {reason}")


class Sender:
    """The copies of one position's values, to one shard."""

    def __init__(
        self, replica: ShardReplica, target: int, values: dict[Name, Collection], process: int, number: int
    ) -> None:
        local = replica.snapshot.local[replica.shard]
        self._replica = replica
        self._journals = local.written.copied
        self.outgoing = outgoing = staging.outgoing(local.space)
        outgoing.target, outgoing.copies, outgoing.delay = target, [], ""
        for at, ((db, key), value) in enumerate(values.items()):
            copy = self._kind_of_copy(value)(db, key, type(value), b"%d:%d" % (replica.shard, at), process, number)
            if isinstance(copy, JournalCopy):
                copy.begin(value, self._journals)
            outgoing.copies.append(copy)
        self._least_bytes: float = inf
        """That have been missing when a pass began."""
        self._vain_passes = self._declined_steps = 0
        self._sent: list[tuple[int, float]] = []
        """The timestamp and weight of each step that the global watermark may not have passed."""

    def is_current(self, replica: ShardReplica | None) -> bool:
        """Whether its shard is still led here, and has slots to move."""
        participant = None if replica is None else replica.participant
        return participant is not None and participant.space.outgoing is self.outgoing

    def _kind_of_copy(self, value: Collection) -> type[Copy]:
        return Copy if _goes_by_pages(self._replica, value) else JournalCopy

    def is_for(self, outgoing: Outgoing, target: int, values: dict[Name, Collection]) -> bool:
        kinds = {(copy.db, copy.key): copy.is_valid() and (copy.kind, type(copy)) for copy in outgoing.copies}
        is_same = outgoing is self.outgoing and outgoing.target == target
        return is_same and kinds == {name: (type(value), self._kind_of_copy(value)) for name, value in values.items()}

    def close(self) -> None:
        """Ends the copies. Their pages may be deleted, and their journals are."""
        self.outgoing.restarts.update((copy.db, copy.key) for copy in self.outgoing.copies if not copy.is_valid())
        self.outgoing.copies = []
        self._journals.clear()

    def next_step(self, values: dict[Name, Collection]) -> Copy | None:
        """Makes a step of the first copy that needs one, and returns it; None: the batch is due. Raises: Unmovable."""
        for copy in self.outgoing.copies:
            value = values[copy.db, copy.key]
            if copy.is_between_passes():
                self._begin_pass(copy, cast(Paged, value))
            try:
                if not copy.is_nearly_done():
                    copy.make_step()
                    return copy
                copy.last_step(value, 0)  # the batch could not report what it fails to read
            except Unreadable as error:
                raise Unmovable((copy.db, copy.key), str(error)) from error
        return None

    def _begin_pass(self, copy: Copy, value: Paged) -> None:
        if can_page_out := _writable_pages(self._replica) is not None:
            self._replica.snapshot.local[self._replica.shard].space.by_id[copy.db].will_page(copy.key)
        unpaged_bytes = sum([paging.run_bytes(run) for run in paging.pages_of(value) if type(run) is not Page])
        if unpaged_bytes > staging.STEP_BYTES // 2:  # by the measure of a pass, which counts packed elements higher
            page_out(self._replica, value)
        copy.begin_pass(value)
        if not copy.is_nearly_done():
            missing_bytes = sum([each.missing_bytes for each in self.outgoing.copies])
            if missing_bytes < self._least_bytes:
                self._least_bytes, self._vain_passes, self.outgoing.delay = missing_bytes, 0, ""
                return
            self._vain_passes += 1
            if self._vain_passes >= VAIN_PASSES_MAX:
                self._report(copy, _WRITTEN_TOO_FAST if can_page_out else _CANNOT_PAGE_OUT)

    def may_send(self, copy: Copy, global_ts: int) -> bool:
        """Whether there is a step, and room for it."""
        pages = _writable_pages(self._replica)
        room = 1.0 if pages is None else pages.reads.value_bytes_max / (AHEAD_SHARE * staging.STEP_BYTES)
        self._sent = [step for step in self._sent if step[0] > global_ts]
        if sum([weight for _, weight in self._sent]) >= min(room, STEPS_AHEAD_MAX):
            self._note_declined(copy, _SHARD_IS_DOWN)
            return False
        return len(copy.unconfirmed) > 0

    def note_answer(self, copy: Copy | None, answer: bytes, ts: int) -> None:
        """The target's, to a step of a copy or to the last one."""
        if answer == LOST:
            self.outgoing.copies = []
        elif copy is not None and answer == BUSY:
            self._note_declined(copy, _TARGET_IS_BUSY)
        elif copy is not None:
            self._sent.append((ts, copy.step_weight()))
            copy.unconfirmed, self._declined_steps = [], 0
            if self.outgoing.delay in (_TARGET_IS_BUSY, _SHARD_IS_DOWN):
                self.outgoing.delay = ""

    def _note_declined(self, copy: Copy, reason: str) -> None:
        self._declined_steps += 1
        if self._declined_steps >= DECLINED_STEPS_MAX:
            self._report(copy, reason)

    def _report(self, copy: Copy, reason: str) -> None:
        if self.outgoing.delay != reason:
            self.outgoing.delay = reason
            warn(self._replica.shard, (copy.db, copy.key), reason)


def page_out(replica: ShardReplica, value: Paged) -> None:
    """Writes a value's elements to pages, as far as the disk keeps up."""
    pages = _writable_pages(replica)
    if pages is not None and value.resident_bytes:
        while not pages.is_held() and pages.page_out(value):
            continue


class Receiver:
    """The staged values of one replica."""

    def __init__(self) -> None:
        self._stamps: list[object] | None = None
        self._changed_at = 0.0

    def tick(self, replica: ShardReplica, space: Keyspace) -> Part | None:
        """Returns a transaction for its leader, if they are abandoned."""
        assert space.staged is not None
        contents = {key: space.staged.get(key) for key in list(space.staged.keys())}
        for value in contents.values():
            if isinstance(value, Paged):
                page_out(replica, value)
        stamps: list[object] = [value for value in contents.values() if isinstance(value, bytes)]
        if stamps != self._stamps:
            self._stamps, self._changed_at = stamps, replica.now()
        if replica.now() < self._changed_at + ABANDONED_SECONDS or replica.participant is None:
            return None
        self._stamps = None
        return drop_staged([key for key, value in contents.items() if not isinstance(value, bytes)])
