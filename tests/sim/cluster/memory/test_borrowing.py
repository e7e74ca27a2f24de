"""Large values take part in transactions over shards without being sent, and the replicas that lend them stay right."""

import pytest

from makoredis.data.effects import ListPush
from makoredis.data.encoding import encode_value
from makoredis.server.execute.operations import Difference, Fetched, Surveyed
from makoredis.txn.entries import ClosedEpochs, TransactionRecord
from makoredis.txn.shard.pending import PendingTransaction
from tests.sim.cluster.spread import SpreadWorld

NUMBERS = [str(number) for number in range(300)]
PAIRS = [word for number in NUMBERS for word in (number, number)]
FETCHING = "EVAL return(0) 0"
"""A block with a script runs at its coordinator."""
FILL_STREAM = ["EVAL", "for i = 1, 300 do redis.call('XADD', KEYS[1], i, 'f', i) end", "1", "a"]


@pytest.fixture
def world() -> SpreadWorld:
    return SpreadWorld()


def settled(world: SpreadWorld, *request: str) -> None:
    """Has something done, and shown by all replicas."""
    world.ask(1, list(request))
    world.run(2500)


def stored(world: SpreadWorld) -> set[bytes]:
    """What the nodes have as `a`, when all have caught up."""
    world.run(2500)
    spaces = [world.node(node).node.shards.snapshot.local[3].space for node in (1, 2, 3)]
    return {encode_value(space.databases[0].get(b"a")) for space in spaces}


@pytest.mark.sample(7)
@pytest.mark.parametrize("node", [1, 3], ids=["follower", "leader"])
@pytest.mark.parametrize(
    ("fill", "change", "look", "seen"),
    [
        (["RPUSH", "a", *NUMBERS], "LPOP a", "LINDEX a 0", "2"),
        (["HSET", "a", *PAIRS], "HINCRBY a 7 1", "HGET a 7", "9"),
        (["SADD", "a", *NUMBERS], "SPOP a", "SCARD a", 298),
        (["ZADD", "a", *PAIRS], "ZPOPMIN a", "ZRANK a 7", 5),
        (["SETRANGE", "a", "99999", "x"], "APPEND a y", "GETRANGE a -3 -1", "xyy"),
        (FILL_STREAM, "XADD a * f v", "XLEN a", 302),
        (["JSON.SET", "a", "$", str([0] * 10_000)], "JSON.ARRAPPEND a $ 1", "JSON.ARRLEN a", 10_002),
    ],
    ids=["list", "hash", "set", "sorted set", "string", "stream", "document"],
)
def test_a_transaction_sees_what_its_replica_does_not_show_yet(
    world: SpreadWorld, node: int, fill: list[str], change: str, look: str, seen: object
) -> None:
    settled(world, *fill)
    world.ask(2, change)
    assert world.ask(node, "MULTI", FETCHING, change, "INCR c", look, "EXEC")[-1] == seen
    assert (world.info(node, "large_values_borrowed"), world.info(node, "large_values_copied")) == (1, 0)
    assert world.ask(2, look) == seen
    assert len(stored(world)) == 1


def test_a_value_that_was_just_replaced_is_sent(world: SpreadWorld) -> None:
    settled(world, "RPUSH", "a", *NUMBERS)
    world.ask(3, "SORT a DESC STORE a")
    assert world.ask(1, "LMOVE a c LEFT LEFT") == "299"
    assert world.info(1, "large_values_copied") == 1


@pytest.mark.sample(2)
@pytest.mark.parametrize("db", [0, 1])
@pytest.mark.parametrize(("add", "count"), [("RPUSH", "LLEN"), ("SADD", "SCARD")])
def test_a_value_that_its_replica_does_not_have_yet_is_seen(world: SpreadWorld, db: int, add: str, count: str) -> None:
    settled(world, "MSET", "{a}other", "1", "b", "1", "c", "1")
    world.ask(2, f"SELECT {db}", [add, "a", *NUMBERS])
    assert world.ask(1, f"SELECT {db}", "MULTI", FETCHING, f"{add} a x", "INCR c", f"{count} a", "EXEC")[-1] == 301
    assert world.info(1, "large_values_borrowed") == 1


def test_a_deadline_is_among_the_changes(world: SpreadWorld) -> None:
    settled(world, "RPUSH", "a", *NUMBERS)
    world.ask(3, "PEXPIREAT a 4000000000000")
    assert world.ask(1, "MULTI", FETCHING, "PEXPIRETIME a", "GET c", "EXEC") == [0, 4_000_000_000_000, None]
    assert world.info(1, "large_values_borrowed") == 1


@pytest.mark.sample(3)
@pytest.mark.parametrize("keys", [["a", "c"], ["b", "c"], []], ids=["borrowed", "guessed", "guessed alone"])
@pytest.mark.parametrize("more", ["'GET', 'unnamed'", "'DBSIZE'"])
def test_a_void_run_leaves_no_trace(world: SpreadWorld, keys: list[str], more: str) -> None:
    settled(world, "RPUSH", "a", *NUMBERS)
    script = f"local first = redis.call('LPOP', 'a') redis.call({more}) return first"
    assert world.ask(1, ["EVAL", script, str(len(keys)), *keys]) == "0"
    assert len(stored(world)) == 1


def test_what_a_replica_cannot_lend(world: SpreadWorld) -> None:
    """It is further behind than the leader has thought; or it is that of a leader who has been deposed."""
    settled(world, "RPUSH", "a", *NUMBERS)
    epoch, written_ts = world.participant(3).epoch, world.participant(3).written.of(0, b"a")

    def lends(node: int, epoch: int, base_ts: int) -> bool:
        fetched = {3: Surveyed([Fetched(0, b"a", b"", 0, Difference(epoch, base_ts, []))])}
        return world.node(node).server.scheduler.fetching.borrowing.values(fetched, [(0, b"a")]) is not None

    assert lends(1, epoch, written_ts) and not lends(1, epoch, written_ts + 60_000_000)
    assert lends(3, epoch, written_ts) and not lends(3, epoch + 1, written_ts)


def test_then_the_value_is_sent(world: SpreadWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    settled(world, "RPUSH", "a", *NUMBERS)
    settled(world, "SET", "b", "later")
    monkeypatch.setattr(world.node(1).server.scheduler.fetching.borrowing, "known_ts", lambda shard: 1)
    assert world.ask(1, "LMOVE a c LEFT LEFT") == "0"
    assert world.ask(1, "MULTI", FETCHING, "EXISTS a c", "EXEC") == [0, 2]
    assert (world.info(1, "large_values_borrowed"), world.info(1, "large_values_copied")) == (0, 2)


def test_what_is_void_is_no_change(world: SpreadWorld) -> None:
    settled(world, "RPUSH", "a", *NUMBERS)
    leader, push = world.participant(3), ListPush(0, b"a", False, [b"lost"])
    known_ts, ts = leader.pending.kept_ts, leader.clock.tick(leader.wall_us)
    leader.append(PendingTransaction(TransactionRecord(ts, [push]), {(2, 99): ts}))
    assert leader.changes_since(0, b"a", known_ts) == (known_ts, [(ts, push)])
    leader.knowledge.learn([ClosedEpochs(2, 99, 99, 0)])
    leader.settle()
    assert leader.changes_since(0, b"a", known_ts) == (known_ts, [])


@pytest.mark.parametrize(
    ("change", "seen"),
    [("SET a new", ["new", None]), ("DEL a", [None, None]), ("RENAME a {a}other", [None, "old"])],
)
def test_a_script_that_locks_all_shards_sees_what_its_replica_lacks(world, monkeypatch, change, seen):
    monkeypatch.setattr("makoredis.server.crossshard.fetching.RUNS_MAX", 0)
    settled(world, "SET", "a", "old")
    world.ask(3, change)
    assert world.ask(1, ["EVAL", "return redis.call('MGET', 'a', '{a}other')", "2", "b", "c"]) == seen
