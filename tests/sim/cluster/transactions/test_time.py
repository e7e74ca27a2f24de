"""The time that commands see never goes back along the order, whichever way a request takes."""

import pytest

from makoredis.server.memory.expiry import GROWTH_KEYS
from tests.sim.cluster.node import EPOCH_US
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, World, replies
from tests.sim.seeds import few_of

RENEW = "redis.call('incr', KEYS[2]) return redis.call('pexpire', KEYS[1], 100000)"
RENEWALS = {
    "block": ["MULTI", "PEXPIRE a 100000", "INCR b", "INCR c", "EXEC"],
    "pipeline": ["PEXPIRE a 100000", "INCR b", "INCR c"],
    "watch": ["WATCH {c}1", "WATCH {c}2", "MULTI", "PEXPIRE a 100000", "INCR c", "EXEC"],
    "script": [["EVAL", RENEW, "2", "a", "c"]],
    "command": ["PEXPIRE a 100000"],
}
EXISTS_SCRIPT = [b"EVAL_RO", b"return redis.call('EXISTS', KEYS[1])", b"1", b"a"]
LIMITER = """
local now = redis.call('TIME')
if redis.call('ZCARD', KEYS[1]) >= 100 then return 0 end
redis.call('ZADD', KEYS[1], now[1] * 1e6 + now[2], now[1] .. '.' .. now[2])
if KEYS[2] then redis.call('INCR', KEYS[2]) end
return 1
"""


def delayed(world, milliseconds):
    world.slow.update({(one, other): milliseconds * MS for one in world.members for other in world.members})


@pytest.mark.sample(5)
@pytest.mark.parametrize("skew_ms", [pytest.param(0, marks=pytest.mark.release), -60, 60])
@pytest.mark.parametrize("reads", [["GET a"], ["MGET a c"], ["READONLY", "GET a"]], ids=lambda each: each[0])
@pytest.mark.parametrize("renewal", RENEWALS)
def test_an_expired_key_does_not_come_back(renewal, reads, skew_ms):
    world = SpreadWorld()
    delayed(world, 20)
    world.node(1).skew_us = skew_ms * MS
    world.node(3).server.expiry.is_on = False
    for early_ms in range(10, 130, 20):
        world.ask(3, "SET a 1 PX 600")
        world.run(world.ask(3, "PTTL a") - early_ms)
        world.send(3, "MSET {a}1 1 {c}2 1")  # while it has a place, reads do not delete what has expired
        world.send(1, *RENEWALS[renewal])
        readers = []
        for _ in range(40):
            readers.append(world.send(2 if reads[0] == "READONLY" else 3, *reads))
            world.run(5)
        world.run(400)
        seen = [replies(reader)[-1] for reader in readers]
        has_expired = None in [each[0] if isinstance(each, list) else each for each in seen]
        assert not (has_expired and world.ask(3, "GET a")), f"renewed {early_ms} ms before its deadline"


@pytest.mark.sample(1)
@pytest.mark.parametrize("read", [[b"EXISTS", b"a"], EXISTS_SCRIPT], ids=["command", "script"])
def test_a_replica_whose_clock_is_behind_shows_no_key_that_its_session_has_seen_expire(read):
    world = SpreadWorld()
    delayed(world, 20)
    world.node(3).skew_us = 240 * MS
    world.node(3).server.expiry.is_on = False
    for early_ms in range(10, 130, 10):
        world.ask(3, "SET a 1 PX 1500")
        world.run(world.ask(3, "PTTL a") - early_ms)
        client = world.send(2, "READONLY", "INCR {a}1")
        world.until(lambda client=client: len(replies(client)) == 2)
        client.say(EXISTS_SCRIPT)  # behind a write it goes to the leader, where a read-only script deletes nothing
        world.run(130)
        client.say(read)
        world.run(500)
        assert replies(client)[2:] in ([1, 1], [1, 0], [0, 0]), f"{early_ms} ms before its deadline"


@pytest.mark.parametrize("fault", ["transfer", "crash"])
def test_a_leader_whose_clock_is_behind_goes_on_from_its_predecessors_time(fault):
    world = World()
    leader, successor = world.leader(), world.follower()
    leader.skew_us = 240 * MS
    script = ["EVAL", "local now = redis.call('TIME') return now[1] * 1e6 + now[2]", "1", "k"]
    shown = [world.ask(leader.id, script)]
    first_id = world.ask(leader.id, "XADD first * f v")
    leader.crash() if fault == "crash" else world.transfer(successor)
    shown.append(world.ask(successor.id, script))
    assert shown[0] < shown[1] and first_id <= world.ask(successor.id, "XADD second * f v")


@pytest.mark.parametrize("node", [1, 2], ids=["its own client", "a peer's"])
def test_an_archived_timestamp_is_not_from_before_its_request_was_read(node):
    """A process may be descheduled between the start of a turn and its reads."""
    world = World(shards=3, spreads_leaders=False)
    leader, began_us = world.node(1), []
    for process in world.up():
        process.begin_archiving()
    world.until(lambda: all(world.leader(shard) is leader for shard in (1, 2, 3)))
    world.run(1000)

    def begin_late(begin=leader.server.begin_turn):
        begin()
        leader.stalled_us += 20 * MS
        if not leader.group(2).participant.clock.last > sent_us:
            began_us.append(EPOCH_US + world.clock.now + leader.stalled_us)

    leader.server.begin_turn, sent_us = begin_late, EPOCH_US + world.clock.now
    client = world.send(node, "MULTI", "INCR a", "INCR c", "EXEC")
    world.until(lambda: leader.group(2).participant.clock.last > sent_us)
    assert leader.group(2).participant.clock.last >= began_us[-1], client


def test_expiry_hurries_only_while_writers_outrun_it():
    world = World(size=1)
    expiry = world.node(1).server.expiry
    expiry.is_on = False
    world.ask(1, *[f"SET a{number} 1 PX 10" for number in range(500)])
    world.run(6000)
    expiry.is_on = True
    assert expiry.run() and expiry.debt() == 0, "however late it is"
    database = world.node(1).node.spaces()[0].by_id[0]
    for key in [b"b%d" % number for number in range(100)]:
        database.put(key, b"")
        database.set_deadline(key, 1)
    assert expiry.debt() == 100 / GROWTH_KEYS
    world.run(1000)
    assert expiry.debt() == 0 and world.ask(1, "DBSIZE") == 0


def test_a_leadership_transfer_lets_no_key_expire_early():
    world = World()
    successor = world.follower()
    world.ask(successor.id, "SET lock 1 PX 200")
    world.transfer(successor)
    world.run(50)
    assert world.leader() is successor and 100 < world.ask(successor.id, "PTTL lock") <= 150


def shown_ahead_ms(world, node, keys):
    """Returns how far a script's time is ahead of the real time at its reply."""
    script = "local now = redis.call('TIME') redis.call('INCR', KEYS[1]) return now[1] * 1e6 + now[2]"
    client = world.send(node, ["EVAL", script, str(len(keys)), *keys])
    world.until(lambda: replies(client))
    return (replies(client)[0] - EPOCH_US - world.clock.now) / MS


@pytest.mark.parametrize("seed", few_of(12, 3))
def test_a_failover_lets_no_key_expire_early(seed):
    world = World(seed)
    survivor = world.follower()
    world.leader().crash()
    assert shown_ahead_ms(world, survivor.id, "a") < 1


@pytest.mark.parametrize("ahead_ms", [1500, 3_600_000])
def test_commands_see_the_real_time_once_all_clocks_are_set_right(ahead_ms):
    """The shorter step includes the moment at which the wall clock catches up with the timestamps."""
    world = SpreadWorld()
    for skew_ms in (ahead_ms, 0):
        for process in world.up():
            process.skew_us = skew_ms * MS
        world.run(200)
        assert abs(shown_ahead_ms(world, 1, "abc") - skew_ms) < 20
    for _ in range(10):
        assert all(-20 < shown_ahead_ms(world, 1, keys) < 1 for keys in ("a", "ac"))
        seconds, microseconds = world.ask(1, "MULTI", "INCR b", "TIME", "EXEC")[1]
        assert int(seconds) * 10**6 + int(microseconds) < EPOCH_US + world.clock.now + MS
        world.run(150)


def test_deadlines_follow_a_clock_that_was_set_far_back():
    world = World(size=1)
    world.ask(1, "SET other 1")
    world.node(1).skew_us = -3600 * 1000 * MS
    world.ask(1, "SET k 1 PX 100")
    world.run(150)
    assert world.ask(1, "GET k") is None


@pytest.mark.parametrize("watch", [[], ["WATCH {c}1"]], ids=["independent", "locking"])
@pytest.mark.parametrize("write", ["SET", "MSETEX 1"])
def test_all_shards_of_a_block_see_one_time(watch, write):
    world = SpreadWorld()
    world.node(3).skew_us = 150 * MS
    world.ask(1, *watch, "MULTI", f"{write} a 1 PX 9000", f"{write} c 1 PX 9000", "EXEC")
    world.run(500)
    first, second = world.ask(1, "MULTI", "PTTL a", "PTTL c", "EXEC")
    assert first == second and world.ask(1, "PEXPIRETIME a") == world.ask(1, "PEXPIRETIME c")


def test_keys_with_one_deadline_expire_together_for_a_read_of_both():
    world = SpreadWorld()
    world.node(3).skew_us = 150 * MS
    world.node(3).server.expiry.is_on = False
    deadline_ms = (EPOCH_US + world.clock.now) // MS + 1600
    world.ask(1, "MULTI", f"SET a 1 PXAT {deadline_ms}", f"SET c 1 PXAT {deadline_ms}", "EXEC")
    world.run(1500)
    assert world.ask(1, "MGET a c") == [None, None]


@pytest.mark.parametrize("keys", [["a"], ["a", "c"]], ids=["one shard", "two shards"])
@pytest.mark.parametrize("nodes", [[3], [1, 2, 3]])
def test_each_script_sees_a_later_microsecond(keys, nodes):
    world = SpreadWorld()
    call = ["EVAL", LIMITER, str(len(keys)), *keys]
    clients = [world.send(node, *[call] * 60) for node in nodes * 3]
    world.until(lambda: all(len(replies(client)) == 60 for client in clients))
    assert sum(sum(replies(client)) for client in clients) == 100


def test_so_it_does_on_one_node():
    world = World(size=1)
    client = world.send(1, *[["EVAL", LIMITER, "1", "k"]] * 2000)
    world.until(lambda: len(replies(client)) == 2000)
    assert sum(replies(client)) == 100


@pytest.mark.parametrize("first", ["", "redis.call('GET', '{c}undeclared')"], ids=["declared", "inherited-place"])
def test_a_script_at_its_place_sees_no_time_of_later_scripts_on_other_keys(first):
    world = SpreadWorld()
    world.slow = {(one, other): 10 * MS for one in world.members for other in world.members}
    world.node(3).node.shards.coordinator.ways.is_contended = True
    now = "local now = redis.call('TIME') return {redis.call('INCR', KEYS[1]), now[1] * 1000 + now[2] / 1000}"
    script = world.send(3, ["EVAL", f"{first} {now}", "2", "b", "c"])
    world.run(3)
    block = world.send(2, "MULTI", "INCR b", "PSETEX c 1000000 x", "PEXPIRETIME c", "EXEC")
    while not (replies(script) and len(replies(block)) == 5):
        world.send(1, ["EVAL", now, "1", "{b}other"])
        world.run(2)
    (first, seen_ms), (second, _, deadline_ms) = replies(script)[0], replies(block)[-1]
    assert (first, second) == (1, 2) and seen_ms <= deadline_ms - 1_000_000
