"""A subscriber gets each message once and none from before, a caching client every invalidation; or it is closed."""

import re
from random import Random

import pytest

from makoredis.server.notify.feed import Feed
from makoredis.server.notify.interests import Interests
from resp.encode import encode
from tests.feed_history import Cache, History, Publication, Subscriber
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import MS, Client, ShardsWorld, World, ask, requests


@pytest.fixture(params=[World, ShardsWorld])
def world(request: pytest.FixtureRequest) -> ShardsWorld:
    return request.param(max_staleness_seconds=3.0)


def connect(world: ShardsWorld, process: Process, text: str, milliseconds: int = 500) -> Client:
    client = Client(process)
    client.say(*requests(text))
    world.run(milliseconds)
    return client


def notify_everywhere(world: ShardsWorld) -> None:
    for process in world.processes.values():
        ask(world, process, "CONFIG SET notify-keyspace-events E$")


def keys_set(client: Client) -> list[bytes]:
    return re.findall(rb"message\r\n\$\d+\r\n__keyevent@0__:set\r\n\$\d+\r\n(\w+)", client.replies)


@pytest.mark.sample(3)
@pytest.mark.parametrize("text", ["SUBSCRIBE {}", "SUBSCRIBE x / SUBSCRIBE {}", "MULTI / SUBSCRIBE {} / EXEC"])
def test_a_node_that_lags_delivers_nothing_from_before(world: ShardsWorld, text: str) -> None:
    notify_everywhere(world)
    leader, behind = world.member(leads=True), world.member(leads=False)
    world.isolate(behind)
    world.run(3000)
    ask(world, leader, "PUBLISH news old / SET old 1")
    client = connect(world, behind, text.format("news __keyevent@0__:set"))
    assert b"news" not in client.replies, "it is not confirmed while the node is cut off"
    world.heal()
    world.run(2000)
    ask(world, leader, "PUBLISH news fresh / SET fresh 1")
    world.run(1000)
    assert client.replies.count(b"fresh") == 2 and b"old" not in client.replies


def test_a_client_does_not_hear_what_it_published_before_subscribing(world: ShardsWorld) -> None:
    for process in world.processes.values():
        client = connect(world, process, "PUBLISH news old / SUBSCRIBE news")
        assert b"subscribe" in client.replies and b"old" not in client.replies


def test_nor_does_one_of_a_standalone_node_with_several_shards() -> None:
    """An undecided transaction keeps the watermark of another shard back, so the message waits for that."""
    world = ShardsWorld(size=1)
    process, two_phase = world.node(1), world.node(1).group(2).participant.two_phase
    connect(world, process, "SUBSCRIBE other")
    two_phase.closable_ts = lambda last_ts: 0
    client = connect(world, process, "PUBLISH news old / SUBSCRIBE news")
    del two_phase.closable_ts
    world.run(500)
    assert b"subscribe" in client.replies and b"old" not in client.replies


def test_a_pipeline_of_subscriptions_waits_once(world: ShardsWorld) -> None:
    world.message_us = 20_000
    client = connect(world, world.member(leads=False), " / ".join(f"SUBSCRIBE c{n}" for n in range(50)), 200)
    assert client.replies.count(b"subscribe") == 50


def test_a_node_that_is_cut_off_closes_its_listeners(world: ShardsWorld) -> None:
    process = world.member(leads=False)
    texts = ("SUBSCRIBE a", "SSUBSCRIBE a", "HELLO 3 / CLIENT TRACKING ON / GET k", "SUBSCRIBE +switch-master", "PING")
    clients = [connect(world, process, text) for text in texts]
    world.run(5000)
    assert not any(client.session.closed_reason for client in clients), "silence alone is no gap"
    world.isolate(process)
    world.run(4000)
    assert [bool(client.session.closed_reason) for client in clients] == [True, True, True, False, False]
    assert b"subscribe" in connect(world, process, "SUBSCRIBE +switch-master").replies
    process.server.config.request_timeout_seconds = 1
    late = connect(world, process, "SUBSCRIBE a", 1500)
    assert not late.replies and late.session.closed_reason


def test_listeners_outlive_a_failover(world: ShardsWorld) -> None:
    notify_everywhere(world)
    survivor = world.member(leads=False)
    client = connect(world, survivor, "SUBSCRIBE news __keyevent@0__:set")
    world.member(leads=True).crash()
    world.run(3000)
    ask(world, survivor, "PUBLISH news fresh / SET fresh 1")
    world.run(1000)
    assert client.replies.count(b"fresh") == 2 and not client.session.closed_reason


def test_notifications_that_one_node_alone_wants_end_with_its_connections(world: ShardsWorld) -> None:
    process = world.member(leads=False)
    process.deliver(lambda: process.server.set_parameters([("notify-keyspace-events", "E$")]))  # as by its file
    world.run(100)
    notified = connect(world, process, "PSUBSCRIBE __key*")
    other = connect(world, process, "PSUBSCRIBE news*")
    world.isolate(process)
    world.run(200)
    assert notified.session.closed_reason and not other.session.closed_reason


def test_they_also_end_for_a_subscription_that_is_confirmed_later(world: ShardsWorld) -> None:
    leader, process = world.member(leads=True), world.member(leads=False)
    process.deliver(lambda: process.server.set_parameters([("notify-keyspace-events", "E$")]))
    world.run(100)
    world.slow[leader.id, process.id] = 100 * MS
    notified = connect(world, process, "PSUBSCRIBE __key*", 20)  # its barrier is on the way back
    world.cut((process.id, leader.id), is_noticed=True)
    world.run(300)
    assert "different notify-keyspace-events" in notified.session.closed_reason


def test_notifications_keep_the_order_of_a_clients_writes(world: ShardsWorld) -> None:
    notify_everywhere(world)
    listeners = [connect(world, process, "SUBSCRIBE __keyevent@0__:set") for process in world.processes.values()]
    writer = Client(world.member(leads=True))
    for text in ("SET a 1", "SET b 1", "MSET c 1 a 1 b 1", "SET c 1", "SET b 1", "MSET a 1 c 1", "SET a 1"):
        writer.say(*requests(text))
        world.run(15)
    world.run(1000)
    assert [b"".join(keys_set(client)) for client in listeners] == [b"abcabcbaca"] * 3


@pytest.mark.sample(1)
def test_reading_a_key_again_does_not_hide_its_change(world: ShardsWorld) -> None:
    """The client still holds what the first read gave."""
    world.message_us = 2000
    for process in world.processes.values():
        for wait_ms in range(12):
            key = f"k{process.id}x{wait_ms}"
            cache = connect(world, process, f"HELLO 3 / CLIENT TRACKING ON / HGET {key} a", 50)
            connect(world, world.member(leads=True), f"HSET {key} a 1", wait_ms)
            cache.say(*requests(f"HGET {key} b"))
            world.run(400)
            assert b"invalidate" in cache.replies, key


def test_a_subscription_without_a_barrier_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Feed, "holds", lambda *arguments: False)
    with pytest.raises(AssertionError, match="it is not confirmed"):
        test_a_node_that_lags_delivers_nothing_from_before(World(), "SUBSCRIBE {}")


def test_a_listener_that_may_miss_notifications_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Interests, "_check_notes", lambda *arguments: None)
    with pytest.raises(AssertionError, match="closed_reason"):
        test_notifications_that_one_node_alone_wants_end_with_its_connections(World())


@pytest.mark.parametrize(
    "heard, is_open, problem",
    [
        ("1 2", True, None),
        ("1", False, None),
        ("1", True, "missing"),
        ("2", False, "missing"),
        ("1 1 2", True, "2 times"),
        ("2 1", True, "came after"),
        ("0 1 2", True, "from before"),
    ],
)
def test_the_checker(heard: str, is_open: bool, problem: str | None) -> None:
    history = History(lambda: 5)
    for number in range(3):
        name = b"%d" % number
        history.publications[name] = Publication(name, 0, True, False, 10 * number, 10 * number + 1)
    subscriber = Subscriber(history, Random(0))
    subscriber.receive(encode([b"subscribe", b"feed", 1], 2))
    subscriber.receive(b"".join(encode([b"message", b"feed", name], 2) for name in heard.encode().split()))
    subscriber.is_open = is_open
    assert [problem in each for each in history.problems(())] == ([] if problem is None else [True])


def test_the_checker_notices_a_stale_cache() -> None:
    history = History(lambda: 0)
    Cache(history, Random(0)).missing.add(b"key")
    assert history.problems([b"key"]) and not history.problems([b"other"])


@pytest.mark.parametrize("command", ["MAKO ADDSHARD 2", "MAKO TRANSFER 2"])
def test_a_node_that_has_long_led_everything_keeps_its_subscribers_when_that_ends(command):
    world = World(max_staleness_seconds=3.0)
    for group in (0, 1):
        if world.leader(group).id != 1:
            world.transfer(world.node(1), group)
    world.run(500)
    subscribers = [connect(world, process, "SUBSCRIBE jobs") for process in world.up()]
    world.run(4000)
    world.message_us = 50_000
    assert world.ask(1, command) == "OK"
    world.run(2000)
    world.ask(1, "PUBLISH jobs after")
    world.run(1000)
    assert all(b"after" in each.replies and each.session.closed_reason is None for each in subscribers)
