"""A connection's input waits in order and in bounded memory, and none of it ends a node."""

from random import Random

import pytest

from makoredis.server.net import reactor
from makoredis.server.sessions.backlog import TURN_COMMANDS_MAX
from resp.encode import encode_command
from tests.sim.cluster.world import Client, World, replies

MSET = "MSET a 1 b 2 c 3 d 4 e 5"
"""It has more arguments than a client may send before its login."""
PIECES = [
    *(encode_command(line.encode().split()) for line in ("AUTH wrong", "AUTH secret", "AUTH secret", MSET, "PING")),
    *(b"%b\r\n" % line for line in (b"BLPOP q 0", b"SUBSCRIBE c", b"FT._LIST", b"MULTI", b"EXEC", b"RESET", b"QUIT")),
    *(b"%b\r\n" % line for line in (b"ACL SETUSER u", b"WAIT 5 0", b"HELLO 3", b"CLIENT REPLY OFF", b'"', b"*x", b"")),
]


def restarted_without_majority() -> World:
    world = World()
    world.ask(1, "CONFIG SET requirepass secret")
    world.node(3).crash()
    world.isolate(world.node(3))
    world.node(3).start()
    return world


def test_a_protocol_error_waits_behind_a_login_that_waits() -> None:
    world = restarted_without_majority()
    client = world.send(3, "AUTH wrong", MSET)
    for _ in range(8):
        world.run(500)
        client.say([b"PING"])
    world.heal()
    world.until(lambda: client.session.closed_reason)
    login, error = map(str, replies(client))
    assert login.startswith("WRONGPASS") and error.endswith("unauthenticated multibulk length")


def test_a_login_that_waits_lifts_the_limits_of_what_follows() -> None:
    world = restarted_without_majority()
    admin = world.send(1, "AUTH secret", "CONFIG SET requirepass new")
    world.until(lambda: len(replies(admin)) == 2)
    client = world.send(3, "AUTH new", MSET)
    world.run(100)
    world.heal()
    world.until(lambda: len(replies(client)) == 2)
    assert replies(client) == ["OK", "OK"]


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 30))])
def test_no_input_ends_a_node_that_starts(seed: int) -> None:
    rng, world = Random(seed), restarted_without_majority()
    unsent = {Client(world.node(3)): b"".join(rng.choices(PIECES, k=6)) for _ in range(150)}
    sessions, healed_at = [client.session for client in unsent], rng.randrange(3, 12)
    for step in range(12):
        for client, data in list(unsent.items()):
            cut = rng.randrange(1, 80)
            client.socket.feed(data[:cut])
            unsent[client] = data[cut:]
        world.run(rng.choice((1, 100, 1500, 4000)))
        if step == healed_at:
            world.heal()
    for client in unsent:
        client.say()
    world.until(lambda: all(session.closed_reason for session in sessions))
    assert len(world.up()) == 3 and not any(b"internal error" in client.replies for client in unsent)


@pytest.mark.parametrize("rest", [b'"open\r\n', b"*x\r\n", b"*1\r\n$4\r\nPI"])
@pytest.mark.parametrize("is_apart", [False, True])
def test_a_closed_waiter_takes_no_job_whatever_it_has_sent(rest: bytes, is_apart: bool) -> None:
    world = World(size=1)
    client = world.send(1, "BLPOP q 0")
    world.run(50 * is_apart)
    client.socket.feed(rest)
    client.say()
    world.run(50)
    world.ask(1, "RPUSH q job")
    assert world.ask(1, "LLEN q") == 1 and client.session.closed_reason and not client.replies


def test_a_long_pipeline_stays_in_its_socket(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reactor, "WINDOW_BYTES", 20_000)
    monkeypatch.setattr(reactor, "READ_BYTES", 20_000)
    world, sizes = World(size=1), []
    client = world.send(1, *["INCR n"] * 20_000)
    backlog = client.session.connection.backlog
    monkeypatch.setattr(world, "turned", lambda process: sizes.append((len(backlog), backlog.unparsed_bytes)))
    world.until(lambda: client.replies.endswith(b":20000\r\n"))
    assert replies(client) == list(range(1, 20_001))
    assert sizes and all(commands < 1500 and size <= 40_000 for commands, size in sizes)


def test_a_client_without_a_login_does_not_keep_the_turn() -> None:
    world, sent = World(size=1), []
    world.ask(1, "CONFIG SET requirepass secret")
    client = Client(world.node(1))
    client.socket.on_data = lambda data: sent.append(data.count(b"NOAUTH"))
    client.socket.feed(b"PING\n" * 5000)
    world.until(lambda: sum(sent) == 5000)
    assert max(sent) <= TURN_COMMANDS_MAX
