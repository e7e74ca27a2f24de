"""Requests of many clients are run together by a shard's leader, as far as nothing is in the way of each."""

from typing import Any

import pytest

from makoredis.txn.messages import KeyLock
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import replies

HERE_AND_ELSEWHERE = pytest.mark.parametrize("node", [3, 1])
"""Shard 3 has the keys of these stories."""
MIXED = ("SET {a}0 x EX 100", "INCRBY {a}1 5", "HSET {a}2 f v", "HINCRBY {a}1 f 1", "UNLINK {a}3")
MIXED_REPLIES = ["OK", 5, 1, "WRONGTYPE Operation against a key holding the wrong kind of value", 0]


@pytest.fixture
def world() -> SpreadWorld:
    return SpreadWorld()


def last_replies(clients: list[Any]) -> list[Any]:
    """None for who has had none; errors as their text."""
    found = [(replies(client) or [None])[-1] for client in clients]
    return [str(reply) if isinstance(reply, Exception) else reply for reply in found]


def is_nothing_kept(world: SpreadWorld, node: int) -> bool:
    return not world.node(node).server.requests.in_flight()


def unlock(world):
    """Releases the test's lock in shard 3. It happens within a turn, as every real release does."""
    world.node(3).deliver(lambda: (world.node(3).group(3).announce(), world.participant(3).unlock("somebody")))


@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("locked", [0, 2])
def test_only_who_wants_a_locked_key_goes_alone(world: SpreadWorld, node: int, locked: int) -> None:
    leader = world.participant(3)
    assert leader.locks.try_lock("somebody", [KeyLock(0, b"{a}%d" % locked, True)])
    executed = world.count_transactions(3)
    clients = [world.send(node, f"INCR {{a}}{number}") for number in range(5)]
    world.run(50)
    assert last_replies(clients) == [None if number == locked else 1 for number in range(5)]
    assert executed() == 1
    unlock(world)
    world.run(50)
    assert last_replies(clients) == [1] * 5 and is_nothing_kept(world, node)
    assert "cmdstat_incr:calls=5," in world.ask(node, "INFO commandstats")


@HERE_AND_ELSEWHERE
def test_each_key_of_a_command_counts(world: SpreadWorld, node: int) -> None:
    leader = world.participant(3)
    assert leader.locks.try_lock("somebody", [KeyLock(0, b"{a}locked", True)])
    executed = world.count_transactions(3)
    seconds = ("{a}x", "{a}locked", "{a}y", "c", "{a}z")
    clients = [world.send(node, f"MSET {{a}}{number} {{a}}locked {key} 2") for number, key in enumerate(seconds)]
    world.run(50)
    assert last_replies(clients) == ["OK", None, "OK", "OK", "OK"] and executed() == 2
    unlock(world)
    assert world.ask(2, ["MGET", *seconds]) == ["2"] * 5


@HERE_AND_ELSEWHERE
def test_nobody_waits_for_a_shard_whose_work_only_another_has_seen(world: SpreadWorld, node: int) -> None:
    """An undecided transaction keeps the watermark of shard 2 back. Those who wait for it are one transaction, too."""
    other = world.participant(2)
    other.two_phase.closable_ts = lambda last_ts: 0  # type: ignore[method-assign]
    across = world.send(3, "MSET {a}0 10 {a}1 10 c 10")
    world.run(20)
    executed = world.count_transactions(3)
    clients = [world.send(node, f"INCR {{a}}{number}") for number in range(5)]
    world.run(50)
    assert last_replies([across, *clients]) == [None, None, None, 1, 1, 1]
    assert executed() == 2
    del other.two_phase.closable_ts
    world.run(200)
    assert last_replies([across, *clients]) == ["OK", 11, 11, 1, 1, 1] and is_nothing_kept(world, node)


@HERE_AND_ELSEWHERE
def test_those_who_have_seen_what_is_lost_are_run_again(world: SpreadWorld, node: int) -> None:
    world.node(2).node.shards.replicas[2].propose = lambda: False
    across = world.send(3, "MULTI", "INCR {a}0", "INCR {a}1", "INCR c", "EXEC")
    world.run(20)
    clients = [world.send(node, f"INCR {{a}}{number % 2}") for number in range(4)]
    world.run(20)
    assert last_replies(clients) == [None] * 4
    world.node(2).crash()
    world.run(5000)
    assert world.participant(3).voided_count == 2
    first, second, _ = replies(across)[-1]
    counts = last_replies(clients)
    assert sorted([first, *counts[::2]]) == sorted([second, *counts[1::2]]) == [1, 2, 3]
    assert world.ask(1, "MGET {a}0 {a}1 c") == ["3", "3", "1"]


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_client_that_leaves_is_not_waited_for(world: SpreadWorld, is_killed: bool) -> None:
    assert world.participant(3).locks.try_lock("somebody", [KeyLock(0, b"{a}4", True)])
    clients = [world.send(1, f"INCR {{a}}{number}") for number in range(5)]
    world.run(50)
    if is_killed:  # its leader may still run the write, so the reply is owed until the deadline of the close
        assert world.ask(1, f"CLIENT KILL ID {clients[4].session.id}") == 1
        world.until(lambda: clients[4].session.closed_reason, 7000)
    else:
        clients[4].close()
        world.run(5)
    assert is_nothing_kept(world, 1)


@HERE_AND_ELSEWHERE
def test_different_commands_are_one_transaction(world: SpreadWorld, node: int) -> None:
    executed = world.count_transactions(3)
    clients = [world.send(node, request) for request in MIXED]
    world.run(50)
    assert last_replies(clients) == MIXED_REPLIES
    assert executed() == 1
    readers = [world.send(node, request) for request in ("STRLEN {a}0", "HGET {a}2 f", "GET {a}3", "EXISTS {a}1")]
    world.run(50)
    assert [replies(reader) for reader in readers] == [[1], ["v"], [None], [1]]
    stats, listed = world.ask(node, "INFO commandstats"), world.ask(node, "CLIENT LIST")
    for name in ("incrby", "unlink", "strlen", "get"):
        assert f"cmdstat_{name}:calls=1," in stats and f"cmd={name} " in listed


def test_commands_over_several_shards_are_not_among_them(world: SpreadWorld) -> None:
    world.ask(1, "MSET a 1 c 1")
    clients = [world.send(1, request) for request in ("EXISTS a c", "MGET a c", "EXISTS a", "STRLEN a")]
    world.run(50)
    assert last_replies(clients) == [2, ["1", "1"], 1, 1]


@HERE_AND_ELSEWHERE
def test_equal_writes_with_options_are_one_transaction(world: SpreadWorld, node: int) -> None:
    executed = world.count_transactions(3)
    clients = [world.send(node, f"SET a {number} NX EX 100") for number in range(4)]
    world.run(50)
    assert [replies(client) for client in clients] == [["OK"], [None], [None], [None]]
    assert executed() == 1


@HERE_AND_ELSEWHERE
def test_synchronous_execution_holds_the_keys_of_a_series_until_it_is_chosen(world: SpreadWorld, node: int) -> None:
    leader, replica = world.participant(3), world.node(3).node.shards.replicas[3]
    leader.is_synchronous = True
    replica.propose = lambda: False
    executed = world.count_transactions(3)
    clients = [world.send(node, f"INCR {{a}}{number}") for number in range(4)]
    world.run(20)
    clients += [world.send(node, f"INCR {{a}}{number}") for number in (0, 4, 5)]
    world.run(20)
    assert executed() == 2 and len(leader.locks.waiting()) == 1
    del replica.propose
    world.run(200)
    assert last_replies(clients) == [1, 1, 1, 1, 2, 1, 1] and not len(leader.locks)


@HERE_AND_ELSEWHERE
def test_all_keys_of_a_command_count(world: SpreadWorld, node: int) -> None:
    leader = world.participant(3)
    assert leader.locks.try_lock("somebody", [KeyLock(0, b"{a}1", True)])
    clients = [world.send(node, request) for request in ("MSET {a}0 x {a}1 x", "MSET {a}2 x {a}3 x", "DEL {a}4 {a}2")]
    world.run(50)
    assert last_replies(clients) == [None, "OK", 1]
    unlock(world)
    world.run(50)
    assert last_replies(clients) == ["OK", "OK", 1]


@HERE_AND_ELSEWHERE
def test_long_answers_end_a_transaction(world: SpreadWorld, node: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The log keeps the answers. Nothing is run twice for that."""
    monkeypatch.setattr("makoredis.server.execute.limits.REPLY_BYTES_MAX", 3000)
    long = "x" * 1000
    for number in range(5):
        world.ask(1, f"RPUSH a {number}{long}")
    executed = world.count_transactions(3)
    clients = [world.send(node, f"{name} a") for name in ("LPOP", "RPOP", "LPOP", "RPOP", "LPOP")]
    world.run(200)
    assert sorted(reply[0] for reply in last_replies(clients)) == list("01234")
    assert executed() == 2 and is_nothing_kept(world, node)


@HERE_AND_ELSEWHERE
def test_a_slow_one_among_equal_ones_is_in_the_slow_log(
    world: SpreadWorld, node: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    route = world.node(3).server.routes.by_name["DEL"]
    monkeypatch.setattr(route, "handler", lambda access, key: world.node(3).stall(0.02 if key == b"{a}2" else 0))
    for number in range(4):
        world.send(node, f"DEL {{a}}{number}")
    world.run(50)
    assert ["DEL", "{a}2"] in [entry[3] for entry in world.ask(node, "SLOWLOG GET")]


@HERE_AND_ELSEWHERE
def test_a_slow_one_among_them_is_in_the_slow_log(
    world: SpreadWorld, node: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    route = world.node(3).server.routes.by_name["HGETALL"]
    monkeypatch.setattr(route, "handler", lambda access, key: world.node(3).stall(0.02))
    for request in ("STRLEN a", "HGETALL a", "TYPE a"):
        world.send(node, request)
    world.run(50)
    assert ["HGETALL", "a"] in [entry[3] for entry in world.ask(node, "SLOWLOG GET")]
