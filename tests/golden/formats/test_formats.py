"""Nodes of different versions work together, and on each other's data, where the numbers of protocol and format are the
same. So nothing of what they say or write may change without its number. The format's may grow while a cluster runs, if
nothing new is written before all nodes read it (docs/adr/0058).

The files beside this one tell what each number stands for. ACCEPT_GOLDEN=1 takes over what has changed if the number is
another one; with the same number only new fields at the end of a record that may be missing. Older nodes drop these
without a word: that has to be right in a cluster of which half is upgraded, and on the way back. Where nothing but a
name has changed, change it there by hand.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from makoredis.admin.web.reports import Report
from makoredis.base.ids import Index, NodeId, ShardId, Slot, Term
from makoredis.cluster.membership import members
from makoredis.cluster.net import chunked_stream as lanes
from makoredis.cluster.net import messages
from makoredis.cluster.state import backup, snapshot_stream
from makoredis.commands.registry import load
from makoredis.commands.search.questions import QUESTIONS
from makoredis.consensus import messages as consensus_messages
from makoredis.consensus.types import Configuration, Entry, EntryKind, HardState, SnapshotMetadata
from makoredis.data import slot_goals
from makoredis.data.encoding import encode_moved, encode_value
from makoredis.data.values import Document, Hash, List, Set, SortedSet, Stream, TimeSeries, Value
from makoredis.data.values.stream_group import Consumer, Group, Pending
from makoredis.data.values.time_series import Rule, Settings
from makoredis.data.values.vector_set import Vector, VectorSet
from makoredis.search.definition import Definition
from makoredis.server.execute import operations
from makoredis.storage import layout, log, state
from makoredis.txn import entries
from makoredis.txn.commit import messages as txn_messages
from makoredis.txn.shard import slot_migration as handover
from makoredis.txn.state import checkpoint
from makoredis.upgrade import format2
from tests.golden.formats.shapes import are_only_longer, shapes
from tests.unit.storage.conftest import open_test_store

load()
STATE = [
    *(entries.EntryPayload, members.Notes, checkpoint.ShardCheckpoint, slot_goals.StoredTable),
    Definition,
]
MESSAGES = [
    *(messages.PeerMessage, consensus_messages.Message, txn_messages.Message, Report),
    *(txn_messages.Refusal, txn_messages.Fate),
    *(operations.Operation, operations.Voted, operations.Fetched, operations.Looked, operations.Surveyed),
    *(question.found for _, question in sorted(QUESTIONS.items())),
    *(handover.Operation, handover.Left, handover.Described, snapshot_stream.StreamHeader, lanes.PieceHead),
]
FORMATS: dict[str, tuple[object, list[Any]]] = {
    "protocol": ((messages.PROTOCOL_VERSION, layout.FORMAT_VERSION), MESSAGES + STATE),
    "disk": (layout.FORMAT_VERSION, [EntryKind, HardState, state.Checkpoint, *STATE]),
    "backup": (backup.FORMAT_VERSION, [backup.FrameKind, backup.BackupHead]),
    "format2": (2, [format2.StateBlob, format2.Notes]),
}


def values() -> dict[str, Value]:
    """One of each kind."""
    expiring, stream, group = Hash({b"field": b"value"}), Stream(), Group(2, 1)
    expiring.set_deadline(b"field", 5)
    stream.append(2, (b"field", b"value"), 4096, 100)
    stream.groups[b"group"] = group
    group.consumers[b"consumer"] = Consumer(7, 8)
    group.put(2, Pending(b"consumer", 7, 1))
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
    }


def encoded_values() -> Iterator[str]:
    for name, value in values().items():
        yield f"{name}, {encode_value(value).hex()}"
    moved = List([b"a"])
    moved.keep_form(1)
    yield f"moved_list, {encode_moved(moved).hex()}"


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
    rows += writer.finish(SnapshotMetadata(Index(1), term, Configuration((NodeId(1),))), b"blob")
    for key, row in rows:
        yield f"row_{key.hex()}, {'deleted' if row is None else row[:100].hex()}"


@pytest.mark.parametrize("name", FORMATS)
def test_no_format_changes_without_its_number(name: str, tmp_path: Path) -> None:
    version, roots = FORMATS[name]
    now = [f"version {version}", *shapes(roots), *encoded_values()]
    now += stored_rows(tmp_path / "data") if name == "disk" else ()
    path = Path(__file__).with_name(f"{name}.txt")
    before = path.read_text("utf-8").splitlines() if path.exists() else [""]
    if now != before and os.environ.get("ACCEPT_GOLDEN"):
        assert now[0] != before[0] or are_only_longer(before, now), f"{path.name}: this needs another version"
        path.write_text("\n".join(now) + "\n", encoding="utf-8")
    elif now != before:
        changed = "\n".join(sorted(set(now) ^ set(before)))
        pytest.fail(f"{path.name} says otherwise; see the top of {Path(__file__).name}:\n{changed}")


@pytest.mark.parametrize(
    ("line", "is_right"),
    [
        ("a.Beat 7, term int, round int, last? int, more? int", True),
        ("a.Beat 7, term int, round int, more? int, last? int", False),
        ("a.Beat 7, term int, round int, last? int, more int", False),
        ("a.Beat 7, term int, round int", False),
        ("a.Beat 7, term int, round int, last? int\na.Note, at int", True),
        ("a.Beat 7, term int, round int, last? int\na.Other 8, at int", False),
    ],
)
def test_what_may_change_with_the_same_number(line: str, is_right: bool) -> None:
    assert are_only_longer(["a.Beat 7, term int, round int, last? int"], line.splitlines()) == is_right
