"""The table of answers against a model that keeps one dictionary for each client."""

from random import Random

import pytest

from makoredis.txn.dedup.records import JointAnswers, RequestRecord
from makoredis.txn.entries import TransactionRecord
from makoredis.txn.replica import dedup_table as request_table
from makoredis.txn.replica.dedup_table import AskedLast, ForgetAnswers, RequestTable, answers_of

SESSIONS = range(8)


class Model:
    """What `RequestTable` promises, without regard to speed."""

    def __init__(self) -> None:
        self.answers: dict[int, dict[int, bytes]] = {}
        self.acknowledged = dict.fromkeys(SESSIONS, 0)

    def record(self, session: int, sequence: int, acknowledged: int, reply: bytes) -> None:
        kept = {number: text for number, text in self.answers.get(session, {}).items() if number > acknowledged}
        self.answers[session] = {**kept, sequence: reply}
        self.acknowledged[session] = acknowledged


def single(incarnation: int, session: int, sequence: int, reply: bytes) -> JointAnswers:
    """The answer of a record that has one request."""
    answers = answers_of(TransactionRecord(1, [], RequestRecord(incarnation, session, sequence, 0, reply)))
    assert answers is not None
    return answers


def check(table: RequestTable, model: Model, newest: dict[int, int]) -> None:
    for session in SESSIONS:
        answers = model.answers.get(session, {})
        for sequence in range(1, newest[session] + 3):
            assert table.find(7, session, sequence) == answers.get(sequence)
            if sequence not in answers:
                assert table.is_past(7, session, sequence) == (sequence <= model.acknowledged[session])
    assert len(table) == len(model.answers)
    assert {row[1]: row[2] for row in table.dump()} == model.answers


@pytest.mark.parametrize("seed", range(30))
def test_single_and_joint_answers_are_one_table(seed: int) -> None:
    rng, table, model = Random(seed), RequestTable(), Model()
    newest = dict.fromkeys(SESSIONS, 0)
    for step in range(200):
        if rng.random() < 0.5:
            session = rng.choice(SESSIONS)
            newest[session] += 1
            acknowledged = newest[session] - 1
            table.record(single(7, session, newest[session], b"%d" % step))
            model.record(session, newest[session], acknowledged, b"%d" % step)
        else:
            together = rng.sample(SESSIONS, rng.randint(1, len(SESSIONS)))
            for session in together:
                newest[session] += 1
            sequences = [newest[session] for session in together]
            replies = [b"%d of %d" % (session, step) for session in together]
            table.record(JointAnswers(7, together, sequences, replies))
            for session, sequence, reply in zip(together, sequences, replies):
                model.record(session, sequence, sequence - 1, reply)
        check(table, model, newest)


@pytest.mark.parametrize("seed", range(30))
def test_what_is_taken_back_was_never_there(seed: int) -> None:
    """What clients have had stays known as past."""
    rng, table = Random(seed), RequestTable()
    newest = dict.fromkeys(SESSIONS, 0)
    for session in SESSIONS[:4]:
        newest[session] = 1
        table.record(single(7, session, 1, b"kept"))
    taken_back: list[ForgetAnswers] = []
    for _ in range(rng.randint(1, 6)):
        together = rng.sample(SESSIONS, rng.randint(1, len(SESSIONS)))
        for session in together:
            newest[session] += 1
        sequences = [newest[session] for session in together]
        if len(together) == 1:
            taken_back.append(table.add(single(7, together[0], sequences[0], b"undone")))
        else:
            taken_back.append(table.add(JointAnswers(7, together, sequences, [b"undone"] * len(together))))
    for undo in reversed(taken_back):
        undo.apply(None)
    for session in SESSIONS:
        for sequence in range(1, newest[session] + 1):
            assert table.find(7, session, sequence) in (None, b"kept")
    assert {row[1] for row in table.dump()} <= set(SESSIONS[:4]), "nothing is left of those who had nothing before"


def test_the_oldest_sessions_are_forgotten_beyond_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_table, "SESSIONS_MAX", 3)
    table = RequestTable()
    table.record(JointAnswers(7, [1, 2, 3], [1, 1, 1], [b"a"] * 3))
    table.record(single(7, 4, 1, b"a"))
    assert [row[1] for row in table.dump()] == [2, 3, 4]
    table.record(JointAnswers(7, [5, 3], [1, 2], [b"a"] * 2))
    assert [row[1] for row in table.dump()] == [3, 4, 5]


def test_who_has_just_come_is_never_the_oldest(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whichever node it is a client of."""
    monkeypatch.setattr(request_table, "SESSIONS_MAX", 3)
    table = RequestTable()
    table.record(single(7, 1, 1, b"a"))
    for session in (1, 2, 3):
        table.record(single(8, session, 2, b"a"))
    assert [row[:2] for row in table.dump()] == [(8, 1), (8, 2), (8, 3)]
    table.record(single(7, 2, 1, b"a"))
    table.record(single(9, 1, 1, b"a"))
    assert [row[:2] for row in table.dump()] == [(8, 3), (7, 2), (9, 1)]


def test_a_checkpoint_has_all_answers() -> None:
    table, loaded = RequestTable(), RequestTable()
    table.record(JointAnswers(7, [1, 2], [4, 9], [b"a", b"b"]))
    table.record(single(8, 1, 2, b"2"))
    table.record(single(8, 2, 1, b"1"))
    table.add(single(8, 2, 2, b"undone")).apply(None)
    loaded.load(table.dump(), table.gone.dump())
    assert loaded.dump() == table.dump()
    assert loaded.find(7, 2, 9) == b"b" and loaded.find(8, 1, 2) == b"2"
    assert loaded.is_past(7, 2, 8) and not loaded.is_past(7, 2, 10) and not loaded.is_past(8, 1, 4)
    for each in (table, loaded):
        assert each.find(8, 2, 2) is None and not each.is_past(8, 2, 2)


def test_the_last_of_several_answers_in_an_old_checkpoint_is_kept() -> None:
    table = RequestTable()
    table.load([(7, 1, {1: b"a", 2: b"b"}), (7, 2, {})])
    assert table.find(7, 1, 2) == b"b" and table.is_past(7, 1, 1)
    assert table.find(7, 2, 1) is None and not table.is_past(7, 2, 1)


def test_a_late_answer_and_its_rollback_leave_a_later_one_alone() -> None:
    table = RequestTable()
    table.record(JointAnswers(7, [1, 2], [5, 1], [b"later", b"earlier"]))
    before = table.dump()
    undo = table.add(JointAnswers(7, [1, 2, 3], [4, 2, 1], [b"late"] * 3), is_late=True)
    assert table.dump() == [(7, 1, {5: b"later"}), (7, 2, {2: b"late"}), (7, 3, {1: b"late"})]
    undo.apply(None)
    assert table.dump() == before


def test_no_attempt_is_taken_up_behind_a_later_one() -> None:
    asked = AskedLast()
    second, third = (7, 1, 2), (7, 1, 3)
    assert asked.note(*second, 1) and not asked.note(*second, 1)
    assert asked.note(*second, 3) and not asked.note(*second, 2)
    assert asked.note(*third, 1) and not asked.note(*second, 4)
    assert not asked.note(7, 1, 3, 1) and asked.note(7, 1, 4, 1) and asked.note(7, 2, 1, 1)
    assert not asked.note(*third, 2) and not asked.note(7, 2, 1, 1) and asked.note(8, 2, 1, 1)
    assert asked.is_last(7, 1, 4, 1) and asked.note(7, 1, 4, 2) and not asked.is_last(7, 1, 4, 1)
    asked.close_range(7, 1, 9)
    assert not asked.knows(7, 1) and asked.note(7, 1, 1, 1)
