"""A clean stop loses no job: each one has reached a worker, or is still in its queue after the next start."""

from random import Random

import pytest

from makoredis.admin.start.stopping import Stopping
from makoredis.server.request.drain import Drain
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

    process.deliver(lambda: Stopping(process.server, end).begin())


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
    monkeypatch.setattr(Drain, "is_over", Drain.has_answered_clients)
    assert any(lost_jobs(3, 1, [1, 2, 0], seed) for seed in range(10))


def test_jobs_are_lost_if_parked_pops_are_left_behind(monkeypatch):
    monkeypatch.setattr(Waiting, "withdraw", lambda waiting, session: None)
    monkeypatch.setattr(Drain, "has_answered_clients", lambda drain: True)
    assert any(lost_jobs(3, 1, [1], seed) for seed in range(10))


def test_a_refused_stop_lets_blocked_clients_wait_again():
    world = World(size=1)
    process, worker = world.node(1), world.send(1, "BLPOP q 0")
    world.run(10)
    process.deliver(process.server.drain.begin)
    world.run(10)
    late = world.send(1, "CLIENT UNPAUSE", "RPUSH q job")
    world.run(10)
    assert not late.replies
    process.deliver(process.server.drain.cancel)
    world.run(50)
    assert replies(worker) == [["q", "job"]]


def test_a_refused_stop_keeps_a_client_pause():
    world = World(size=1)
    process = world.node(1)
    world.send(1, "CLIENT PAUSE 2000 WRITE")
    world.run(10)
    process.deliver(process.server.drain.begin)
    writer, reader = world.send(1, "INCR n"), world.send(1, "EXISTS n")
    world.run(10)
    process.deliver(process.server.drain.cancel)
    world.run(50)
    assert not writer.replies and replies(reader) == [0]
    world.run(2500)
    assert replies(writer) == [1]
