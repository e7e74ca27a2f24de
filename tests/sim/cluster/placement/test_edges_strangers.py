"""A node that lacks a shard refuses, counts and logs what its clients do there, as a node that has it does."""

import pytest

from tests.sim.cluster.world import World, replies

WRITE = "return redis.call('set', KEYS[1], 'v')"


@pytest.fixture(params=[1, 3], ids=["one shard", "three shards"])
def world(request):
    world = World(size=5, shards=request.param, replication_factor=3)
    world.node_id = world.stranger(world.node(1).node.shards.slots.shard_of(b"k")).id
    return world


def ask(world, *requests):
    return world.ask(world.node_id, *requests)


def info(world, section):
    return dict(line.split(":", 1) for line in ask(world, f"INFO {section}").splitlines() if ":" in line)


def test_a_script_obeys_min_replicas_to_write(world):
    assert ask(world, "SET k old", "CONFIG SET min-replicas-to-write 3") == "OK"
    for script in (WRITE, "#!lua\nreturn redis.call('get', KEYS[1])"):
        for keys in (["k"], ["k", "a", "b", "c"]):
            assert str(ask(world, ["EVAL", script, str(len(keys)), *keys])).startswith("NOREPLICAS"), (script, keys)
    assert str(ask(world, ["EVAL", "return redis.call('set', 'k', 'v')", "0"])).startswith("NOREPLICAS")
    for shebang in ("", "#!lua flags=no-writes\n"):
        assert ask(world, ["EVAL", shebang + "return redis.call('get', KEYS[1])", "1", "k"]) == "old"
    assert ask(world, "CONFIG SET min-replicas-to-write 2", ["EVAL", WRITE, "1", "k"]) == "OK"


@pytest.mark.sample(11)
@pytest.mark.parametrize(
    ("requests", "code", "failed"),
    [
        (["LPUSH k x"], "WRONGTYPE", "lpush"),
        (["MULTI", "INCR k", "EXEC"], "ERR", "incr"),
        (["MULTI", "INCR k", "SET a 1", "SET b 1", "SET c 1", "EXEC"], "ERR", "incr"),
        (["BLPOP k 0"], "WRONGTYPE", "blpop"),
        (["SUNION a b c k"], "WRONGTYPE", "sunion"),
        (["XGROUP CREATECONSUMER {k}s group c"], "ERR", "xgroup|createconsumer"),
        ([["EVAL", "return redis.call('lpush', KEYS[1], 'x')", "1", "k"]], "WRONGTYPE", "eval"),
        ([["EVAL", "return redis.call('lpush', 'k', 'x')", "0"]], "WRONGTYPE", "eval"),
        ([["EVAL", "redis.pcall('lpush', KEYS[1], 'x')", "1", "k"]], "WRONGTYPE", None),
        ([["EVAL", "return redis.error_reply('MINE it is')", "1", "k"]], "MINE", "eval"),
        (["EVALSHA " + "0" * 40 + " 1 k"], "NOSCRIPT", "evalsha"),
    ],
)
def test_an_error_is_counted_once(world, requests, code, failed):
    ask(world, "SET k text", "CONFIG RESETSTAT")
    ask(world, *requests)
    assert info(world, "errorstats") == {f"errorstat_{code}": "count=1"}
    assert info(world, "stats")["total_error_replies"] == "1"
    assert failed is None or info(world, "commandstats")[f"cmdstat_{failed}"].endswith("failed_calls=1")


def test_an_error_of_a_served_client_is_counted(world):
    ask(world, "SET {k}text v", "CONFIG RESETSTAT")
    waiting = world.send(world.node_id, "BLMOVE k {k}text LEFT LEFT 0")
    world.run(100)
    ask(world, "LPUSH k x")
    world.until(lambda: replies(waiting))
    assert info(world, "errorstats") == {"errorstat_WRONGTYPE": "count=1"}


@pytest.mark.parametrize("keys", ["k", "a b c k"])
def test_a_served_blpop_is_in_the_slow_log(world, keys):
    ask(world, "CONFIG SET slowlog-log-slower-than 0", "SLOWLOG RESET")
    waiting = world.send(world.node_id, f"BLPOP {keys} 0")
    world.run(100)
    ask(world, "LPUSH k x")
    world.until(lambda: replies(waiting))
    logged = [" ".join(entry[3]) for entry in ask(world, "SLOWLOG GET -1")]
    assert logged.count(f"BLPOP {keys} 0") == 1 and logged.count("LPUSH k x") == 1


def test_an_unblocked_command_counts_as_failed(world):
    waiting = world.send(world.node_id, "BLPOP k 0")
    world.run(100)
    ask(world, f"CLIENT UNBLOCK {waiting.session.id} ERROR")
    world.until(lambda: replies(waiting))
    assert info(world, "commandstats")["cmdstat_blpop"].endswith("failed_calls=1")


def test_a_client_is_served_behind_the_whole_block_that_pushes(world):
    ask(world, "CONFIG SET slowlog-log-slower-than 0")
    waiting = world.send(world.node_id, "BLPOP k 0")
    world.run(100)
    ask(world, "MULTI", "LPUSH k x", "SLOWLOG RESET", "EXEC")
    world.until(lambda: replies(waiting))
    assert ask(world, "SLOWLOG GET")[0][3] == ["BLPOP", "k", "0"]


@pytest.mark.sample(2)
@pytest.mark.parametrize("count", [3, 200])
def test_every_node_counts_expiring_hashes_and_expired_fields(world, count):
    def counts():
        world.run(3000)
        texts = [world.ask(each.id, "INFO stats keyspace") for each in world.up()]
        return {tuple(int(text.split(name)[1].split()[0]) for name in ("subexpiry=", "subkeys:")) for text in texts}

    fields = " ".join(map(str, range(count)))
    for key in ("k", "a", "b"):
        ask(world, f"HSET {key} {fields.replace(' ', ' v ')} v", f"HEXPIRE {key} 5 FIELDS {count} {fields}")
    ask(world, "HSET k stays v", "HSET plain f v", "HDEL k 0")
    assert counts() == {(3, 0)}
    ask(world, "DEL b")
    world.run(2000)
    assert counts() == {(0, 2 * count - 1)}
    ask(world, "CONFIG RESETSTAT")
    assert info(world, "stats")["expired_subkeys"] == "0"


@pytest.mark.sample(1)
def test_expired_keys_are_counted(world):
    def expire(count):
        ask(world, *[f"SET {{k}}{number} v PX 20" for number in range(count)], "SET a v PX 20", "SET b v PX 20")
        world.run(3000)

    world.run(1000)
    expire(5)
    assert {world.ask(each.id, "INFO stats").split("expired_keys:")[1].split()[0] for each in world.up()} == {"7"}
    shard = world.node(1).node.shards.slots.shard_of(b"k")
    world.ask(world.leader(shard).id, "CONFIG RESETSTAT")
    expire(6)
    assert info(world, "stats")["expired_keys"] == "15"
    ask(world, "CONFIG RESETSTAT")
    world.transfer(world.follower(shard), shard)
    world.run(3000)
    expire(1)
    assert info(world, "stats")["expired_keys"] == "3"
