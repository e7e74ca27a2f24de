"""A pipeline, or the requests of many clients of one node, travel as a batch; each is its client's own all the same."""

import pytest

from makoredis.cluster.group.full_disk import DISK_FULL_TEXT
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import Client, Words, World, ask, replies

COUNT = 10
PUSHES = [[b"RPUSH", b"k0", b"%d" % number] for number in range(COUNT)]
LENGTHS = [b":%d\r\n" % length for length in range(1, COUNT + 1)]
WRONG = b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"
REFUSED = b"-%b\r\n" % DISK_FULL_TEXT.encode()


@pytest.fixture
def world() -> World:
    world = World()
    world.ask(world.leader().id, "GET k0")  # now it has a lease
    return world


def crowd(process: Process, requests: list[Words]) -> list[Client]:
    """Clients that send one of these each, at the same moment."""
    return [Client(process, [request]) for request in requests]


def answers(clients: list[Client]) -> list[bytes]:
    return [client.replies for client in clients]


def fill_disks(world: World) -> None:
    """All, so that the leader stays."""
    for process in world.processes.values():
        process.fill_disk()


@pytest.mark.parametrize("leads", [True, False])
def test_a_pipeline_is_one_transaction(world: World, leads: bool) -> None:
    process, executed = world.member(leads=leads), world.count_transactions()
    client = Client(process, PUSHES)
    world.run(100)
    assert client.replies == b"".join(LENGTHS) and executed() == 1
    assert f"cmdstat_rpush:calls={COUNT}," in world.ask(process.id, "INFO commandstats")


def test_so_are_the_requests_of_a_crowd(world: World) -> None:
    executed = world.count_transactions()
    clients = crowd(world.follower(), PUSHES)
    world.run(100)
    assert answers(clients) == LENGTHS and executed() == 1


@pytest.mark.parametrize("leads", [True, False])
def test_reads_of_what_has_expired_leave_no_answers_in_the_log(world: World, leads: bool) -> None:
    process = world.member(leads=leads)
    for each in world.processes.values():
        each.server.expiry.is_on = False
    ask(world, process, "SET k1 x PX 100 / SET k2 value")
    assert ask(world, process, "GET k1 / GET k2 / GET k2") == b"$-1\r\n" + 2 * b"$5\r\nvalue\r\n"
    assert not any(b"$5\r\nvalue" in row for row in process.rows.by_key.values())


@pytest.mark.parametrize("pipeline", [PUSHES, [[b"LPOP", b"k0"]] * COUNT], ids=["push", "pop"])
def test_a_pipeline_is_retried_when_its_leader_is_lost(world: World, pipeline: list[Words]) -> None:
    """It was executed, and nobody else has heard of it. Its client hears what became of it on the next leader."""
    leader, follower = world.leader(), world.follower()
    Client(follower, PUSHES)
    world.run(100)
    world.isolate(leader)
    writer, reader = Client(leader, pipeline), Client(leader, [[b"STRLEN", b"k1"]] * 3)
    world.run(2000)
    assert not leader.group().is_leader and not writer.replies
    world.heal()
    world.run(2000)
    is_push = pipeline is PUSHES
    assert replies(writer) == [COUNT + 1 + at if is_push else str(at) for at in range(COUNT)]
    assert replies(reader) == [0] * 3
    assert world.ask(follower.id, "LLEN k0") == (2 * COUNT if is_push else 0)


def test_so_is_a_crowd(world: World) -> None:
    """The leader has executed them, and its answers are lost."""
    leader, follower, executed = world.leader(), world.follower(), world.count_transactions()
    clients = crowd(follower, PUSHES)
    world.until(executed)
    world.isolate(leader)
    world.run(2000)
    assert sorted(answers(clients)) == sorted(LENGTHS)
    assert sorted(world.ask(follower.id, "LRANGE k0 0 -1")) == [str(number) for number in range(COUNT)]


def test_each_is_told_of_a_refusal(world: World) -> None:
    fill_disks(world)
    pipeline = Client(world.follower(), PUSHES)
    writers, readers = crowd(world.follower(), PUSHES), crowd(world.follower(), [[b"LLEN", b"k0"]] * COUNT)
    world.run(100)
    assert pipeline.replies == COUNT * REFUSED
    assert answers(writers) == [REFUSED] * COUNT and answers(readers) == [b":0\r\n"] * COUNT


def test_a_client_that_says_more_meanwhile_is_answered_in_order(world: World) -> None:
    executed = world.count_transactions()
    clients = crowd(world.follower(), PUSHES)
    world.until(executed)
    for client, request in zip(clients, ([b"PING"], [b"RPUSH", b"k1", b"x"], [b"LLEN", b"k0"])):
        client.say(request)
    world.run(100)
    more = [b"+PONG\r\n", b":1\r\n", b":%d\r\n" % COUNT]
    assert answers(clients) == [length + follow for length, follow in zip(LENGTHS, more)] + LENGTHS[3:]


def test_a_client_that_leaves_takes_nobody_along(world: World) -> None:
    executed = world.count_transactions()
    clients = crowd(world.follower(), PUSHES)
    world.until(executed)
    clients[0].close()
    world.run(100)
    assert answers(clients) == [b"", *LENGTHS[1:]]


def test_an_error_concerns_its_client_alone(world: World) -> None:
    ask(world, world.follower(), "SET k1 x")
    clients = crowd(world.follower(), [[b"RPUSH", b"k%d" % (number == 3), b"y"] for number in range(COUNT)])
    world.run(100)
    assert answers(clients) == [*LENGTHS[:3], WRONG, *LENGTHS[3:-1]]


def test_long_requests_and_replies_of_a_crowd(world: World) -> None:
    count, value = 60, bytes(15_000)
    clients = crowd(world.follower(), [[b"SET", b"k%d" % number, value] for number in range(count)])
    world.run(100)
    for number, client in enumerate(clients):
        client.say([b"GET", b"k%d" % number])
    world.run(100)
    assert answers(clients) == [b"+OK\r\n$%d\r\n%s\r\n" % (len(value), value)] * count
