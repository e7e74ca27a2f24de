"""The order of the change feed, and its positions."""

from io import BytesIO
from typing import get_args

import pytest

from makoredis.copying.archive.format import Cursor, Position
from makoredis.copying.feed import core_types, module_types
from makoredis.copying.feed.feed import Change, Snapshot
from makoredis.copying.feed.replica_forms import ReplicaForms, Unsupported
from makoredis.copying.feed.timeline import Timeline
from makoredis.copying.feed.translation import commands_of
from makoredis.data.effects import AssignSlots, Delete, Effect, FlushDatabase, SetString
from makoredis.txn.entries import ClosedEpochs, CrossShard, EntryPayload, TransactionRecord
from tests.sim.marks import reaches
from tests.swarm.model import Model


def cursor(*indexes):
    return Cursor({shard: Position(index) for shard, index in enumerate(indexes, 1) if index is not None}, 2, 1, 0)


def write(timeline, shard, ts, *effects, depends=()):
    effects = [SetString(0, each, b"") if isinstance(each, bytes) else each for each in effects]
    record = TransactionRecord(ts, effects, cross=CrossShard((1, ts), list(depends)) if depends else None)
    timeline.take(shard, EntryPayload(1, 0, [record]), 10)


def keys(items):
    return [(ts, [command[1] for command in commands_of(effects, None)]) for ts, effects in items]


@reaches("feed: a void transaction is left out", "feed: a removed shard leaves the position")
def test_items_are_in_order_whole_and_final():
    timeline = Timeline(5, cursor(0, 0))
    write(timeline, 1, 5, b"delivered")
    write(timeline, 1, 30, b"later")
    write(timeline, 1, 12, b"one", depends=[(2, 1, 12)])
    write(timeline, 1, 14, b"void", depends=[(2, 1, 14)])
    write(timeline, 1, 16, AssignSlots(0, 9, 2), Delete(0, b"moved"))
    write(timeline, 2, 12, b"two", depends=[(1, 1, 12)])
    write(timeline, 2, 8, b"first")
    timeline.learn([ClosedEpochs(2, 0, 1, 13)])
    assert keys(timeline.advance(cursor(5, 2), 20)) == [(8, [b"first"]), (12, [b"one", b"two"]), (14, []), (16, [])]
    assert timeline.resume_point() == cursor(0, 2), "the first log has a transaction that is not delivered"
    assert timeline.advance(cursor(None, 3), 29) == []
    assert timeline.resume_point() == cursor(0, 3), "also when its shard is removed"
    assert keys(timeline.advance(cursor(None, 4), 30)) == [(30, [b"later"])]
    assert timeline.resume_point() == cursor(None, 4) and timeline.waiting_bytes == 0


def test_a_write_of_a_shard_that_logged_no_flush_follows_it():
    first, second = [SetString(0, b"kept", b"")], [SetString(0, b"gone", b""), FlushDatabase(0)]
    assert commands_of({1: first, 2: second}, None) == [("SET", b"gone", b""), ("FLUSHDB",), ("SET", b"kept", b"")]


def test_every_effect_has_a_translation_or_is_published():
    others = {each.__name__ for each in get_args(Effect) if each not in core_types.EFFECTS | module_types.EFFECTS}
    published = "SpliceString ListInsert ListRemove StreamTrim VectorSetPut BloomAdd FilterWrite CuckooAdd CuckooRemove"
    published += " TimeSeriesRemove TimeSeriesTie TopKPut ArrayRepack"
    of_migrations = {"PutSlotTable", "AssignSlots", "StageValue", "StageElements", "StageGroups"}
    assert others == {*published.split(), *of_migrations, "SwapDatabases", "Ordinal"}


def test_a_redis_replica_does_not_lose_an_index_silently_by_a_flush():
    def flush(db):
        return forms.encoded([Change("", 1, commands_of({1: [FlushDatabase(db)]}, None))])

    forms, source = ReplicaForms("8.0", skips=False), Model(0, has_scripts=False)
    assert b"FLUSHDB" in flush(0)
    source.run(0, [b"FT.CREATE i SCHEMA text TEXT".split()])
    forms.write_file(BytesIO(), Snapshot(source.space, list, list))
    assert b"FLUSHDB" in flush(1)
    with pytest.raises(Unsupported, match=r"'i': .*; start again"):
        flush(0)
