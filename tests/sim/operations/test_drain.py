"""A clean stop loses no job: each one has reached a worker, or is still in its queue after the next start."""

from random import Random

import pytest

from makoredis.server.net.stop.departure import Departure
from makoredis.server.net.stop.lingering import Lingering
from makoredis.server.net.stop.sequence import Save
from makoredis.server.request.waiting import Waiting
from tests.sim.cluster.world import MS, Client, World, replies


class Repeating(Client):
    """Sends its command again as soon as it has a reply."""

    def __init__(self, process, command):
        self._words = command.encode().split()
        super().__init__(process, [self._words])

    def _note(self, data):
        super()._note(data)
        self.process.world.clock.after(MS, self._repeat)

    def _repeat(self):
        if self.process.is_up and self.session.closed_reason is None:
            self.say(self._words)


def signal(process):
    def end():
        process.server.reactor.close_all()
        process.world.clock.after(0, process.crash)

    process.server.stop.on_end = end
    process.deliver(process.server.stop.begin)


def lost_jobs(size, shards, stopped, seed=1):
    world, rng = World(seed, size, shards=shards), Random(seed)
    world.message_us = 8000
    nodes = sorted(world.up(), key=lambda each: not each.group().is_leader)
    push = "EVAL redis.call('LPUSH',KEYS[1],redis.call('INCR',KEYS[2])) 2 a {a}count"
    workers = [Repeating(node, pop) for node in nodes for pop in ("BRPOP a 0", "BRPOP a 1", "BRPOP b a 0") * 2]
    pushers = [Repeating(node, push) for node in nodes]
    world.until(lambda: sum(len(each.replies) for each in workers) > 200)
    for at in stopped:
        signal(nodes[at])
        world.run(rng.randrange(100, 150))
    world.until(lambda: not any(nodes[at].is_up for at in stopped))
    for pusher in pushers:
        if pusher.process.is_up:
            pusher.close()
    for at in stopped:
        nodes[at].start()
    world.until(world.is_led)
    world.run(1500)
    taken = [reply[1] for worker in workers for reply in replies(worker) if reply]
    return int(world.ask(1, "GET {a}count")) - len({*taken, *world.ask(1, "LRANGE a 0 -1")})


@pytest.mark.sample(4)
@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize(("size", "stopped"), [(1, [0]), (3, [0]), (3, [1]), (3, [1, 2, 0])])
def test_a_clean_stop_loses_no_job(size, shards, stopped):
    assert lost_jobs(size, shards, stopped) == 0


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2, 10))
@pytest.mark.parametrize("shards", [1, 3])
def test_any_order_of_signals_loses_no_job(shards, seed):
    assert lost_jobs(3, shards, Random(seed).sample(range(3), 3), seed) == 0


def test_jobs_are_lost_if_a_node_leaves_before_its_peers_have_finished(monkeypatch):
    monkeypatch.setattr(Lingering, "is_over", lambda lingering: True)
    assert any(lost_jobs(3, 1, [1, 2, 0], seed) for seed in range(10))


def test_jobs_are_lost_if_parked_pops_are_left_behind(monkeypatch):
    monkeypatch.setattr(Waiting, "withdraw", lambda waiting, session: None)
    monkeypatch.setattr(Departure, "advance", lambda departure, **facts: None)
    monkeypatch.setattr(Departure, "is_over", lambda departure: True)
    assert any(lost_jobs(3, 1, [1], seed) for seed in range(10))


def begin_refused_stop(process, monkeypatch):
    """Its clients stay paused until the returned function lets the save fail."""
    is_waiting = [True]
    monkeypatch.setattr(Departure, "has_requests", lambda departure: bool(is_waiting))
    process.deliver(lambda: process.server.stop.begin(Save(lambda: True, lambda: False)))
    return is_waiting.clear


def test_a_refused_stop_lets_blocked_clients_wait_again(monkeypatch):
    world = World(size=1)
    worker = world.send(1, "BLPOP q 0")
    world.run(10)
    refuse = begin_refused_stop(world.node(1), monkeypatch)
    world.run(10)
    late = world.send(1, "CLIENT UNPAUSE", "RPUSH q job")
    world.run(10)
    assert not late.replies
    refuse()
    world.run(150)
    assert replies(worker) == [["q", "job"]] and not world.node(1).server.stop.has_begun


def test_a_refused_stop_keeps_a_client_pause(monkeypatch):
    world = World(size=1)
    world.send(1, "CLIENT PAUSE 2000 WRITE")
    world.run(10)
    refuse = begin_refused_stop(world.node(1), monkeypatch)
    world.run(10)
    writer, reader = world.send(1, "INCR n"), world.send(1, "EXISTS n")
    world.run(10)
    refuse()
    world.run(150)
    assert not writer.replies and replies(reader) == [0]
    world.run(2500)
    assert replies(writer) == [1]


def test_followers_stay_while_a_stopping_leader_waits_for_its_commit():
    world = World()
    leader = world.leader()
    world.ask(leader.id, "RPUSH q job")
    followers = [each for each in world.up() if each is not leader]
    for follower in followers:
        signal(follower)
    world.run(100)
    waits = leader.server.clients.waits
    worker = world.send(leader.id)
    leader.deliver(lambda: waits.hold(worker.session))  # as if a stage took long to prepare its request
    signal(leader)
    world.run(3000)
    assert all(each.is_up for each in followers)
    leader.deliver(lambda: leader.server.clients.reply(worker.session, b"+OK\r\n"))
    world.run(1000)
    assert not world.up() and replies(worker) == ["OK"]
