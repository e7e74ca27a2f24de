"""The oracle accepts what may happen, and nothing else."""

from contextlib import nullcontext
from math import inf
from unittest.mock import MagicMock

import pytest

from tests.swarm.appends import Appends, Request, lists_of
from tests.swarm.contents import Contents
from tests.swarm.crowd import Member
from tests.swarm.history import History, Transaction
from tests.swarm.model import Model
from tests.swarm.replies import Error

START_MS = 1 << 40


def sent(text, reply, start, end):
    return Transaction(0, [text.encode().split()], "alone", None if end == inf else [reply], start, end, object())


def stored(*texts):
    model = Model(START_MS)
    model.run(0, [text.encode().split() for text in texts])
    return Contents(START_MS).add_space(model.space)


@pytest.fixture
def history():
    return History(Model(START_MS), lambda: 10)


def test_a_read_may_miss_a_write_only_while_they_overlap(history):
    assert history.settle([sent("SET 1:a x", b"OK", 0, 2), sent("GET 1:a", None, 1, 3)], [1])
    with pytest.raises(AssertionError, match="no order explains"):
        history.settle([sent("SET 1:b x", b"OK", 0, 1), sent("GET 1:b", None, 2, 3)], [1])


def test_a_lost_update_is_noticed(history):
    with pytest.raises(AssertionError, match="no order explains"):
        history.settle([sent("INCR 1:a", 1, 0, 2), sent("INCR 1:a", 1, 1, 3)], [1])


@pytest.mark.parametrize("writes", [[], ["MSET 1:a x 1:b y"]])
def test_a_write_without_a_reply_is_whole_or_absent(history, writes):
    batch = [sent("MSET 1:a x 1:b y", None, 0, inf)]
    with pytest.raises(AssertionError, match="no order of these"):
        history.resolve(batch, [1], stored("SET 1:a x"))
    history.resolve(batch, [1], stored(*writes))
    history.check("it", stored(*writes), inf, inf)


@pytest.mark.parametrize("is_full", [False, True])
def test_a_script_without_a_reply_may_have_gone_on_behind_a_refusal(history, is_full):
    history.excuse = lambda name: is_full and name == "lost script refused in part"
    history.settle([sent("SET 1:a old", b"OK", 0, 1)], [1])
    script = Transaction(0, [b"SET 1:a new".split(), b"PEXPIREAT 1:a 5000000000000".split()], "script", sent=2)
    with nullcontext() if is_full else pytest.raises(AssertionError, match="no order of these"):
        history.resolve([script], [1], stored("SET 1:a old PXAT 5000000000000"))


@pytest.mark.parametrize(
    ("writes", "is_right"),
    [(["MSET 1:a old136 1:b old"], True), (["MSET 1:a 136 1:b old"], False), (["SET 1:a old136"], False)],
)
def test_many_lost_replies_excuse_no_loss_of_acknowledged_data(history, writes, is_right):
    history.settle([sent("MSET 1:a old 1:b old", b"OK", 0, 1)], [1])
    batch = [Transaction(0, [[b"APPEND", b"1:a", b"%d" % at]], sent=2, number=at) for at in range(8)]
    with nullcontext() if is_right else pytest.raises(AssertionError, match="no part of this pipeline"):
        history.resolve(batch, [1], stored(*writes))


def test_an_atomic_block_is_aborted_only_if_a_command_fails(history):
    block = sent("INCR 1:a", None, 2, 3)
    block.is_aborted = True
    with pytest.raises(AssertionError, match="no command fails"):
        history.settle([block], [1])
    history.settle([sent("SET 1:a x", b"OK", 0, 1)], [1])
    history.settle([block], [1])


@pytest.mark.parametrize(
    ("writes", "moment", "problem"),
    [
        ([], 1.5, None),
        (["RPUSH 1:a 1", "RPUSH 1:b 2"], 3.5, None),
        (["RPUSH 1:a 1"], 1.5, "needs 2 in 1:b"),
        (["RPUSH 1:c 3"], 1.5, "needs 1 in 1:a"),
        (["RPUSH 1:a 1", "RPUSH 1:b 2"], 4.5, "acknowledged at 4"),
        (["RPUSH 1:a 1", "RPUSH 1:b 2", "RPUSH 1:c 3"], 2.5, "sent at 3"),
        (["RPUSH 1:a 1 1", "RPUSH 1:b 2"], 2.5, "no beginning"),
    ],
)
def test_a_copy_of_the_crowds_keys_has_to_be_a_cut_of_its_moment(history, writes, moment, problem):
    first = Request(1, [("append", "1:a", 1), ("append", "1:b", 2)], 10**6, 2 * 10**6)
    second = Request(2, [("r", "1:a", [1]), ("append", "1:c", 3)], 3 * 10**6, 4 * 10**6)
    final = stored("RPUSH 1:a 1", "RPUSH 1:b 2", "RPUSH 1:c 3")
    history.adopt(final, [1], 0, Appends([first, second], lists_of(final.families[1]), None).judge_copy)
    with pytest.raises(AssertionError, match=problem) if problem else nullcontext():
        history.check("it", stored(*writes), moment, moment)


@pytest.mark.parametrize(
    ("form", "before", "reply", "is_right"),
    [
        ("script", 2**60, 2**60, True),
        ("script", 2**60, 2**60 + 1, False),
        ("script", 2**63 - 2, -(2**63), True),
        ("script", 2**52, 2**52, False),
        ("alone", 2**60, 2**60, False),
    ],
)
def test_only_a_script_rounds_a_long_integer(history, form, before, reply, is_right):
    history.settle([sent(f"SET 1:a {before}", b"OK", 0, 1)], [1])
    with nullcontext() if is_right else pytest.raises(AssertionError, match="a reply is wrong"):
        history.settle([Transaction(0, [[b"INCR", b"1:a"]], form, [reply], 2, 3)], [1])


@pytest.mark.parametrize(
    ("is_readonly", "result", "is_stale"),
    [(True, Error("MISCONF"), True), (True, 1, False), (False, Error("MISCONF"), False)],
)
def test_a_script_may_read_a_snapshot_only_after_readonly_and_without_a_write(is_readonly, result, is_stale):
    member, operations = Member.__new__(Member), [("r", "1:a", None), ("append", "1:a", 1)]
    member.crowd, member.run, member.excuses = MagicMock(), MagicMock(), MagicMock()
    member.session = MagicMock(is_readonly=is_readonly, forbids=lambda _: False)
    request = member._invoke("script", operations)
    member._complete(request, operations, [[[], result]])
    assert request.is_stale is is_stale


def test_a_random_result_is_checked_and_adopted(history):
    history.settle([sent("SADD 1:s a b c", 3, 0, 1)], [1])
    history.settle([sent("SPOP 1:s", b"b", 1, 2)], [1])
    history.check("it", stored("SADD 1:s a c"), inf, inf)
    with pytest.raises(AssertionError, match="a reply is wrong"):
        history.settle([sent("SPOP 1:s", b"b", 2, 3)], [1])


@pytest.mark.parametrize(
    ("writes", "since", "until"),
    [([], 11, 12), (["SET 1:a x"], 0, 4), (["SET 1:a x PXAT 5000000000000"], 0, 12), (["MSET 1:a x 2:a x"], 0, 12)],
)
def test_a_copy_has_to_be_of_its_moment(history, writes, since, until):
    history.settle([sent("SET 1:a x", b"OK", 5, 10)], [1])
    for contents in (stored(), stored("SET 1:a x")):
        history.check("it", contents, 6, 7)
    with pytest.raises(AssertionError, match="differs from the model"):
        history.check("it", stored(*writes), since, until)
