"""Blocked clients are served at the push, in their order, and waiting costs nothing."""

import re
from typing import Any

import pytest

from makoredis.base import console
from makoredis.data.markers import Marked
from makoredis.server.request.waiting import Waiting
from makoredis.txn.messages import KeyLock
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.transactions.test_shard_series import HERE_AND_ELSEWHERE, last_replies
from tests.sim.cluster.world import replies


@pytest.fixture
def world() -> SpreadWorld:
    return SpreadWorld()


def line_up(world: SpreadWorld, node: int, *requests: str) -> list[Any]:
    clients = []
    for request in requests:
        clients.append(world.send(node, request))
        world.run(10)
    return clients


@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("keys", ["a", "c a"])
def test_who_waits_is_not_overtaken(world: SpreadWorld, node: int, keys: str) -> None:
    clients = line_up(world, node, *[f"BLPOP {keys} 0"] * 5)
    last = world.send(node, "RPUSH a 0 1 2 3 4", f"BLPOP {keys} 0")
    world.run(100)
    assert last_replies(clients) == [["a", str(number)] for number in range(5)] and replies(last) == [5]
    world.ask(2, "RPUSH a 5")
    world.run(50)
    assert replies(last) == [5, ["a", "5"]]


WORKERS = {
    "the same keys": "BLPOP a b 0",
    "the last key": "BLPOP c b a 0",
    "own keys": "BLPOP worker@ a {b}low 0",
    "own destinations": "BLMOVE a taken:worker@ LEFT LEFT 0",
    "counts": "BLMPOP 0 2 c a LEFT COUNT 1",
    "sorted sets": "BZPOPMIN worker@ a 0",
}


def push_to_workers(world, command, count, preparation=lambda number: "PING"):
    """Lines up workers on all nodes, and pushes a job for each but the last. Returns the cross-shard attempts."""
    workers, queues = [], world.node(3).server.router.leader.waiters
    for number in range(count + 1):
        workers.append(world.send(1 + number * 2 % 3, preparation(number), command.replace("@", str(number))))
        world.until(lambda: 3 in queues and len(queues[3].by_origin) == len(workers))
    world.run(100)
    before = sum(world.info(node, "coordinated_attempts") for node in world.members)
    jobs = [f"job{number:03}" for number in range(count)]
    push = ["ZADD", "a", *[word for job in jobs for word in ("0", job)]] if "BZ" in command else ["RPUSH", "a", *jobs]
    assert world.ask(2, push, "EXISTS a") == 0
    world.run(50)
    assert [re.findall(r"job\d+", each.replies.decode()) for each in workers] == [*([job] for job in jobs), []]
    return sum(world.info(node, "coordinated_attempts") for node in world.members) - before


@pytest.mark.parametrize("name", WORKERS)
def test_workers_of_all_nodes_are_served_in_turn_by_a_few_transactions(world, name):
    world.slow[3, 1] = 1000  # the first worker is the last to hear of the push
    assert push_to_workers(world, WORKERS[name], 60) <= 5


@pytest.mark.parametrize("mode", ["CLIENT TRACKING ON", "CLIENT NO-TOUCH ON", "READONLY"])
@pytest.mark.parametrize("name", ["the same keys", "own destinations"])
def test_workers_without_a_home_are_served_in_turn(name, mode):
    world = SpreadWorld()
    push_to_workers(world, WORKERS[name], 12, lambda number: mode if number % 4 else "PING")


def test_jobs_of_successive_pushes_are_served_in_turn(world):
    workers = [line_up(world, node, "BLMOVE a c LEFT LEFT 0")[0] for node in (1, 3, 2, 3)]
    world.slow[3, 1] = 5000
    for number in range(4):
        world.send(3, f"RPUSH a {number}")
        world.run(4)
    world.run(100)
    assert last_replies(workers) == ["0", "1", "2", "3"]


def test_workers_that_two_shards_have_in_opposite_order_do_not_wait_for_each_other(world):
    world.slow[1, 3] = world.slow[3, 1] = 20_000
    workers = [world.send(node, "BLPOP a b 0") for node in (1, 3)]
    world.run(300)
    world.heal()
    world.ask(2, "MULTI", "RPUSH a 1 2", "RPUSH b 3 4", "EXEC")
    world.run(20)
    assert sorted(last_replies(workers)) == [["a", "1"], ["a", "2"]]


@pytest.mark.parametrize("modes", [["PING"], ["PING", "PING", "CLIENT NO-TOUCH ON"]], ids=["guests", "mixed"])
@pytest.mark.parametrize("pushes", [["RPUSH a 1 2 3"], ["MULTI", "RPUSH a 1 2", "RPUSH c 3 4", "EXEC"]], ids=len)
def test_workers_in_a_cycle_of_queues_do_not_wait_for_each_other(world, pushes, modes):
    workers = []
    for number in range(16):
        move = "BLMOVE c a LEFT RIGHT 0" if number % 2 else "BLMOVE a c LEFT RIGHT 0"
        workers.append(world.send(1 + number * number % 3, modes[number % len(modes)], move))
        world.run(10)
    world.send(2, *pushes)
    world.run(world.participant(3).resolve_after_us // 2000)
    assert [len(replies(each)) for each in workers] == [2] * 16


def test_a_worker_that_leaves_while_it_is_behind_gets_no_job(world):
    first, gone, last = [line_up(world, node, "BLPOP c a 0")[0] for node in (1, 3, 3)]
    world.slow[3, 1] = 20_000
    world.send(3, "RPUSH a 0 1")
    world.run(5)
    gone.close()
    world.run(200)
    assert last_replies([first, last]) == [["a", "0"], ["a", "1"]]


@HERE_AND_ELSEWHERE
def test_an_element_costs_a_few_tries(world: SpreadWorld, node: int, monkeypatch: pytest.MonkeyPatch) -> None:
    clients, tries, sound = line_up(world, node, *["BLPOP a 0"] * 60), [], Waiting._try
    monkeypatch.setattr(Waiting, "_try", lambda waiting, waiter: (tries.append(waiter), sound(waiting, waiter)))
    world.ask(2, "RPUSH a first")
    world.run(100)
    assert replies(clients[0]) == [["a", "first"]] and len(tries) <= 5
    world.ask(2, ["RPUSH", "a", *map(str, range(59))])
    world.run(30)
    assert last_replies(clients[1:]) == [["a", str(number)] for number in range(59)]


@HERE_AND_ELSEWHERE
def test_there_is_a_line_for_each_type_and_none_for_destinations(world: SpreadWorld, node: int) -> None:
    clients = line_up(world, node, "BLMOVE c a LEFT LEFT 0", "BZPOPMIN a 0", "BLPOP a 0")
    world.ask(2, "RPUSH a x")
    world.run(50)
    assert last_replies(clients) == [None, None, ["a", "x"]]


@HERE_AND_ELSEWHERE
def test_who_is_served_elsewhere_passes_its_turn_on(world: SpreadWorld, node: int) -> None:
    clients = line_up(world, node, "BLPOP {a}0 a 0", "BLPOP a 0")
    world.ask(2, "MULTI", "RPUSH a x", "RPUSH {a}0 y", "EXEC")
    world.run(50)
    assert last_replies(clients) == [["{a}0", "y"], ["a", "x"]]


@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("is_at_once", [True, False])
def test_a_newcomer_hears_what_is_wrong(world: SpreadWorld, node: int, is_at_once: bool) -> None:
    """Those who were there before the key of another type go on waiting, as in Redis."""
    *earlier, wrong = line_up(world, node, "BLPOP a 0", "BLPOP a 0", "BLPOP a -1")
    assert str(*replies(wrong)) == "ERR timeout is negative"
    if not is_at_once:
        world.ask(node, "SET a 1")
    late = world.send(node, "SET a 1" if is_at_once else "PING", "BLPOP a 0")
    world.run(100)
    assert str(replies(late)[1]).startswith("WRONGTYPE") and not any(map(replies, earlier))


def test_nobody_times_out_beside_an_element_that_it_has_not_looked_for(world: SpreadWorld) -> None:
    line_up(world, 1, "BLPOP c a 0", "BLPOP a 0")
    assert world.participant(2).locks.try_lock("somebody", [KeyLock(0, b"c", True)])
    hasty = world.send(1, "RPUSH a 0 1 2", "BLPOP a 0.01")
    world.run(450)  # the pop begins when the first waiter has had its time
    assert replies(hasty) == [3, ["a", "1"]]


def test_who_is_stuck_at_another_key_does_not_hold_up_the_line(world: SpreadWorld) -> None:
    stuck, other = line_up(world, 1, "BLPOP c a 0", "BLPOP a 0")
    assert world.participant(2).locks.try_lock("somebody", [KeyLock(0, b"c", True)])
    world.ask(2, "RPUSH a x")
    world.run(1200)
    assert last_replies([stuck, other]) == [None, ["a", "x"]]


def entries(world):
    return sum(world.node(shard).node.shards.replicas[shard].core.status().last_index for shard in (1, 2, 3))


@pytest.mark.sample(3)
@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("keys", ["a", "c a"])
@pytest.mark.parametrize("between", [[], ["SET c2 1"], ["PING"]])
def test_a_waiter_is_served_between_the_pushes_of_a_pipeline(world, node, keys, between):
    [waiter] = line_up(world, node, f"BLPOP {keys} 1")
    assert world.ask(2, "LPUSH a first", *between, "LPUSH a second") == 1
    world.run(20)
    assert replies(waiter) == [["a", "first"]]


@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("streams", ["a $", "c a $ $"])
def test_a_reader_gets_an_entry_before_it_is_trimmed(world, node, streams):
    reader = world.send(node, f"XREAD BLOCK 0 STREAMS {streams}")
    world.run(100)
    world.ask(2, "XADD a MAXLEN 1 1-0 f first", "XADD a MAXLEN 1 2-0 f second")
    world.run(20)
    assert replies(reader) == [[["a", [["1-0", ["f", "first"]]]]]]


@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("target", ["{a}done", "c"])
def test_a_move_has_happened_when_its_push_is_acknowledged(world, node, target):
    world.message_us = 3000
    world.send(node, f"BLMOVE a {target} LEFT LEFT 0")
    world.run(200)
    assert world.ask(2, "RPUSH a job") == 1
    assert world.ask(2, f"LRANGE {target} 0 -1") == ["job"]


@pytest.mark.sample(3)
@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("keys", ["a", "c a"])
@pytest.mark.parametrize("after_ms", [0, 1, 50])
def test_unblock_never_misses(world, node, keys, after_ms):
    waiter = world.send(node, f"BLPOP {keys} 0")
    world.run(after_ms)
    assert world.ask(node, f"CLIENT UNBLOCK {waiter.session.id}") == 1
    world.run(50)
    assert replies(waiter) == [None] and world.ask(2, "RPUSH a x", "LLEN a") == 1


@pytest.mark.parametrize("streams", ["a >", "a c > >"])
def test_idle_consumers_write_nothing_and_closed_ones_get_nothing(world, streams):
    world.ask(1, "XGROUP CREATE a g $ MKSTREAM", "XGROUP CREATE c g $ MKSTREAM")
    consumers = [world.send(at % 3 + 1, f"XREADGROUP GROUP g c{at} BLOCK 0 STREAMS {streams}") for at in range(9)]
    world.run(3000)
    before = entries(world)
    world.run(5000)
    assert entries(world) == before
    for consumer in consumers[1:]:
        consumer.say()
    world.run(5)
    for number in range(5):
        world.ask(2, f"XADD a * n {number}")
    assert world.ask(2, "XPENDING a g")[3] == [["c0", "1"]]


@pytest.mark.parametrize("command", ["BLPOP {key} 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS {key} >"])
def test_a_wake_up_runs_the_same_few_commands_however_many_wait(world, command, monkeypatch):
    is_list = command.startswith("BLPOP")
    for key in ["a", *(f"{{a}}{number}" for number in range(50))]:
        if not is_list:
            world.ask(1, f"XGROUP CREATE {key} g $ MKSTREAM")
        for _ in range(50 if key == "a" else 1):
            world.send(1, command.format(key=key))
    world.run(100)
    route, runs = world.node(3).server.routes.by_name[command.split()[0]], []
    monkeypatch.setattr(route, "handler", lambda *words, run=route.handler: runs.append(1) or run(*words))
    world.ask(2, "RPUSH a x" if is_list else "XADD a * f v")
    world.run(1000)
    assert 1 <= len(runs) <= 3


@pytest.mark.parametrize("is_in_the_log", [False, True])
def test_a_waiter_that_a_lost_leader_has_served_gets_one_element(world, is_in_the_log):
    [waiter] = line_up(world, 1, "BLPOP a 0")
    leader = world.node(3)
    if is_in_the_log:
        world.participant(3).chosen = lambda index: None
    else:
        leader.node.shards.replicas[3].propose = lambda: False
    pusher = world.send(2, "RPUSH a x y")
    world.run(20)
    assert not replies(waiter)
    leader.crash()
    world.run(4000)
    assert replies(waiter) == [["a", "x"]] and replies(pusher) == [2]
    assert world.ask(1, "LRANGE a 0 -1") == ["y"]


@pytest.mark.parametrize("keys", ["a", "c a"])
def test_a_waiter_follows_its_leader(world, keys):
    [waiter] = line_up(world, 1, f"BLPOP {keys} 0")
    world.node(3).crash()
    world.run(4000)
    world.ask(2, "RPUSH a x")
    world.run(20)
    assert replies(waiter) == [["a", "x"]]


def test_the_waiters_of_a_lost_node_get_nothing(world):
    line_up(world, 1, "BLPOP a 0")
    world.node(1).crash()
    world.run(200)
    assert world.ask(2, "RPUSH a x", "LLEN a") == 1


@pytest.mark.sample(4)
@HERE_AND_ELSEWHERE
@pytest.mark.parametrize("idle", ["BLPOP {a}idle 0", "WATCH {a}idle", "CLIENT TRACKING ON", "PSUBSCRIBE __key*"])
def test_idle_clients_do_not_turn_batching_off(world, node, idle):
    world.ask(node, "CONFIG SET notify-keyspace-events KEA")
    world.send(node, idle)
    world.run(300)
    executed = world.count_transactions(3)
    clients = [world.send(node, f"INCR {{a}}{number}") for number in range(8)]
    world.run(50)
    assert last_replies(clients) == [1] * 8 and executed() == 1


@pytest.mark.parametrize(
    ("creation", "wait"),
    [("RPUSH a x", "BLPOP a 0"), ("RPUSH a x", "BLPOP a c 0"), ("XADD a 1 f v", "XREAD BLOCK 0 STREAMS a 5")],
)
def test_a_damaged_value_fails_its_waiter_and_ends_no_node(world, monkeypatch, creation, wait):
    monkeypatch.setattr(console, "log", lambda *_: None)  # the simulation fails on a logged error
    world.ask(1, "SELECT 1", creation)
    world.participant(3).space.databases[1].put_cold(b"a", Marked("planted"))
    (client,) = line_up(world, 1, wait)
    world.run(300)
    world.send(2, "SWAPDB 0 1")
    world.run(1000)
    assert b"is damaged" in client.replies and len(world.up()) == 3


@pytest.mark.parametrize(
    ("wait", "push"), [("XREAD BLOCK 0 STREAMS b c $ $", "XADD b * a job"), ("BLMOVE b a LEFT LEFT 0", "RPUSH b job")]
)
def test_a_try_over_several_shards_that_writes_nothing_releases_the_pusher(world, wait, push):
    world.ask(3, "SET a string")
    waiter = world.send(3, "EXISTS b")
    world.run(50)
    waiter.say(wait.encode().split())
    world.run(50)
    pusher = world.send(1, push)
    world.until(lambda: replies(pusher) and len(replies(waiter)) == 2)
    assert pusher.waited_ms() < 50
