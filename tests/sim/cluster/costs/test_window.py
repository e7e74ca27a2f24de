"""Waiting in the window, and passing the order, changes no result and holds up no bystander."""

from unittest.mock import Mock

import pytest

from makoredis.data.slot_table import position_of
from makoredis.server.crossshard import fetching, window
from makoredis.txn.coordinator.attempt import Attempt
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, World, in_turn, replies


@pytest.mark.parametrize("command", ["FLUSHDB", "KEYS k*", "EVAL return#redis.call('KEYS','k*') 0"])
def test_all_keys_means_the_shards_at_admission(monkeypatch, command):
    monkeypatch.setattr(window, "IN_FLIGHT_MAX", 2)  # stands for a long queue
    world = SpreadWorld()
    world.ask(1, ["MSET", *[w for n in range(200) for w in (f"k{n}", "1")]])
    world.message_us = 5 * MS
    for n in range(250):
        world.send(1, "SELECT 1", "CLIENT NO-TOUCH ON", f"MSET {{a}}{n} 1 {{b}}{n} 1")
    world.run(20)
    client = world.send(1, command)
    world.run(5)
    assert world.ask(2, "MAKO ADDSHARD 4") == "OK"
    world.until(lambda: all(4 in each.node.shards.slots.shards for each in world.up()) and world.is_led())
    assert world.ask(2, "MAKO MOVE SLOTS 0 2000 TO 4") == "OK"
    assert not replies(client)
    world.until(lambda: replies(client))
    got = replies(client)[0]
    world.message_us = 100
    world.run(5000)
    if command == "FLUSHDB":
        assert (got, world.ask(2, "DBSIZE")) == ("OK", 0)
    else:
        assert (len(got) if isinstance(got, list) else got) == 200


def hang_in_mset(world):
    world.message_us = 2 * MS
    world.send(3, "MSET a 1 b 1")
    world.until(lambda: world.participant(1).prepared)
    world.node(3).pause()


def test_tracked_readers_of_one_key_do_not_fill_the_window():
    world = SpreadWorld(election_ticks=40)
    hang_in_mset(world)
    for _ in range(300):
        world.send(1, "CLIENT TRACKING ON", "MGET b c")
    world.run(100)
    other = world.send(1, "MGET {b}x {c}x")
    world.until(lambda: replies(other))
    assert other.waited_ms() < 100


def test_transactions_that_depend_on_a_lost_shard_do_not_fill_the_window():
    world, count = SpreadWorld(replication_factor=1), window.IN_FLIGHT_MAX + 10
    world.node(3).rows.delay_us = 3600_000 * MS
    world.send(1, ["MSET", "a", "1", *[w for n in range(count) for w in (f"{{b}}{n}", "1")]])
    world.run(20)
    world.node(3).crash()
    for n in range(count):
        world.send(1, "CLIENT NO-TOUCH ON", f"MSET {{b}}{n} 2 {{c}}{n} 2")
    world.run(1000)
    other = world.send(1, "MSET {b}x 1 {c}x 1")
    world.run(100)
    assert replies(other) == ["OK"]


def test_transactions_that_depend_on_a_lost_shard_are_not_counted_for_each_other(monkeypatch):
    world, count, looks = SpreadWorld(replication_factor=1), 4 * window.IN_FLIGHT_MAX, Mock(wraps=Attempt.needed_shards)
    monkeypatch.setattr(Attempt, "needed_shards", lambda attempt: looks(attempt))
    world.node(3).rows.delay_us = 3600_000 * MS
    world.send(1, ["MSET", "a", "1", *[w for n in range(count) for w in (f"{{b}}{n}", "1")]])
    world.run(20)
    world.node(3).crash()
    for n in range(count):
        world.send(1, "CLIENT NO-TOUCH ON", f"MSET {{b}}{n} 2 {{c}}{n} 2")
    world.run(1000)
    assert len(world.node(1).node.shards.coordinator) >= count and looks.call_count < 50 * count


def test_transactions_that_are_refused_for_a_lost_shard_take_turns_outside_the_window():
    world, count = SpreadWorld(replication_factor=1), 2 * window.IN_FLIGHT_MAX + 10
    world.node(3).rows.delay_us = 3600_000 * MS
    world.send(1, ["MSET", "a", "1", *[w for n in range(count) for w in (f"{{b}}{n}", "1")]])
    world.run(20)
    world.node(3).crash()
    world.until(lambda: any(each.pending.stuck for each in map(world.participant, (1, 2))))
    clients = [world.send(1, "CLIENT NO-TOUCH ON", f"MSET {{b}}{n} 2 {{c}}{n} 2") for n in range(count)]
    world.run(300)
    other = world.send(1, "MSET {b}x 1 {c}x 1")
    world.run(100)
    assert replies(other) == ["OK"]
    coordinator, tick_ms = world.node(1).node.shards.coordinator, int(1000 * world.node(1).settings.tick_seconds)
    ids, before = {each.id for each in coordinator.in_flight() if each.plan.was_refused}, coordinator.attempts
    world.run(4 * tick_ms)
    assert coordinator.attempts - before <= 5 * window.IN_FLIGHT_MAX, "more clients cause no more retries"
    assert len(ids) >= count and ids.isdisjoint(each.id for each in coordinator.in_flight()), "each is retried"
    world.node(3).rows.delay_us = 0
    world.node(3).start()
    world.until(lambda: all(replies(each) == ["OK", "OK"] for each in clients))


def test_a_script_that_follows_two_references_copies_no_shard():
    world = World(size=5, shards=3, replication_factor=3, labels=in_turn(5, zone="abcde"))
    world.run(2000)
    node = next(each for each in world.up() if not all(each.has_group(s) for s in (1, 2, 3)))
    shard = next(s for s in (1, 2, 3) if not node.has_group(s))
    tag = next(f"{{{n}}}" for n in range(100) if node.node.shards.slots.shard_of(b"%d" % n) == shard)
    world.ask(1, "SELECT 1", ["MSET", *[w for n in range(3000) for w in (f"{tag}{n}", "x" * 1000)]])
    world.ask(1, f"MSET {tag}first {tag}second {tag}second 7")
    world.run(3000)
    sizes, combine = [], fetching.Fetching.combine

    def spy(self, group, results, ts, run):
        sizes.append(sum(map(len, results.values())))
        return combine(self, group, results, ts, run)

    fetching.Fetching.combine = spy
    try:
        text = "local v = redis.call('GET', redis.call('KEYS', '*first')[1]) return v and redis.call('GET', v)"
        assert world.ask(node.id, ["EVAL_RO", text, "0"]) == "7"
    finally:
        fetching.Fetching.combine = combine
    assert sum(sizes) < 100_000


def test_a_scan_does_not_miss_a_key_that_is_being_persisted():
    world = SpreadWorld()
    world.ask(1, "SET a 1 PX 150")
    world.slow.update({(1, 3): 30 * MS})
    world.run(90)
    client = world.send(1, ["EVAL", "return redis.call('PERSIST', KEYS[1])", "2", "a", "b"])
    world.until(lambda: any(each.has_voted() for each in world.participant(3).prepared.values()))
    world.slow.update({(1, 3): 100 * MS})
    world.run(50)
    scan = world.send(3, f"SCAN {position_of(b'a')} COUNT 1000")
    world.run(1000)
    assert replies(client) == [1] and replies(scan) == [["0", ["a"]]]
