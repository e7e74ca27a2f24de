"""A node serves every feature for the shards that it does not hold, as a standalone node would."""

from collections import Counter
from functools import cache
from typing import Any

import pytest

from makoredis.base.record import changed
from makoredis.cluster.net.feed_messages import Changes
from makoredis.cluster.topology.members import placement_of, with_placement
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import Client, World, replies

DEPLOYMENTS: dict[str, dict[str, Any]] = {
    "witness": {"size": 3, "shards": 3, "witnesses": (3,)},
    "witness of one shard": {"size": 3, "shards": 1, "witnesses": (3,)},
    "no shard": {"size": 3, "shards": 2, "replication_factor": 1},
    "some shards": {"size": 4, "shards": 3, "replication_factor": 2},
}
KEYS = ["a", "b", "c", "d", "e", "f"]
LIBRARY = "#!lua name=lib\nredis.register_function('sum', function(keys) return #redis.call('MGET', unpack(keys)) end)"
CHAIN = "local key = 'link:0' for _ = 1, ARGV[1] do key = 'link:' .. redis.call('GET', key) end return key"
SORTED_KEYS = "local keys = redis.call('KEYS', ARGV[1]) table.sort(keys) return keys"
FILL = ["MSET", *[word for key in KEYS for word in (key, key * 2)]]
LINKS = ["MSET", *[word for at in range(50) for word in (f"link:{at}", str(at + 1))]]
STORY: list[Any] = [
    FILL,
    "DBSIZE",
    "KEYS [c]",
    "SCAN 0 MATCH d COUNT 100",
    "MAKO RANGE a e",
    *("MULTI", "DBSIZE", "KEYS [e]", "MAKO RANGE b d", "INCR n", "EXEC"),
    ["EVAL", SORTED_KEYS, "0", "?"],
    *("READONLY", "GET a", "GET b", "GET c", ["MGET", *KEYS], "DBSIZE", "KEYS [f]", "SCAN 0 MATCH a COUNT 100"),
    *(["EVAL_RO", SORTED_KEYS, "0", "?"], "READWRITE"),
    *("WATCH a b c", "MULTI", "APPEND a x", "APPEND c x", "EXEC"),
    LINKS,
    ["EVAL", CHAIN, "0", "35"],
    ["EVAL", "for n = 1, 40 do redis.call('DEL', 'gone' .. redis.call('TIME')[2] .. n) end return 1", "0"],
    ["SCRIPT", "LOAD", "return redis.call('GET', 'b')"],
    "EVALSHA 91e239eba5997a629a47d47050861d62e8098473 0",
    ["FUNCTION", "LOAD", LIBRARY],
    *("FCALL sum 1 a", "FCALL sum 3 a b c", "FUNCTION LIST"),
    ["RPUSH", "long", *map(str, range(300))],
    *[f"LMOVE long list:{key} LEFT RIGHT" for key in KEYS],
    *("LLEN long", "BLPOP list:a list:b list:c 1", "BLMOVE list:d list:e LEFT LEFT 1"),
    *[f"TS.ADD series:{key} 1 2 LABELS kind k name {key}" for key in KEYS],
    "TS.MRANGE - + FILTER kind=k GROUPBY kind REDUCE sum",
    *("MULTI", "TS.MRANGE - + FILTER name=c", "EXEC"),
    "FT.CREATE index PREFIX 1 doc: SCHEMA text TEXT n NUMERIC",
    *[f"HSET doc:{key} text word n {at}" for at, key in enumerate(KEYS)],
    *("FT.SEARCH index word NOCONTENT SORTBY n", "MULTI", "FT.SEARCH index word NOCONTENT SORTBY n", "EXEC"),
    *("READONLY", "FT.SEARCH index word NOCONTENT SORTBY n", "READWRITE", "FT._LIST"),
    *("SWAPDB 0 1", "DBSIZE", "RANDOMKEY", "SET only 1", "RANDOMKEY", "FLUSHALL", "FT._LIST", "SELECT 1", "DBSIZE"),
]


def held(process: Process) -> list[int]:
    shards = process.node.shards
    return [shard for shard in shards.slots.shards if shards.holds(shard)]


def deploy(name: str, **settings: Any) -> tuple[World, Process]:
    """A world, and the node that holds the fewest shards."""
    world = World(**DEPLOYMENTS[name] | settings)
    process = min(world.up(), key=lambda each: len(held(each)))
    assert 0 < len(held(process)) < 3 if name == "some shards" else not held(process)
    return world, process


def other(world: World, process: Process) -> int:
    return next(each.id for each in world.up() if each is not process)


def tell(world: World, client: Client, *requests: Any) -> list[Any]:
    """Sends one request after the other. Returns the replies."""
    client.replies = b""
    for count, request in enumerate(requests, 1):
        size = len(client.replies)
        client.say([word.encode() for word in (request.split() if isinstance(request, str) else request)])
        world.until(lambda: len(client.replies) > size and len(replies(client)) == count)  # noqa: B023
        world.run(300 if request == "READONLY" else 0)  # the snapshot catches up with the session
    return [repr(each) if isinstance(each, Exception) else each for each in replies(client)]


def listen(world: World, process: Process, *requests: Any) -> Client:
    client = Client(process)
    tell(world, client, *requests)
    client.replies = b""
    return client


def move(world: World, shard: int, nodes: list[int]) -> None:
    """Begins to move a shard's replicas to these nodes."""
    node = world.leader(0).node
    members = node.metadata.core.status().configuration
    placement = placement_of(members)
    leaders = placement.leaders | {shard: nodes[0]}
    replicas = placement.replicas | {shard: sorted(nodes)}
    wanted = changed(placement, replicas=replicas, leaders=leaders, is_balancing=False)
    world.leader(0).deliver(lambda: node.membership.change(with_placement(members, wanted)))


@cache
def standalone_story() -> list[Any]:
    """It has no READONLY."""
    world = World(size=1)
    found = tell(world, Client(world.node(1)), *STORY)
    return ["OK" if request in ("READONLY", "READWRITE") else reply for request, reply in zip(STORY, found)]


@pytest.mark.parametrize("name", DEPLOYMENTS)
def test_commands_are_answered_as_by_a_standalone_node(name: str) -> None:
    expected = standalone_story()
    assert not [each for each in expected if "Error" in str(each)]
    world, process = deploy(name)
    assert list(zip(STORY, tell(world, Client(process), *STORY))) == list(zip(STORY, expected))


@pytest.mark.parametrize("name", DEPLOYMENTS)
def test_listeners_hear_everything_once_and_in_order(name: str) -> None:
    world, process = deploy(name, max_staleness_seconds=3.0)
    world.ask(process.id, "CONFIG SET notify-keyspace-events E$")
    world.ask(other(world, process), "PUBLISH news old", "SET a old")
    subscriber = listen(world, process, "SUBSCRIBE news", "SUBSCRIBE __keyevent@0__:set", "SSUBSCRIBE part")
    cache = listen(world, process, "HELLO 3", "CLIENT TRACKING ON NOLOOP", ["MGET", *KEYS])
    broadcast = listen(world, process, "HELLO 3", "CLIENT TRACKING ON BCAST PREFIX c PREFIX e")
    target = listen(world, process, "SUBSCRIBE __redis__:invalidate")
    listen(world, process, f"CLIENT TRACKING ON REDIRECT {target.session.id}", "MGET b f")
    monitor = listen(world, process, "MONITOR")
    world.ask(process.id, "SET a 1", "PUBLISH news one")
    writer = Client(world.node(other(world, process)))
    tell(world, writer, "SET b 1", "SPUBLISH part two", "SET c 1", "MULTI", "SET e 1", "GET a", "EXEC")
    cache.say([b"MSET", b"d", b"1", b"f", b"1"])
    world.run(300)
    assert [each[-1] for each in replies(subscriber)] == ["a", "one", "b", "two", "c", "e", "d", "f"]
    assert [each[1] for each in replies(cache) if each != "OK"] == [["a"], ["b"], ["c"], ["e"]]
    assert [each[1] for each in replies(broadcast)] == [["c"], ["e"]]
    assert [each[-1] for each in replies(target)] == [["b"], ["f"]]
    assert [line.split('"')[1] for line in replies(monitor)] == ["SET", "PUBLISH", "MSET"]
    world.run(4500)
    assert not subscriber.session.closed_reason, "an idle shard is no gap"


@pytest.mark.parametrize("name", ["witness", "no shard"])
def test_a_blocked_client_is_woken(name: str) -> None:
    world, process = deploy(name)
    clients = [world.send(process.id, text) for text in ("BLPOP a 0", "BLPOP b c d 0", "XREAD BLOCK 0 STREAMS e $")]
    world.run(2500)
    world.ask(other(world, process), "RPUSH a 1", "RPUSH d 2", "XADD e 1-1 f v")
    world.run(100)
    assert [replies(each) for each in clients] == [[["a", "1"]], [["d", "2"]], [[["e", [["1-1", ["f", "v"]]]]]]]


def test_readonly_is_local_only_for_the_shards_that_are_held() -> None:
    world, process = deploy("some shards", max_staleness_seconds=3.0)
    world.ask(process.id, FILL)
    is_held = {key: process.node.shards.slots.shard_of(key.encode()) in held(process) for key in KEYS}
    here, there = (next(key for key in KEYS if is_held[key] == wanted) for wanted in (True, False))
    reader = listen(world, process, "READONLY", f"GET {here}")
    world.run(1500)
    world.isolate(process)
    texts = (f"GET {here}", f"GET {there}", f"MGET {here} {there}", "DBSIZE")
    clients = [world.send(process.id, "READONLY", text) for text in texts]
    world.run(50)
    assert [replies(client)[1:] for client in clients] == [[here * 2], [], [], []]
    world.run(4000)
    assert "STALE" in tell(world, reader, f"GET {here}")[0]
    world.heal()
    world.until(lambda: all(len(replies(client)) == 2 for client in clients))
    assert [replies(client)[1] for client in clients[1:]] == [there * 2, [here * 2, there * 2], len(KEYS)]


def test_a_script_that_finds_one_key_in_each_run_does_not_copy_large_shards(monkeypatch: pytest.MonkeyPatch) -> None:
    world, process = deploy("no shard")
    world.ask(process.id, LINKS, ["MSET", *map(str, range(10_000))])
    world.run(1000)
    monkeypatch.setattr("makoredis.server.crossshard.fetching.LockedShards", None)  # an escalation would fail
    assert world.ask(process.id, ["EVAL", CHAIN, "0", "45"]) == "link:45"


def test_a_restarted_witness_waits_for_the_definitions() -> None:
    world, witness = deploy("witness")
    world.ask(1, ["FUNCTION", "LOAD", LIBRARY])
    witness.crash()
    witness.start()
    assert world.ask(witness.id, "FCALL sum 3 a b c") == 3
    world.leader(0).crash()
    world.until(world.is_led)
    world.ask(other(world, witness), ["FUNCTION", "LOAD", "REPLACE", LIBRARY.replace("#redis", "1 + #redis")])
    assert world.ask(witness.id, "FCALL sum 3 a b c") == 4


def test_a_node_is_sent_only_what_its_clients_want(monkeypatch: pytest.MonkeyPatch) -> None:
    world, process = deploy("no shard")
    received: list[Changes] = []
    take = process.node.inbox.receivers[Changes]

    def spy(sender: int, message: Any) -> None:
        received.append(message)
        take(sender, message)

    def traffic() -> list[Changes]:
        received.clear()
        world.ask(other(world, process), FILL, "PUBLISH news x")
        world.run(100)
        return received

    monkeypatch.setitem(process.node.inbox.receivers, Changes, spy)
    assert not traffic()
    subscriber = listen(world, process, "SUBSCRIBE news")
    assert [(each.keys, len(each.notices)) for message in traffic() for each in message.changes] == [([], 1)]
    subscriber.close()
    assert len(traffic()) <= 2, "the last poll of each shard"
    assert not traffic()


def test_a_lone_replica_keeps_its_log_for_a_reader_and_reports_a_gap() -> None:
    world, process = deploy("no shard")
    subscriber = listen(world, process, "SUBSCRIBE news")
    cache = listen(world, process, "HELLO 3", "CLIENT TRACKING ON")
    publisher, burst = other(world, process), [["PUBLISH", "news", "x" * 50_000]] * 3
    process.pause()
    for request in burst:
        world.ask(publisher, request)
    process.resume()
    world.run(300)
    assert len(replies(subscriber)) == 3
    process.pause()
    world.ask(publisher, "PUBLISH news last")
    world.run(4000)
    for request in burst:
        world.ask(publisher, request)
    process.resume()
    world.run(300)
    assert len(replies(subscriber)) == 4 and "no longer has the changes" in subscriber.session.closed_reason
    assert cache.session.closed_reason


def test_the_message_of_a_void_transaction_is_not_delivered() -> None:
    """Shard 1 commits its part with the message. Shard 2 loses its part, so the transaction runs again."""
    world, witness = deploy("witness", shards=2, spreads_leaders=True)
    world.until(lambda: world.is_led() and world.leader(1) is not world.leader(2))
    subscriber, doomed = listen(world, witness, "SUBSCRIBE news"), world.leader(2)
    doomed.group(2).send = lambda shard, messages: None
    client = world.send(witness.id, "MULTI", "INCR b", "INCR a", "PUBLISH news once", "EXEC")
    world.until(lambda: witness.server.feed.stream.waiting)
    doomed.crash()
    world.until(lambda: len(replies(client)) == 5)
    world.run(500)
    assert replies(client)[-1] == [1, 1, 1] and replies(subscriber) == [["message", "news", "once"]]


def test_a_replica_that_leaves_hands_over_what_it_has_not_applied() -> None:
    world = World(size=3, shards=2, replication_factor=2)
    process, two_phase = world.follower(1), world.leader(2).group(2).participant.two_phase
    process.node.shards.snapshot.patience_seconds = 60.0
    subscriber = listen(world, process, "SUBSCRIBE news")
    two_phase.closable_ts = lambda last_ts: 0  # the message has to wait for shard 2
    world.ask(process.id, "PUBLISH news once")
    move(world, 1, [world.leader(1).id, world.stranger(1).id])
    world.until(lambda: not process.has_group(1))
    assert not replies(subscriber)
    del two_phase.closable_ts
    world.run(1500)
    assert replies(subscriber) == [["message", "news", "once"]]


def test_the_first_replica_of_a_node_counts_uses() -> None:
    world, process = deploy("no shard")
    world.ask(process.id, "CONFIG SET maxmemory-policy allkeys-lfu", "SET b 1")
    move(world, 1, [process.id])
    world.until(lambda: process.has_group(1) and process.group(1).is_serving())
    assert world.ask(process.id, "SET {b}new 1", "GET {b}new", "OBJECT FREQ {b}new") > 5


def test_listeners_and_indexes_outlive_moves_and_failovers() -> None:
    world = World(size=5, shards=2, replication_factor=3)
    process = world.node(5)
    world.ask(5, "CONFIG SET notify-keyspace-events Eh", "FT.CREATE index SCHEMA text TEXT")
    subscriber = listen(world, process, "SUBSCRIBE __keyevent@0__:hset", "SUBSCRIBE news")
    cache = listen(world, process, "HELLO 3", "CLIENT TRACKING ON BCAST")
    writer, keys = Client(process), []

    def write_until(is_done: Any) -> None:
        for _ in range(500):
            keys.append(f"key{len(keys)}")
            tell(world, writer, f"HSET {keys[-1]} text word", f"PUBLISH news {keys[-1]}")
            world.run(20)
            if is_done():
                return
        raise AssertionError("it has not happened in time")

    for nodes in ([1, 2, 3], [5, 2, 3], [1, 2, 4], [5, 1, 4]):
        for shard in (1, 2):
            move(world, shard, nodes)
            write_until(lambda: {each.id for each in world.holders(shard)} == set(nodes))  # noqa: B023
        write_until(lambda: len(process.server.feed.stream.cursors) == (0 if 5 in nodes else 2))  # noqa: B023
        assert world.ask(5, "FT.SEARCH index word LIMIT 0 0") == [len(keys)]
        if 5 not in nodes:
            assert not process.node.spaces()
            victim = world.leader(1)
            victim.crash()
            write_until(world.is_led)
            victim.start()
            process.hang_up(world.leader(2).id)
            world.leader(1).hang_up(5)
            write_until(world.is_led)
    tell(world, writer, "MAKO ADDSHARD 3")
    write_until(lambda: not any(each.node.resizer.is_busy() for each in world.up()) and world.is_led())
    world.run(500)
    assert Counter(key for each in replies(cache) for key in each[1]) == Counter(keys)
    tell(world, writer, "MAKO MOVE SLOTS 0 9000 TO 3")
    write_until(lambda: process.node.shards.slots.slots_of(3) == [(0, 9000)])
    tell(world, writer, "MAKO REMOVESHARD 2")
    write_until(lambda: all(2 not in each.node.shards.all_groups() for each in world.up()))
    world.run(500)
    assert [each[-1] for each in replies(subscriber)] == [key for key in keys for _ in range(2)]
    assert not subscriber.session.closed_reason and not cache.session.closed_reason
