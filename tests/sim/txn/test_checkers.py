"""The checker of histories accepts serial ones, and names each anomaly."""

import pytest

from tests.sim.txn.checkers import check, require_one_order
from tests.sim.txn.workload import Event

X, Y = "0:x", "1:y"


@pytest.mark.parametrize(
    ("name", "events"),
    [
        ("G1a", [Event(0, [["append", X, 1]], 1, 2, True), Event(1, [["r", X, [1]]], 3, 4)]),
        (
            "G1b",
            [
                Event(0, [["append", X, 1], ["append", X, 2]], 1, 9),
                Event(1, [["r", X, [1]]], 1, 9),
                Event(2, [["r", X, [1, 2]]], 1, 9),
            ],
        ),
        (
            "G0",
            [
                Event(0, [["append", X, 1], ["append", Y, 1]], 1, 9),
                Event(1, [["append", X, 2], ["append", Y, 2]], 1, 9),
                Event(2, [["r", X, [1, 2]]], 1, 9),
                Event(3, [["r", Y, [2, 1]]], 1, 9),
            ],
        ),
        (
            "G1c",
            [Event(0, [["append", X, 1], ["r", Y, [1]]], 1, 9), Event(1, [["append", Y, 1], ["r", X, [1]]], 1, 9)],
        ),
        (
            "G-single",
            [
                Event(0, [["append", X, 1], ["append", Y, 1]], 1, 9),
                Event(1, [["r", X, [1]], ["r", Y, []]], 1, 9),
                Event(2, [["r", Y, [1]]], 1, 9),
            ],
        ),
        (
            "G2-item",
            [
                Event(0, [["append", X, 1], ["r", Y, []]], 1, 9),
                Event(1, [["append", Y, 1], ["r", X, []]], 1, 9),
                Event(2, [["r", X, [1]], ["r", Y, [1]]], 10, 11),
            ],
        ),
        (
            "real-time",
            [Event(0, [["append", X, 1]], 1, 2), Event(1, [["r", X, []]], 3, 4), Event(2, [["r", X, [1]]], 5, 6)],
        ),
        ("lost", [Event(0, [["append", X, 1]], 1, 2), Event(1, [["r", X, []]], 3, 4)]),
        ("incompatible", [Event(0, [["r", X, [1, 2]]], 1, 2), Event(1, [["r", X, [2]]], 3, 4)]),
        ("duplicate", [Event(0, [["append", X, 1]], 1, 2), Event(1, [["r", X, [1, 1]]], 3, 4)]),
        ("garbage", [Event(1, [["r", X, [1]]], 3, 4)]),
    ],
)
def test_the_checker_names_each_anomaly(name: str, events: list[Event]) -> None:
    assert any(problem.startswith(name) for problem in check(events)), check(events)


def test_the_checker_wants_a_snapshot_to_have_what_a_session_did_before_that_which_it_shows() -> None:
    """However much clocks differ; what other sessions did before may be missing."""
    one, two = Event(0, [["append", X, 1]], 1, 2), Event(0, [["append", Y, 1]], 3, 4)
    later = Event(1, [["r", X, [1]], ["r", Y, [1]]], 5, 6)
    snapshot = Event(2, [["r", X, []], ["r", Y, [1]]], 5, 6, is_stale=True)
    assert any(problem.startswith("real-time") for problem in check([one, two, later, snapshot], skew_us=100))
    one.process = 3
    assert check([one, two, later, snapshot], skew_us=100) == []


def test_the_checker_lets_what_a_session_did_not_see_yet_be_older_than_what_it_had_written() -> None:
    """A read has no timestamp that others' later writes would have to exceed, and clocks differ."""
    events = [
        Event(0, [["append", X, 1]], 1, 2),
        Event(0, [["r", Y, []]], 3, 4),
        Event(1, [["append", Y, 1]], 5, 6),
        Event(2, [["r", X, []], ["r", Y, [1]]], 7, 8, is_stale=True),
        Event(3, [["r", X, [1]], ["r", Y, [1]]], 9, 10),
    ]
    assert check(events, skew_us=100) == []
    assert any(problem.startswith("real-time") for problem in check(events, skew_us=0))
    events[1].operations.append(["append", Y, 2])
    events[2].operations = [["append", Y, 3]]
    events[3].operations[1] = events[4].operations[1] = ["r", Y, [2, 3]]
    assert any(problem.startswith("real-time") for problem in check(events, skew_us=100))


def test_the_checker_accepts_a_serial_history() -> None:
    events = [Event(0, [["append", X, 1], ["r", Y, []]], 1, 2), Event(1, [["r", X, [1]], ["append", Y, 5]], 3, 4)]
    assert check([*events, Event(2, [["r", Y, [5]]], 3, 4)]) == []


@pytest.mark.parametrize(
    ("name", "events", "final"),
    [
        ("lost", [Event(0, [["append", X, 1]], 1, 2)], []),
        ("real-time", [Event(0, [["append", X, 1]], 1), Event(1, [["r", X, [1]]], 3, 4)], []),
        ("real-time", [Event(0, [["append", X, 1]], 1, 2), Event(1, [["append", X, 2]], 3, 4)], [2, 1]),
        ("real-time", [Event(0, [["r", X, [1]]], 1, 9), Event(0, [["append", X, 1]], 1, 9)], [1]),
        ("real-time", [Event(0, [["append", X, 1]], 1, 9), Event(0, [["r", X, []]], 1, 9)], [1]),
        ("partial", [Event(0, [["append", X, 1], ["append", Y, 2]], 1)], [1]),
    ],
)
def test_one_order_has_to_explain_pipelines_and_the_final_lists(name, events, final):
    with pytest.raises(AssertionError, match=name):
        require_one_order(events, {X: final, Y: []})
