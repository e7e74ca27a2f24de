"""WATCH where it is no matter of course whether a key has changed."""

import pytest

from makoredis.txn.replica import write_times
from tests.sim.cluster.world import Client, World, replies, requests

GUARDED = [[b"MULTI"], [b"SET", b"k", b"guarded"], [b"EXEC"]]


def test_a_transaction_is_guarded_across_a_change_of_leaders() -> None:
    world = World()
    leader, here = world.leader(), world.follower()
    client = Client(here, [[b"WATCH", b"k"]])
    world.run(100)
    Client(leader, [[b"SET", b"k", b"changed"]])
    world.run(100)
    world.transfer(here)
    client.say(*GUARDED)
    world.run(200)
    assert client.replies == b"+OK\r\n+OK\r\n+QUEUED\r\n*-1\r\n"
    client.say([b"WATCH", b"k"], *GUARDED)
    world.run(100)
    assert client.replies.endswith(b"*1\r\n+OK\r\n")


@pytest.mark.parametrize("stale", [[0], [1], [0, 1]])
def test_a_key_past_its_deadline_is_none_in_an_exchange_of_databases(stale: list[int]) -> None:
    world = World()
    leader = world.leader()
    leader.server.expiry.is_on = False
    for number in stale:
        Client(leader, [[b"SELECT", b"%d" % number], [b"SET", b"k", b"old", b"PX", b"1"]])
    world.run(100)
    client = Client(leader, [[b"WATCH", b"k"], [b"SWAPDB", b"0", b"1"], [b"MULTI"], [b"PING"], [b"EXEC"]])
    world.run(100)
    assert client.replies.endswith(b"+QUEUED\r\n*1\r\n+PONG\r\n")


@pytest.mark.sample(3)
@pytest.mark.parametrize("is_leader", [True, False])
@pytest.mark.parametrize("is_deleted", [True, False], ids=["deleted", "not deleted yet"])
@pytest.mark.parametrize(("lifetime_ms", "holds"), [(b"1", True), (b"150", False), (b"9000", True)])
def test_a_watch_ends_if_its_key_expires_after_it(
    lifetime_ms: bytes, holds: bool, is_deleted: bool, is_leader: bool
) -> None:
    world = World()
    expiry = world.leader().server.expiry
    expiry.is_on = False
    client = Client(world.member(leads=is_leader), [[b"SET", b"k", b"old", b"PX", lifetime_ms]])
    world.run(100)
    client.say([b"WATCH", b"k"])
    world.run(20)
    expiry.is_on = is_deleted
    world.run(200)
    client.say(*GUARDED)
    world.run(100)
    assert replies(client)[-1] == (["OK"] if holds else None)


@pytest.mark.parametrize("end", [[[b"DISCARD"]], [[b"NOSUCH"], [b"EXEC"]], [[b"RESET"]]])
def test_what_was_watched_for_a_discarded_transaction_does_not_count(end: list[list[bytes]]) -> None:
    world = World()
    leader, here = world.leader(), world.follower()
    client = Client(here, [[b"WATCH", b"k"], [b"MULTI"], *end])
    world.run(100)
    Client(leader, [[b"SET", b"k", b"changed"]])
    world.run(100)
    client.say([b"WATCH", b"k"], *GUARDED)
    world.run(100)
    assert client.replies.endswith(b"*1\r\n+OK\r\n")


def _guarded_after(setup: list[list[bytes]], meanwhile: list[list[bytes]], *, is_leader: bool = True) -> bool:
    """Whether EXEC runs after WATCH k and another client's commands."""
    world = World()
    client = Client(world.member(leads=is_leader), setup)
    world.run(100)
    client.say([b"WATCH", b"k"])
    world.run(50)
    other = Client(world.leader(), [])
    for command in meanwhile:
        other.say(command)
        world.run(20)
    client.say(*GUARDED)
    world.run(100)
    return replies(client)[-1] == ["OK"]


EXISTS = [[b"SET", b"k", b"old"]]
OTHER_FLUSH = [[b"SELECT", b"1"], [b"SET", b"k", b"other"], [b"FLUSHDB"]]
TWO_SWAPS = [[b"SWAPDB", b"1", b"2"], [b"SWAPDB", b"2", b"3"]]


@pytest.mark.parametrize("is_leader", [True, False])
@pytest.mark.parametrize(
    ("setup", "meanwhile", "holds"),
    [
        (EXISTS, OTHER_FLUSH, True),
        (EXISTS, [*EXISTS, *OTHER_FLUSH], False),
        (EXISTS, TWO_SWAPS, True),
        (EXISTS, [[b"FLUSHDB"]], False),
        (EXISTS, [[b"FLUSHALL"]], False),
        ([], [[b"FLUSHDB"], [b"FLUSHALL"]], True),
        ([], [*EXISTS, [b"FLUSHDB"]], False),
        ([], [*OTHER_FLUSH[:2], [b"SWAPDB", b"0", b"1"], *TWO_SWAPS], False),
    ],
)
def test_commands_on_databases_end_only_the_watches_of_keys_that_they_change(setup, meanwhile, holds, is_leader):
    assert _guarded_after(setup, meanwhile, is_leader=is_leader) == holds


@pytest.mark.parametrize("is_written", [True, False])
def test_a_watch_outlasts_the_write_times_that_a_leader_keeps(monkeypatch, is_written):
    monkeypatch.setattr(write_times, "WRITES_MAX", 2)
    others = [[b"SET", b"other%d" % number, b"v"] for number in range(10)]
    assert _guarded_after(EXISTS, EXISTS * is_written + others) != is_written


@pytest.mark.parametrize("is_leader", [True, False])
def test_watched_keys_are_forgotten_with_their_last_connection(is_leader):
    world = World()
    written = world.leader().node.shards.leading(1).written
    stays = Client(world.member(leads=not is_leader), [[b"WATCH", b"k"]])
    world.run(50)
    alone = written.watched_bytes()
    for number in range(3):
        client = Client(world.member(leads=is_leader), [[b"WATCH", b"k", b"shared", b"own%d" % number]])
        world.run(50)
        client.close()
    world.until(lambda: written.watched_bytes() == alone, 3000)
    Client(world.leader(), OTHER_FLUSH)
    world.run(50)
    stays.say(*GUARDED)
    world.run(100)
    assert replies(stays)[-1] == ["OK"]
    stays.close()
    world.until(lambda: written.watched_bytes() == 0, 3000)


def test_a_former_leader_forgets_the_watched_keys():
    world = World()
    written = world.leader().node.shards.leading(1).written
    Client(world.leader(), [[b"WATCH", b"k"]])
    world.run(50)
    world.transfer(world.follower())
    world.until(lambda: written.watched_bytes() == 0, 3000)


def test_another_watch_of_an_expired_key_does_not_hide_its_flush():
    """No key is deleted during the pause, so the second WATCH leaves the expired one in place."""
    world = World()
    leader = world.leader()
    client = Client(leader, requests("SET k old PX 200 / WATCH k"))
    world.run(100)
    leader.server.expiry.is_on = False
    other = Client(leader, requests("CLIENT PAUSE 300 WRITE"))
    for command in ("WATCH k", "FLUSHDB"):
        world.run(200)
        other.say(*requests(command))
    world.run(100)
    client.say(*GUARDED)
    world.run(100)
    assert replies(client)[-1] is None


@pytest.mark.parametrize("first", ["DBSIZE", "SORT l BY w*"])
@pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL"])
def test_another_watch_in_the_transaction_of_a_flush_does_not_hide_it(first, flush):
    """The first command has the pipeline run on all keys, so its script may flush in the transaction of the WATCH."""
    world = World()
    client = Client(world.leader(), requests("SET k old"))
    world.run(100)
    client.say(*requests("WATCH k"))
    world.run(100)
    Client(world.leader(), requests(f"{first} / EVAL redis.call('{flush}') 0 / WATCH k"))
    world.run(100)
    client.say(*GUARDED)
    world.run(100)
    assert replies(client)[-1] is None


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("is_changed", [False, True])
def test_a_watch_keeps_its_timestamp_when_its_request_wakes_a_client(is_changed, size) -> None:
    """With notifications of misses, the request runs outside a batch, and ends again behind the woken client's try."""
    world = World(size=size)
    process = world.leader()
    world.ask(process.id, "CONFIG SET notify-keyspace-events Km")
    world.ask(process.id, "SET key 1")
    Client(process, requests("PSUBSCRIBE *"))
    Client(process, requests("BLPOP queue 0"))
    world.run(1000)
    watcher = Client(process, requests("WATCH key / RPUSH queue a"))
    world.run(200)
    if is_changed:
        world.ask(process.id, "SET key 5")
    watcher.say(*requests("MULTI / INCR key / EXEC"))
    world.run(200)
    assert watcher.replies.endswith(b"*-1\r\n" if is_changed else b"*1\r\n:2\r\n")


@pytest.mark.parametrize("is_leader", [True, False])
@pytest.mark.parametrize("is_pipelined", [True, False])
def test_a_leader_keeps_nothing_of_a_watch_whose_block_has_run(is_pipelined, is_leader):
    world = World()
    written = world.leader().node.shards.leading(1).written
    client = Client(world.member(leads=is_leader), requests("WATCH k other"))
    if not is_pipelined:
        world.run(50)
    client.say(*GUARDED)
    world.run(50)
    assert replies(client)[-1] == ["OK"] and written.watched_bytes() == 0


def test_a_block_leaves_the_watch_of_another_client_exact():
    world = World()
    stays, runs = (Client(world.leader(), [*EXISTS, [b"WATCH", b"k"]][number:]) for number in (0, 1))
    world.run(50)
    runs.say(*requests("MULTI / GET k / EXEC"), *OTHER_FLUSH)
    world.run(50)
    stays.say(*GUARDED)
    world.run(50)
    assert replies(stays)[-1] == ["OK"]


def test_a_watch_counts_from_the_first_run_of_a_pipeline_whose_reply_was_lost():
    world = World()
    leader, here = world.leader(), world.follower()
    client = Client(here, requests("WATCH k / GET k / INCR runs"))
    world.cut((leader.id, here.id), is_noticed=False)
    world.run(50)
    assert world.ask(leader.id, "INCR k", "GET runs") == "1" and not replies(client)
    world.cut((leader.id, here.id), (here.id, leader.id))
    world.heal()
    world.until(lambda: len(replies(client)) == 3)
    client.say(*GUARDED)
    world.until(lambda: len(replies(client)) == 6)
    assert replies(client) == ["OK", None, 1, "OK", "QUEUED", None]
