"""A replica that goes on without the snapshot, around transactions that wait for shard 1."""

import pytest

from makoredis.base.record import wire_encode
from makoredis.data.effects import FlushDatabase, ListPush
from makoredis.data.keyspace import Keyspace
from makoredis.txn.dedup.records import RequestRecord
from makoredis.txn.entries import ClosedEpochs, CrossShard, EntryPayload, TransactionRecord
from makoredis.txn.follower import PATIENCE_SECONDS, Snapshot
from makoredis.txn.replica.checkpoint import decode_checkpoint, finish
from makoredis.txn.replica.replica import Replica
from makoredis.txn.watermark.messages import Watermark
from makoredis.txn.watermark.tracker import FACTS_KEEP_US, FACTS_MAX, Knowledge
from tests.sim.marks import reaches
from tests.unit.txn.test_replica import elements, follower, leader, load

WAITS = CrossShard(None, [(1, 1, 50)])


def push(ts, key, cross=None, sequence=0):
    request = RequestRecord(1, 1, sequence, 0, b"%d" % ts) if sequence else None
    return TransactionRecord(ts, [ListPush(0, key, False, [b"%d" % ts])], request, cross=cross)


def passed(*records):
    replica, knowledge = follower(EntryPayload(1, 90, list(records)), shards=2)
    replica.pass_to(90, knowledge)
    return replica, knowledge


@reaches("replica: undecided transactions are passed")
def test_a_straggler_and_what_saw_it_apply_in_order_once_they_are_final():
    replica, knowledge = passed(push(50, b"k", WAITS), push(60, b"other"), push(70, b"k", WAITS))
    assert replica.ts == 90 and elements(replica.space) == [] and replica.space.by_id[0].get(b"other") is not None
    knowledge.hear(Watermark(1, 1, 50, []))
    replica.pass_to(90, knowledge)
    assert elements(replica.space) == [b"50", b"70"] and not replica.stragglers()


@reaches("replica: the log proves a missed watermark")
def test_a_later_write_that_does_not_wait_proves_the_earlier_one_final():
    """Its leader had heard the watermark; this replica never will."""
    replica, _ = passed(push(50, b"k", WAITS), push(70, b"k"))
    assert elements(replica.space) == [b"50", b"70"] and not replica.stragglers()


def test_a_write_behind_a_void_one_proves_nothing():
    broken = CrossShard(None, [(1, 1, 50), (2, 1, 50)])
    records = [push(50, b"k", broken), push(55, b"other", WAITS), push(70, b"k")]
    replica, knowledge = follower(EntryPayload(1, 90, records, facts=[ClosedEpochs(2, 1, 1, 40)]), shards=3)
    replica.pass_to(90, knowledge)
    assert elements(replica.space) == [b"70"] and replica.stragglers() == [records[1]]


@reaches("replica: an undecided flush holds back what follows")
def test_an_undecided_flush_is_not_passed():
    replica, _ = passed(push(40, b"k"), TransactionRecord(50, [FlushDatabase(0)], cross=WAITS))
    assert replica.ts == 49 and elements(replica.space) == [b"40"] and not replica.stragglers()


def test_a_straggler_does_not_replace_its_sessions_later_answer():
    records = push(50, b"k", WAITS, sequence=1), push(60, b"other", sequence=2)
    replica, knowledge = passed(*records)
    knowledge.hear(Watermark(1, 1, 50, []))
    replica.pass_to(90, knowledge)
    assert replica.requests.find(1, 1, 2) == b"60"
    participant = leader(*passed(*records))
    assert elements(participant.space) == [b"50"] and participant.requests.find(1, 1, 2) == b"60"
    replica, _ = participant.step_down()
    assert elements(replica.space) == [] and replica.requests.find(1, 1, 2) == b"60" and replica.stragglers()


def test_a_checkpoint_above_the_global_watermark_does_not_raise_it():
    """A backup's reader applies its stragglers, though the checkpoint is at the backup's timestamp already."""
    replica, knowledge = passed(push(50, b"k", WAITS))
    saved = decode_checkpoint(wire_encode(finish(replica.checkpoint(), 90, knowledge)))
    replica, knowledge = load(saved, replica.space, {})
    assert knowledge.global_ts == 0 and len(replica.stragglers()) == 1
    replica.advance_to(90, knowledge)
    assert elements(replica.space) == [b"50"]


def test_a_replica_waits_for_the_snapshot_and_then_goes_on():
    replica, knowledge = follower(EntryPayload(1, 90, [push(40, b"old"), push(60, b"k")]), shards=2)
    snapshot = Snapshot([replica], knowledge)
    for shard, ts in ((0, 90), (1, 50)):
        knowledge.hear(Watermark(shard, 1, ts, []))
    for now, expected in ((0, []), (PATIENCE_SECONDS - 0.1, []), (PATIENCE_SECONDS, [b"60"])):
        snapshot.tick(now)
        snapshot.advance()
        assert elements(replica.space) == expected and snapshot.ts == 50
        assert snapshot.may_read_key(0, 0, b"old")
        assert snapshot.may_read_key(0, 0, b"k") == snapshot._shows_all(0) == (not expected)


@reaches("replica: a late one catches up with the snapshot")
def test_a_replica_that_arrives_holds_nothing_up_and_catches_up():
    knowledge = Knowledge([1])
    snapshot = Snapshot([], knowledge)
    knowledge.hear(Watermark(1, 1, 50, []))
    assert snapshot.advance()
    replica = snapshot.local[1] = Replica(1, Keyspace())
    knowledge.hear(Watermark(1, 1, 90, []))
    assert snapshot.advance() and snapshot.ts == 90 and not snapshot.has(1)
    replica.take(1, EntryPayload(1, 90, [push(60, b"k")]), knowledge)
    snapshot.tick(0)
    snapshot.advance()
    assert snapshot.has(1) and elements(replica.space) == [b"60"]


def test_a_record_without_effects_proves_nothing():
    """Results that are logged for a silent coordinator have no vector, even behind an undecided flush."""
    flush = TransactionRecord(50, [FlushDatabase(0)], cross=WAITS)
    replica, knowledge = passed(push(40, b"k"), flush, TransactionRecord(60, []))
    knowledge.learn([ClosedEpochs(1, 0, 1, 45)])
    replica.pass_to(90, knowledge)
    assert replica.ts == 90 and elements(replica.space) == [b"40"]


@pytest.mark.parametrize(("final_ts", "expected"), [(49, []), (50, [b"50"])])
def test_a_replica_awaits_from_its_log_an_epoch_end_that_is_no_longer_announced(final_ts, expected):
    replica, knowledge = follower(EntryPayload(1, 90, [push(50, b"k", WAITS)]), shards=2)
    snapshot, now_ts = Snapshot([replica], knowledge), 2 * FACTS_KEEP_US
    later = [ClosedEpochs(1, epoch, epoch, 100 + epoch) for epoch in range(2, FACTS_MAX + 2)]
    knowledge.hear(Watermark(0, 1, now_ts, []))
    knowledge.hear(Watermark(1, FACTS_MAX + 2, now_ts, later))
    snapshot.advance()
    assert elements(replica.space) == [] and not snapshot.has(0)
    replica.take(replica.index + 1, EntryPayload(1, 95, [], facts=[ClosedEpochs(1, 0, 1, final_ts)]), knowledge)
    snapshot.tick(0)
    knowledge.forget()
    snapshot.advance()
    assert elements(replica.space) == expected and snapshot.has(0)
