"""The requests that one voter has accepted and does not know to be committed.

Invariants:
* No two records share a key. So of two conflicting requests, at most one is in most pools of any majority.
* After `freeze(term)` no record of an earlier term is accepted.
* A record leaves only when the committed log has its request, or no reply can have relied on the record.
"""

from collections.abc import Iterable

from makoredis.base.record import Wire

RECORDS_MAX = 4096
BYTES_MAX = 2 * 1024 * 1024
"""Of the records' arguments. A full pool refuses, and requests wait for the log."""
LIFETIME_MS = 2000
"""A leader accepts a record only if the request's timestamp is within this of the record's time. So a record is
obsolete when the committed log is closed beyond that, whether or not the request has reached the leader."""

RequestId = tuple[int, int, int]
"""Incarnation, session and sequence."""


class Record(Wire):
    """All that is needed to execute a request again. It is on disks and in messages."""

    incarnation: int
    session: int
    sequence: int
    term: int
    """The leadership that the request was sent to: Jetpack's view."""
    after_ts: int
    """The request's timestamp has to be above this."""
    now_ms: int
    """The time that its commands see, in both executions."""
    database: int
    protocol: int
    commands: list[list[bytes]]
    keys: list[bytes]
    """All that it reads or writes."""
    authority: int = 0
    """The version under which it was admitted; from feature level 10 on."""

    @property
    def id(self) -> RequestId:
        return self.incarnation, self.session, self.sequence

    @property
    def last_ts(self) -> int:
        """The highest timestamp with which a leader accepts it."""
        return (self.now_ms + LIFETIME_MS) * 1000

    def size(self) -> int:
        """Bytes of all arguments."""
        return sum(len(word) for argv in self.commands for word in argv)


class Pool:
    """One voter's records for one shard."""

    def __init__(self, term: int, stored: Iterable[Record] = ()) -> None:
        """
        Args:
            term: the latest that this replica has on its disk. It is frozen for none that is later.
            stored: the records on its disk.
        """
        self.term = term
        self.records: dict[RequestId, Record] = {}
        """In the order of arrival."""
        self._bytes = 0
        self._keys: set[tuple[int, bytes]] = set()
        self._dropped: list[RequestId] = []
        self._finished_term = 0
        for record in sorted(stored, key=lambda each: each.now_ms):
            self._add(record)

    def accept(self, record: Record) -> bool:
        """Adds a record unless it is refused. The vote for it may leave once it is on the disk."""
        is_full = len(self.records) >= RECORDS_MAX or self._bytes + record.size() > BYTES_MAX
        if record.term < self.term or is_full or self.conflicts(record):
            return False
        self._add(record)
        return True

    def conflicts(self, record: Record) -> bool:
        """Whether another record has one of its keys. Reading counts like writing."""
        return any((record.database, key) in self._keys for key in record.keys)

    def freeze(self, term: int) -> None:
        """Refuses records of earlier terms from now on."""
        self.term = max(self.term, term)

    def prepare(self, term: int) -> list[Record]:
        """Freezes and reads in one step, for the leader of a term."""
        self.freeze(term)
        return [record for record in self.records.values() if record.term < term]

    def finish(self, term: int) -> None:
        """An entry of this term is committed, and so its leader's recovery. Later recoveries are not affected."""
        if term > self._finished_term:
            self._finished_term = term
            for record in [each for each in self.records.values() if each.term < term]:
                self._drop(record)

    def committed(self, ids: Iterable[RequestId], closed_ts: int) -> None:
        """A committed entry has these requests, and no later entry has a timestamp up to `closed_ts`."""
        records = self.records
        for id in ids:
            if id in records:
                self._drop(records[id])
        while records and (oldest := next(iter(records.values()))).last_ts <= closed_ts:
            self._drop(oldest)

    def take_dropped(self) -> list[RequestId]:
        """What is to be deleted from the disk, at the latest together with the next record that is written."""
        dropped, self._dropped = self._dropped, []
        return dropped

    def _add(self, record: Record) -> None:
        self.records[record.id] = record
        self._bytes += record.size()
        self._keys.update((record.database, key) for key in record.keys)

    def _drop(self, record: Record) -> None:
        del self.records[record.id]
        self._bytes -= record.size()
        self._keys.difference_update((record.database, key) for key in record.keys)
        self._dropped.append(record.id)
