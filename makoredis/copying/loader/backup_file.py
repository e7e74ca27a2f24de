"""Reads a backup back, from a file, a node or an archive, a few keys at a time.

`makoredis.cluster.checkpoints.backup` describes the file. Nothing of a file is used before its checksum is verified.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from io import SEEK_END, BufferedReader, RawIOBase
from itertools import chain, islice
from typing import IO
from zlib import crc32

import msgspec

from makoredis.base.levels import LEVEL_MAX
from makoredis.base.record import wire_decoder
from makoredis.client.wire import Failed, shown
from makoredis.cluster.checkpoints.backup import FORMAT_VERSION, MAGIC, NUMBER, BackupHead
from makoredis.cluster.checkpoints.frames import HEADER_BYTES, FrameKind, read_frames
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.copying.loader.bulk import Item
from makoredis.copying.loader.replay import Group0Replay, Piece, Reading, ShardReplay
from makoredis.copying.spool import Spool
from makoredis.data.keyspace import Keyspace
from makoredis.server.state.takeovers import Takeover, half_copy, problem_of
from makoredis.storage.state import decode_row
from makoredis.txn.entries import ClosedEpochs, decode_payload
from makoredis.txn.watermark.tracker import Knowledge

LEFT_OUT_SHOWN = 10
FRAME_BYTES_MAX = 3 << 30
"""A longer frame is damage: no row and no entry can be that large."""
STEP_BYTES = 1 << 20
"""A stream is read, and progress is reported, in steps of this size."""
LOG = "log"
"""A spool has the entries behind a backup in sections of this name, by shard."""

_decode_head = wire_decoder(BackupHead)


class NotABackup(Exception):
    """Why a file cannot be used."""


class _Run:
    """Consecutive frames of one kind."""

    def __init__(self, offset: int = 0) -> None:
        self.offset = offset
        self.count = 0


class BackupFile:
    """A file that was checked to its end: what is in it is what was written."""

    def __init__(
        self, file: IO[bytes], pieces: Iterator[bytes] | None = None, advance: Callable[[int], object] = int
    ) -> None:
        """Reads all of it once.

        Args:
            pieces: the backup, if it has yet to arrive. It then replaces what the file has.
            advance: is called with the number of bytes that were replayed since its last call.
        Raises: NotABackup, OSError.
        """
        self._file = file
        self._advance = advance
        self._runs: dict[tuple[int | None, int], _Run] = {}
        """By shard and kind. Formats 1 and 2 have frames before the first shard."""
        size = file.seek(0, SEEK_END)
        file.seek(0)
        if pieces is None:
            self.head = self._check(file, min(size, FRAME_BYTES_MAX))
        else:
            self.head = self._check(as_file(_stored(pieces, file)), FRAME_BYTES_MAX)
        self.ts = self.head.ts
        """The keys are replayed up to this timestamp."""
        self.knowledge = Knowledge([part.shard for part in self.head.shards])
        self.knowledge.learn(self.head.facts)
        self._later: Spool | None = None
        self.damaged: set[tuple[int, bytes]] = set()
        """These are the databases and names of the keys that `pieces` or `items` has left out."""

    def extend(self, later: Spool, facts: Iterable[ClosedEpochs], ts: int) -> None:
        """Moves the backup to a later moment, given the log entries behind it and the ends of epochs until then."""
        self._later, self.ts = later, ts
        self.knowledge.learn(facts)

    def definitions(self) -> Keyspace:
        """The function libraries and the catalog of the file itself. Formats 1 and 2 have them in group 0."""
        space = Group0Replay(self.head).definitions(self._read(None, FrameKind.ENTRY))
        space.libraries.update(self.head.libraries)
        space.catalog.update(self.head.catalog)
        return space

    def pieces(self) -> Iterator[Keyspace]:
        """All keys as of `ts`, a few at a time. Raises: NotABackup, OSError."""
        return self._replayed(ShardReplay.pieces)

    def items(self) -> Iterator[list[Item]]:
        """Yields the keys of `pieces` for a load. Raises: NotABackup, OSError."""
        return self._replayed(ShardReplay.items)

    def _replayed(self, read: Reading[Piece]) -> Iterator[Piece]:
        head, knowledge = self.head, self.knowledge
        rows = map(decode_row, self._read(None, FrameKind.ROW))
        yield from read(Group0Replay(head), rows, partial(self._read, None, FrameKind.ENTRY))
        replays = {
            part.shard: ShardReplay(part.shard, part.blob, head.databases, knowledge, self.ts) for part in head.shards
        }
        for shard in replays:  # other shards' logs decide which transactions are void
            for payload in self._payloads(shard):
                knowledge.learn(decode_payload(payload).facts)
        for shard in () if self._later is None else self._later.numbers():
            # A shard that the file lacks was added later, or it was removed before and its keys are in the others.
            if shard not in replays and shard != METADATA:
                replays[shard] = ShardReplay(shard, b"", head.databases, knowledge, self.ts, head.ts)
        for shard, replay in replays.items():
            yield from read(replay, map(decode_row, self._read(shard, FrameKind.ROW)), partial(self.log, shard))
            self.damaged |= replay.damaged

    def log(self, shard: int) -> Iterator[bytes]:
        """Yields the payloads of a shard's entries: those in the file, and then the later ones."""
        blocks = () if self._later is None else self._later.blocks((LOG, shard))
        return chain(self._payloads(shard), self._counted(chain.from_iterable(blocks)))

    def _payloads(self, shard: int) -> Iterator[bytes]:
        return (body[NUMBER.size :] for body in self._read(shard, FrameKind.ENTRY))

    def _read(self, shard: int | None, kind: int) -> Iterator[bytes]:
        """One run at a time: they share the file's position."""
        file, run = self._file, self._runs.get((shard, kind), _Run())
        file.seek(run.offset)
        frames = read_frames(file, partial(_damaged, file), bytes_max=FRAME_BYTES_MAX)
        yield from self._counted(body for _, body in islice(frames, run.count))

    def _counted(self, items: Iterable[bytes]) -> Iterator[bytes]:
        size = 0
        for item in items:
            yield item
            size += len(item)
            if size >= STEP_BYTES:
                self._advance(size)
                size = 0
        self._advance(size)

    def _check(self, source: IO[bytes], frame_bytes_max: int) -> BackupHead:
        head, frames = read_backup(source, frame_bytes_max)
        offset, shard = source.tell(), None
        for kind, body in frames:
            if kind == FrameKind.SHARD:
                shard = int.from_bytes(body)
            else:
                run = self._runs.get((shard, kind)) or self._runs.setdefault((shard, kind), _Run(offset))
                run.count += 1
            offset += HEADER_BYTES + len(body)
        return head


def _stored(pieces: Iterator[bytes], file: IO[bytes]) -> Iterator[bytes]:
    file.truncate()
    for piece in pieces:
        file.write(piece)
        file.flush()
        yield piece


class _Stream(RawIOBase):
    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._rest = memoryview(b"")
        self._position = 0

    def readable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._position

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]  # BufferedReader passes nothing else
        self._rest = self._rest or memoryview(next(self._pieces, b""))
        size = min(len(buffer), len(self._rest))
        buffer[:size], self._rest = self._rest[:size], self._rest[size:]
        self._position += size
        return size


def as_file(pieces: Iterator[bytes]) -> IO[bytes]:
    """Returns the concatenation of some pieces as a file that can be read once."""
    return BufferedReader(_Stream(pieces), STEP_BYTES)


def read_backup(
    file: IO[bytes], frame_bytes_max: int = FRAME_BYTES_MAX
) -> tuple[BackupHead, Iterator[tuple[int, bytes]]]:
    """Returns the head, and the kind and body of the other frames. Raises: NotABackup, at the latest behind them."""
    if file.read(len(MAGIC)) != MAGIC:
        raise NotABackup("this is not a makoredis backup")
    frames = read_frames(file, partial(_damaged, file), crc32(MAGIC), frame_bytes_max)
    if (first := next(frames, None)) is None:
        raise _damaged(file, "the header is missing")
    kind, body = first
    try:
        head: BackupHead = _decode_head(body)
    except msgspec.DecodeError as error:
        raise _damaged(file, f"the header cannot be read: {error}") from None
    if kind != FrameKind.HEAD or not 1 <= head.version <= FORMAT_VERSION:
        raise NotABackup(
            f"a backup of format {head.version}, made by makoredis {head.software}; "
            f"this one reads formats 1 to {FORMAT_VERSION}"
        )
    if head.level > LEVEL_MAX:
        raise NotABackup(
            f"a backup at feature level {head.level}, made by makoredis {head.software}; "
            f"this one supports up to level {LEVEL_MAX}"
        )
    return head, frames


class HalfCopy(Failed):
    """The source is the target of an unfinished copy itself, and hides its keys."""

    def __init__(self, problem: str) -> None:
        super().__init__(f"the source has only part of its keys: {problem}")


def check_whole(records: list[Takeover]) -> None:
    """Raises HalfCopy for a source from which a copy would lack keys, and could replace a whole one."""
    if (half := half_copy(records)) is not None:
        raise HalfCopy(problem_of(half))


def lacking_texts(records: list[Takeover]) -> list[str]:
    """Names for a message what a backup of half a copy lacks."""
    half = half_copy(records)
    return [] if half is None else [f"the keys that the unfinished {half.kind} of {half.source} had not written"]


def damaged_texts(keys: Iterable[tuple[int, bytes]]) -> list[str]:
    """Names keys of `BackupFile.damaged` for a message."""
    return [f"the damaged key {shown(key)} in db {number}" for number, key in sorted(keys)]


def incomplete_text(keys: Iterable[tuple[int, bytes]]) -> str:
    """Returns why a copy is refused, given some keys of `BackupFile.damaged`."""
    first, *others = damaged_texts(keys)
    more = f" and {len(others):,} more" * bool(others)
    return f"the copy would lack {first}{more}; DEL or SET each key that `makoctl health` names, and try again"


def left_out_text(left_out: list[str]) -> str:
    """Returns the end of a tool's summary, which is empty if the tool has left nothing out."""
    more = f" and {len(left_out) - LEFT_OUT_SHOWN:,} more" * (len(left_out) > LEFT_OUT_SHOWN)
    return f"; left out: {', '.join(left_out[:LEFT_OUT_SHOWN])}{more}" if left_out else ""


def _damaged(file: IO[bytes], what: str) -> NotABackup:
    return NotABackup(f"the backup is damaged: {what} (at byte {file.tell():,})")
