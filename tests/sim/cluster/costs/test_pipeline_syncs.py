"""A pipeline waits for the disk once, in every mode of its connection and with every setting of the server."""

import pytest

from makoredis.server.memory.cold_values import ColdValues
from tests.sim.cluster.world import Client, World, replies

COUNT = 40
SCRIPT = "return redis.call('INCR', KEYS[1])"
PIPELINES = {
    "writes": lambda key: [f"INCR {key}"],
    "mixed": lambda key: [f"GET {key}", f"INCR {key}"],
    "scripts": lambda key: [["EVAL", SCRIPT, "1", key]],
    "blocks": lambda key: ["MULTI", f"INCR {key}", "EXEC"],
}
MODES = {
    "plain": [],
    "silent": ["CLIENT REPLY OFF"],
    "tracking": ["HELLO 3", "CLIENT TRACKING ON"],
    "broadcast": ["HELLO 3", "CLIENT TRACKING ON BCAST NOLOOP"],
    "subscribed": ["HELLO 3", "SUBSCRIBE news"],
    "readonly": ["READONLY"],
    "no-touch": ["CLIENT NO-TOUCH ON", "CLIENT NO-EVICT ON", "SELECT 1"],
    "restricted": ["ACL SETUSER u on nopass +@all -debug ~k*", "AUTH u x"],
    "monitored": [],
    "notifying": ["CONFIG SET notify-keyspace-events KEA"],
    "notifying of misses": ["CONFIG SET notify-keyspace-events KEAmn"],
    "replicas": ["CONFIG SET min-replicas-to-write 1"],
    "evicting": ["CONFIG SET maxmemory 100gb maxmemory-policy allkeys-lru"],
    "logging": ["CONFIG SET slowlog-log-slower-than 0 latency-monitor-threshold 1"],
}


def entries_for(world: World, client: Client, lines: list) -> int:
    """The most entries that a pipeline adds to any shard's log."""
    groups = [world.leader(shard).group(shard).core for shard in world.node(1).node.shards.slots.shards]
    before = [group.status().last_index for group in groups]
    client.say(*[[word.encode() for word in (line.split() if isinstance(line, str) else line)] for line in lines])
    world.run(10)
    world.until(lambda: client.session.wait.reason is None and not client.session.connection.backlog)
    return max(group.status().last_index - index for group, index in zip(groups, before))


@pytest.mark.sample(14)
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize(
    ("shards", "is_leader"), [pytest.param(1, True, marks=pytest.mark.long), (1, False), (3, True)]
)
def test_in_every_mode(shards: int, is_leader: bool, mode: str) -> None:
    world = World(shards=shards)
    process = world.member(leads=is_leader)
    client = world.send(process.id, *MODES[mode])
    if mode == "monitored":
        world.send(process.id, "MONITOR")
    world.run(300)
    keys = [f"k{number}" for number in range(COUNT)]
    entries = {
        name: entries_for(world, client, [line for key in keys for line in lines(key)])
        for name, lines in PIPELINES.items()
    }
    assert max(entries.values()) <= 4, entries
    select = ["SELECT 1"] if mode == "no-touch" else []
    assert world.ask(process.id, *select, ["MGET", *keys]) == [str(len(PIPELINES))] * COUNT
    assert mode != "silent" or client.replies == b""


@pytest.mark.parametrize("shards", [1, 3])
def test_deletions_on_a_full_node(shards: int) -> None:
    world = World(shards=shards)
    keys = [f"k{number}" for number in range(COUNT)]
    world.ask(1, *(f"SET {key} v" for key in keys), "CONFIG SET maxmemory 1")
    world.run(1000)
    client = world.send(1)
    assert entries_for(world, client, [*(f"DEL {key}" for key in keys), "SET k v", "DEL k"]) <= 4
    world.run(10)
    *deleted, refused, absent = replies(client)
    assert (deleted, str(refused)[:3], absent) == ([1] * COUNT, "OOM", 0)


def test_a_cluster_client_of_a_node_that_leads_several_shards() -> None:
    world = World(size=1, shards=3, redirects=True)
    assert entries_for(world, world.send(1), [f"INCR k{number}" for number in range(COUNT)]) <= 4


def test_a_loader_that_may_exceed_maxmemory() -> None:
    world = World(size=1)
    world.ask(1, "CONFIG SET maxmemory 1")
    client = world.send(1, "MAKO RESTORE OVERCOMMIT")
    world.run(1000)
    for lines in (PIPELINES["writes"], PIPELINES["blocks"]):
        assert entries_for(world, client, [line for number in range(COUNT) for line in lines(f"k{number}")]) <= 4
    assert world.ask(1, "GET k0") == "2"
    assert str(world.ask(1, "INCR k0")).startswith("OOM")


SWITCHING = {
    "skipping": ("ON", "CLIENT REPLY SKIP / INCR w# / GET r#"),
    "silent in part": ("ON", "CLIENT REPLY OFF / INCR w# / CLIENT REPLY SKIP / GET r# / CLIENT REPLY ON / LPOP w#"),
    "skipping MULTI": ("ON", "CLIENT REPLY SKIP / CLIENT REPLY x / CLIENT REPLY SKIP / MULTI / INCR w# / EXEC"),
    "opting in": ("ON OPTIN", "INCR w# / CLIENT CACHING YES / MULTI / PTTL r# / GET s# / EXEC / GET t#"),
    "opting out": ("ON OPTOUT", "CLIENT CACHING NO / GET r# / INCR w# / CLIENT CACHING YES / GET s#"),
    "both": ("ON OPTIN", "CLIENT CACHING YES / CLIENT REPLY SKIP / GET r# / INCR w# / GET s#"),
}


@pytest.mark.parametrize("shards", [1, 3])
def test_modes_that_change_within_a_pipeline(shards: int) -> None:
    """The client hears what it would hear if it sent the commands one by one, invalidations included."""
    world = World(shards=shards)
    node = world.member(leads=shards > 1).id
    for name, (tracking, pattern) in SWITCHING.items():
        heard = []
        for is_whole in (True, False):
            world.ask(node, "FLUSHALL")
            client = world.send(node, "HELLO 3", f"CLIENT TRACKING {tracking}")
            world.run(100)
            client.replies = b""
            lines = [line for number in range(6) for line in pattern.replace("#", str(number)).split(" / ")]
            entries = [entries_for(world, client, piece) for piece in ([lines] if is_whole else zip(lines))]
            assert not is_whole or entries[0] <= 2, name
            answers, client.replies = client.replies, b""
            world.ask(node, "MSET " + " ".join(f"{key}{number} 1" for key in "rst" for number in range(6)))
            world.run(300)
            heard.append((answers, sorted(map(str, replies(client)))))
            client.close()
        assert heard[0] == heard[1], name


def test_modes_stay_with_their_commands_when_a_request_is_cut_short() -> None:
    world = World(size=1)
    monitor = world.send(1, "MONITOR")
    lines = ["INCR a", "CLIENT REPLY SKIP", "INCR a", "CLIENT REPLY SKIP", "BLPOP l 0.01", "INCR a", "CLIENT REPLY OFF"]
    client = world.send(1, *lines, "INCR a")
    world.run(200)
    assert (replies(client), world.ask(1, "GET a")) == ([1, 3], "4")
    shown = [line.partition("] ")[2].replace('"', "") for line in replies(monitor)[1:]]
    assert shown[: len(lines)] == lines


@pytest.mark.parametrize(("name", "count"), [*((name, COUNT) for name in PIPELINES), ("writes", 6000)])
def test_writers_wait_while_values_leave_the_memory(name: str, count: int, monkeypatch) -> None:
    """A long pipeline stays in its socket meanwhile, and none is dropped because its client has shut down its side."""
    monkeypatch.setattr(ColdValues, "_relax", lambda self: None)
    world = World(size=1)
    conditions = world.node(1).server.conditions
    conditions.holds_writes = True
    conditions.refresh()
    client = world.send(1, *(line for number in range(count) for line in PIPELINES[name](f"k{number}")))
    client.say()
    world.run(50)
    assert world.ask(1, "DBSIZE") == 0
    assert len(client.session.connection.backlog) < 4000
    conditions.holds_writes = False
    conditions.refresh()
    world.until(lambda: client.session.closed_reason is not None)
    assert world.ask(1, "DBSIZE") == count
