"""What a node with a full disk does and says: it refuses writes, once says why, and hands leaderships away.

Below `disk_free_bytes_min`, commands that only delete still run. The ballast is released to make room for them.

A leader with room refuses the same commands when no majority has room, before the followers use up their ballasts.

A node asks first those successors that it has not asked yet, and ever more rarely: nobody is served during a
leadership transfer, and with all disks full that must not be all the time.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

from makoredis.base.errors import StorageError
from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.log.log_owner import Written, nothing
from makoredis.cluster.topology.reports import group_name
from makoredis.commands.table import CommandRow
from makoredis.consensus.quorum import has_quorum
from makoredis.consensus.types import Role
from makoredis.data.keyspace import Keyspace
from makoredis.storage.disk import DiskState, DiskThread, Durability
from makoredis.storage.engine import WRITE_BUFFER_BYTES_MAX
from makoredis.storage.errors import Damaged, FilesDeleted
from makoredis.storage.store import Store

DISK_FULL_TEXT = (
    "MISCONF Errors writing to the log: no space left on the disk. Commands that may modify the data set are refused "
    "until there is space again; reads go on."
)
DISK_LOW_TEXT = (
    "MISCONF Errors writing to the log: too little space left on the disk. Commands that may add data are refused "
    "until there is space again; reads and deletions go on."
)
SHORTAGES = (None, DISK_LOW_TEXT, DISK_FULL_TEXT)
"""The refusals in rising order. Nodes report an index to each other."""
LOST_FILES = len(SHORTAGES)
"""A node reports this in place of an index if its files were deleted. For a majority it counts as a full disk."""
SAVE_ADVICE = (
    "Unless other replicas have the data, do not stop this node: save its keys with `makoredis export FILE.rdb`, and "
    "import that file into a server with an empty directory."
)
FILES_DELETED_TEXT = f"MISCONF Errors writing to the log: files of the data directory were deleted. {SAVE_ADVICE}"
DELETING = frozenset(
    {"DEL", "UNLINK", "GETDEL", "DELEX", "DELIFEQ", "FLUSHDB", "FLUSHALL", "HDEL", "HGETDEL", "LREM", "LTRIM", "SREM"}
    | {"ZREM", "ZREMRANGEBYLEX", "ZREMRANGEBYRANK", "ZREMRANGEBYSCORE", "XDEL", "XDELEX", "XTRIM"}
    | {"LPOP", "RPOP", "LMPOP", "SPOP", "ZPOPMIN", "ZPOPMAX", "ZMPOP", "XACK", "XACKDEL"}
    | {"BLPOP", "BRPOP", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP"}
    | {"JSON.DEL", "JSON.FORGET", "TS.DEL", "VREM", "ARDEL", "ARDELRANGE"}
)
DELETING_FREE_BYTES_MIN = 1 << 20
"""With less free space, deletions are refused too: a write that finds the disk full waits until there is space."""
REOPEN_BYTES = 2 * WRITE_BUFFER_BYTES_MAX
"""Enough to open the store again after a failed write."""
QUIET_SECONDS = 1.0
"""A ballast that barely fits returns when the store has written no table for so long."""
REPORT_SECONDS = 10.0
"""No more than one line in this time, however often space comes and goes."""
ASK_SECONDS_MAX = 16.0
"""Between two attempts to hand one leadership over. The first two are two seconds apart, then four, and so on."""


def refusal_for(refusal: str | None, rows: Iterable[CommandRow]) -> str | None:
    """The error for the writes of one transaction, given the reason why its leader refuses writes.

    A transaction runs whole or not at all, so it is exempt only if none of its commands may do more than delete.
    """
    if refusal != DISK_LOW_TEXT:
        return refusal
    may_add = any(row.name not in DELETING and (row.is_write or row.group == "scripting") for row in rows)
    return refusal if may_add else None


class Successors:
    """Whom the leader of one group asks to lead in its place."""

    def __init__(self) -> None:
        self._count = 0
        self._asked: dict[NodeId, int] = {}
        """The number of the last attempt with each node."""
        self._next_at = 0.0
        self._pause_seconds = 1.0

    def next(self, able: Sequence[NodeId], now: float) -> NodeId | None:
        """Who is to be asked now, if anybody.

        Args:
            able: those who have everything and may lead.
            now: monotonic seconds.
        """
        if not able or now < self._next_at:
            return None
        node = min(able, key=lambda each: (self._asked.get(each, 0), each))
        self._count += 1
        self._asked[node] = self._count
        self._pause_seconds = min(ASK_SECONDS_MAX, 2 * self._pause_seconds)
        self._next_at = now + self._pause_seconds
        return node


class SpaceReports:
    """What the log says about the space on the disk."""

    def __init__(self) -> None:
        self._said = False
        self._said_at = -REPORT_SECONDS

    def look(self, shortage: str | None, now: float) -> tuple[str, str] | None:
        """Level and text of what there is to be said.

        Args:
            shortage: how much space there is, if that is why writes are refused.
            now: monotonic seconds.
        """
        is_short = shortage is not None
        if is_short == self._said or now - self._said_at < REPORT_SECONDS:
            return None
        self._said, self._said_at = is_short, now
        if shortage is None:
            return "info", "there is space on the disk again: writes are accepted"
        return "warning", f"the disk is full: {shortage}; this node refuses writes until you free some space"


class FullDisk:
    """Whether a node's disk takes writes, and what follows."""

    def __init__(
        self, disk: DiskThread[Written], store: Store, durability: Durability, log: Callable[[str, str], None]
    ) -> None:
        """
        Args:
            log: is given level and text.
        """
        self.refusal: str | None = None
        """The error for writes while space is short. `refusal_for` says which are exempt."""
        self._of_majorities: list[tuple[ShardReplica, int]] = []
        """The groups in which no majority has room, each with an index into `SHORTAGES`."""
        self._disk = disk
        self._store = store
        self._space = store.space
        self._worked_at: float | None = None
        """When the store last wrote a table into the ballast's space; None while the ballast is in place."""
        self._recovers_from: StorageError | None = None
        """Deletions wait for the first attempt to recover. If that fails, the disk has another failure."""
        self._durability = durability
        self._log = log
        self._reports = SpaceReports()
        self._successors: dict[ShardId, Successors] = {}
        """Of groups that were led here when the disk was full."""

    def look(self, now: float) -> None:
        """Refuses writes while the disk is full or nearly so, and tries to go on when there is space again."""
        is_full, space = self._disk.state is DiskState.FULL, self._space
        if self.has_lost_files():
            if self.refusal != FILES_DELETED_TEXT:
                self.refusal = FILES_DELETED_TEXT
                self._store.note_damage(Damaged(self._store.engine.place, "another program has deleted files"))
                self._log("error", f"{self._disk.failure}, so writes are refused. {SAVE_ADVICE}")
            return
        is_low = self._needs_ballast_space(now) or space.is_low()
        releases = space.reserve_bytes() > 0 and (is_full or (is_low and space.free_bytes() < DELETING_FREE_BYTES_MIN))
        if releases:
            space.release_ballast()
            if not is_full:  # a compaction may have failed, which LevelDB reports only to the next write
                self._disk.submit([(b"", None)], Written(nothing))
        if is_full and (releases or not is_low or space.free_bytes() >= REOPEN_BYTES):
            self._recovers_from = self._recovers_from or self._disk.failure
            self._disk.recover()
        elif not is_full:
            self._recovers_from = None
        is_writing = self._disk.state is DiskState.RUNNING or self._disk.failure is self._recovers_from
        refuses = (is_low or self._disk.state is DiskState.FULL) and self._durability is not Durability.MEMORY
        if not refuses:
            self.refusal = None
            self._successors.clear()
        elif is_writing and space.free_bytes() >= DELETING_FREE_BYTES_MIN:
            self.refusal = DISK_LOW_TEXT
        else:
            self.refusal = DISK_FULL_TEXT
        report = self._reports.look(self._space.shortage() if refuses else None, now)
        if report is not None:
            self._log(*report)

    def _needs_ballast_space(self, now: float) -> bool:
        """Whether the ballast stays away though it may fit. The compaction that it made way for would fail again."""
        space = self._space
        if not space.has_used_ballast() or space.spare_bytes() >= REOPEN_BYTES:
            self._worked_at = None
            return False
        if self._worked_at is None or not self._store.is_open or self._store.engine.is_writing_table():
            self._worked_at = now
        return now < self._worked_at + QUIET_SECONDS

    def shortage(self) -> int:
        """Returns this node's index into `SHORTAGES`, or `LOST_FILES`."""
        if self.has_lost_files():
            return LOST_FILES
        return int(self.refusal is not None) + int(not self.takes_deletions())

    def note_peers(self, groups: Mapping[ShardId, ShardReplica], shortages: dict[NodeId, int]) -> None:
        """Takes the shortages of the peers that are heard. A group without a live majority has another problem."""
        self._of_majorities = []
        if not any(shortages.values()):
            return
        shortages = {peer: min(reported, len(SHORTAGES) - 1) for peer, reported in shortages.items()}
        for group in groups.values():
            state = group.core.state
            for shortage in range(len(SHORTAGES)):
                able = {state.node, *[peer for peer, reported in shortages.items() if reported <= shortage]}
                if has_quorum(state.configuration, able):
                    self._of_majorities += [(group, shortage)] if shortage else []
                    break

    def leader_refusal(self, space: Keyspace) -> str | None:
        """Returns the error for writes to the group that is led here on a keyspace."""
        for group, shortage in self._of_majorities:
            if group.participant is not None and group.participant.space is space and shortage > self.shortage():
                return SHORTAGES[shortage]
        return self.refusal

    def has_lost_files(self) -> bool:
        """Returns whether only the memory has this node's data."""
        return isinstance(self._disk.failure, FilesDeleted)

    def takes_deletions(self) -> bool:
        return self.refusal in (None, DISK_LOW_TEXT)

    def must_not_lead(self) -> bool:
        """Returns whether writes are refused for longer than this node's own jobs take.

        A leadership transfer would abandon the checkpoints of both nodes, which are about to end the shortage.
        """
        if self.refusal == DISK_LOW_TEXT:
            return not self._space.suffices_without_jobs()
        return self.refusal is not None

    def hand_over(self, groups: Mapping[ShardId, ShardReplica], now: float) -> None:
        """A leader that cannot write has its groups led by replicas that can."""
        for shard, group in groups.items():
            status = group.core.status()
            if status.role is not Role.LEADER or status.transferring_to is not None:
                continue
            may_lead = status.configuration.may_lead
            peers = status.peers.items()
            able = [node for node, peer in peers if peer.is_live and peer.is_caught_up and may_lead(node)]
            node = self._successors.setdefault(shard, Successors()).next(able, now)
            if node is not None:
                self._log("warning", f"the disk is full: asking node {node} to lead {group_name(shard)}")
                group.transfer_leadership(node)
