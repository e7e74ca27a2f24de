"""What a node says about the cluster, and about shards that it does not hold."""

from typing import Any

import hiredis
import pytest

from makoredis.base.ports import Port
from makoredis.data.slots import slot_of
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World, in_turn, replies

SHARDS = range(1, 5)


def placed(size: int = 6, shards: int = len(SHARDS), **settings: Any) -> World:
    world = World(size=size, shards=shards, replication_factor=3, labels=in_turn(size, zone="abc"), **settings)
    world.run(1500)
    return world


def key_of(world: World, shard: int) -> str:
    slots = world.up()[0].node.shards.slots
    return next(key for key in map(str, range(1000)) if slots.shard_of(key.encode()) == shard)


def info(world: World, node: int, section: str) -> dict[str, str]:
    return dict(line.split(":", 1) for line in world.ask(node, f"INFO {section}").splitlines() if ":" in line)


def as_map(words: list[Any]) -> dict[str, Any]:
    return dict(zip(words[::2], words[1::2]))


def test_every_node_counts_the_keys_of_all_shards() -> None:
    world = placed()
    keys = [key_of(world, shard) for shard in SHARDS]
    world.ask(1, *(f"SET {key} v" for key in keys), f"EXPIRE {keys[0]} 100", "SELECT 3", f"SET {keys[1]} v")
    restarted = world.stranger()
    restarted.crash()
    restarted.start()
    world.run(2500)
    for node in world.members:
        keyspace = info(world, node, "keyspace")
        assert keyspace.pop("db0").startswith("keys=4,expires=1,avg_ttl=9")
        assert keyspace == {"db3": "keys=1,expires=0,avg_ttl=0,subexpiry=0"}
        for key in keys:
            assert world.ask(node, f"CLUSTER COUNTKEYSINSLOT {slot_of(key.encode())}") == 1
            assert world.ask(node, f"CLUSTER GETKEYSINSLOT {slot_of(key.encode())} 5") == [key]
    [refused] = world.ask(restarted.id, "MULTI", f"CLUSTER COUNTKEYSINSLOT {slot_of(keys[0].encode())}", "EXEC")
    assert "does not hold slot" in str(refused)
    world.ask(1, "FLUSHALL")
    world.run(1000)
    assert not any(info(world, node, "keyspace") for node in world.members)


@pytest.mark.parametrize("shards", [1, 2])
def test_all_nodes_show_the_same_masters_and_replicas(shards: int) -> None:
    """With one shard, half of the nodes hold nothing. A node's port is its number."""
    world = placed(shards=shards, redirects=True)
    leaders = [world.leader(shard + 1).id for shard in range(shards)]
    expected = [
        [leader, *(each.id for each in world.holders(shard) if each.id not in leaders)]
        for shard, leader in enumerate(leaders, 1)
    ]
    masters = {node: next((ports[0] for ports in expected if node in ports), leaders[0]) for node in world.members}
    names = {node: world.ask(node, "CLUSTER MYID") for node in world.members}
    for node, master in masters.items():
        assert [[port for _, port, *_ in run[2:]] for run in world.ask(node, "CLUSTER SLOTS")] == expected
        shown = [as_map(shard)["nodes"] for shard in world.ask(node, "CLUSTER SHARDS")]
        assert [[as_map(each)["port"] for each in nodes] for nodes in shown] == expected
        assert all(as_map(each)["replication-offset"] for nodes in shown for each in nodes)
        lines = [line.split() for line in world.ask(node, "CLUSTER NODES").splitlines()]
        assert {line[0]: line[3] for line in lines} == {
            names[each]: "-" if each == its else names[its] for each, its in masters.items()
        }
        assert len(world.ask(node, f"CLUSTER REPLICAS {names[master]}")) == list(masters.values()).count(master) - 1
        assert "cluster_state:ok" in world.ask(node, "CLUSTER INFO")
        role, replication, mako = world.ask(node, "ROLE"), info(world, node, "replication"), info(world, node, "mako")
        if node == master:
            assert (role[0], len(role[2]), replication["connected_slaves"]) == ("master", 2, "2")
        else:
            assert (role[0], role[2:4], replication["master_port"]) == ("slave", [master, "connected"], str(master))
        held = sum(world.node(node).has_group(shard + 1) for shard in range(shards))
        assert (mako["shards"], mako["shards_held"]) == (str(shards), str(held))
        assert all(f"leader={leader}," in mako[f"shard{shard}"] for shard, leader in enumerate(leaders, 1))
        status = [as_map(shard) for shard in as_map(world.ask(node, "MAKO STATUS LOCAL"))["shards"]]
        assert [(shard["leader"], len(shard["replicas"])) for shard in status] == [(each, 3) for each in leaders]
        for request in ("INFO everything", "MEMORY STATS", "HELLO", "SENTINEL MASTERS"):
            assert not isinstance(world.ask(node, request), hiredis.ReplyError), request


@pytest.mark.parametrize("with_port", [(), (1,), (1, 2), (1, 2, 3)])
def test_clients_see_one_master_until_each_leader_can_tell_them_from_plain_ones(with_port) -> None:
    world = SpreadWorld(ports={(Port.CLUSTER, node): (7000 + node, 0) for node in with_port})
    expected = {7001, 7002, 7003} if len(with_port) == 3 else {1}

    def masters(text: str) -> set[int]:
        lines = [line.split() for line in text.splitlines()]
        return {int(line[1].partition("@")[0].rpartition(":")[2]) for line in lines if "master" in line[2]}

    for node in world.members:
        assert {run[2][1] for run in world.ask(node, "CLUSTER SLOTS")} == expected
        assert {as_map(as_map(each)["nodes"][0])["port"] for each in world.ask(node, "CLUSTER SHARDS")} == expected
        assert masters(world.ask(node, "CLUSTER NODES")) == expected
        role, replication = world.ask(node, "ROLE"), info(world, node, "replication")
        if node == 1 or len(expected) == 3:
            assert role[0] == replication["role"] == as_map(world.ask(node, "HELLO"))["role"] == "master"
        else:
            assert (role[0], role[2:4], replication["master_port"]) == ("slave", [1, "connected"], "1")


def test_the_one_master_is_that_of_the_sentinels_also_during_a_failover() -> None:
    world = SpreadWorld()
    world.node(1).crash()
    for _ in range(30):
        world.run(100)
        for node in (2, 3):
            (master,) = {run[2][1] for run in world.ask(node, "CLUSTER SLOTS")}
            assert str(master) == world.ask(node, "SENTINEL GET-MASTER-ADDR-BY-NAME makoredis")[1]
    assert [world.ask(node, "ROLE")[0] for node in (2, 3)] == ["master", "slave"]


@pytest.mark.parametrize("shards", [1, 3])
def test_a_write_of_ioredis_at_a_replica_is_sent_to_the_master(shards: int) -> None:
    """That is where its commands go once its master is lost, and only MOVED makes it reload the slots."""
    world = placed(size=3, shards=shards)

    def last_reply(node: int, library: str, *rounds: list[str]) -> Any:
        client = world.send(node, f"CLIENT SETINFO LIB-NAME {library}", "READONLY")
        for texts in rounds:
            world.run(200)
            client.say(*(text.encode().split() for text in texts))
        world.run(200)
        return replies(client)[-1]

    assert [last_reply(node, "ioredis", ["SET other 1"]) for node in world.members] == ["OK"] * 3
    world.kill(world.node(world.ask(1, "CLUSTER SLOTS")[0][2][1]))
    world.run(2000)
    for node in world.members:
        host, port, *_ = world.ask(node, "CLUSTER SLOTS")[0][2]
        assert str(last_reply(node, "ioredis", ["SET k 1"])) == f"MOVED {slot_of(b'k')} {host}:{port}"
        assert last_reply(node, "ioredis", ["SET k 1"], ["SET other 1"]) == "OK", "a plain client goes on"
        assert last_reply(node, "ioredis", ["GET k"]) is None
        assert last_reply(node, "ioredis", ["READWRITE"], ["SET other 1"]) == "OK"
        assert last_reply(node, "ioredis", ["GET other", "SET other 1"]) == "OK", "a pipeline might not be repeated"
        assert last_reply(node, "ioredis", ["MULTI"], ["SET other 1"], ["EXEC"]) == ["OK"]
        assert last_reply(node, "redis-py", ["SET other 1"]) == "OK"


def test_a_node_that_has_not_joined_shows_no_slots() -> None:
    world = placed(size=3, shards=2)
    node = world.add_node().id
    assert world.ask(node, "CLUSTER SLOTS") == []
    for request in ("CLUSTER SHARDS", "CLUSTER NODES", "CLUSTER INFO", "ROLE", "INFO everything", "MAKO STATUS LOCAL"):
        assert not isinstance(world.ask(node, request), hiredis.ReplyError), request


def test_wait_counts_the_replicas_of_shards_that_are_elsewhere() -> None:
    world = placed(shards=1)
    node = world.stranger().id
    assert world.ask(node, "SET k 1", "WAIT 1 0") == 1
    assert world.ask(node, "SET k 2", "WAIT 5 300") == 2
    assert world.ask(node, "SET k 3", "WAITAOF 1 2 0") == [1, 2]
    follower = world.follower()
    follower.crash()
    client = world.send(node, "SET k 4", "WAIT 2 0")
    world.run(2000)
    assert replies(client) == ["OK"]
    follower.start()
    world.until(lambda: replies(client) == ["OK", 2])


def test_only_a_shard_that_lacks_replicas_refuses_writes() -> None:
    world = placed(size=4, shards=8)
    for node in world.members:
        world.ask(node, "CONFIG SET min-replicas-to-write 2")
    lost = world.node(4)
    held = {shard for shard in range(1, 9) if lost.has_group(shard)}
    assert 0 < len(held) < 8
    lost.crash()
    world.run(4000)
    for shard in range(1, 9):
        key = key_of(world, shard)
        for node in (1, 2, 3):
            for request in (["SET", key, "v"], ["EVAL", "return redis.call('SET', KEYS[1], 'v')", "1", key]):
                assert ("NOREPLICAS" in str(world.ask(node, request))) == (shard in held), (shard, node, request)


def test_a_sentinel_failover_moves_every_shard_of_the_master() -> None:
    world = placed(shards=12)
    master = world.leader()
    assert world.ask(master.id, "SENTINEL CKQUORUM makoredis").startswith("OK 6")
    assert world.ask(master.id, "SENTINEL FAILOVER makoredis") == "OK"
    world.until(lambda: world.is_led() and not any(each.is_leader for each in master.node.shards.replicas.values()))
    for process in [each for each in world.holders() if each is not master]:
        process.crash()
    world.run(500)
    assert "NOQUORUM" in str(world.ask(master.id, "SENTINEL CKQUORUM makoredis"))


def test_a_sentinel_failover_also_moves_a_shard_that_is_on_its_way_to_the_master() -> None:
    world = SpreadWorld()
    master = world.node(1)
    other = next(shard for shard, each in master.node.shards.replicas.items() if not each.is_leader)
    assert world.ask(1, f"MAKO TRANSFER 1 SHARD {other}") == "OK"
    assert not master.node.shards.replicas[other].is_leader
    assert world.ask(1, "SENTINEL FAILOVER makoredis") == "OK"
    world.run(3000)
    assert world.is_led() and not any(each.is_leader for each in master.node.shards.replicas.values())


def test_wait_reaches_the_number_of_connected_slaves() -> None:
    world = placed(size=5, shards=5)
    world.node(5).crash()
    world.until(world.is_led)
    world.run(4000)
    counts = {node: info(world, node, "replication")["connected_slaves"] for node in range(1, 5)}
    assert max(counts.values()) == "1"
    for node, count in counts.items():
        for shard in range(1, 6):
            assert world.ask(node, f"SET {key_of(world, shard)} v", f"WAIT {count} 0") >= int(count)
