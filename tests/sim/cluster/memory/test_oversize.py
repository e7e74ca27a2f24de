"""Transactions that write more than an entry of the log may have end no node, and nobody else's request."""

import pytest

from makoredis.cluster.directory import slot_migration as moving
from makoredis.consensus.core import Limits
from makoredis.data.slots import slot_of
from tests.sim.cluster.world import Client, ShardsWorld, World, requests

LIMIT = 10_000
TOLD = b"-ERR this transaction is too large for one log entry; nothing was written. Split it up\r\n"


def limited(world: World) -> World:
    for process in world.processes.values():
        for core in process.node.cores().values():
            core.state.limits = Limits(entry_bytes_max=LIMIT)
    return world


@pytest.fixture
def world() -> World:
    return limited(World())


def transaction(count: int) -> list[list[bytes]]:
    """That writes so many thousand bytes."""
    return [[b"MULTI"], *([b"SET", b"large:%d" % number, bytes(1000)] for number in range(count)), [b"EXEC"]]


@pytest.mark.parametrize("is_local", [True, False])
def test_who_writes_too_much_hears_of_it_and_nobody_else(world: World, is_local: bool) -> None:
    process = world.leader() if is_local else world.follower()
    bad = Client(process, transaction(12))
    good = [Client(process, [[b"INCR", b"count"]]) for _ in range(3)]
    world.run(2000)
    assert bad.replies.endswith(b"\r\n" + TOLD)
    assert sorted(client.replies for client in good) == [b":1\r\n", b":2\r\n", b":3\r\n"]
    last = Client(process, [[b"EXISTS", b"large:0"], [b"SET", b"k", b"v"]])
    world.run(100)
    assert last.replies == b":0\r\n+OK\r\n"


def test_what_is_too_much_is_not_sent_to_the_leader(world: World) -> None:
    """It may be many gigabytes, more than a message can have."""
    process = world.follower()
    world.cut((process.id, world.leader().id), is_noticed=False)
    bad = Client(process)
    for request in transaction(12):  # as large ones arrive
        bad.say(request)
        world.run(5)
    assert bad.replies.endswith(TOLD)


def test_several_that_are_too_much_together_take_place(world: World) -> None:
    process = world.leader()
    clients = [Client(process, transaction(4)) for _ in range(4)]
    world.run(2000)
    assert all(client.replies.endswith(b"*4\r\n" + 4 * b"+OK\r\n") for client in clients)


@pytest.mark.parametrize(("key", "count"), [(b"{one}", 12), (b"several", 48)])
def test_the_same_with_several_shards(key: bytes, count: int) -> None:
    """Each shard's own part counts."""
    world = limited(ShardsWorld())
    processes = list(world.processes.values())
    bad, good = Client(processes[0]), [Client(process) for process in processes]
    bad.say([b"MULTI"], *([b"SET", b"%b:%d" % (key, number), bytes(1000)] for number in range(count)), [b"EXEC"])
    for client in good:
        client.say([b"INCR", b"{one}"])
    world.run(8000)
    assert bad.replies.rpartition(b"+QUEUED\r\n")[2] in (TOLD, b"*%d\r\n" % count + count * TOLD), "by node or leader"
    assert sorted(client.replies for client in good) == [b":1\r\n", b":2\r\n", b":3\r\n"]
    bad.say([b"EXISTS", key + b":0"], [b"SET", key, b"v"])
    world.run(1000)
    assert bad.replies.endswith(b":0\r\n+OK\r\n")


def elections_won(world: ShardsWorld) -> int:
    return sum(each.elections_won for one in world.processes.values() for each in one.node.shards.replicas.values())


def test_a_key_that_is_too_large_stays_when_its_slot_moves(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(moving, "LOOK_AGAIN_TICKS", 200)
    world = limited(ShardsWorld())
    client = Client(world.member(leads=False))
    for _ in range(12):
        client.say([b"APPEND", b"{a}large", bytes(1000)])
        world.run(50)
    client.say(*([b"SET", b"{a}%d" % number, b"v"] for number in range(50)))
    world.run(1000)
    slots = client.process.node.shards.slots
    slot, source = slot_of(b"{a}"), slots.shard_of(b"{a}")
    target = source % 3 + 1
    client.say([b"MAKO", b"MOVE", b"SLOTS", b"%d" % slot, b"%d" % slot, b"TO", b"%d" % target])
    world.run(5000)
    assert slots.shard_of(b"{a}large") == source
    assert {slots.shard_of(b"{a}%d" % number) for number in range(50)} == {target}
    won = elections_won(world)
    world.run(5000)
    assert elections_won(world) == won
    assert "'{a}large', 'reason', 'it has 12,009 bytes" in repr(world.ask(1, "MAKO SLOTS"))
    client.replies = b""
    client.say([b"DEL", b"{a}large"])
    world.run(15_000)
    assert slots.shard_of(b"{a}large") == target


def test_a_write_that_waits_for_a_standalone_nodes_disk_runs_once() -> None:
    world = limited(World(size=1))
    process = world.leader()
    process.disk_us = (50_000, 50_000)
    for _ in range(30):
        world.ask(1, "SET slow 1")
    good = Client(process, [[b"INCR", b"count"]])
    world.run(5)
    bad = Client(process, transaction(12))
    world.run(2000)
    assert bad.replies.endswith(b"\r\n" + TOLD) and good.replies == b":1\r\n"


def test_a_write_runs_once_while_a_standalone_node_gets_its_second_shard() -> None:
    world = limited(World(size=1))
    process = world.leader()
    process.disk_us = (50_000, 50_000)
    for _ in range(12):
        world.ask(1, "SET slow 1")
    world.run(200)
    Client(process, [[b"MAKO", b"ADDSHARD", b"2"]])
    world.run(5)
    good = Client(process, [[b"INCR", b"{b}count"]])
    world.run(25)
    writes = ([b"SET", b"{b}%d" % number, bytes(1000)] for number in range(12))
    bad = Client(process, [[b"MULTI"], *writes, [b"EXEC"]])
    world.run(3000)
    assert bad.replies.endswith(b"\r\n" + TOLD) and good.replies == b":1\r\n"


def test_a_push_that_waits_for_a_woken_client_runs_once() -> None:
    """A client with tracking is not served by the push. The push's reply waits for that client's next try."""
    world = limited(World(size=1))
    process = world.leader()
    process.disk_us = (50_000, 50_000)
    for _ in range(12):
        world.ask(1, "SET slow 1")
    popper = Client(process, requests("HELLO 3 / CLIENT TRACKING ON"))
    world.run(200)
    popper.say([b"BLPOP", b"list", b"0"])
    world.run(200)
    good = Client(process, requests("RPUSH list a"))
    world.run(5)
    bad = Client(process, transaction(12))
    world.run(3000)
    assert bad.replies.endswith(b"\r\n" + TOLD) and popper.replies.count(b"$1\r\na\r\n") == 1
    assert (good.replies, world.ask(1, "LRANGE list 0 -1")) == (b":1\r\n", [])
