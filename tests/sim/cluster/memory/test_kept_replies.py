"""An idle connection does not keep the long reply of its last write in its node's memory and checkpoints."""

import pytest

from tests.sim.cluster.world import Client, World

VALUE = bytes(50_000)
SCRIPT = b"return redis.call('LPOP', KEYS[1])"
POPS = [[b"BLPOP", b"list", b"0"], [b"EVAL", SCRIPT, b"1", b"list"], [b"LPOP", b"list"]]


def kept_bytes(process) -> int:
    tables = [local.requests.dump() for local in process.node.shards.snapshot.local.values()]
    return sum(len(reply) for table in tables for _, _, replies in table for reply in replies.values())


@pytest.mark.sample(3)
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("is_early", [False, True])
@pytest.mark.parametrize("pop", POPS, ids=["blocking", "script", "plain"])
def test_a_long_reply_is_dropped_once_its_client_has_it(size, is_early, pop) -> None:
    world = World(size=size)
    process = world.leader()
    popper = Client(process, [pop] if is_early else [])
    world.run(100)
    Client(process, [[b"RPUSH", b"list", VALUE, b"next"]])
    world.run(100)
    if VALUE not in popper.replies:
        popper.say(pop)
        world.run(100)
    assert VALUE in popper.replies and kept_bytes(process) < 100
    assert world.ask(process.id, "LRANGE list 0 -1") == ["next"]


def test_a_long_reply_is_kept_for_a_retry() -> None:
    """The leader's reply is lost, and the next leader answers from its deduplication table."""
    world = World()
    leader, process = world.leader(), world.follower()
    Client(leader, [[b"RPUSH", b"list", VALUE, b"next"]])
    world.run(100)
    world.cut((leader.id, process.id), is_noticed=False)
    popper = Client(process, [[b"LPOP", b"list"]])
    world.run(50)
    assert not popper.replies and kept_bytes(leader) > len(VALUE)
    world.kill(leader)
    world.run(5000)
    assert VALUE in popper.replies
    assert world.ask(process.id, "LRANGE list 0 -1") == ["next"]
