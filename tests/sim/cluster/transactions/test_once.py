"""MAKO ONCE, MAKO ATOMIC and the conditions of EXEC: the same replies wherever a block runs and however it arrives."""

import hiredis
import pytest

from makoredis.commands.guards import REPLY_BYTES_MAX
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import Client, World, replies

TRANSFER = ("MAKO ONCE pay 600", "MAKO ATOMIC", "DECRBY a 30", "INCRBY b 30")
ABORTED = "EXECABORT Transaction discarded because of: "


class Place:
    """A deployment, and how blocks are sent to it."""

    def __init__(self, world: World, node: int, *, is_whole: bool) -> None:
        self.world, self.node, self.is_whole = world, node, is_whole

    def ask(self, *lines):
        return _plain(self.world.ask(self.node, *lines))

    def block(self, *lines, end="EXEC", before=(), node=None):
        """EXEC's reply; an error as text."""
        client = Client(self.world.node(node or self.node))
        lines = [*before, "MULTI", *lines, end]
        words = [[word.encode() for word in (line.split() if isinstance(line, str) else line)] for line in lines]
        count = 0
        for piece in [words] if self.is_whole else [[each] for each in words]:
            client.say(*piece)
            count += len(piece)
            self.world.until(lambda count=count: len(replies(client)) == count)
        return _plain(replies(client)[-1])


def _plain(reply):
    if isinstance(reply, list):
        return [_plain(each) for each in reply]
    return str(reply) if isinstance(reply, hiredis.ReplyError) else reply


@pytest.fixture(params=["alone", "follower", "follower, queued", "shards", "shards, queued"])
def place(request):
    name = request.param
    world = SpreadWorld() if name.startswith("shards") else World(size=1 if name == "alone" else 3)
    node = world.follower().id if name.startswith("follower") else 1
    return Place(world, node, is_whole="queued" not in name)


def test_a_repeat_through_any_node_runs_nothing(place) -> None:
    place.ask("MSET a 100 b 20")
    assert place.block(*TRANSFER) == [1, "OK", 70, 50]
    for node in place.world.members:
        assert place.block(*TRANSFER, node=node) == [0, "OK", 70, 50]
    assert place.block("mako once pay 5", "mako atomic", "decrby a 30", "incrby b 30") == [0, "OK", 70, 50]
    assert place.block(*TRANSFER, before=["HELLO 3"]) == [0, "OK", 70, 50]
    assert place.block(*TRANSFER[:3]) == ABORTED + "the key of MAKO ONCE was already used for other commands"
    assert place.ask("MGET a b") == ["70", "50"]
    assert 590 < place.ask("TTL pay") <= 600

    assert place.block("INCR n", "MAKO ONCE short 1", "LPUSH n x")[:2] == [1, 1]
    count, once, error = place.block("INCR n", "MAKO ONCE short 1", "LPUSH n x")
    assert (count, once, error[:9]) == (1, 0, "WRONGTYPE"), "without ATOMIC an error is a reply like any other"
    place.world.run(1100)
    assert place.block("INCR n", "MAKO ONCE short 1") == [2, 1]

    assert place.block("MAKO ONCE null 9", "GET nothing", before=["HELLO 3"]) == [1, None]
    stored = place.world.send(place.node, "MULTI", "MAKO ONCE null 9", "GET nothing", "EXEC")
    place.world.run(200)
    assert stored.replies.endswith(b"*2\r\n:0\r\n$-1\r\n")


def test_copies_at_the_same_moment_run_once(place) -> None:
    world = place.world
    clients = [world.send(node, "MULTI", *TRANSFER, "EXEC") for node in world.members * 3]
    world.until(lambda: all(len(replies(each)) == 6 for each in clients))
    found = sorted(replies(each)[-1] for each in clients)
    assert found == [[0, "OK", -30, 30]] * (len(clients) - 1) + [[1, "OK", -30, 30]]


def test_scripts_are_covered(place) -> None:
    script = "redis.call('INCR', 'c') return redis.call('INCR', KEYS[1])"
    assert place.block("MAKO ONCE k 60", ["EVAL", script, "1", "a"]) == [1, 1]
    sha = place.ask(["SCRIPT", "LOAD", script])
    place.ask("SCRIPT FLUSH")
    assert place.block("MAKO ONCE k 60", f"EVALSHA {sha} 1 a") == [0, 1]
    failing = ["EVAL", "redis.call('INCR', 'b') redis.call('INCR', 'c') error('no')", "0"]
    assert place.block("MAKO ATOMIC", "INCR a", failing).startswith(ABORTED + "command 3 (eval) failed: ERR user_sc")
    assert place.ask("MGET a b c") == ["1", None, "1"]
    assert "not allowed from script" in place.ask(["EVAL", "return redis.call('MAKO', 'ATOMIC')", "0"])


@pytest.mark.sample(5)
@pytest.mark.parametrize("events", ["", "KEA"])
def test_a_failed_atomic_block_leaves_nothing(place, events) -> None:
    world = place.world
    place.ask(["CONFIG", "SET", "notify-keyspace-events", events], "MSET a 1 b text c 3")
    listener, waiter = world.send(1, "PSUBSCRIBE *"), world.send(1, "BLPOP queue 0")
    world.run(300)
    heard = listener.replies
    block = ("MAKO ONCE k 60", "INCR a", "DEL c", "PUBLISH ch x", "RPUSH queue x", "INCR b", "MAKO ATOMIC", "SET d 1")
    assert place.block(*block) == ABORTED + "command 6 (incr) failed: ERR value is not an integer or out of range"
    assert place.block("MAKO ATOMIC", "FLUSHALL", "SET b x", "INCR b").startswith(ABORTED + "command 4 (incr)")
    world.run(500)
    assert (listener.replies, waiter.replies) == (heard, b"")
    assert place.ask("MGET a b c d k") == ["1", "text", "3", None, None]
    place.ask("SET b 1")
    assert place.block(*block)[:3] == [1, 2, 1]
    world.until(lambda: waiter.replies and b"$2\r\nch\r\n" in listener.replies)


def test_other_blocks_of_a_pipeline_are_not_affected(place) -> None:
    plain, atomic = ["MULTI", "INCR a", "INCR b", "EXEC"], ["MULTI", "MAKO ATOMIC", "INCR a", "INCR b", "EXEC"]
    client = place.world.send(place.node, "SET b text", *plain, *atomic, *plain, "GET a")
    place.world.until(lambda: len(replies(client)) == 15)
    found = _plain(replies(client))
    assert (found[4][0], found[9][:9], found[13][0], found[14]) == (1, "EXECABORT", 2, "2")


def test_conditions(place) -> None:
    place.ask("MSET a 1 b 2", "RPUSH list x")
    holding = ["IFEQ a 1", "ifne a 2", "IFNE c 1", "NX c", "XX list", "IFEQ a 1 IFEQ b 2 NX c XX a"]
    for count, condition in enumerate(holding, 1):
        assert place.block("INCR n", end=f"EXEC {condition}") == [count]
    for condition in ["IFEQ a 2", "IFNE a 1", "IFEQ c 1", "NX list", "XX c", "IFEQ a 1 IFEQ b 1", "XX c IFEQ list x"]:
        assert place.block("INCR n", end=f"EXEC {condition}") is None
    assert place.block("INCR n", end="EXEC IFNE list x").startswith(ABORTED + "WRONGTYPE")
    for condition in ["IFEQ a", "NX", "XX c other"]:
        assert place.block("INCR n", end=f"EXEC {condition}") == ABORTED + "invalid check condition syntax"
    assert place.ask("GET n") == str(len(holding))
    assert (place.block(end="EXEC XX a"), place.block(end="EXEC NX a")) == ([], None)
    assert place.block("SELECT 1", "GET a", "CLIENT SETNAME x", end="EXEC IFEQ a 1 XX b") == ["OK", None, "OK"]
    library = ["FUNCTION", "LOAD", "#!lua name=one\nredis.register_function('f', function() return 1 end)"]
    assert place.block(library, "CONFIG SET timeout 77", end="EXEC NX a") is None
    assert (place.ask("FUNCTION LIST"), place.ask("CONFIG GET timeout")) == ([], ["timeout", "0"])
    assert place.block(library, end="EXEC XX a") == ["one"]

    swap = ("MAKO ONCE k 60", "SET a 2")
    assert place.block(*swap, end="EXEC IFEQ a 0") is None
    assert place.block(*swap, end="EXEC IFEQ a 1") == [1, "OK"]
    assert place.block(*swap, end="EXEC IFEQ a 1") == [0, "OK"], "the record goes before the conditions"
    assert place.block("INCR n", end="EXEC XX a", before=["WATCH b", "SET b 3"]) is None


def test_what_is_refused(place) -> None:
    assert place.ask("MAKO ONCE k 1") == "ERR MAKO ONCE without MULTI"
    assert place.ask("MAKO ATOMIC") == "ERR MAKO ATOMIC without MULTI"
    assert place.ask("EXEC NX a") == "ERR EXEC without MULTI"
    place.ask(["SET", "large", "x" * REPLY_BYTES_MAX])
    refused = {
        ("MAKO ONCE k 0",): "invalid expire time in 'mako|once' command",
        ("MAKO ONCE k soon",): "value is not an integer",
        ("MAKO ONCE k 9", "MAKO ONCE l 9"): "MAKO ONCE may be given only once",
        ("MAKO ONCE large 9",): "WRONGTYPE the key of MAKO ONCE",
        ("MAKO ONCE k 9", "SET k 1"): "another command of the transaction writes the key",
        ("MAKO ONCE k 9", "GET large"): "the replies have 65554 bytes",
        ("MAKO ONCE k 9", "PING"): "'ping' is not allowed",
        ("MAKO ONCE k 9", "SELECT 1"): "'select' is not allowed",
        ("MAKO ATOMIC", "CONFIG SET timeout 5"): "'config|set' is not allowed",
        ("MAKO ATOMIC", "FUNCTION FLUSH"): "'function|flush' is not allowed",
    }
    for block, error in refused.items():
        assert place.block("INCR a", *block).startswith(ABORTED + error)
    assert place.ask("EXISTS a k l") == 0


def test_permissions(place) -> None:
    place.ask("ACL SETUSER u on nopass +@all ~own* %R~read* %W~write*")
    login = ["AUTH u x"]
    for key in ("other", "read", "write"):
        assert place.block(f"MAKO ONCE {key} 9", "INCR own", before=login).startswith("EXECABORT")
    for key in ("other", "write"):
        assert place.block("INCR own", end=f"EXEC NX {key}", before=login).startswith(ABORTED + "NOPERM")
    assert place.block("MAKO ONCE own:1 9", "INCR own", end="EXEC NX read", before=login) == [1, 1]


def test_one_hash_tag_stays_in_one_shard() -> None:
    place = Place(SpreadWorld(), 1, is_whole=True)
    scheduler = place.world.node(1).server.router.scheduler
    scheduler.add = None  # calling it would fail
    block = ("MAKO ONCE {u}pay 60", "MAKO ATOMIC", "INCR {u}a", "INCR {u}b")
    assert [place.block(*block), place.block(*block, end="EXEC NX {u}a")] == [[1, "OK", 1, 1], [0, "OK", 1, 1]]
