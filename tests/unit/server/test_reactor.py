"""What goes wrong for one connection ends that connection, and no other."""

import socket

import pytest

from makoredis.server.net.reactor import REQUESTS_PER_LOOK
from makoredis.server.server import Server
from makoredis.server.sessions.session import Session
from makoredis.txn.messages import KeyLock


class Defect(Exception):
    pass


class DefectiveParser:
    broken = False
    at_boundary = True

    def parse(self, data: bytes = b"") -> list[list[bytes]]:
        raise Defect


def connect(server: Server) -> tuple[socket.socket, Session]:
    ours, theirs = socket.socketpair()
    ours.settimeout(10)
    theirs.setblocking(False)
    server.reactor.doors.admit(theirs, "")
    return ours, server.by_id[max(server.by_id)]


def test_a_defect_while_reading_ends_one_session(server: Server) -> None:
    unlucky, session = connect(server)
    other, _ = connect(server)
    session.connection.parser = DefectiveParser()  # type: ignore[assignment]
    unlucky.sendall(b"PING\r\n")
    other.sendall(b"PING\r\n")
    assert server.reactor.turn()
    assert other.recv(100) == b"+PONG\r\n"
    assert unlucky.recv(100).startswith(b"-ERR internal error")
    assert unlucky.recv(100) == b""


def test_who_is_served_in_between_is_answered_in_order(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """A long pipeline is run while the turn still reads; what was read before it goes before what comes meanwhile."""
    other, _ = connect(server)
    busy, session = connect(server)
    other.sendall(b"ECHO 1\r\n")
    busy.sendall(b"PING\r\n" * (REQUESTS_PER_LOOK + 1))
    run, starts = server.dispatcher.take, []

    def slow(taken: Session, commands: list[list[bytes]]) -> None:
        if taken is session and not starts:
            starts.append(taken)
            other.sendall(b"ECHO 2\r\n")
            server.reactor.serve_while_busy(session)
        run(taken, commands)

    monkeypatch.setattr(server.dispatcher, "take", slow)
    assert server.reactor.turn()
    assert other.recv(100) == b"$1\r\n1\r\n$1\r\n2\r\n"
    assert len(busy.recv(10_000)) == (REQUESTS_PER_LOOK + 1) * len(b"+PONG\r\n")


def test_a_defect_of_somebody_served_in_between_leaves_a_scripts_changes_alone(server: Server) -> None:
    _, session = connect(server)
    access = server.node.main_group().participant.in_place.access
    server.routes.by_name["SET"].handler(access, b"key", b"by the script")
    server.conditions.is_busy = True
    unlucky, other = connect(server)
    other.connection.parser = DefectiveParser()  # type: ignore[assignment]
    unlucky.sendall(b"PING\r\n")
    server.reactor.serve_while_busy(session)
    server.conditions.is_busy = False
    assert unlucky.recv(100).startswith(b"-ERR internal error")
    assert len(access.effects) == 1, "the script goes on with what it has done"
    access.rollback()


def test_who_has_shut_down_its_side_gets_what_is_in_flight(server: Server) -> None:
    client, session = connect(server)
    leader = server.node.main_group().participant
    assert leader.locks.try_lock("somebody", [KeyLock(0, b"key", True)])
    client.sendall(b"SET key 1\r\n")
    assert server.reactor.turn()
    client.shutdown(socket.SHUT_WR)
    assert server.reactor.turn()
    assert server.by_id.get(session.id) is session
    assert not server.reactor.turn(), "that there is nothing more to read is known"
    leader.unlock("somebody")
    server.end_turn()
    server.reactor.turn()
    assert client.recv(100) == b"+OK\r\n" and client.recv(100) == b""
    assert session.id not in server.by_id


def test_who_has_shut_down_its_side_gets_more_than_a_socket_takes_at_once(server: Server) -> None:
    client, session = connect(server)
    size = 4_000_000
    client.sendall(b"SETRANGE key %d x\r\nGET key\r\n" % (size - 1))
    assert server.reactor.turn()
    assert session.connection.unsent.size
    client.shutdown(socket.SHUT_WR)
    received = b""
    while server.reactor.turn() or session.id in server.by_id:
        received += client.recv(1 << 20)
    received += client.recv(1 << 20)
    assert len(received) == len(b":4000000\r\n$4000000\r\n\r\n") + size


def test_who_has_shut_down_its_side_is_answered_what_had_to_wait(server: Server) -> None:
    """Its requests, until it had read enough of what it was answered before."""
    client, session = connect(server)
    session.connection.hold_up()
    session.connection.backlog.receive(b"PING\r\n")
    client.shutdown(socket.SHUT_WR)
    server.reactor._follow_flush(session)
    while session.id in server.by_id:
        assert server.reactor.turn()
    assert client.recv(100) == b"+PONG\r\n"


@pytest.mark.parametrize("is_in_flight", [False, True])
def test_who_has_shut_down_its_side_waits_for_no_keys(server: Server, is_in_flight: bool) -> None:
    client, session = connect(server)
    leader = server.node.main_group().participant
    if is_in_flight:
        assert leader.locks.try_lock("somebody", [KeyLock(0, b"key", True)])
    client.sendall(b"BLPOP key 0\r\n")
    assert server.reactor.turn()
    assert session.wait.reason is not None
    client.shutdown(socket.SHUT_WR)
    assert server.reactor.turn()
    if is_in_flight:
        leader.unlock("somebody")
        server.end_turn()
        assert server.reactor.turn()
    assert client.recv(100) == b"" and session.id not in server.by_id


def test_what_arrives_stays_behind_what_was_put_back(server: Server) -> None:
    client, session = connect(server)
    client.sendall(b"MSET a 1 b 2\r\n")
    server.reactor.turn()
    client.recv(100)
    session.connection.backlog.extend([[b"GET", b"a"]] * 2)
    server.clients.resume(session)
    client.sendall(b"GET b\r\n" * 4)
    server.reactor.turn()
    assert client.recv(1000) == b"$1\r\n1\r\n" * 2 + b"$1\r\n2\r\n" * 4


def test_what_comes_and_goes_is_counted(server: Server) -> None:
    client, _ = connect(server)
    client.sendall(b"PING\r\nGET missing\r\n")
    server.reactor.turn()
    reply = client.recv(100)
    assert (server.stats.input_bytes, server.stats.output_bytes) == (19, len(reply))


def fail(*arguments: object) -> None:
    raise Defect


def test_a_defect_while_sending_ends_one_session(server: Server) -> None:
    unlucky, session = connect(server)
    other, _ = connect(server)
    session.connection.out.append(None)  # cannot be sent
    unlucky.sendall(b"PING\r\n")
    other.sendall(b"PING\r\n")
    assert server.reactor.turn()
    assert (unlucky.recv(100), other.recv(100)) == (b"", b"+PONG\r\n")
    assert session.closed_reason == "internal error"


def test_a_defect_in_a_backlog_ends_one_session(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    unlucky, session = connect(server)
    session.connection.backlog.receive(b"PING\r\n")
    server.long_requests.sessions[session] = None
    monkeypatch.setattr(server.long_requests, "hold_back", fail)
    monkeypatch.setattr(server.long_requests, "end_turn", lambda: None)
    server.clients.resume(session)
    assert server.reactor.turn()
    assert unlucky.recv(100).startswith(b"-ERR internal error")
    assert unlucky.recv(100) == b""


def test_a_pattern_that_fails_leaves_no_subscription_behind(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    unlucky, _ = connect(server)
    monkeypatch.setattr("makoredis.server.notify.pubsub.Pattern", fail)
    unlucky.sendall(b"PSUBSCRIBE a*\r\n")
    assert server.reactor.turn()
    assert unlucky.recv(100).startswith(b"-ERR internal error")
    assert unlucky.recv(100) == b"" and not server.pubsub.patterns


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_defect_while_accepting_ends_one_connection(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    listener = socket.create_server(("127.0.0.1", 0))
    server.reactor.doors.add(listener, has_tls=False)
    with monkeypatch.context() as patch, socket.create_connection(listener.getsockname(), 30) as unlucky:
        patch.setattr("makoredis.server.net.acceptor.refuse_connection", fail)
        assert server.reactor.turn(30)
        assert unlucky.recv(100) == b""
    with socket.create_connection(listener.getsockname(), 30):
        assert server.reactor.turn(30)
        assert len(server.by_id) == 1


def test_a_defect_of_a_woken_command_is_its_clients(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    (waiter, _), (pusher, _) = connect(server), connect(server)
    waiter.sendall(b"BLPOP q 0\r\n")
    assert server.reactor.turn()
    monkeypatch.setattr(server.routes.by_name["BLPOP"], "handler", fail)
    pusher.sendall(b"RPUSH q x\r\nLLEN q\r\n")
    assert server.reactor.turn()
    assert waiter.recv(100).startswith(b"-ERR internal error") and pusher.recv(100) == b":1\r\n:1\r\n"
