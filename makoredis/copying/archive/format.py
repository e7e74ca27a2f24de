"""What an archive consists of. All fields are a file format: a new one goes last, with a default.

    manifest                  replaced conditionally, after the objects that it names are written
    manifest.copy             the same bytes, written next; no other object is ever replaced
    full/RUN-NUMBER-PIECE     a full backup (`cluster.checkpoints.backup`), in pieces
    log/RUN-NUMBER            a segment: the entries that all groups have committed since the one before

A *run* is one archiver process. Its number is in the names, so a process that has lost the archive cannot overwrite
its successor's objects. A *chain* is a sequence of segments without a gap. Invariants:

* Every transaction of a chain up to its `end_ts` is in its segments, with the epoch ends that decide it.
* What a full backup lacks is in its chain's segments from its `first_segment` on.

So any moment from a chain's first full backup to its `end_ts` can be restored. That is a *period*.
"""

from bisect import bisect_right
from collections.abc import Callable

from makoredis.base.record import Wire, field, wire_decoder
from makoredis.txn.entries import ClosedEpochs

MANIFEST = "manifest"
MANIFEST_COPY = "manifest.copy"
FULL_FOLDER = "full"
LOG_FOLDER = "log"
FLUSHES_MAX = 1000
"""The manifest lists the latest."""


class Position(Wire):
    """How far one group's log is archived."""

    index: int
    term: int = 0
    """0 until an entry is fetched."""
    closed_ts: int = 0


class Cursor(Wire):
    """Where the newest chain goes on."""

    positions: dict[int, Position]
    last_shard: int
    """Groups up to this number that have no position are removed, and archived to their end."""
    set_version: int
    """Of the newest shard set that the archived entries may presuppose."""
    recoveries: int


class Chain(Wire):
    number: int
    end_segment: int
    """The number behind its last segment."""
    end_ts: int = 0
    reason: str = ""
    """Why it has ended; empty while it goes on."""


class FullBackup(Wire):
    run: int
    number: int
    chain: int
    first_segment: int
    ts: int
    """The first moment that can be restored from it."""
    pieces: int
    bytes: int
    """Before compression."""
    log_bytes_before: int
    """`Manifest.log_bytes` when it began."""

    def piece_names(self) -> list[str]:
        return [piece_name(self.run, self.number, piece) for piece in range(self.pieces)]


class Flush(Wire):
    """A FLUSHALL or FLUSHDB that has deleted keys."""

    ts: int
    databases: list[int]


class Period(Wire):
    """Restorable moments, both ends included."""

    first_ts: int
    last_ts: int
    reason: str


class Lead(Wire):
    """A time in which timestamps were ahead of the nodes' wall clock (`clock`)."""

    readings: list[tuple[int, int]]
    """The wall clock, and the highest timestamp at that moment."""
    is_open: bool


class Manifest(Wire):
    id: str
    history: str
    """Of the cluster (`server.transfer.archives.Description`)."""
    runs: list[tuple[int, int]] = field(default_factory=list)
    """The first segment and the number of each run whose segments are kept. The last is the present one."""
    is_leased: bool = False
    """False after an orderly stop."""
    nonce: str = ""
    """Random at each write, which renews the lease."""
    next_segment: int = 0
    log_bytes: int = 0
    """Of all segments that were ever written, before compression."""
    cursor: Cursor | None = None
    """None: a new chain has to begin."""
    chains: list[Chain] = field(default_factory=list)
    backups: list[FullBackup] = field(default_factory=list)
    """Oldest first."""
    flushes: list[Flush] = field(default_factory=list)
    jumps: list[tuple[int, int]] = field(default_factory=list)
    """The timestamps before and after each step of the clock."""
    leads: list[Lead] = field(default_factory=list)
    absences: list[tuple[int, int]] = field(default_factory=list)
    """The timestamps around each time in which no archiver ran. A step of the clock may be part of it."""

    def has_open_lead(self) -> bool:
        return bool(self.leads) and self.leads[-1].is_open

    @property
    def run(self) -> int:
        return self.runs[-1][1] if self.runs else 0

    def segment_name(self, number: int) -> str:
        _, run = self.runs[bisect_right(self.runs, number, key=lambda each: each[0]) - 1]
        return f"{LOG_FOLDER}/{run:06}-{number:012}"

    def chain_of(self, backup: FullBackup) -> Chain:
        return next(chain for chain in self.chains if chain.number == backup.chain)

    def periods(self) -> list[Period]:
        """Oldest first."""
        periods = []
        for chain in self.chains:
            first_ts = min((each.ts for each in self.backups if each.chain == chain.number), default=None)
            if first_ts is not None and first_ts <= chain.end_ts:
                periods.append(Period(first_ts, chain.end_ts, chain.reason))
        return periods

    def restorable_ts(self) -> int:
        """The newest restorable moment; 0 if there is none."""
        return max((period.last_ts for period in self.periods()), default=0)

    def backup_for(self, ts: int) -> FullBackup | None:
        """The newest from which a moment can be restored."""
        return next((each for each in reversed(self.backups) if each.ts <= ts <= self.chain_of(each).end_ts), None)


class Segment(Wire):
    end_ts: int
    """Of its chain when it was written: no later segment has a transaction up to here."""
    entries: dict[int, list[tuple[int, bytes]]]
    """By group, the index and the payload of each entry that changes something."""
    facts: list[ClosedEpochs]


def piece_name(run: int, backup: int, piece: int) -> str:
    return f"{FULL_FOLDER}/{run:06}-{backup:06}-{piece:06}"


decode_manifest: Callable[[bytes], Manifest] = wire_decoder(Manifest)
decode_segment: Callable[[bytes], Segment] = wire_decoder(Segment)
