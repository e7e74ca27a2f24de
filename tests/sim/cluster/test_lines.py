"""Blocked clients of a node with several shards are served in their order, and an element costs a few tries."""

from typing import Any

import pytest

from makoredis.server.shards.waiting import Waiting
from makoredis.txn.messages import KeyLock
from tests.sim.cluster.spread import SpreadWorld, replies
from tests.sim.cluster.test_shard_series import HERE_AND_ELSEWHERE, last_replies


@pytest.fixture
def world() -> SpreadWorld:
    return SpreadWorld()


def line_up(world: SpreadWorld, node: int, *requests: str) -> list[Any]:
    clients = []
    for request in requests:
        clients.append(world.send(node, request))
        world.run(10)
    return clients


@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("keys", ["a", "c a"])
def test_who_waits_is_not_overtaken(world: SpreadWorld, node: int, keys: str) -> None:
    clients = line_up(world, node, *[f"BLPOP {keys} 0"] * 5)
    last = world.send(node, "RPUSH a 0 1 2 3 4", f"BLPOP {keys} 0")
    world.run(100)
    assert last_replies(clients) == [["a", str(number)] for number in range(5)] and replies(last) == [5]
    world.ask(2, "RPUSH a 5")
    world.run(50)
    assert replies(last) == [5, ["a", "5"]]


@HERE_AND_ELSEWHERE
def test_an_element_costs_a_few_tries(world: SpreadWorld, node: int, monkeypatch: pytest.MonkeyPatch) -> None:
    clients, tries, sound = line_up(world, node, *["BLPOP a 0"] * 60), [], Waiting._try
    monkeypatch.setattr(Waiting, "_try", lambda waiting, waiter: (tries.append(waiter), sound(waiting, waiter)))
    world.ask(2, "RPUSH a first")
    world.run(100)
    assert replies(clients[0]) == [["a", "first"]] and len(tries) <= 5
    world.ask(2, ["RPUSH", "a", *map(str, range(59))])
    world.run(30)
    assert last_replies(clients[1:]) == [["a", str(number)] for number in range(59)]


@HERE_AND_ELSEWHERE
def test_there_is_a_line_for_each_type_and_none_for_destinations(world: SpreadWorld, node: int) -> None:
    clients = line_up(world, node, "BLMOVE c a LEFT LEFT 0", "BZPOPMIN a 0", "BLPOP a 0")
    world.ask(2, "RPUSH a x")
    world.run(50)
    assert last_replies(clients) == [None, None, ["a", "x"]]


@HERE_AND_ELSEWHERE
def test_who_is_served_elsewhere_passes_its_turn_on(world: SpreadWorld, node: int) -> None:
    clients = line_up(world, node, "BLPOP {a}0 a 0", "BLPOP a 0")
    world.ask(2, "MULTI", "RPUSH a x", "RPUSH {a}0 y", "EXEC")
    world.run(50)
    assert last_replies(clients) == [["{a}0", "y"], ["a", "x"]]


@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("is_at_once", [True, False])
def test_a_newcomer_hears_what_is_wrong(world: SpreadWorld, node: int, is_at_once: bool) -> None:
    """Those who were there before the key of another type go on waiting, as in Redis."""
    *earlier, wrong = line_up(world, node, "BLPOP a 0", "BLPOP a 0", "BLPOP a -1")
    assert str(*replies(wrong)) == "ERR timeout is negative"
    if not is_at_once:
        world.ask(node, "SET a 1")
    late = world.send(node, "SET a 1" if is_at_once else "PING", "BLPOP a 0")
    world.run(100)
    assert str(replies(late)[1]).startswith("WRONGTYPE") and not any(map(replies, earlier))


def test_nobody_times_out_beside_an_element_that_it_has_not_looked_for(world: SpreadWorld) -> None:
    line_up(world, 1, "BLPOP c a 0", "BLPOP a 0")
    assert world.participant(2).locks.try_lock("somebody", [KeyLock(0, b"c", True)])
    hasty = world.send(1, "RPUSH a 0 1 2", "BLPOP a 0.01")
    world.run(150)
    assert replies(hasty) == [3, ["a", "0"]]


def test_who_is_stuck_at_another_key_does_not_hold_up_the_line(world: SpreadWorld) -> None:
    stuck, other = line_up(world, 1, "BLPOP c a 0", "BLPOP a 0")
    assert world.participant(2).locks.try_lock("somebody", [KeyLock(0, b"c", True)])
    world.ask(2, "RPUSH a x")
    world.run(1200)
    assert last_replies([stuck, other]) == [None, ["a", "x"]]
