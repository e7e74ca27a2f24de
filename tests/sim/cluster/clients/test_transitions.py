"""No blocked client reaches a transition that stops its node."""

from unittest.mock import patch

import pytest

from tests.sim.cluster.world import World, replies


def key_in(world, shard, prefix):
    slots = world.node(1).node.shards.slots
    return next(key for key in (f"{prefix}{n}" for n in range(100)) if slots.shard_of(key.encode()) == shard)


@pytest.mark.parametrize("options", ["COUNT 1 GROUP streams c BLOCK 60000", "BLOCK 60000 GROUP streams block"])
def test_an_outage_closes_a_reader_whatever_its_group_is_called(options):
    world = World()
    follower = world.follower()
    world.ask(follower.id, "CONFIG SET request-timeout-ms 1000", "XGROUP CREATE s streams 0 MKSTREAM")
    reader = world.send(follower.id, f"XREADGROUP {options} STREAMS s >")
    world.run(100)
    world.isolate(follower)
    world.until(lambda: reader.replies or reader.session.closed_reason)
    assert reader.session.closed_reason and not reader.replies


@patch("makoredis.server.request.in_flight.ends_by_close", lambda row, argv: False)
def test_a_timeout_in_the_tick_of_the_deadline():
    """With the patch, the deadline ends the parked request with an error."""
    world = World()
    follower = world.follower()
    world.ask(follower.id, "CONFIG SET request-timeout-ms 1000", "XGROUP CREATE s streams 0 MKSTREAM")
    reader = world.send(follower.id, "XREADGROUP COUNT 1 GROUP streams c BLOCK 60000 STREAMS s >")
    world.run(100)
    waiter, deadlines = reader.session.wait.job, follower.server.deadlines
    tick = deadlines.tick

    def tick_at_timeout():
        tick()
        if reader.session.request.count:
            waiter.on_alarm(waiter.deadline_ms)

    deadlines.tick = tick_at_timeout
    world.isolate(follower)
    world.until(lambda: reader.replies or reader.session.closed_reason)
    world.run(100)
    assert follower.is_up and len(replies(reader)) == 1


def test_a_shortened_pop_whose_keys_come_together():
    """A try of two keys in two shards is routed again when they are in one. If its leader parked it, the client's next
    transaction over several shards would begin while its request is parked."""
    world = World(shards=3)
    node = world.follower()
    keys = [key_in(world, shard, "k") for shard in (1, 2, 3)]
    worker = world.send(node.id, f"BLPOP {' '.join(keys)} 0")
    world.run(200)
    waiter, router = worker.session.wait.job, node.server.router
    router.scheduler.add = lambda session: None
    waiter.woken_for.append(keys[1].encode())
    node.deliver(lambda: node.server.waiting._try(waiter))
    world.run(10)
    del router.scheduler.add
    assert worker.session.request.commands[0][1:-1] == [key.encode() for key in keys[:2]]

    table = type(router.slots.table)
    with patch.object(table, "shard_of", lambda self, key: 1), patch.object(table, "shard_of_all", lambda self, _: 1):
        node.deliver(lambda: router._send_on(worker.session, {}))
        world.until(lambda: not waiter.is_trying)
    node.deliver(lambda: node.server.waiting.unblock(worker.session, with_error=False))
    world.until(lambda: worker.replies)
    assert replies(worker) == [None]
