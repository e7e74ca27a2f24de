"""A push is answered without the shards of the workers that it wakes. Its connection's next command follows them."""

import pytest

from makoredis.txn.gate import JointGate
from tests.sim.cluster.costs.test_admission import line_up_workers
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, replies, requests

PUSHES = {
    "plain": ("BRPOP c a 0", ["LPUSH a job"], "LLEN a"),
    "block": ("BRPOP c a 0", ["MULTI", "LPUSH a job", "EXEC"], "LLEN a"),
    "block with its own command": ("BRPOP c a 0", ["MULTI", "LPUSH a job", "CLIENT GETNAME", "EXEC"], "LLEN a"),
    "script": ("BRPOP c a 0", ["EVAL return(redis.call('lpush',KEYS[1],'job')) 1 a"], "LLEN a"),
    "tracking": ("BRPOP c a 0", ["LPUSH a job"], "LPUSHX a job"),
    "move": ("BLMOVE a c LEFT LEFT 0", ["LPUSH a job"], "LLEN a"),
    "move that pushes": ("BRPOP c a 0", ["LPUSH {a}in job", "BLMOVE {a}in a LEFT LEFT 0"], "LLEN a"),
    "sorted set": ("BZPOPMIN c a 0", ["ZADD a 1 job"], "ZCARD a"),
}


@pytest.mark.parametrize("node", [1, 3])
@pytest.mark.parametrize("name", PUSHES)
def test_a_push_waits_only_for_its_own_shard_and_the_next_command_for_the_worker(name, node):
    world, (wait, push, look) = SpreadWorld(), PUSHES[name]
    [worker] = line_up_workers(world, [1], wait, 1)
    pusher = world.send(node, "CLIENT TRACKING ON" if name == "tracking" else "PING")
    world.run(200)
    world.slow[2, 1] = world.slow[2, 3] = 30 * MS  # the leader of `c` is far away, but healthy
    pusher.say(*[line.encode().split() for line in (*push, look)])
    world.run(15)
    assert len(replies(pusher)) == 1 + len(push) and not replies(worker)
    world.until(lambda: len(replies(pusher)) > 1 + len(push))
    assert replies(pusher)[-1] == 0


def answered_pusher(world):
    line_up_workers(world, [1], "BRPOP c a 0", 1)
    pusher = world.send(1, "LPUSH a job")
    world.until(lambda: replies(pusher))
    return pusher


@pytest.mark.parametrize("fault", ["crash", "pause"])
@pytest.mark.parametrize("nodes", [[3], [2, 3]])
def test_the_next_command_does_not_wait_for_a_new_leader(fault, nodes):
    world = SpreadWorld()
    pusher = answered_pusher(world)
    for node in nodes:
        getattr(world.node(node), fault)()
    pusher.say(*requests("PING"))
    world.run(520)
    assert replies(pusher) == [1, "PONG"]
    world.run(3000)
    assert replies(pusher) == [1, "PONG"]


def test_a_write_that_its_client_has_given_up_does_not_run_after_a_failover():
    world = SpreadWorld()
    pusher = answered_pusher(world)
    world.node(3).pause()
    pusher.say(*requests("SET b old"))
    world.run(300)
    pusher.say()
    world.run(20)
    world.ask(2, "SET b new")
    world.run(3000)
    assert world.ask(2, "GET b") == "new"


def test_the_wait_behind_a_push_times_out_no_command():
    world = SpreadWorld()
    world.ask(3, "CONFIG SET request-timeout-ms 100")
    line_up_workers(world, [1], "BRPOP c a 0", 1)
    world.node(1).pause()
    pusher = world.send(3, "LPUSH a job", "GET {a}x", "GET c")
    world.run(200)
    assert replies(pusher) == [1, None, None]


def test_many_pushers_cost_as_much_each_as_few(monkeypatch, release=JointGate.release):
    world, releases = SpreadWorld(), []
    workers = line_up_workers(world, [1], "BRPOP c a 0", 200)
    world.slow[2, 1] = world.slow[2, 3] = 5 * MS
    monkeypatch.setattr(JointGate, "release", lambda gate: (releases.append(0), release(gate)))
    pushers = [world.send(3, "LPUSH a job", "PING") for _ in workers]
    world.run(250)
    assert all(map(replies, workers)) and all(len(replies(each)) == 2 for each in pushers)
    assert len(releases) < 10 * len(pushers)


@pytest.mark.parametrize("wait", ["BRPOP {{c}}x {{a}}{number} a 0", "BLMOVE a c LEFT LEFT 0"])
def test_the_next_command_follows_a_long_chain_of_tries(wait):
    """Each worker is woken when the one before it has tried: its keys differ, or it has failed."""
    world = SpreadWorld()
    world.ask(1, "SET c string")
    workers = [world.send(1, wait.format(number=number)) for number in range(300)]
    world.run(500)
    count = len(workers) if "BRPOP" in wait else 1
    assert world.ask(3, ["LPUSH", "a", *map(str, range(count))], "LLEN a") == ("BLMOVE" in wait)
    assert sum(bool(each.replies) for each in workers) >= 299
