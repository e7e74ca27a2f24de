"""Blocks behind WATCH share group commits, and each gets the result that it would have had alone."""

import pytest

from makoredis.server.crossshard import at_shards
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.execute import performing
from makoredis.server.request import homes
from makoredis.txn.messages import KeyLock
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, replies, requests
from tests.sim.marks import reaches

MODES = pytest.mark.parametrize("is_fetched", [False, True], ids=["at the shards", "fetched"])


@pytest.fixture(autouse=True)
def no_key_is_hot(monkeypatch):
    monkeypatch.setattr(homes, "HOT_COUNT", 1 << 30)


def watching(world, *keys):
    """Returns a client of node 1 for each list of keys, once it watches them."""
    clients = [world.send(1, f"WATCH {each}") for each in keys]
    world.until(lambda: all(map(replies, clients)))
    return clients


def send_blocks(clients, blocks, is_fetched):
    for client, block in zip(clients, blocks, strict=True):
        client.replies = b""
        client.say(*requests(f"MULTI / {'EVAL return(0) 0' if is_fetched else 'ECHO 0'} / {block} / EXEC"))


def results(world, clients):
    """Waits for the replies of EXEC, and returns them without their first element."""
    world.until(lambda: all(not isinstance((replies(each) or ["OK"])[-1], str) for each in clients), 10_000)
    return [None if (last := replies(each)[-1]) is None else last[1:] for each in clients]


def execute(world, clients, blocks, is_fetched=False):
    send_blocks(clients, blocks, is_fetched)
    return results(world, clients)


def work(world):
    """Returns the number of attempts of node 1, and that of the entries of all shards."""
    entries = sum(world.node(shard).group(shard).core.state.log.last_index for shard in (1, 2, 3))
    return world.info(1, "coordinated_attempts"), entries


def work_of(count, watch, is_fetched):
    world = SpreadWorld()
    clients = watching(world, *[watch.replace("#", str(number)) for number in range(count)])
    before = work(world)
    blocks = [f"INCR {{a}}{number} / INCR {{c}}{number}" for number in range(count)]
    assert execute(world, clients, blocks, is_fetched) == [[1, 1]] * count
    return [after - earlier for earlier, after in zip(before, work(world))]


@MODES
@pytest.mark.parametrize("watch", ["{a}# {c}#", "{a}# {c}settings"])
def test_fifty_blocks_take_the_attempts_and_entries_of_one(watch, is_fetched):
    attempts, entries = work_of(50, watch, is_fetched)
    assert attempts == 1 and entries <= work_of(1, watch, is_fetched)[1]


def change_one_watched_key(world, is_fetched):
    clients = watching(world, "{a}1", "{b}2 {a}2", "{a}3")
    world.ask(2, "SET {b}2 changed")
    found = execute(world, clients, [f"INCR {{a}}{each} / INCR c" for each in "123"], is_fetched)
    assert found == [[1, 1], None, [1, 2]], "missed write"
    assert world.ask(2, "MGET {a}2 c") == [None, "2"]


def race_for_one_key(world, is_fetched):
    clients = watching(world, *["a"] * 30)
    assert execute(world, clients, ["INCR a / INCR c"] * 30, is_fetched) == [[1, 1], *[None] * 29], "missed write"
    assert world.info(1, "coordinated_attempts") <= 2


@MODES
@pytest.mark.parametrize("story", [change_one_watched_key, race_for_one_key])
def test_only_the_blocks_with_a_changed_key_fail(story, is_fetched):
    story(SpreadWorld(), is_fetched)


MUTATIONS = {
    "group-ignores-watches": (performing, "_changed_among", lambda *_: [], change_one_watched_key, False),
    "watch-past-the-group": (at_shards, "_postponed_among", lambda _: [], race_for_one_key, False),
    "workspace-ignores-watches": (Scratch, "watches_hold", lambda *_: True, race_for_one_key, True),
}


@pytest.mark.parametrize("name", MUTATIONS)
def test_a_mutation_is_noticed(name, monkeypatch):
    *mutation, story, is_fetched = MUTATIONS[name]
    monkeypatch.setattr(*mutation)
    with pytest.raises(AssertionError, match="missed write"):
        story(SpreadWorld(), is_fetched)


@reaches("watch: a block waits for the next group")
def test_a_postponed_block_runs_behind_one_that_has_changed_nothing():
    world = SpreadWorld()
    assert execute(world, watching(world, *["a"] * 5), ["DEL a / INCR c"] * 5) == [[0, count] for count in range(1, 6)]


@MODES
def test_a_block_that_fails_or_changes_nothing_fails_no_other(is_fetched):
    world = SpreadWorld()
    clients = watching(world, "b", "a", "a", "a")
    world.ask(2, "SET b changed")
    blocks = ["INCR a / INCR c", "DEL a / INCR c", "INCR a / INCR c", "INCR a / INCR c"]
    assert execute(world, clients, blocks, is_fetched) == [None, [0, 1], [1, 2], None]


@reaches("watch: a group goes on without its failed blocks")
@pytest.mark.parametrize("write", ["MSET a 5 {b}x 5", "SET a 5"])
def test_no_write_passes_a_group_that_drops_a_block(write):
    world = SpreadWorld()
    clients = watching(world, "c", "a", "a")
    world.ask(2, "SET c 0")
    world.slow[3, 1] = 20 * MS
    send_blocks(clients, ["INCR a / INCR c"] * 3, False)
    world.until(lambda: len(world.participant(3).locks))
    world.ask(3, write)
    assert results(world, clients) == [None, [1, 1], None] and world.ask(3, "GET a") == "5"


@pytest.mark.sample(8)
@MODES
@pytest.mark.parametrize("command", ["INCR", "EXISTS"])
@pytest.mark.parametrize(
    ("setup", "meanwhile", "holds"),
    [
        ("SET a 1 PX 300", ["PING"], False),
        ("SET a 1 PX 1", ["PING"], True),
        ("SET a 1", ["FLUSHDB"], False),
        ("SET a 1", ["SELECT 1", "FLUSHDB"], True),
        ("SET a 1", ["SWAPDB 0 1"], False),
    ],
)
def test_expiry_and_flushes_fail_only_the_watches_of_their_keys(setup, meanwhile, holds, command, is_fetched):
    world = SpreadWorld()
    world.node(3).server.expiry.is_on = False
    world.ask(1, setup)
    world.run(50)
    clients = watching(world, "a", "{a}missing")
    world.run(400)
    world.ask(2, *meanwhile)
    found = execute(world, clients, [f"{command} {{b}}{each} / {command} {{c}}{each}" for each in "12"], is_fetched)
    assert [each is not None for each in found] == [holds, True]


@MODES
def test_a_group_that_loses_a_leader_checks_its_watches_again(is_fetched):
    world = SpreadWorld()
    clients = watching(world, "{b}1", "{b}2")
    assert world.participant(3).locks.try_lock("somebody", [KeyLock(0, b"a", True)])
    send_blocks(clients, ["INCR a / INCR {b}1", "INCR a / INCR {b}2"], is_fetched)
    world.run(2)
    world.node(3).crash()
    assert world.ask(2, "SET {b}1 7") == "OK"
    assert results(world, clients) == [None, [1, 1]]


@MODES
def test_leaders_forget_the_watched_keys_that_a_group_has_written(is_fetched):
    world = SpreadWorld()
    first, second = watching(world, "a c", "a c")
    assert execute(world, [first], ["INCR a / INCR c"], is_fetched) == [[1, 1]]
    assert [world.participant(shard).written.watched_bytes() for shard in (2, 3)] == [0, 0]
    world.ask(2, "SELECT 1", "FLUSHDB")
    assert execute(world, [second], ["INCR a / INCR c"], is_fetched) == [None]


def test_a_watch_that_arrives_with_its_block_costs_nothing():
    found = []
    for watch in ([], ["WATCH a c"]):
        world = SpreadWorld()
        before = work(world)[1]
        clients = [world.send(1, *[*watch, "MULTI", "INCR a", "INCR c", "EXEC"] * 2) for _ in range(20)]
        world.run(100)
        found.append((work(world)[0], work(world)[1] - before, world.node(1).server.router.requests.forwarded_count))
    assert found[0] == found[1]
    assert replies(clients[0]) == [each for n in (1, 2) for each in ("OK", "OK", "QUEUED", "QUEUED", [n, n])]


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("WATCH b", "WATCH a c / MULTI / INCR a / EXEC", ["OK", "OK", "OK", "QUEUED", None]),
        ("WATCH b c / MULTI / INCR a", "EXEC", ["OK", "OK", "QUEUED", None]),
        ("WATCH b c / MULTI / INCR a / EXEC", "MULTI / EXEC", ["OK", "OK", "QUEUED", [1], "OK", []]),
        ("CLIENT REPLY SKIP / WATCH b c / MULTI / INCR a / EXEC", "GET a", ["OK", "QUEUED", [1], "1"]),
        ("GET c / WATCH b c / MULTI / INCR a / EXEC / GET a", "GET b", [None, "OK", "OK", "QUEUED", [1], "1", "1"]),
    ],
)
def test_a_watch_before_a_block_keeps_its_reply_and_its_meaning(first, second, expected):
    world = SpreadWorld()
    client = world.send(1, *first.split(" / "))
    world.run(100)
    world.ask(2, "INCR b")
    client.say(*requests(second))
    world.run(100)
    assert replies(client) == expected
