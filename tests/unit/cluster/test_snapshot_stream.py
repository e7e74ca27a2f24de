"""Snapshots as streams of bytes: cut into any chunks they come out whole, and damage never goes unnoticed."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from makoredis.base.ids import Index, ShardId, Slot, Term
from makoredis.cluster.checkpoints.snapshot_stream import StreamWriter, read_stream
from makoredis.consensus.types import Configuration, SnapshotMetadata
from makoredis.storage.errors import Damaged
from makoredis.storage.state import PIECE_BYTES_MAX, TOMBSTONE, Row, StateTable
from tests.unit.cluster.world import MemoryEngine

ROWS: list[Row] = [
    (0, Slot(7), b"key", Index(3), None, 1, b"value"),
    (0, Slot(8), b"gone", Index(9), None, TOMBSTONE, b""),
    (1, Slot(16383), b"", Index(1 << 40), 1_700_000_000_000, 2, bytes(300_000)),
]


def chunks(rows: list[Row], size: int) -> list[bytes]:
    writer = StreamWriter(b"blob", iter(rows))
    found = []
    while True:
        data, is_last = writer.chunks.read(size)
        assert len(data) == size or is_last
        found.append(data)
        if is_last:
            return found


def read(path: Path, data: bytes) -> tuple[bytes, list[Row]]:
    path.write_bytes(data)
    with path.open("rb") as file:
        blob, rows = read_stream(file)
        return blob, list(rows)


@pytest.mark.parametrize("size", [1000, 65536, 10_000_000])
@pytest.mark.parametrize("rows", [ROWS, []])
def test_what_is_written_is_read(tmp_path: Path, size: int, rows: list[Row]) -> None:
    assert read(tmp_path / "stream", b"".join(chunks(rows, size))) == (b"blob", rows)


def stored(rows):
    engine = MemoryEngine()
    table = StateTable(engine, ShardId(1))
    writer = table.writer()
    for row in rows:
        writer.put(row)
    for ops in [*writer.take_batches(), writer.finish(SnapshotMetadata(Index(9), Term(1), Configuration()), b"blob")]:
        engine.write(ops)
    return engine, table


@pytest.mark.parametrize("length", [PIECE_BYTES_MAX + 1, 40 * PIECE_BYTES_MAX])
def test_a_long_value_is_read_piece_by_piece_into_the_same_bytes(length, monkeypatch):
    monkeypatch.setattr("makoredis.storage.state.PIECE_BYTES_MAX", PIECE_BYTES_MAX)  # conftest has lowered it
    rows = [ROWS[0], (0, Slot(7), b"long", Index(4), 1_700_000_000_000, 115, b"x" * length), ROWS[1]]
    engine, table = stored(rows)
    monkeypatch.setattr(engine, "get", Mock(wraps=engine.get))
    writer, found, is_last = StreamWriter(b"blob", table.streamed_rows(engine)), b"", False
    while not is_last:
        engine.get.reset_mock()
        data, is_last = writer.chunks.read(PIECE_BYTES_MAX)
        found += data
        assert engine.get.call_count <= 2
    assert found == b"".join(chunks(rows, 1000))


def test_a_stream_with_a_damaged_piece_does_not_end():
    engine, table = stored([(0, Slot(7), b"long", Index(4), None, 115, bytes(5 * PIECE_BYTES_MAX))])
    engine.write([([key for key, _ in engine.scan(b"p", b"q")][-1], b"damaged")])
    with pytest.raises(Damaged):
        StreamWriter(b"blob", table.streamed_rows(engine)).chunks.read(1 << 20)


def test_the_last_chunk_is_known_as_such_when_it_is_full() -> None:
    whole = chunks(ROWS[:2], 10_000)[0]
    assert [len(chunk) for chunk in chunks(ROWS[:2], len(whole))] == [len(whole)]


def test_every_flipped_byte_and_every_cut_is_noticed(tmp_path: Path) -> None:
    whole = b"".join(chunks(ROWS[:2], 1000))
    for at in range(len(whole)):
        with pytest.raises(Damaged):
            read(tmp_path / "cut", whole[:at])
        with pytest.raises(Damaged):
            read(tmp_path / "flipped", whole[:at] + bytes((whole[at] ^ 1,)) + whole[at + 1 :])
    with pytest.raises(Damaged):
        read(tmp_path / "longer", whole + b"x")


def test_another_version_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("makoredis.cluster.checkpoints.snapshot_stream.STREAM_VERSION", 99)
    newer = b"".join(chunks(ROWS, 1000))
    monkeypatch.undo()
    with pytest.raises(Damaged, match="version 99"):
        read(tmp_path / "newer", newer)
