"""No message, effect, stored form or data command changes without a new feature level (docs/adr/0058).

`level1.txt` has all forms of the first level, and each later file those that its level adds or extends. ACCEPT_GOLDEN=1
rewrites the file of the highest level, unless that is released or an earlier form would change. Where only a name or a
module has changed, edit the files by hand. Do the same to drop a message that the previous release never sends.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from pkgutil import walk_packages
from unittest.mock import Mock

import pytest

import makoredis
from makoredis.base.ids import Index, NodeId, ShardId, Slot, Term
from makoredis.base.levels import FIRST_LEVEL, LEVEL_MAX
from makoredis.base.record import Wire, wire_encode
from makoredis.boot.setup.member import Member
from makoredis.cluster.checkpoints import backup, snapshot_stream
from makoredis.cluster.checkpoints.row_capture import RowCapture
from makoredis.cluster.net.messages import PROTOCOL_VERSION
from makoredis.cluster.stored.cold_rows import ColdReads
from makoredis.cluster.stored.page_store import PageStore
from makoredis.cluster.topology import joining
from makoredis.commands.registry import load
from makoredis.consensus.types import Configuration, Entry, EntryKind, HardState, SnapshotMetadata
from makoredis.data import blocks
from makoredis.data.config import DataConfig
from makoredis.data.encoding import decode_value, encode_moved, encode_packed, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.resting import records
from makoredis.data.slot_table import POSITION_MAX, SLOT_TABLE_DB
from makoredis.data.values import Document, Hash, List, Set, SortedSet, Stream, TimeSeries, Value
from makoredis.data.values.array import INDEX_MAX, array_of
from makoredis.data.values.stream_group import Consumer, Group, Pending, released
from makoredis.data.values.stream_producers import Producers
from makoredis.data.values.time_series import Rule, Settings
from makoredis.data.values.vector_set import Vector, VectorSet
from makoredis.storage import layout, log, state, value_files
from makoredis.storage.blocks import Head, block_op, block_row, head_of
from makoredis.storage.directory import Identity
from makoredis.txn.messages import Fate, Refusal, Way
from makoredis.txn.replica.journal import Journals
from tests.golden.formats.shapes import broken_forms, by_name, shapes
from tests.unit.data.test_resting import session
from tests.unit.storage.conftest import open_test_store

RELEASED_LEVEL = 10
"""The files up to this level never change again."""

OTHER_FORMS = [
    *(Identity, Member, joining.Request, joining.Offer, joining.Roster, joining.Search, joining.Found),
    *(backup.FrameKind, Refusal, Fate, Way),
]
"""JSON records, and enumerations that are stored as numbers. `Wire` records are found by themselves."""


def wire_records(base: type = Wire) -> Iterator[type]:
    for each in base.__subclasses__():
        is_inverse = each.__module__.startswith("makoredis.data.effects.") and each.__struct_config__.tag is None
        if each.__module__.startswith("makoredis.") and not is_inverse:  # those stay in memory
            yield each
            yield from wire_records(each)


def values() -> dict[str, Value]:
    """One of each kind."""
    expiring, stream, group = Hash({b"field": b"value"}), Stream(), Group(2, 1)
    expiring.set_deadline(b"field", 5)
    stream.append(2, (b"field", b"value"), 4096, 100)
    stream.groups[b"group"] = group
    group.consumers[b"consumer"] = Consumer(7, 8)
    group.put(2, Pending(b"consumer", 7, 1))
    extended = decode_value(encode_value(stream))
    extended.groups[b"group"].put(2, released(3, 1))
    extended.producers = Producers(100, 10, 4, 5)
    extended.producers.put(b"producer", b"id", 2)
    vector_set = VectorSet()
    vector_set.put(b"element", Vector(b"\x7f", 2.0, 1.0))
    vector_set.describe(b"element", b"{}")
    series = TimeSeries(b"key", Settings(5, labels=[(b"label", b"value")]))
    series.timestamps.append(7)
    series.values.append(1.5)
    series.rules.append(Rule(b"compaction", 4, 10, 0, 0, (1.5, 1.0, 0)))
    return {
        "string": b"value",
        "changed_string": bytearray(b"value"),
        "list": List([b"a", b"b"]),
        "hash": Hash({b"field": b"value"}),
        "expiring_hash": expiring,
        "set": Set([b"1", b"a"]),
        "sorted_set": SortedSet({b"a": 1.5}),
        "stream": stream,
        "vector_set": vector_set,
        "time_series": series,
        "document": Document({"a": [1, None]}),
        "array": array_of([0, INDEX_MAX], [b"a", b"b"], 1),
        "extended_stream": extended,
    }


def encoded_values() -> Iterator[str]:
    for name, value in values().items():
        yield f"{name}, {encode_value(value).hex()}"
    moved = List([b"a"])
    moved.keep_form(1)
    yield f"moved_list, {encode_moved(moved).hex()}"
    texts = [b"", b"a", b"0", b"-1", b"128", b"01", b"-9223372036854775808", b"x" * 127]
    scores = [-float("inf"), -1.5, -0.0, 1.0, 300.0, 2.0**53, 2.0**60, float("inf")]
    fields = dict(zip(texts[::2], texts[1::2]))
    for each in (Hash(fields), Set(texts), SortedSet(dict(zip(texts, scores))), List(texts)):
        tag, body = encode_packed(each)
        yield f"packed_{type(each).__name__}, {tag:02x}{body.hex()}"


def stored_rows(folder: Path) -> Iterator[str]:
    """What a store has of a log and a checkpoint, byte by byte."""
    shard, term = ShardId(1), Term(3)
    store = open_test_store(folder)
    writer = state.StateTable(store.engine, shard).writer()
    store.close()
    writer.put((0, Slot(7), b"key", Index(1), 5, ord("s"), b"value"))
    writer.put((0, Slot(7), b"large", Index(1), None, ord("s"), bytes(state.PIECE_BYTES_MAX + 1)))
    own_log = log.ShardLog(shard, Index(0), Term(0))
    rows = own_log.append_ops([Entry(term, Index(at), EntryKind.NORMAL, b"payload") for at in (1, 2)])
    rows += next(own_log.truncate_prefix_ops(Index(1)))
    rows.append(log.hard_state_op(shard, HardState(term, NodeId(1), Index(2))))
    rows += [row for batch in writer.take_batches() for row in batch]
    rows += writer.finish(SnapshotMetadata(Index(1), term, Configuration((NodeId(1),))), b"blob")
    for at, (key, row) in enumerate(rows):
        yield f"row_{at:02}_{key.hex()}, {'deleted' if row is None else row[:100].hex()}"


def block_rows() -> Iterator[str]:
    """A block with a value of each type, as it is stored and as it travels."""
    some = {b"string": b"value", **{name.encode(): value for name, value in values().items()}}
    for key, value in some.items():
        yield f"block_of_{key.decode()}, {blocks.block_of([key], [value], [5]).encode().hex()}"
    row = block_row(2, Head(3, 1 << 40, 1, 4), 7, b"columns")
    key, stored = block_op(ShardId(1), 6, 2, head_of(row[2]), 7, b"columns")
    yield f"block_row_{key.hex()}, {stored.hex()}, {wire_encode(row).hex()}"


def paged_blocks() -> Iterator[str]:
    """A block with a page for each kind of record, and for the collections that have an index."""
    numbers = [b"%d" % number for number in range(140)]
    some = {
        **{name: value for name, value in values().items() if records.encode(value)[0] != records.NO_RECORD},
        "plain": b"value",
        "indexed_hash": Hash(dict.fromkeys(numbers, b"v")),
        "indexed_set": Set([*numbers[:60], b"short", b"longer than ten bytes"]),
        "indexed_sorted_set": SortedSet(dict.fromkeys(numbers, 1.0)),
    }
    for name, value in some.items():
        database = Keyspace(1).by_id[0]
        database.begin_packing()
        database.put(name.encode(), value)
        database.set_deadline(name.encode(), 5)
        database.rest(1, 1000, True, DataConfig())
        encoded, _ = blocks.encode_stored(database, blocks.cut(database, 0, POSITION_MAX, keeps_pages=True), {})
        assert not database.resting.fresh_count and len(encoded) > len(blocks.block_of([], [], []).encode())
        yield f"paged_block_of_{name}, {encoded.hex()}"


def test_a_block_with_a_dictionary_stays_readable() -> None:
    """zstd's output differs between its versions, so this block was recorded once."""
    block = blocks.decode(bytes.fromhex(Path(__file__).with_name("compressed_block.txt").read_text("ascii")))
    assert dict(zip(block.keys, block.bodies)) == {b"{a}%d" % at: session(at) * (1 + at % 5) for at in range(20)}


def cold_rows(folder: Path) -> Iterator[str]:
    """The same with cold values: pages, the rows that list them, summaries, and values apart from their rows."""
    store, rows = open_test_store(folder), list[tuple[bytes, bytes | None]]()
    table, disk = state.StateTable(store.engine, ShardId(1)), Mock(submit=lambda ops, written: rows.extend(ops))
    pages, space, writer = PageStore(store, disk, table, ColdReads()), Keyspace(1), table.writer()
    store.close()
    contents = {
        b"apart": bytes(state.APART_BYTES_MIN),
        b"list": List([b"a", b"b"]),
        b"long": bytes(state.PIECE_BYTES_MAX + 1),
        b"stream": values()["stream"],
    }
    for key, value in contents.items():
        space.by_id[0].put(key, value)
        if isinstance(value, List | Stream):
            pages.page_out(value)
    space.database(SLOT_TABLE_DB).put(b"2:0", List([b"c"]))
    names = [*((0, key) for key in contents), (SLOT_TABLE_DB, b"2:0")]
    list(RowCapture(space, Journals(), writer, pages, lambda db, key: Index(1)).steps(names))
    rows += [row for batch in writer.take_batches() for row in batch]
    for at, (key, row) in enumerate(rows + writer.open_batch()):
        yield f"cold_row_{at:02}_{key.hex()}, {'deleted' if row is None else row[:200].hex()}"


def value_file_rows(folder: Path) -> Iterator[str]:
    """A value's file, its pointer and its note."""
    folder.mkdir()
    appender = value_files.Appender(value_files.ValueFiles(folder))
    pointers, notes = appender.append([(b"pkey", layout.seal(b"pkey", b"value"))])
    appender.finish()
    yield from (f"value_file_{each.name}, {each.read_bytes().hex()}" for each in folder.iterdir())
    yield from (f"value_file_row_{key.hex()}, {(row or b'').hex()}" for key, row in [*pointers, *notes])


def present_forms(folder: Path) -> dict[str, str]:
    for module in walk_packages(makoredis.__path__, "makoredis."):
        with suppress(ModuleNotFoundError):  # an optional dependency; such a module declares no record
            import_module(module.name)
    numbers = (
        f"numbers, peer protocol {PROTOCOL_VERSION}, disk format {layout.FORMAT_VERSION}, "
        f"backup format {backup.FORMAT_VERSION}, snapshot stream {snapshot_stream.STREAM_VERSION}"
    )
    forms = shapes([*wire_records(), *OTHER_FORMS])
    commands = [f"command.{name}" for name in sorted(load())]
    rows = [*stored_rows(folder), *cold_rows(folder), *block_rows(), *paged_blocks()]
    rows += value_file_rows(folder.with_name("values"))
    return by_name([numbers, *forms, *encoded_values(), *rows, *commands])


def file_of(level: int) -> Path:
    return Path(__file__).with_name(f"level{level}.txt")


def recorded_forms(level: int) -> dict[str, str]:
    """All that a program of this level knows."""
    forms: dict[str, str] = {}
    for path in map(file_of, range(FIRST_LEVEL, level + 1)):
        forms |= by_name(path.read_text("utf-8").splitlines() if path.exists() else ())
    return forms


def test_no_form_changes_without_a_new_level(tmp_path: Path) -> None:
    now, recorded = present_forms(tmp_path / "data"), recorded_forms(LEVEL_MAX)
    if now != recorded and os.environ.get("ACCEPT_GOLDEN"):
        earlier = recorded_forms(LEVEL_MAX - 1)
        assert LEVEL_MAX > RELEASED_LEVEL, f"level {LEVEL_MAX} is released; add one as CONTRIBUTING.md says"
        assert not broken_forms(earlier, now), "a new level may only add records, optional fields and values"
        added = [f"{line}\n" for name, line in now.items() if earlier.get(name) != line]
        file_of(LEVEL_MAX).write_text("".join(added), encoding="utf-8")
    elif now != recorded:
        changed = "\n".join(sorted({*now.values()} ^ {*recorded.values()}))
        pytest.fail(f"these differ from level {LEVEL_MAX}; see 'A new feature level' in CONTRIBUTING.md:\n{changed}")


@pytest.mark.parametrize("level", range(FIRST_LEVEL + 1, LEVEL_MAX + 1))
def test_a_level_keeps_the_forms_of_the_one_before(level: int) -> None:
    assert not broken_forms(recorded_forms(level - 1), recorded_forms(level))


@pytest.mark.parametrize(
    ("lines", "is_right"),
    [
        ("a.Beat 7, term int, last? int, more? int\na.Kind, 0 A", True),
        ("a.Beat 7, term int, last? int\na.Kind, 0 A, 1 B\na.Other 8, at int", True),
        ("a.Beat 7, term int, more? int, last? int\na.Kind, 0 A", False),
        ("a.Beat 7, term int, last? int, more int\na.Kind, 0 A", False),
        ("a.Beat 7, term int, last? int|none\na.Kind, 0 A", False),
        ("a.Beat 8, term int, last? int\na.Kind, 0 A", False),
        ("a.Beat 7, term int\na.Kind, 0 A", False),
        ("a.Kind, 0 A", False),
    ],
)
def test_what_a_new_level_may_change(lines: str, is_right: bool) -> None:
    before = by_name(["a.Beat 7, term int, last? int", "a.Kind, 0 A"])
    assert (not broken_forms(before, by_name(lines.splitlines()))) == is_right
