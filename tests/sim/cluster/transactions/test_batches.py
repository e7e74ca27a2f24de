"""MULTI, scripts, WATCH and commands that may wait, of many clients, are one transaction of their shard; and who cannot
be served so is not served twice, nor otherwise."""

from hashlib import sha1
from typing import Any

import pytest

from makoredis.server.execute.limits import LOGGED_BYTES_MAX
from makoredis.txn.messages import KeyLock
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.transactions.test_shard_series import HERE_AND_ELSEWHERE, is_nothing_kept, last_replies
from tests.sim.cluster.world import replies

COUNT = "return redis.call('INCR', KEYS[1])"
COUNT_BOTH = "redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])"
"""The second key is not named."""
LIBRARY = "#!lua name=counting\nredis.register_function('add', function(k) return redis.call('INCRBY', k[1], %d) end)"


@pytest.fixture
def world() -> SpreadWorld:
    return SpreadWorld()


def say(client: Any, *requests: str) -> None:
    client.say(*[request.encode().split() for request in requests])


@HERE_AND_ELSEWHERE
def test_whatever_is_for_one_shard_is_one_transaction(world: SpreadWorld, node: int) -> None:
    sha = world.ask(node, ["SCRIPT", "LOAD", COUNT])
    world.ask(node, ["FUNCTION", "LOAD", LIBRARY % 5])
    world.run(500)
    executed = world.count_transactions(3)
    clients = [
        world.send(node, "MULTI", "INCR {a}0", "LPOP {a}0", "GET {a}none", "BLPOP {a}none 0", "EXEC"),
        world.send(node, ["EVAL", COUNT_BOTH, "1", "{a}1", "{a}1"]),
        world.send(node, f"EVALSHA {sha} 1 {{a}}4", "FCALL add 1 {a}4"),
        world.send(node, "RPUSH {a}2 x", "BLPOP {a}2 0"),
        world.send(node, "SET {a}5 7", "RENAME {a}5 {a}3", "GET {a}3"),
    ]
    world.run(50)
    first, *others = map(replies, clients)
    assert first[:5] == ["OK", *["QUEUED"] * 4] and first[5][0] == 1 and first[5][2:] == [None, None]
    assert str(first[5][1]).startswith("WRONGTYPE")
    assert others == [[2], [1, 6], [1, ["{a}2", "x"]], ["OK", "OK", "7"]]
    assert executed() == 1 and is_nothing_kept(world, node)
    stats = world.ask(node, "INFO commandstats")
    assert all(f"cmdstat_{name}:calls=1," in stats for name in ("multi", "exec", "eval", "evalsha", "fcall", "rename"))
    assert "keyspace_misses:1\r" in world.ask(node, "INFO stats")


@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("other", ["c", "{a}locked"])
def test_a_script_that_wants_more_goes_alone(world: SpreadWorld, node: int, other: str) -> None:
    leader = world.participant(3)
    assert leader.locks.try_lock("somebody", [KeyLock(0, b"{a}locked", True)])
    clients = [world.send(node, ["EVAL", COUNT_BOTH, "1", "a", key]) for key in ("{a}0", other, "{a}1")]
    world.run(50)
    assert last_replies(clients) == [1, 1 if other == "c" else None, 1]
    leader.unlock("somebody")
    world.run(200)
    assert last_replies(clients) == [1, 1, 1] and world.ask(node, "GET a") == "3"
    assert "cmdstat_eval:calls=3," in world.ask(node, "INFO commandstats")


@HERE_AND_ELSEWHERE
def test_a_script_that_takes_long_goes_alone(world: SpreadWorld, node: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulated time stands still while it runs. Here a millisecond passes with each 100,000 instructions."""
    leader, looks = world.node(3).node, []
    monkeypatch.setattr(leader.outbox, "say_alive", lambda: looks.append(0.001))
    monkeypatch.setattr(leader, "now", lambda now=leader.now: now() + sum(looks))
    long = "local n = redis.call('INCR', KEYS[1]) pcall(function() for i = 1, 3e6 do end end) return n"
    executed = world.count_transactions(3)
    clients = [world.send(node, ["EVAL", script, "1", "a"]) for script in (COUNT, long, COUNT)]
    world.run(200)
    assert last_replies(clients) == [1, 2, 3] and executed() == 3


@HERE_AND_ELSEWHERE
def test_a_script_that_was_flushed_is_gone(world: SpreadWorld, node: int) -> None:
    sha = world.ask(node, ["SCRIPT", "LOAD", COUNT])
    assert world.ask(node, f"EVALSHA {sha} 1 a") == 1
    world.ask(node, "SCRIPT FLUSH")
    assert str(world.ask(node, f"EVALSHA {sha} 1 a")).startswith("NOSCRIPT")


@HERE_AND_ELSEWHERE
def test_what_a_script_publishes_is_heard_once(world: SpreadWorld, node: int) -> None:
    listener = world.send(2, "SUBSCRIBE news")
    world.run(200)
    client = world.send(node, ["EVAL", "redis.call('PUBLISH', 'news', redis.call('INCR', KEYS[1]))", "1", "a"])
    world.run(500)
    assert replies(client) == [None] and replies(listener)[1:] == [["message", "news", "1"]]


@HERE_AND_ELSEWHERE
def test_who_has_to_wait_is_woken_by_the_log(world: SpreadWorld, node: int) -> None:
    """Not by the node's snapshot, which waits for idle shards."""
    client = world.send(node, "INCR {a}0", "BLPOP a 0")
    world.run(100)
    world.ask(2, "RPUSH a x")
    world.run(30)
    assert replies(client) == [1, ["a", "x"]]


@HERE_AND_ELSEWHERE
def test_of_those_who_watch_a_key_the_first_wins(world: SpreadWorld, node: int) -> None:
    clients = [world.send(node, f"WATCH {key}", f"GET {key}") for key in ("a", "a", "{a}0")]
    world.run(50)
    executed = world.count_transactions(3)
    for client, key in zip(clients, ("a", "a", "{a}0")):
        say(client, "MULTI", f"INCR {key}", "EXEC")
    world.run(50)
    assert last_replies(clients) == [[1], None, [1]] and executed() == 1
    for client in clients:
        say(client, "MULTI", "INCR a", "EXEC")
    world.run(50)
    assert last_replies(clients) == [[2], [3], [4]], "nothing is watched any more"


@HERE_AND_ELSEWHERE
def test_keys_are_still_watched_when_a_transaction_has_to_go_alone(world: SpreadWorld, node: int) -> None:
    client, leader = world.send(node, "WATCH a"), world.participant(3)
    world.run(50)
    world.ask(2, "SET a 1")
    assert leader.locks.try_lock("somebody", [KeyLock(0, b"{a}0", True)])
    say(client, "MULTI", "INCR {a}0", "EXEC")
    world.run(50)
    leader.unlock("somebody")
    world.run(50)
    assert replies(client) == ["OK", "OK", "QUEUED", None]


@pytest.mark.sample(2)
@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("is_in_the_log", [False, True])
def test_when_the_leader_is_lost_each_is_executed_once(world: SpreadWorld, node: int, is_in_the_log: bool) -> None:
    leader, executed = world.node(3), world.count_transactions(3)
    if not is_in_the_log:
        world.cut((3, 1), (3, 2), is_noticed=False)
    clients = [world.send(node, "MULTI", "INCR a", "EXEC"), world.send(node, ["EVAL", COUNT, "1", "{a}0"])]
    world.until(executed)
    world.cut((1, 3), (2, 3), is_noticed=False)
    world.run(20)
    assert last_replies(clients) == [None, None]
    world.isolate(leader)
    world.run(3000)
    world.heal()
    world.run(5000)
    assert [replies(client) for client in clients] == [["OK", "QUEUED", [1]], [1]]
    assert world.ask(2, "MGET a {a}0") == ["1", "1"] and is_nothing_kept(world, node)


def test_without_a_leader_exec_says_so(world: SpreadWorld) -> None:
    world.ask(1, "CONFIG SET request-timeout-ms 2000")
    client = world.send(1, "MULTI", "INCR a", "EXEC", "INCR a")
    world.isolate(world.node(1))
    world.run(8000)
    assert [str(reply)[:11] for reply in replies(client)] == ["OK", "QUEUED", "CLUSTERDOWN", "CLUSTERDOWN"]


def test_a_leader_with_other_libraries_calls_no_function(world: SpreadWorld) -> None:
    world.ask(1, ["FUNCTION", "LOAD", LIBRARY % 5])
    world.run(500)
    world.node(3).node.definitions().libraries[b"counting"] = (LIBRARY % 1).encode()
    assert world.ask(1, "FCALL add 1 a") == 5


def test_a_script_is_known_where_its_client_is(world: SpreadWorld) -> None:
    """Though a leader has run it."""
    sha = sha1(COUNT.encode()).hexdigest()
    assert world.ask(1, ["EVAL", COUNT, "1", "a"]) == 1
    assert world.ask(1, f"SCRIPT EXISTS {sha}") == [1] and world.ask(1, f"EVALSHA {sha} 1 c") == 1


@HERE_AND_ELSEWHERE
def test_behind_answers_that_are_too_long_nothing_is_run_in_vain(
    world: SpreadWorld, node: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.ask(1, f"SET a {'x' * (LOGGED_BYTES_MAX // 2)}")
    route, runs = world.node(3).server.routes.by_name["GET"], []
    monkeypatch.setattr(route, "handler", lambda *words, get=route.handler: runs.append(1) or get(*words))
    clients = [world.send(node, "MULTI", "GET a", "INCR {a}0", "EXEC") for _ in range(6)]
    world.run(200)
    assert sorted(count for _, count in last_replies(clients)) == [1, 2, 3, 4, 5, 6] and len(runs) <= 8


def test_nothing_is_sent_for_a_batch_that_is_declined(world: SpreadWorld) -> None:
    """Not even no bytes."""
    client, sent = world.send(1, "BLPOP a 0"), []
    client.socket.on_data = sent.append
    world.run(100)
    assert sent == []


def test_many_watched_keys_are_all_checked(world: SpreadWorld) -> None:
    client = world.send(3, ["WATCH", *(f"{{a}}{number}" for number in range(300))])
    world.run(50)
    say(client, "WATCH a")
    world.run(50)
    world.ask(1, "SET a 1")
    say(client, "MULTI", "INCR {a}0", "EXEC")
    world.run(50)
    assert replies(client) == ["OK", "OK", "OK", "QUEUED", None]
