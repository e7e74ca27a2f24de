"""On a node without peers or feed consumers, a message waits only for the writes before it."""

from itertools import product

import pytest

from tests.sim.cluster.costs.test_sync_waits import SYNC_MS, on_volumes
from tests.sim.cluster.world import MS, World, replies

READ_AND_PUBLISH = ["EVAL", "return redis.call('PUBLISH', 'a', redis.call('GET', KEYS[1]) or '0')", "1"]
WRITE_AND_PUBLISH = ["EVAL", "return redis.call('PUBLISH', 'a', redis.call('INCR', KEYS[1]))", "1"]
FORMS = {
    "alone": ["PUBLISH a x"],
    "sharded": ["SPUBLISH a x"],
    "block": ["MULTI", "PUBLISH a x", "EXEC"],
    "block with a read": ["MULTI", "GET k", "PUBLISH a x", "EXEC"],
    "script": [["EVAL", "return redis.call('PUBLISH', 'a', 'x')", "0"]],
    "script with a read": [[*READ_AND_PUBLISH, "k"]],
}


def listening(world, *lines):
    listener = world.send(1, *lines or ("SUBSCRIBE a", "SSUBSCRIBE a"))
    world.run(500)
    listener.replies = b""
    return listener


def heard(listener):
    return [each[-1] for each in replies(listener)]


def last_indexes(world):
    return [group.core.status().last_index for group in world.node(1).node.shards.groups.values()]


@pytest.mark.parametrize(("form", "shards"), [each for each in product(FORMS, [1, 3]) if each != ("script", 3)])
def test_a_message_takes_no_entry_and_no_sync(form, shards):
    """A script without keys may touch any shard, so on several shards it commits through their logs."""
    world = on_volumes(size=1, shards=shards)
    world.ask(1, "SET k x")
    listener = listening(world)
    before, client = last_indexes(world), world.send(1, *FORMS[form])
    world.run(SYNC_MS // 2)
    assert replies(client)[-1] in (1, [1], ["x", 1]) and heard(listener) == ["x"]
    world.run(50)
    assert last_indexes(world) == before and heard(listener) == ["x"]


@pytest.mark.parametrize("shards", [1, 3])
def test_a_message_does_not_show_a_write_before_it_is_synced(shards):
    world = on_volumes(size=1, shards=shards)
    listener, writer = listening(world), world.send(1, "SET k new")
    world.run(2)
    client = world.send(1, [*READ_AND_PUBLISH, "k"])
    world.run(SYNC_MS // 2)
    assert not (writer.replies or client.replies or listener.replies)
    world.until(lambda: writer.replies)
    assert replies(client) == [1]
    world.run(50)
    assert heard(listener) == ["new"]


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("seed", range(3))
def test_logged_and_unlogged_messages_keep_the_order_of_their_transactions(seed, shards):
    world = on_volumes(seed=seed, size=1, shards=shards)
    listener, clients, rng = listening(world), [], world.rng
    for number in range(150):
        words = rng.choice([[*READ_AND_PUBLISH, "k"]] * 3 + [[*WRITE_AND_PUBLISH, "k"], ["SET", f"other{number}", "1"]])
        world.clock.after(rng.randrange(400 * MS), lambda words=words: clients.append(world.send(1, words)))
    world.run(600)
    numbers = [int(each) for each in heard(listener)]
    assert numbers == sorted(numbers) and len(numbers) == sum(replies(each) == [1] for each in clients) > 100


@pytest.mark.parametrize("shards", [1, 3])
def test_a_message_follows_the_acknowledged_notifications_of_all_shards(shards):
    world = on_volumes(size=1, shards=shards)
    world.ask(1, "CONFIG SET notify-keyspace-events E$")
    listener = listening(world, "PSUBSCRIBE *")
    for key in "abcdef":
        for line in (f"SET {key} 1", f"PUBLISH done {key.upper()}"):
            client = world.send(1, line)
            while not client.replies:
                world.run(1)
    world.run(100)
    assert "".join(heard(listener)) == "aAbBcCdDeEfF"


def test_a_block_that_subscribes_hears_the_later_messages_only():
    world = World(size=1, shards=1)
    listener = listening(world, "MULTI", "PUBLISH a before", "SUBSCRIBE a", "EXEC")
    other = listening(world, "MULTI", "GET k", "SUBSCRIBE a", "EXEC")
    assert world.ask(1, "PUBLISH a after") == 2
    world.run(10)
    assert heard(listener) == heard(other) == ["after"]


def test_a_message_is_logged_for_a_consumer_of_the_feed():
    world = World(size=1, shards=1)
    world.node(1).server.config.data.is_followed = True
    before = last_indexes(world)
    world.ask(1, "PUBLISH a x")
    assert last_indexes(world) > before
