"""A request that fits no batch has the semantics of one that does."""

import pytest

from makoredis.server.execute import limits
from makoredis.server.lookup.routes import Routes
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World, replies


@pytest.fixture(params=["one shard", "three shards"])
def world(request: pytest.FixtureRequest) -> World:
    return World() if request.param == "one shard" else SpreadWorld()


@pytest.mark.sample(3)
@pytest.mark.parametrize("last", ["OBJECT ENCODING a", "COPY a {a}2", "MSET b 1 c 1"])
def test_a_blocked_client_is_served_between_two_steps(world: World, last: str) -> None:
    waiting = world.send(2, "BLPOP a 0")
    world.run(100)
    world.send(1, "LPUSH a first", "LPUSH a second", last)
    world.run(200)
    assert replies(waiting) == [["a", "first"]]


@pytest.mark.parametrize("other", ["{a}2", "b"], ids=["one key's shard", "another shard"])
def test_a_defect_rolls_back_its_whole_block_and_no_other_step(world: World, other: str) -> None:
    def broken(*_: object) -> None:
        raise RuntimeError

    logged: list[str] = []
    for process in world.up():
        process.server.routes.by_name["APPEND"].handler = broken
        process.log = lambda level, text: logged.append(text)
    client = world.send(1, "INCR a", "MULTI", "INCR a", f"APPEND {other} x", "EXEC", "COPY a {a}3", "GET {a}3")
    world.run(300)
    *first, failed, copied, value = replies(client)
    shard_of = world.node(1).node.shards.slots.shard_of
    if shard_of(b"a") != shard_of(other.encode()):  # it runs once: only the command fails, as with any error
        assert (first, failed[0], copied, value) == ([1, "OK", "QUEUED", "QUEUED"], 2, 1, "2")
        failed = failed[1]
    else:
        assert (first, copied, value) == ([1, "OK", "QUEUED", "QUEUED"], 1, "1")
    assert str(failed).startswith("ERR internal error") and sum("RuntimeError" in text for text in logged) == 1


def test_renamed_commands_reach_a_leader_that_lacks_the_script(world: World) -> None:
    for process in world.up():
        renamed, routes = Routes({"MULTI": "BEGIN", "EXEC": "COMMIT", "EVALSHA": "CALL"}), process.server.routes
        routes._meant, routes.direct = renamed._meant, {name: routes.direct[name] for name in renamed.direct}
    node = world.follower(world.node(1).node.shards.slots.shard_of(b"a")).id
    sha = world.ask(node, ["SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])"])
    client = world.send(node, "BEGIN", f"CALL {sha} 1 a", "COMMIT")
    world.run(300)
    assert replies(client) == ["OK", "QUEUED", [1]]


def test_readonly_pipelines_are_read_from_the_snapshot_in_order(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each request has room for one reply. The read behind the write goes to the leader."""
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 0)
    world.ask(1, "MSET a 1 {a}2 2 b 3")
    follower = world.follower(world.node(1).node.shards.slots.shard_of(b"a"))
    client = world.send(follower.id, "READONLY", "GET a")
    world.run(1500)
    requests = follower.server.requests
    forwarded = requests.forwarded_count
    client.say([b"GET", b"a"], [b"MGET", b"a", b"{a}2"], [b"GET", b"b"], [b"LLEN", b"a"])
    world.run(5)
    assert replies(client)[2:5] == ["1", ["1", "2"], "3"] and str(replies(client)[5]).startswith("WRONGTYPE")
    assert requests.forwarded_count == forwarded
    client.say([b"GET", b"a"], [b"INCR", b"a"], [b"GET", b"a"])
    world.run(200)
    assert replies(client)[6:] == ["1", 2, "2"]


def test_a_leader_without_enough_replicas_refuses_a_write_when_it_is_queued() -> None:
    world = World()
    leader = world.leader().id
    assert world.ask(leader, "CONFIG SET min-replicas-to-write 3") == "OK"
    client = world.send(leader, "MULTI", "SET a 1", "EXEC")
    world.run(200)
    assert [str(reply).split()[0] for reply in replies(client)] == ["OK", "NOREPLICAS", "EXECABORT"]
