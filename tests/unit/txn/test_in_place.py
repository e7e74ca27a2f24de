"""Transactions that the driver runs on a leader's keyspace: when they may, and what their replies wait for."""

from makoredis.data.effects import FlushDatabase, SetString
from makoredis.data.keyspace import Keyspace
from makoredis.txn.dedup.records import RequestRecord
from makoredis.txn.entries import ClosedEpochs, EntryPayload, TransactionRecord, decode_payload
from makoredis.txn.gate import Gate
from makoredis.txn.messages import Commit
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.participant import Participant
from makoredis.txn.watermark.messages import Watermark
from tests.sim.txn.in_place import joint
from tests.unit.txn.test_participant import ID, fresh, vote

K, J = (0, b"k"), (0, b"j")


def put(participant: Participant, name: tuple[int, bytes], sequence: int = 0) -> Gate:
    participant.in_place.access.apply(SetString(*name, b"value"))
    request = RequestRecord(1, 1, sequence, sequence - 1, b"reply") if sequence else None
    return participant.in_place.commit([name], request)


def end_turn(participant: Participant, index: int) -> None:
    """The present turn's entry is proposed and chosen."""
    assert participant.take_entry() is not None
    participant.proposed(index)
    participant.chosen(index)


def commit_across_shards(participant: Participant) -> int:
    """A write of `k` that depends on shard 1, epoch 3. Returns its timestamp."""
    ts = vote(participant).proposal_ts
    participant.step(Commit(ID, 0, 2, ts, [(0, 2, ts), (1, 3, ts)], [(0, [SetString(*K, b"other")]), (1, [])]))
    return ts


def test_what_is_locked_is_not_free() -> None:
    participant = fresh()
    vote(participant)
    assert not participant.in_place.is_free([K], is_exclusive=False)
    assert participant.in_place.is_free([J], is_exclusive=True)


def test_writes_of_an_entry_share_a_gate_that_opens_when_it_is_chosen() -> None:
    participant = fresh()
    first = put(participant, K)
    assert put(participant, J) is first and participant.in_place.gate_of([K]) is first
    assert participant.in_place.gate_of([(0, b"untouched")]) is None
    assert participant.take_entry() is not None
    participant.proposed(2)
    second = put(participant, K)
    assert second is not first
    participant.chosen(2)
    assert first.is_open and not second.is_open
    assert participant.in_place.gate_of([J]) is None and participant.in_place.gate_of([K]) is second


def test_a_reader_finds_the_pending_writes_that_nobody_has_asked_about() -> None:
    participant = fresh()
    put(participant, K)
    assert participant.take_entry() is not None
    participant.proposed(2)
    second = put(participant, J)
    participant.chosen(2)
    assert not participant.pending.shows_on([K]) and participant.pending.shows_on([J])
    assert put(participant, K) is second and participant.in_place.gate_of([K]) is second
    end_turn(participant, 3)
    assert not participant.pending.shows_on([K, J]) and not participant.pending.writers


def test_emptying_a_database_holds_up_every_read() -> None:
    participant = fresh()
    participant.in_place.access.apply(FlushDatabase(0))
    gate = participant.in_place.commit([])
    assert participant.in_place.gate_of([(0, b"anything")]) is gate
    end_turn(participant, 2)
    assert gate.is_open and participant.in_place.gate_of([(0, b"anything")]) is None


def test_timestamps_grow_and_the_entry_is_closed_at_the_last() -> None:
    participant = fresh()
    for name in (K, J, K):
        put(participant, name)
    entry = decode_payload(participant.take_entry())
    stamps = [transaction.ts for transaction in entry.transactions]
    assert stamps == sorted(set(stamps)) and entry.closed_ts == stamps[-1]


def test_nothing_stays_pending_without_a_log() -> None:
    participant = fresh()
    gate = put(participant, K)
    participant.finalise_unlogged()
    assert gate.is_open and participant.in_place.gate_of([K]) is None and not participant.has_entry()


def test_who_saw_what_depends_on_another_shard_waits_for_that_too() -> None:
    participant = fresh()
    plain = put(participant, J)
    ts = commit_across_shards(participant)
    bound, read = put(participant, K), participant.in_place.gate_of([K, J])
    assert bound is not plain and read is not None
    end_turn(participant, 2)
    assert plain.is_open and not bound.is_open and not read.is_open
    participant.knowledge.hear(Watermark(1, 3, ts, []))
    participant.settle()
    assert bound.is_open and read.is_open


def test_what_is_void_takes_its_gates_along_and_no_others() -> None:
    participant = fresh()
    plain = put(participant, J)
    commit_across_shards(participant)
    bound, read = put(participant, K, 1), participant.in_place.gate_of([K, J])
    end_turn(participant, 2)
    participant.knowledge.hear(Watermark(1, 4, 1 << 60, [ClosedEpochs(1, 0, 3, 1)]))
    participant.settle()
    voided = participant.take_output().voided
    assert bound in voided and read in voided and plain not in voided
    assert bound.is_void and not bound.is_open and participant.requests.find(1, 1, 1) is None


def test_the_end_of_a_leadership_voids_what_is_not_chosen() -> None:
    participant = fresh()
    chosen = put(participant, K, 1)
    end_turn(participant, 2)
    lost = put(participant, J, 2)
    put(participant, J, 3)
    participant.step_down()
    assert chosen.is_open and participant.take_output().voided == [lost]
    assert participant.requests.find(1, 1, 2) is None


def answer(session: int) -> RequestRecord:
    return RequestRecord(1, session, 1, 0, b"reply %d" % session)


def put_together(participant: Participant, sessions: int) -> Gate:
    """Clients that each write a key, called by their number, at the same time."""
    names = [(0, b"%d" % session) for session in range(sessions)]
    for name in names:
        participant.in_place.access.apply(SetString(*name, b"value"))
    return participant.in_place.commit(names, others=joint([answer(session) for session in range(sessions)]))


def test_writes_of_several_clients_are_one_transaction() -> None:
    participant = fresh()
    gate = put_together(participant, 3)
    assert len(participant.pending) == 1 and participant.turn_count() == participant.pending.request_count == 3
    assert participant.pending.of_request((1, 2, 1)) is participant.pending.items[-1]
    payload = participant.take_entry()
    assert payload is not None
    participant.proposed(2)
    entry = decode_payload(payload)
    assert [len(record.effects) for record in entry.transactions] == [3]
    follower = Replica(0, Keyspace())
    follower.take(2, entry, participant.knowledge)
    follower.advance_to(entry.closed_ts, participant.knowledge)
    for session in range(3):
        assert follower.space.by_id[0].get(b"%d" % session) == b"value"
        assert follower.requests.find(1, session, 1) == b"reply %d" % session
    participant.chosen(2)
    assert gate.is_open and participant.pending.request_count == 0


def test_writes_of_several_clients_are_lost_together() -> None:
    participant = fresh()
    gate = put_together(participant, 3)
    replica, _ = participant.step_down()
    assert participant.take_output().voided == [gate] and participant.pending.request_count == 0
    assert [replica.requests.find(1, session, 1) for session in range(3)] == [None] * 3
    assert replica.space.by_id[0].get(b"1") is None


def test_a_later_leader_has_the_answers_of_all_that_is_chosen() -> None:
    """What the node's snapshot does not show yet is taken back, and kept for whoever leads next."""
    participant = fresh()
    put_together(participant, 3)
    end_turn(participant, 2)
    checkpoint = participant.checkpoint()
    replica, _ = participant.step_down()
    assert replica.requests.find(1, 2, 1) is None
    assert replica.checkpoint().undecided == checkpoint.undecided
    replica.advance_to(checkpoint.closed_ts, participant.knowledge)
    assert replica.requests.find(1, 2, 1) == b"reply 2"


def test_answers_can_be_in_records_of_their_own() -> None:
    """So they were once: with the timestamp of the transaction that they are of, and without effects."""
    first = TransactionRecord(70, [SetString(*K, b"value")], answer(0))
    others = [TransactionRecord(70, [], answer(session)) for session in (1, 2)]
    participant = fresh()
    follower = Replica(0, Keyspace())
    follower.take(1, EntryPayload(1, 70, [first, *others]), participant.knowledge)
    assert follower.requests.find(1, 2, 1) is None
    follower.advance_to(70, participant.knowledge)
    assert [follower.requests.find(1, session, 1) for session in range(3)] == [b"reply 0", b"reply 1", b"reply 2"]


def test_it_is_known_which_keys_show_unfinished_work_of_which_shards() -> None:
    participant = fresh()
    ts = commit_across_shards(participant)
    assert participant.in_place.awaited_shards([J, K]) == {K: {0, 1}}
    end_turn(participant, 2)
    participant.knowledge.hear(Watermark(1, 3, ts, []))
    participant.settle()
    assert not participant.in_place.awaited_shards([J, K])
