"""Transactions in the agreed order, as clients see them: blocked ones, listeners, caches, and after faults."""

import pytest

from makoredis.server.crossshard.fetching import Fetching
from makoredis.txn.messages import Commit, Committed
from makoredis.txn.shard.locks import LockTable
from tests.sim.cluster.clients.test_waiters import line_up
from tests.sim.cluster.recovering import recover
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.transactions.test_edges_two_phase import lose
from tests.sim.cluster.world import MS, Client, World, replies, requests
from tests.sim.marks import reaches

NODES = pytest.mark.parametrize("node", [1, 2, 3])
DELETE = "return redis.call('del', 'a')"


@pytest.fixture
def world() -> SpreadWorld:
    return SpreadWorld()


def forbid(monkeypatch, kind, name):
    monkeypatch.setattr(kind, name, lambda *arguments, **options: pytest.fail(f"{kind.__name__}.{name} was called"))


def test_independent_transactions_take_no_locks_and_are_never_refused(world, monkeypatch):
    forbid(monkeypatch, LockTable, "_claim")
    clients = [
        world.send(node, *["MULTI", "INCR a", "DECR b", "INCR c", "EXEC", "MGET a b"] * 5) for node in (1, 2, 3) * 5
    ]
    world.run(300)
    assert sorted(reply[0] for client in clients for reply in replies(client)[4::6]) == list(range(1, 76))
    for node in (1, 2, 3):
        assert world.info(node, "coordinated_attempts") == world.info(node, "coordinated_transactions")


@NODES
def test_notifications_keep_their_order_without_a_fetch(world, node, monkeypatch):
    for each in (1, 2, 3):
        world.ask(each, "CONFIG SET notify-keyspace-events EA")
    listener = world.send(2, "PSUBSCRIBE *")
    world.run(100)
    forbid(monkeypatch, Fetching, "survey")
    world.ask(node, "HSET a f 1", "SET c 1", "PUBLISH news x", "EXPIRE a 99", "MSET b 1 {a}1 1 {b}1 1", "DEL c b a")
    world.run(100)
    heard = [f"{message[2].rpartition(':')[2]} {message[3]}" for message in replies(listener)[1:]]
    assert heard == [
        "hset a",
        "set c",
        "news x",
        "expire a",
        "set b",
        "set {a}1",
        "set {b}1",
        "del c",
        "del b",
        "del a",
    ]


@pytest.mark.sample(6)
@pytest.mark.parametrize("worker_node", [1, 2])
@pytest.mark.parametrize(
    "pipeline",
    [
        ["RPUSH a x", ["EVAL", DELETE, "0"]],
        ["RPUSH a x", ["EVAL", DELETE, "1", "c"]],
        ["RPUSH a x", "FLUSHALL"],
        ["RPUSH a x", "RPUSH b y"],
        ["MULTI", "RPUSH a x", "SET c 1", "EXEC", "DEL a"],
        [["EVAL", "redis.call('set', KEYS[2], 1) return redis.call('rpush', KEYS[1], 'x')", "2", "a", "c"], "DEL a"],
    ],
    ids=["undeclared", "fetched", "flush", "its other key", "block", "script"],
)
def test_no_later_command_overtakes_a_client_that_was_woken(world, worker_node, pipeline):
    [worker] = line_up(world, worker_node, "BLPOP b a 0")
    world.slow[3, worker_node] = 20 * MS  # the wake-up is late
    world.ask(3, *pipeline)
    world.run(200)
    assert replies(worker) == [["a", "x"]]


@NODES
@pytest.mark.parametrize(
    ("pop", "push", "first", "second"),
    [("BLPOP", "RPUSH b 1 2", ["1"], ["2"]), ("BZPOPMIN", "ZADD b 1 x 2 y", ["x", "1"], ["y", "2"])],
)
def test_a_client_of_one_shard_is_served_behind_an_earlier_one_of_two(world, node, pop, push, first, second):
    earlier, later = line_up(world, node, f"{pop} a b 0", f"{pop} b 0")
    world.ask(2, push)
    world.run(100)
    assert (replies(earlier), replies(later)) == ([["b", *first]], [["b", *second]])


INVALIDATION = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n"
WRITES = [
    "SET a 1",
    "MSET a 1 c 1",
    "MULTI / INCR a / INCR c / EXEC",
    "RENAME c a",
    "EVAL return(redis.call('incr','a')) 0",
]


def caching_client(world, node, mode=""):
    world.ask(node, "MSET a 0 c 0")
    world.run(100)
    client = Client(world.node(node), requests(f"HELLO 3 / CLIENT TRACKING ON {mode} / GET a"))
    world.run(100)
    client.replies = b""
    return client


@pytest.mark.sample(5)
@pytest.mark.parametrize("node", [1, 3])
@pytest.mark.parametrize("mode", ["", "BCAST PREFIX a"])
@pytest.mark.parametrize("write", WRITES)
def test_the_invalidation_of_an_own_write_comes_with_its_reply(world, node, mode, write):
    client = caching_client(world, node, mode)
    client.say(*requests(write))
    world.until(lambda: client.replies, 50)
    assert client.replies.endswith(INVALIDATION) and client.replies != INVALIDATION


def test_so_it_does_on_a_follower_of_one_shard():
    world = World()
    client = caching_client(world, world.follower().id)
    client.say(*requests("SET a 1"))
    world.until(lambda: client.replies, 100)
    assert client.replies == b"+OK\r\n" + INVALIDATION


def test_a_write_that_changes_nothing_invalidates_nothing(world):
    client = caching_client(world, 1)
    client.say(*requests("SETNX a 1"))
    world.run(100)
    assert client.replies == b":0\r\n"


def test_a_shard_that_is_down_does_not_keep_that_reply(world):
    client = caching_client(world, 1)
    world.node(2).pause()
    client.say(*requests("SET a 1"))
    world.until(lambda: client.replies, 450)
    assert client.replies == b"+OK\r\n" + INVALIDATION


@reaches("order: a successor has the results of a transaction")
def test_results_survive_their_leader(world, monkeypatch):
    coordinator = world.node(1).node.shards.coordinator
    step, lost_epoch = coordinator.step, world.participant(3).epoch

    def lose_results(message):
        if not (type(message) is Committed and message.shard == 3 and coordinator.knowledge.epoch_of(3) == lost_epoch):
            step(message)

    monkeypatch.setattr(coordinator, "step", lose_results)
    client = world.send(1, "MULTI", "INCRBY a 7", "INCR c", "EXEC")
    world.run(30)
    assert not replies(client)
    world.node(3).crash()
    world.until(lambda: replies(client))
    assert replies(client)[-1] == [7, 1] and world.ask(2, "MGET a c") == ["7", "1"]


@pytest.mark.parametrize("guard", [[], ["WATCH {b}1"]], ids=["independent", "locking"])
def test_a_transaction_that_a_recovery_leaves_partial_is_not_retried(world, monkeypatch, guard):
    survivor = world.node(1)
    coordinator = survivor.node.shards.coordinator
    step, coordinator.timeouts.give_up_after_us = coordinator.step, 20_000 * MS
    monkeypatch.setattr(coordinator, "step", lambda message: type(message) is Committed or step(message))
    survivor.group(3).is_silent = True
    client = world.send(1, *guard, "MULTI", "INCR a", "INCR b", "EXEC")
    world.run(100)
    for node in (2, 3):
        world.kill(world.node(node))
    world.run(100)
    survivor.group(3).is_silent = False
    [partial] = recover(world, [2, 3])["partial_transactions"]
    monkeypatch.undo()
    world.run(500)
    assert (partial["keys"], world.ask(1, "MGET a b")) == (["b"], [None, "1"])
    assert str(replies(client)[-1]).startswith("UNKNOWN")


@pytest.mark.parametrize("guard", [[], ["WATCH {a}1"]], ids=["a place", "a vote"])
def test_a_read_in_one_round_does_not_pass_a_writer(world, guard):
    """Snapshots will show that writer before later writes, whose replies the reader may have seen."""
    world.run(200)
    lost = lose(world.participant(3), Commit, 1)
    world.send(1, *guard, "MULTI", "SET a 1", "SET b 1", "EXEC")
    world.until(lambda: lost)
    assert world.ask(2, "SET {a}2 1") == "OK"
    reader = world.send(2, "MGET a c")
    world.until(lambda: replies(reader))
    assert replies(reader) == [["1", None]]


LONG = 2 << 20


@pytest.mark.parametrize(
    "sent", [["GET a", "INCR b"], ["INCR {a}1", "GET a", "INCR b"], ["MULTI", "INCR b", "GET a", "EXEC"]]
)
def test_the_log_does_not_grow_with_what_is_read(world, sent):
    world.ask(1, "SETRANGE a 20000 x")
    sizes, core = [], world.node(3).group(3).core
    propose = core.propose
    core.propose = lambda payload: sizes.append(len(payload)) or propose(payload)
    client = world.send(1, *sent)
    world.run(1000)
    assert len(client.replies) > 20_000 and client.waited_ms() < 20 and 0 < sum(sizes) < 400


def cut_off_with_long_results(world, monkeypatch, size=LONG):
    """Node 1 commits a write with a long read of shard 3, and neither gets its results nor asks for them."""
    world.ask(1, f"SETRANGE a {size - 1} x")
    coordinator = world.node(1).node.shards.coordinator
    step, coordinator.timeouts.give_up_after_us = coordinator.step, 20_000 * MS
    monkeypatch.setattr(coordinator, "step", lambda message: type(message) is Committed or step(message))
    client = world.send(1, "MULTI", "INCR c", "GET a", "EXEC")
    world.until(lambda: world.participant(3).results)
    monkeypatch.setattr(coordinator, "_send_commits", lambda transaction: None)
    return client


@pytest.mark.sample(6)
@pytest.mark.parametrize("logged_ms", [None, 0, 2, 5, 20, 6000])
@pytest.mark.parametrize("fault", ["none", "crash", "transfer"])
@pytest.mark.parametrize("size", [20_000, LONG])
def test_long_results_reach_a_coordinator_that_was_cut_off(world, monkeypatch, fault, logged_ms, size):
    """If the leader fails before they are in the log, the transaction is void and runs again."""
    client = cut_off_with_long_results(world, monkeypatch, size)
    if logged_ms is not None:
        world.until(lambda: not world.participant(3).results)
    world.run(20 if logged_ms is None else logged_ms)
    if fault == "crash":
        world.node(3).crash()
    elif fault == "transfer":
        world.transfer(world.node(2), 3)
    assert world.ask(2, "MSET {a}1 1 {c}1 1") == "OK", "the watermark goes on"
    monkeypatch.undo()
    world.until(lambda: len(replies(client)) == 4)
    assert replies(client)[-1] == [1, "\0" * (size - 1) + "x"]
    assert world.ask(2, "GET c") == "1"


@reaches("order: long results are logged for a silent coordinator")
def test_logged_results_are_not_sent_again_while_they_are_on_a_slow_link(world, monkeypatch):
    client = cut_off_with_long_results(world, monkeypatch)
    world.run(2000)
    monkeypatch.undo()
    coordinator, heard = world.node(1).node.shards.coordinator, []
    step = coordinator.step
    monkeypatch.setattr(coordinator, "step", lambda message: heard.append(message) or step(message))
    world.slow[3, 1] = 200 * MS
    world.run(2000)
    assert len(replies(client)[-1][1]) == LONG
    assert sum(type(message) is Committed and message.shard == 3 for message in heard) == 1


@reaches("order: a decided transaction cannot run")
def test_a_part_that_cannot_run_voids_the_others(world, monkeypatch):
    participant = world.participant(3)
    program, epoch = participant.program, participant.epoch
    world.node(1).node.shards.coordinator.timeouts.give_up_after_us = 20_000 * MS
    monkeypatch.setattr(
        participant, "program", lambda *arguments: b"" if participant.epoch == epoch else program(*arguments)
    )
    client = world.send(1, "MULTI", "INCR a", "INCR c", "EXEC")
    world.until(lambda: len(replies(client)) == 4)
    assert replies(client)[-1] == [1, 1] and world.ask(2, "MGET a c") == ["1", "1"]


def test_a_standalone_node_runs_a_write_once_although_its_shard_ends_the_epoch():
    world = World(1, size=1, shards=2)
    process = world.node(1)
    assert world.ask(1, "MSET a 0 b 0") == "OK"
    world.run(1000)
    process.disk_us = (500 * MS, 500 * MS)
    clients = [world.send(1, f"INCR {key}") for key in "ab"]
    world.run(5)
    for number in (1, 2):
        process.group(number).participant.two_phase.is_in_doubt = lambda: True
    world.until(lambda: all(map(replies, clients)))
    assert [process.group(number).elections_won for number in (1, 2)] == [2, 2]
    assert [replies(each) for each in clients] == [[1], [1]] and world.ask(1, "MGET a b") == ["1", "1"]


@reaches("order: another participant reports a decision to run")
def test_a_shard_that_misses_the_decision_learns_it_from_another(world):
    lost = lose(world.participant(3), Commit, 1)
    world.send(1, "MSET a 1 c 1")
    world.until(lambda: lost)
    world.run(5)
    world.node(1).crash()
    assert world.ask(2, "MGET a c") == ["1", "1"]


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("sent", "other"),
    [
        (["MGET a c"], "MGET {a}1 {c}1"),
        ([["EVAL", "return redis.call('mget', 'a', 'c')", "2", "a", "c"]], "MGET {a}1 {c}1"),
        (["MULTI", "INCR b", "GET a", "GET c", "EXEC"], "INCR {a}2"),
    ],
)
def test_long_values_on_a_slow_link_arrive_and_keep_nobody_waiting(world, sent, other):
    """Each takes over two seconds. One that also writes holds the watermarks, so only other keys' writes go on."""
    size = 3 << 20
    world.ask(1, f"SETRANGE a {size - 1} x", f"SETRANGE c {size - 1} x")
    world.run(100)  # the script borrows its values from the replicas of node 1
    world.message_us, world.window_bytes = 9000, 12_000
    terms = [world.participant(shard).epoch for shard in (1, 2, 3)]
    reader = world.send(1, *sent)
    while len(reader.replies) < 2 * size:
        bystander = world.send(2, "INCR {a}1", other)
        world.until(lambda: len(replies(bystander)) == 2, 1000)  # noqa: B023
        world.run(200)
        assert world.clock.now < 20_000 * MS
    assert [len(value) for value in replies(reader)[-1][-2:]] == [size, size]
    assert [world.participant(shard).epoch for shard in (1, 2, 3)] == terms
