"""Every ending that the server chooses sends what is owed, and a wait costs other clients nothing."""

import pytest

from makoredis.server.net.reactor import CLOSE_SECONDS
from makoredis.server.request.deadlines import Deadlines
from makoredis.server.request.in_flight import Requests
from makoredis.server.request.waits import Waits
from makoredis.server.sessions.wait import WaitTable
from tests.sim.cluster.world import World, replies, requests

ENDINGS = {
    "kill": "CLIENT KILL USER worker",
    "kill in a block": "MULTI / CLIENT KILL USER worker / EXEC",
    "deleted user": "ACL DELUSER worker",
}
POPS = [
    *("BLPOP a 0", "BLPOP b a 0", "LPOP a", "LMPOP 2 b a LEFT", "MULTI / LPOP a / LPOP b / EXEC"),
    "EVAL return(redis.call('LPOP',KEYS[1])) 1 a",
]


@pytest.mark.parametrize("pop", POPS)
@pytest.mark.parametrize("ending", ENDINGS)
def test_no_ending_loses_a_job(ending, pop):
    world = World(shards=3)
    node = world.follower(world.node(1).node.shards.slots.shard_of(b"a")).id
    world.ask(node, "ACL SETUSER worker on >secret ~* +@all")
    world.message_us, delivered = 3000, 0
    for delay_ms in (0, 1, 4, 8, 14, 25):
        world.ask(node, "ACL SETUSER worker on >secret ~* +@all", "DEL a", "RPUSH a job")
        worker = world.send(node, "AUTH worker secret")
        world.run(5)
        if ending == "deleted user":  # its commit comes first
            closer = world.send(node, ENDINGS[ending])
            world.run(delay_ms)
        worker.say(*requests(pop))
        if ending != "deleted user":
            world.run(delay_ms)
            closer = world.send(node, *ENDINGS[ending].split(" / "))
        world.until(lambda closer=closer, worker=worker: closer.replies and worker.session.closed_reason)
        world.run(100)
        delivered += b"job" in worker.replies
        assert (b"job" in worker.replies) + world.ask(node, "LLEN a") == 1
    assert delivered


def test_a_killed_clients_write_is_not_retried_at_the_next_leader():
    world = World()
    leader, follower = world.leader(), world.follower()
    world.ask(follower.id, "GET k")
    world.cut((follower.id, leader.id), is_noticed=False)
    writer = world.send(follower.id, "SET k late")
    world.run(5)
    follower.deliver(lambda: follower.server.clients.close(writer.session, "killed"))
    leader.crash()
    world.until(lambda: writer.session.closed_reason)
    assert world.ask(follower.id, "EXISTS k") == 0 and not writer.replies


def test_a_close_ends_at_its_deadline():
    world = World()
    follower = world.follower()
    world.ask(follower.id, "CONFIG SET request-timeout-ms 60000")
    worker = world.send(follower.id, "BLPOP q 0")
    world.run(100)
    world.isolate(follower)
    follower.deliver(lambda: follower.server.clients.close(worker.session, "a limit"))
    world.run(int(CLOSE_SECONDS * 1000) - 100)
    assert not worker.session.closed_reason
    world.run(2200)
    assert worker.session.closed_reason == "a limit"


@pytest.mark.parametrize(
    ("opening", "closing"),
    [
        (["CONFIG", "SET", "requirepass", ""], "CONFIG SET requirepass new"),
        ("ACL SETUSER default nopass", "ACL SETUSER default resetpass >new"),
    ],
)
@pytest.mark.parametrize("size", [1, 3])
def test_an_open_default_user_logs_nobody_in(size, opening, closing):
    world = World(size=size)
    admin = world.send(1, "CONFIG SET requirepass old")
    world.run(300)
    strangers = [world.send(node, "GET k") for node in world.members]

    def after(*commands):
        admin.say(*[[word.encode() for word in (each.split() if isinstance(each, str) else each)] for each in commands])
        world.run(300)
        for stranger in strangers:
            stranger.say([b"GET", b"k"])
        world.run(100)
        return {str(replies(stranger)[-1]).split()[0] for stranger in strangers}

    assert after("MULTI", opening, closing, "EXEC") == {"NOAUTH"}
    assert after(opening) == {"None"}
    assert after(closing) == {"NOAUTH"}
    assert not any(isinstance(reply, Exception) for reply in replies(admin))


def count_calls(monkeypatch, owner, name, weigh=lambda result: 1):
    counts, sound = [], getattr(owner, name)

    def counted(*arguments):
        counts.append(weigh(result := sound(*arguments)))
        return result

    monkeypatch.setattr(owner, name, counted)
    return counts


@pytest.mark.parametrize("command", ["WAIT 2 0", "WAITAOF 1 2 0"])
@pytest.mark.parametrize("other", ["GET k", "INCR n"])
def test_a_request_does_not_look_at_each_client_that_waits_for_replicas(monkeypatch, command, other):
    world = World()
    leader, follower = world.leader(), world.follower()
    follower.crash()
    waiters = [world.send(leader.id, "SET k v", command) for _ in range(500)]
    world.run(200)
    looks = count_calls(monkeypatch, Waits, "_count")
    for _ in range(10):
        world.ask(leader.id, other)
    assert 0 < len(looks) < 200 and all(len(replies(each)) == 1 for each in waiters)
    follower.start()
    world.until(lambda: all(each.session.wait.reason is None for each in waiters))
    world.run(10)
    assert {str(replies(each)[1]) for each in waiters} == {"2" if command == "WAIT 2 0" else "[1, 2]"}


@pytest.mark.parametrize("command", ["BLPOP a 0", "BLPOP a b 900"])
def test_a_tick_looks_at_no_blocked_client(monkeypatch, command):
    world = World(shards=3)
    for _ in range(50):
        world.send(1, command)
    world.run(3000)
    seen = [
        count_calls(monkeypatch, WaitTable, "prune", len),
        count_calls(monkeypatch, WaitTable, "row", len),
        count_calls(monkeypatch, Requests, "in_flight", len),
    ]
    ticks = count_calls(monkeypatch, Deadlines, "tick")
    world.run(3000)
    assert ticks and not any(map(sum, seen))


def test_a_reply_that_waits_for_its_invalidations_is_sent_at_the_close():
    world = World(shards=3)
    process = world.node(1)
    world.ask(1, "RPUSH a job")
    worker, clients = world.send(1, "CLIENT TRACKING ON BCAST"), process.server.clients
    world.run(500)
    worker.say(*requests("LPOP a"))
    world.until(lambda: clients.held_replies)
    process.deliver(lambda: clients.close_now(worker.session, "killed"))
    world.run(500)
    assert replies(worker) == ["OK", "job"]
