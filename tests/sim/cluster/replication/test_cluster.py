"""Clusters under faults: what was acknowledged is there once and in order, and what was seen could be seen."""

from typing import Any

import pytest

from makoredis.server.execute import leader
from tests.sim.cluster.checker import Inconsistent, Operation, check
from tests.sim.cluster.world import World, replies


def lose_the_replies_of_a_batch() -> None:
    world = World()
    old, follower = world.leader(), world.follower()
    world.ask(follower.id, "SET warm 1")
    world.cut((old.id, follower.id), is_noticed=False)
    clients = [world.send(follower.id, f"RPUSH list {number}") for number in range(3)]
    world.run(50)
    old.crash()
    world.until(lambda: all(map(replies, clients)))
    assert sorted(world.ask(follower.id, "LRANGE list 0 -1")) == ["0", "1", "2"], "an element is there twice"


def test_the_next_leader_answers_a_batch_from_its_log() -> None:
    lose_the_replies_of_a_batch()


def test_mutation_answers_that_are_missing_in_the_log_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leader, "_logged", lambda *arguments: None)
    with pytest.raises(AssertionError, match="an element is there twice"):
        lose_the_replies_of_a_batch()


def _operation(name: str, session: int, begin: int, end: int | None, **seen: Any) -> Operation:
    return Operation(name, session, begin, end=end, **seen)


KEY = b"k"
HISTORIES: dict[str, tuple[list[Operation], list[bytes]]] = {
    "an acknowledged append is lost": ([_operation("a", 1, 0, 1, appends=[(KEY, b"1")])], []),
    "an element is there twice": ([_operation("a", 1, 0, 1, appends=[(KEY, b"1")])], [b"1", b"1"]),
    "a read is old": (
        [_operation("a", 1, 0, 1, appends=[(KEY, b"1")]), _operation("b", 2, 2, 3, reads=[(KEY, [])])],
        [b"1"],
    ),
    "a read saw what was taken back": (
        [_operation("a", 1, 0, None, appends=[(KEY, b"1")]), _operation("b", 2, 2, 3, reads=[(KEY, [b"1"])])],
        [],
    ),
    "an append went before an earlier one": (
        [_operation("a", 1, 0, 1, appends=[(KEY, b"1")]), _operation("b", 2, 2, 3, appends=[(KEY, b"2")])],
        [b"2", b"1"],
    ),
    "a session's read saw its next request": (
        [_operation("a", 1, 0, 9, reads=[(KEY, [b"1"])]), _operation("b", 1, 0, 9, appends=[(KEY, b"1")])],
        [b"1"],
    ),
    "an append was told another place": (
        [_operation("a", 1, 0, 1, appends=[(KEY, b"1")], lengths=[((KEY, b"1"), 2)])],
        [b"1"],
    ),
}


@pytest.mark.parametrize("fault", HISTORIES)
def test_the_checker_notices(fault: str) -> None:
    operations, final = HISTORIES[fault]
    with pytest.raises(Inconsistent):
        check(operations, {KEY: final})
