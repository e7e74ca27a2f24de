"""MULTI is one step, in order, also for its commands on the connection and the server; and a pipeline is one step of
the log, whatever stands between its writes."""

import pytest

from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World, replies

ANY_LEADER = "return redis.call('GET', 'secret')"


def deploy(name: str):
    """A world, and the node that clients use."""
    if name == "shards":
        return SpreadWorld(), 1
    world = World(size=1 if name == "alone" else 3)
    world.run(1000)
    return world, (world.follower() if name == "follower" else world.leader()).id


@pytest.fixture(params=["alone", "leader", "follower", "shards"])
def anywhere(request):
    return deploy(request.param)


@pytest.fixture(params=["alone", "leader"])
def at_leader(request):
    return deploy(request.param)


def say(client, *lines: str) -> None:
    client.say(*[line.encode().split() for line in lines])


def test_a_reader_that_subscribes_misses_no_update(anywhere) -> None:
    world, node = anywhere
    readers, total = [], 0
    for step in range(40):
        for other in world.processes:
            world.send(other, "MULTI", "INCR a", "PUBLISH ch x", "EXEC")
            total += 1
        readers.append(world.send(node, "MULTI", "GET a", "SUBSCRIBE ch", "EXEC"))
        world.run(1 + step % 3)
    world.run(3000)
    for reader in readers:
        _, _, _, (value, confirmed), *messages = replies(reader)
        assert confirmed == ["subscribe", "ch", 1]
        assert int(value or 0) + len(messages) >= total
        if world.node(node).node.shards.slots.sole_shard() and world.node(node).group().is_leader:
            assert int(value or 0) + len(messages) == total, "and it hears nothing that it has read"


@pytest.mark.parametrize("how", ["KILL ID", "UNBLOCK"])
def test_a_worker_that_is_stopped_first_gets_no_job(at_leader, how: str) -> None:
    world, node = at_leader
    worker = world.send(node, "BLPOP jobs 0")
    world.run(50)
    assert world.ask(node, "MULTI", f"CLIENT {how} {worker.session.id}", "RPUSH jobs one", "EXEC") == [1, 1]
    world.run(100)
    assert world.ask(node, "LRANGE jobs 0 -1") == ["one"]


def test_a_worker_that_is_killed_first_gets_no_job_anywhere(anywhere) -> None:
    world, node = anywhere
    worker = world.send(node, "BLPOP a 0")
    world.run(50)
    assert world.ask(node, "MULTI", f"CLIENT KILL ID {worker.session.id}", "RPUSH a one", "EXEC") == [1, 1]
    world.run(500)
    assert world.ask(node, "LRANGE a 0 -1") == ["one"]


def test_a_script_behind_auth_has_the_new_users_rights(anywhere) -> None:
    world, node = anywhere
    world.ask(node, "SET secret 1", "ACL SETUSER tenant on >pw ~tenant:* +@all")
    ok, denied = world.ask(node, "MULTI", "AUTH tenant pw", ["EVAL", ANY_LEADER, "0"], "EXEC")
    assert ok == "OK" and "No permissions to access a key" in str(denied)
    world.ask(node, "ACL SETUSER admin on >pw ~* +@all")
    assert world.ask(node, "AUTH tenant pw", "MULTI", "AUTH admin pw", ["EVAL", ANY_LEADER, "0"], "EXEC") == ["OK", "1"]


def test_info_sees_the_keys_of_its_place(at_leader) -> None:
    world, node = at_leader
    world.ask(node, "SET a 1")
    before, _, behind, _ = world.ask(node, "MULTI", "INFO keyspace", "FLUSHDB", "INFO keyspace", "SET b 1", "EXEC")
    assert "db0:keys=1" in before and "db0" not in behind


def test_a_write_behind_config_set_is_notified(at_leader) -> None:
    world, node = at_leader
    listener = world.send(node, "SUBSCRIBE __keyevent@0__:set")
    world.run(100)
    world.ask(node, "MULTI", "SET early 1", "CONFIG SET notify-keyspace-events EA", "SET late 1", "EXEC")
    world.run(200)
    assert [message[2] for message in replies(listener)[1:]] == ["late"]


def test_a_script_behind_script_flush_stays(anywhere) -> None:
    world, node = anywhere
    sha = world.ask(node, ["SCRIPT", "LOAD", "return 1"])
    block = ["SCRIPT FLUSH", f"EVALSHA {sha} 1 a", ["EVAL", "return 1", "1", "a"]]
    flushed, missing, one = world.ask(node, "MULTI", *block, "EXEC")
    assert (flushed, one) == ("OK", 1) and str(missing).startswith("NOSCRIPT")
    assert world.ask(node, f"SCRIPT EXISTS {sha}") == [1]


def test_own_commands_do_not_run_when_a_watched_key_has_changed(anywhere) -> None:
    world, node = anywhere
    client = world.send(node, "WATCH a")
    world.run(100)
    world.ask(node, "SET a 1")
    say(client, "MULTI", "CLIENT SETNAME changed", "SET a 2", "EXEC", "CLIENT GETNAME")
    world.run(300)
    assert replies(client)[-2:] == [None, None]


@pytest.mark.sample(4)
@pytest.mark.parametrize("length", [1, 513, 100_000])
def test_a_watch_of_any_key_outlasts_the_flush_of_another_database(anywhere, length: int) -> None:
    world, node = anywhere
    key = "k" * length
    client = world.send(node, f"WATCH {key}")
    world.run(100)
    world.ask(node, "SELECT 1", "SET other 1", "FLUSHDB")
    say(client, "MULTI", f"SET {key} 1", "EXEC")
    world.run(300)
    assert replies(client)[-1] == ["OK"]


@pytest.mark.sample(5)
@pytest.mark.parametrize(
    ("lines", "reply"),
    [
        (["SET a 1", "WATCH a"], ["OK"]),
        (["WATCH a", "SET a 1"], None),
        (["WATCH a", "SET a 1", "UNWATCH", "SET {a}b 1"], ["OK"]),
        (["WATCH a", "SELECT 1", "SET a 1"], ["OK"]),
        (["WATCH a", "MULTI", "SET a 1", "EXEC", "WATCH a", "GET a"], ["OK"]),
    ],
)
@pytest.mark.parametrize("is_one_pipeline", [False, True])
def test_a_watch_has_its_place_in_a_pipeline(anywhere, lines, reply, is_one_pipeline: bool) -> None:
    world, node = anywhere
    block = ["MULTI", "SET {a}c 1", "EXEC"]
    client = world.send(node, *lines, *(block if is_one_pipeline else []))
    world.run(200)
    if not is_one_pipeline:
        say(client, *block)
        world.run(200)
    assert replies(client)[-1] == reply


@pytest.mark.sample(6)
@pytest.mark.parametrize("between", ["SELECT 1", "DBSIZE", "TIME", "SCAN 0", "WATCH k", "SCRIPT LOAD return(1)"])
@pytest.mark.parametrize("where", ["alone", "leader", "follower"])
def test_a_pipeline_waits_for_the_disk_once(where: str, between: str) -> None:
    world, node = deploy(where)
    log = world.leader().group().core.state.log
    start = log.last_index
    world.send(node, *[f"SET plain{number} v" for number in range(400)])
    world.run(500)
    plain = log.last_index - start
    world.ask(node, "FLUSHALL")
    before = log.last_index
    client = world.send(node, *[line for number in range(200) for line in (between, f"SET k{number} v")])
    world.run(500)
    assert replies(client)[1::2] == ["OK"] * 200
    assert log.last_index - before <= plain + 1 <= 7, "no more entries than 400 SETs, and one for the script"
    if between == "DBSIZE":
        assert replies(client)[::2] == list(range(200))
    assert world.ask(node, "SELECT 1" if between == "SELECT 1" else "PING", "DBSIZE") == 200


def test_select_takes_effect_in_a_pipeline_that_times_out() -> None:
    world, node = deploy("follower")
    world.ask(node, "CONFIG SET request-timeout-ms 500")
    world.isolate(world.node(node))
    client = world.send(node, "SET a 1", "SELECT 2", "SET b 1")
    world.run(5000)
    assert replies(client)[1] == "OK" and client.session.database == 2


def test_an_eviction_is_logged_in_its_turn() -> None:
    """Not at the next tick, though no request has been for that shard."""
    world, node = deploy("alone")
    world.ask(node, "SET victim 1", "CONFIG SET maxmemory-policy allkeys-random")
    world.run(20)
    server, log = world.node(node).server, world.leader().group().core.state.log
    before, eviction = log.last_index, server.eviction
    world.node(node).deliver(lambda: eviction._divide({1: 1}, 1, 0.0, is_for_disk=False))
    world.run(3)
    assert eviction.evicted_count == 1 and log.last_index == before + 1


def test_a_request_that_queues_for_locks_does_not_break_its_batch() -> None:
    """With synchronous execution, it queued for a key of a request that had been admitted already."""
    world = SpreadWorld(is_synchronous=True)
    world.slow[1, 2] = world.slow[1, 3] = 40_000
    clients = [world.send(2, "PING") for _ in range(3)]
    world.run(5)
    world.send(1, "SET {b}y 0")
    world.until(lambda: not world.participant(1).locks.is_empty())
    # The first request queues for `{b}x` too, so the third one queues for `b`, which the second one needs.
    for client, line in zip(clients, (b"MSET {b}y 1 {b}x 1", b"SET b 1", b"MSET {b}x 2 b 2")):
        client.say(line.split())
    world.run(1000)
    assert [replies(each) for each in clients] == [["PONG", "OK"]] * 3


@pytest.mark.sample(2)
@pytest.mark.parametrize("is_script_first", [False, True])
@pytest.mark.parametrize("key", ["{a}y", "b"])
@pytest.mark.parametrize("lacking", ["memory", "replicas"])
def test_a_script_is_not_refused_in_a_block_that_exec_has_admitted(lacking, key, is_script_first):
    """The refusal begins while the block is on its way."""
    world = SpreadWorld()
    world.slow = {(one, other): 10_000 for one in world.members for other in world.members}
    commands = [["INCR", "a"], ["EVAL", "return redis.call('INCR', KEYS[1])", "1", key]]
    client = world.send(1, "MULTI", *commands[:: -1 if is_script_first else 1], "EXEC")
    world.run(3)
    for process in world.up():
        if lacking == "memory":
            process.deliver(lambda server=process.server: server.eviction.pressure.set_full(True))
        else:
            process.server.conditions.lacks_replicas = lambda: True
    world.until(lambda: len(replies(client)) == 4)
    assert replies(client)[-1] == [1, 1]
