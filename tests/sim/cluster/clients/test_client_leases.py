"""No element goes to a client that is gone, and no subscriber of a hung node is counted."""

import pytest

from makoredis.server.state.peer_leases import PeerLeases
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World, replies

PUSH = ["RPUSH q 0 1 2 3 4"]
QUEUES = {
    "BLPOP q 0": (PUSH, "LLEN q", 5),
    "BLMOVE q taken LEFT LEFT 0": (PUSH, "LLEN q", 5),
    "BZPOPMIN q 0": (["ZADD q 1 a 2 b"], "ZCARD q", 2),
    "XREADGROUP GROUP g c BLOCK 0 STREAMS s >": (["XADD s * f v"], "XPENDING s g - + 9", []),
}


def push_behind_a_hang(command, hung_ms):
    """Returns whether the jobs are still there, and how long their push took."""
    world, (push, look, expected) = World(), QUEUES[command]
    leader, hung = world.leader().id, world.follower()
    world.ask(leader, "XGROUP CREATE s g $ MKSTREAM")
    workers = [world.send(hung.id, command) for _ in range(5)]
    world.run(100)
    hung.pause()
    world.run(hung_ms)
    pusher = world.send(leader, *push)
    world.until(lambda: pusher.replies)
    for worker in workers:
        worker.say()
    hung.resume()
    world.run(300)
    return world.ask(leader, look) == expected, pusher.waited_ms()


@pytest.mark.sample(4)
@pytest.mark.parametrize("command", QUEUES)
@pytest.mark.parametrize(("hung_ms", "push_ms_max"), [(300, 400), (4000, 20)])
def test_the_clients_of_a_hung_node_get_no_jobs(command, hung_ms, push_ms_max):
    is_kept, push_ms = push_behind_a_hang(command, hung_ms)
    assert is_kept and push_ms <= push_ms_max


def test_jobs_are_lost_without_the_lease(monkeypatch):
    monkeypatch.setattr(PeerLeases, "is_fresh", lambda leases, peer: True)
    assert not push_behind_a_hang("BLPOP q 0", 300)[0]


def test_a_pop_is_not_served_behind_its_timeout():
    world = World()
    world.send(world.follower().id, "BLPOP q 0.1")
    world.run(50)
    world.follower().pause()
    world.run(80)
    assert world.ask(world.leader().id, "RPUSH q job", "LLEN q") == 1


def test_a_worker_behind_those_of_a_hung_node_gets_the_job():
    world = SpreadWorld()
    for keys in ["a", "a c"] * 5:
        world.send(1, f"BLPOP {keys} 0")
    world.run(200)
    worker = world.send(2, "BLPOP a 0")
    world.node(1).pause()
    world.run(300)
    world.send(3, "RPUSH a job")
    world.run(400)
    assert replies(worker) == [["a", "job"]]


def test_clients_that_are_only_woken_keep_their_order(monkeypatch):
    monkeypatch.setattr(PeerLeases, "is_fresh", lambda leases, peer: peer == 3)
    world, workers = SpreadWorld(), []
    for node in (1, 3, 2, 1):
        workers.append(world.send(node, "BLPOP a 0"))
        world.run(10)
    assert world.ask(2, "RPUSH a 0 1 2 3", "LLEN a") == 0
    world.run(20)
    assert [replies(worker) for worker in workers] == [[["a", str(number)]] for number in range(4)]


def test_subscribers_count_only_while_their_node_is_heard():
    world = World()
    leader, hung = world.leader().id, world.follower()
    subscriber, worker = world.send(hung.id, "SUBSCRIBE news", "PSUBSCRIBE n*"), world.send(hung.id, "BLPOP q 0")

    def counts():
        return [world.ask(leader, each) for each in ("PUBSUB NUMSUB news", "PUBSUB NUMPAT", "PUBLISH news x")]

    world.run(4000)
    assert counts() == [["news", 1], 1, 2]
    hung.pause()
    world.run(4000)
    assert counts() == [["news", 0], 0, 0]
    world.ask(leader, "RPUSH q job")
    hung.resume()
    world.run(300)
    assert len(replies(subscriber)) == 6 and replies(worker) == [["q", "job"]]
    assert counts() == [["news", 1], 1, 2]


@pytest.mark.parametrize("command", ["CLIENT KILL ID", "CLIENT UNBLOCK"])
@pytest.mark.parametrize("parked_ms", [1, 100])
def test_no_push_behind_the_reply_goes_to_the_ended_client(command, parked_ms):
    world = World()
    leader, follower = world.leader().id, world.follower().id
    world.ask(follower, "GET k")
    world.slow[follower, leader] = 20_000
    worker = world.send(follower, "BLPOP q 0")
    world.run(parked_ms)
    assert world.ask(follower, f"{command} {worker.session.id}") == 1
    world.ask(leader, "RPUSH q job")
    world.run(100)
    assert world.ask(leader, "LLEN q") == 1
    assert (worker.session.closed_reason is not None) == ("KILL" in command)


def test_a_killed_client_gets_the_job_that_was_popped_for_it():
    world = World()
    leader, follower = world.leader().id, world.follower().id
    worker = world.send(follower, "BLPOP q 0", "BLPOP q 0")
    world.run(100)
    world.slow[leader, follower] = 40_000
    world.ask(leader, "RPUSH q first second")
    assert world.ask(follower, f"CLIENT KILL ID {worker.session.id}") == 1
    assert replies(worker) == [["q", "first"]] and world.ask(leader, "LLEN q") == 1


def test_a_kill_does_not_wait_for_a_missing_leader():
    world = World()
    follower = world.follower()
    worker = world.send(follower.id, "BLPOP q 0")
    world.run(100)
    world.isolate(follower)
    killer = world.send(follower.id, "CLIENT KILL TYPE normal SKIPME no")
    world.run(600)
    assert replies(killer) == [2] and worker.session.closed_reason and killer.session.closed_reason


def test_a_blocking_read_at_a_stale_replica_waits_for_the_leader():
    world = World(max_staleness_seconds=1.0)
    leader, follower = world.leader(), world.follower()
    world.ask(follower.id, "XADD s 1 f old")
    world.run(100)
    world.isolate(follower)
    world.ask(leader.id, "XADD s MAXLEN 1 2 f new")
    world.run(1500)
    reader = world.send(follower.id, "READONLY", "XREAD STREAMS s 0", "XREAD BLOCK 100 STREAMS s 0")
    world.run(300)
    assert str(replies(reader)[-1]).startswith("STALE")
    world.heal()
    world.until(lambda: len(replies(reader)) == 3)
    assert replies(reader)[2] == [["s", [["2-0", ["f", "new"]]]]]
