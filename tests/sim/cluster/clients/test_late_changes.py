"""With several shards, a change reaches the listeners after its reply has left. They must not miss it."""

import pytest

from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import replies


@pytest.mark.parametrize(
    ("subscribe", "publish", "leave"),
    [
        ("SUBSCRIBE", "PUBLISH", "UNSUBSCRIBE"),
        ("PSUBSCRIBE", "PUBLISH", "PUNSUBSCRIBE"),
        ("SSUBSCRIBE", "SPUBLISH", "SUNSUBSCRIBE"),
        ("SUBSCRIBE", "PUBLISH", "RESET"),
        ("SUBSCRIBE", "PUBLISH", "QUIT"),
    ],
)
def test_an_acknowledged_message_comes_before_the_end_of_the_subscription(subscribe, publish, leave):
    world = SpreadWorld()
    for node in (1, 2, 3):
        subscriber = world.send(node, f"{subscribe} news")
        world.run(100)
        assert world.ask(1, f"{publish} news text") == 1
        subscriber.say([leave.encode()])
        world.run(100)
        assert len(replies(subscriber)) == 3 and replies(subscriber)[1][-1] == "text"


@pytest.mark.parametrize(
    "step",
    [
        ["SET a own", "GET a"],
        ["MULTI", "SET a own", "GET a", "EXEC"],
        ["EVAL redis.call('SET',KEYS[1],'own')return(redis.call('GET',KEYS[1])) 1 a"],
    ],
)
def test_noloop_keeps_a_key_that_is_read_behind_its_own_write(step):
    world = SpreadWorld()
    world.slow[1, 3] = 20_000
    client = world.send(3, "HELLO 3", "CLIENT TRACKING ON NOLOOP", "GET a")
    world.run(200)
    client.say(*[command.encode().split() for command in step])
    world.until(lambda: b"own" in client.replies)
    client.say([b"GET", b"{a}other"])
    world.run(200)
    assert b"invalidate" not in client.replies
    world.ask(2, "SET a foreign")
    world.run(200)
    assert client.replies.count(b"invalidate") == 1


def test_a_broadcasting_clients_own_write_does_not_hide_a_foreign_one():
    world = SpreadWorld()
    client = world.send(3, "HELLO 3", "CLIENT TRACKING ON BCAST NOLOOP")
    world.run(200)
    world.send(3, "HSET a foreign 1")
    client.say([b"HSET", b"a", b"own", b"1"])
    world.run(200)
    assert b"invalidate" in client.replies
