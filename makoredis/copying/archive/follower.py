"""Follows the committed logs of all groups, and works out up to which timestamp the archive is complete.

That is the global watermark over the archived entries (protocol.md): the lowest `closed_ts` of all groups.
As on a node, it stands still while a newer shard set is known to exist. Only committed entries are read, so it does not
matter which replica has them, or whether that one still leads.
"""

from collections import deque
from collections.abc import Callable
from functools import partial

from makoredis.base.record import record
from makoredis.base.uptime import monotonic
from makoredis.client.wire import Refused
from makoredis.cluster.log.hold import Hold
from makoredis.cluster.topology.shard_set import METADATA, ShardSet
from makoredis.copying.archive.format import Cursor, Flush, Position, Segment
from makoredis.copying.archive.nodes import Answers, Link, is_complete, newest_set
from makoredis.data.effects import FlushDatabase
from makoredis.server.transfer.archives import DIVERGED, Entries, ReadRequest
from makoredis.txn.entries import ClosedEpochs, EntryPayload, decode_payload

SEGMENT_BYTES = 8 << 20
"""No more is fetched for one segment, which bounds the archiver's memory."""
GAP_SECONDS = 30.0
"""How long a member that is down is waited for, if only it can still have some entries."""
GAP_SECONDS_MIN = 2.0
"""The same when all members respond: a replica may be starting."""


Visit = Callable[[int, EntryPayload, int], None]
"""Takes a group, one of its entries, and the size of that."""


class Gap(Exception):
    """Why the chain cannot go on."""


@record
class Fetched:
    segment: Segment
    cursor: Cursor
    flushes: list[Flush]
    has_more: bool


def first_cursor(answers: Answers) -> Cursor | None:
    """At the present ends of the logs; None while some group has no replica that responds."""
    known, positions = newest_set(answers), {}
    for shard in (METADATA, *known.replicated()):
        ends = [each.logs[shard].last_index for each in answers.values() if shard in each.logs]
        if not ends:
            return None
        positions[int(shard)] = Position(max(ends))
    return Cursor(positions, known.last, known.version, max(each.recoveries for each in answers.values()))


def hold_at(cursor: Cursor | None, bytes_max: int, ts: int) -> Hold:
    """Keeps the logs behind a cursor. Without one, it keeps all that they have."""
    if cursor is None:
        return Hold(bytes_max, restorable_ts=ts)
    fetched = {shard: position.index for shard, position in cursor.positions.items()}
    return Hold(bytes_max, fetched, cursor.last_shard, ts)


class Follower:
    """Between two rounds it remembers only since when entries are missing, and the last ones that it has seen."""

    def __init__(self, round_bytes: int = SEGMENT_BYTES, visit: Visit | None = None) -> None:
        """
        Args:
            visit: sees each entry, in the order of its log.
        """
        self._round_bytes = round_bytes
        self._visit = visit
        self._missing_since: dict[int, float] = {}
        self.seen: dict[int, Position] = {}
        """By group, an entry beyond the cursor that an earlier process has fetched. A log must have it too."""

    @property
    def lacks_entries(self) -> bool:
        """Whether it waits for a node that may still have some."""
        return bool(self._missing_since)

    def fetch(self, history: str, cursor: Cursor, end_ts: int, answers: Answers, *, is_full: bool = False) -> Fetched:
        """One round.

        Args:
            is_full: read only the groups that hold `end_ts` back.
        Raises: Gap.
        """
        if max(each.recoveries for each in answers.values()) > cursor.recoveries:
            raise Gap("the cluster was recovered from a lost majority")
        known, round_ = newest_set(answers), _Round(cursor, self._visit)
        positions = round_.positions
        positions.update({shard: Position(0) for shard in range(cursor.last_shard + 1, known.last + 1)})
        # The group that is furthest behind goes first, so none starves.
        wanted = [shard for shard, position in positions.items() if not is_full or position.closed_ts <= end_ts]
        queue = deque(sorted(wanted, key=lambda shard: positions[shard].closed_ts))
        while queue and round_.size < self._round_bytes:
            shard = queue.popleft()
            entries = _read(history, shard, positions[shard], self.seen.get(shard, positions[shard]), answers)
            if entries is not None:
                round_.take(shard, entries)
                self.seen = {at: seen for at, seen in self.seen.items() if positions.get(at, seen).index < seen.index}
                queue.extend([shard] if entries.has_more else [])
        round_.finish_removed(known)
        # A node describes only the part of its log that follows the position at the round's start.
        stuck = {shard: at for shard, at in positions.items() if at == cursor.positions.get(shard)}
        self._check_gaps(stuck, known, answers)
        version = max(round_.set_version, known.version)
        if version == known.version:
            end_ts = max(end_ts, min(position.closed_ts for position in positions.values()))
        cursor = Cursor(positions, max(cursor.last_shard, known.last), version, cursor.recoveries)
        return Fetched(Segment(end_ts, round_.entries, round_.facts), cursor, round_.flushes, bool(queue))

    def _check_gaps(self, positions: dict[int, Position], known: ShardSet, answers: Answers) -> None:
        now = monotonic()
        missing = [shard for shard, at in positions.items() if _is_missing(shard, at.index, known, answers)]
        self._missing_since = {shard: self._missing_since.get(shard, now) for shard in missing}
        for shard, since in self._missing_since.items():
            if now - since >= (GAP_SECONDS_MIN if is_complete(answers) else GAP_SECONDS):
                self._missing_since = {}
                raise Gap(f"no node has the log of {_name(shard)} behind entry {positions[shard].index:,} any more")


class _Round:
    """What is fetched for one segment."""

    def __init__(self, cursor: Cursor, visit: Visit | None) -> None:
        self._visit = visit
        self.positions = dict(cursor.positions)
        self.set_version = cursor.set_version
        self.entries: dict[int, list[tuple[int, bytes]]] = {}
        self.facts: list[ClosedEpochs] = []
        self.flushes: list[Flush] = []
        self.size = 0

    def take(self, shard: int, entries: Entries) -> None:
        closed_ts = self.positions[shard].closed_ts
        for index, payload in entries.payloads:
            entry = decode_payload(payload)
            closed_ts = max(closed_ts, entry.closed_ts)
            self.size += len(payload)
            self.facts += entry.facts
            if self._visit is not None:
                self._visit(shard, entry, len(payload))
            if any(each.effects for each in entry.transactions):
                self.entries.setdefault(shard, []).append((index, payload))
            for each in entry.transactions:
                if databases := [effect.db for effect in each.effects if type(effect) is FlushDatabase]:
                    self.flushes.append(Flush(each.ts, databases))
        self.positions[shard] = Position(entries.last_index, entries.last_term, closed_ts)
        self.set_version = max(self.set_version, entries.set_version)

    def finish_removed(self, known: ShardSet) -> None:
        """Stops following the removed shards whose last transaction is archived."""
        for tombstone in known.tombstones:
            position, watermark = self.positions.get(tombstone.shard), tombstone.watermark
            if position is not None and watermark is not None and position.closed_ts >= watermark.ts:
                del self.positions[tombstone.shard]
                self.facts += watermark.closed


def _sources(shard: int, index: int, answers: Answers) -> list[Link]:
    """The nodes whose log goes on from an index: the longest first, and among those followers before the leader.

    If none describes a later entry, the leader is first. It may have described only a file of older entries at the
    hold, whereas the log of a destroyed replica never grows.
    """
    logs = {link: each.logs[shard] for link, each in answers.items() if shard in each.logs}
    able = [link for link, log in logs.items() if log.base_index <= index and link.paused_until <= monotonic()]
    if all(logs[link].last_index <= index for link in able):
        return sorted(able, key=lambda link: (shard not in answers[link].led, -logs[link].last_index))
    return sorted(able, key=lambda link: (-logs[link].last_index, shard in answers[link].led))


def _read(history: str, shard: int, position: Position, seen: Position, answers: Answers) -> Entries | None:
    """None if no node has responded. Raises: Gap."""
    links = _sources(shard, position.index, answers)
    for link in links:
        read = link.read if link is links[-1] else partial(link.read, is_patient=False)
        try:
            if seen.term > 0 and shard not in link.confirmed:
                if answers[link].logs[shard].base_index < seen.index and not _has_entry(read, history, shard, seen):
                    continue
                link.confirmed.add(shard)
            return read(ReadRequest(history, shard, position.index, position.term))
        except Refused as error:
            if str(error) == DIVERGED:
                raise Gap(f"{_name(shard)} has lost entries that were fetched") from None
    return None


def _has_entry(read: Callable[[ReadRequest], Entries], history: str, shard: int, seen: Position) -> bool:
    """False if the replica is behind. Raises: Refused, with `DIVERGED` if its log has another entry there.

    Index and term do not identify an entry: a node that is put back from a copy of its directory uses both again. But
    what it writes then is closed at a later time.
    """
    entries = read(ReadRequest(history, shard, seen.index - 1, 0))
    for index, payload in entries.payloads[:1]:
        if index == seen.index and decode_payload(payload).closed_ts > seen.closed_ts:
            raise Refused(DIVERGED)
    if entries.last_index < seen.index:
        read(ReadRequest(history, shard, seen.index, seen.term))  # a leader refuses it
    return entries.last_index >= seen.index


def _is_missing(shard: int, index: int, known: ShardSet, answers: Answers) -> bool:
    """Whether there are entries behind an index, and no node that responds has the next one."""
    logs = [each.logs[shard] for each in answers.values() if shard in each.logs]
    if any(log.base_index <= index < log.last_index for log in logs):
        return False
    return known.is_removed(shard) or any(log.base_index > index for log in logs)


def _name(shard: int) -> str:
    return f"shard {shard}" if shard else "the metadata group"
