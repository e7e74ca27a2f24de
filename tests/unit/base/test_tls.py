"""Handshakes on sockets that nobody waits for."""

import select
import socket
import ssl
from collections.abc import Callable, Iterator

import pytest

from makoredis.base.tls import (
    HANDSHAKE_SECONDS,
    RECORD_BYTES_MAX,
    STORM_SECONDS,
    STORM_SHARE,
    BadTls,
    Greetings,
    Tls,
    TlsSettings,
    TlsSocket,
)
from tests.certificates import Authority


class Watched:
    """A poller that notes who watches what."""

    def __init__(self) -> None:
        self.events: dict[int, Callable[[int], None]] = {}

    def watch(self, fd: int, events: int, on_event: Callable[[int], None]) -> None:
        self.events[fd] = on_event

    def unwatch(self, fd: int) -> None:
        self.events.pop(fd, None)


def settings(authority: Authority) -> TlsSettings:
    certificate, key = authority.issue("node")
    return TlsSettings(certificate, key, authorities=str(authority.certificate))


@pytest.fixture
def nodes(authority: Authority) -> Iterator[tuple[TlsSocket, TlsSocket]]:
    """Both ends of a connection between nodes, before the handshake."""
    tls = Tls()
    tls.load(settings(authority), has_peers=True)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        caller = socket.create_connection(listener.getsockname())
        caller.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # as the transport does
        called, _ = listener.accept()
    with tls.of_called(caller) as calling, tls.of_caller(called) as answering:
        yield calling, answering


def test_nothing_follows_a_handshake_between_nodes(nodes):
    """A keepalive behind an unread session ticket would reach TLS, and end the connection."""
    while nodes[0].shake() | nodes[1].shake():
        select.select(nodes, [], [], 0.01)
    assert select.select(nodes, [], [], 0.1)[0] == []


def test_a_handshake_in_steps(nodes: tuple[TlsSocket, TlsSocket]) -> None:
    poller, done = Watched(), []
    greetings = Greetings(poller, lambda: 0.0)
    for sock in nodes:
        greetings.begin(sock, lambda sock=sock: done.append(sock), pytest.fail)  # type: ignore[misc]
    while len(done) < 2:
        assert len(greetings) == 2 - len(done)
        for on_event in list(poller.events.values()):
            on_event(1)
    assert not greetings
    assert not poller.events, "whoever gets the socket watches it"
    calling, answering = nodes
    with pytest.raises(BlockingIOError):
        answering.recv(RECORD_BYTES_MAX)
    assert calling.sendmsg([b"ab", memoryview(b"cd")]) == 4
    assert answering.recv(RECORD_BYTES_MAX) == b"abcd"


def test_all_that_has_come_is_read_at_once(nodes: tuple[TlsSocket, TlsSocket]) -> None:
    """A node concludes from a buffer with room for another record that nothing was left."""
    calling, answering = nodes
    while calling.shake() | answering.shake():
        continue
    data = bytes(range(256)) * 200
    assert calling.send(data) == len(data)
    buffer, got = bytearray(4 * len(data)), bytearray()
    while len(got) < len(data):
        assert select.select([answering], [], [], 60)[0], "what is left is seen"
        size = answering.recv_into(buffer)
        assert got or size > RECORD_BYTES_MAX
        got += buffer[:size]
    assert got == data
    with pytest.raises(BlockingIOError):
        answering.recv_into(buffer)
    calling.close()
    assert answering.recv_into(buffer) == 0


def test_many_handshakes_leave_time_for_others() -> None:
    poller, now, done = Watched(), [0.0], []

    class Slow:
        """A connection whose handshake takes a millisecond of calculation."""

        server_side = True

        def __init__(self, fd: int) -> None:
            self.fileno = lambda: fd

        def shake(self) -> int:
            now[0] += 0.001
            return 0

    greetings = Greetings(poller, lambda: now[0])
    for fd in range(100):
        greetings.begin(Slow(fd), lambda: done.append(now[0]), pytest.fail)  # type: ignore[arg-type]
    turns = 0
    while greetings:
        turns += 1
        before, began = len(done), now[0]
        for on_event in list(poller.events.values()):
            on_event(1)
        assert now[0] - began <= STORM_SECONDS * STORM_SHARE + 0.001
        assert len(done) - before <= 11
        now[0] += 0.005  # what else a turn does
    assert len(done) == 100
    assert turns < 40


def test_who_never_finishes_is_given_up(nodes: tuple[TlsSocket, TlsSocket]) -> None:
    poller, now, why = Watched(), [0.0], []
    greetings = Greetings(poller, lambda: now[0])
    greetings.begin(nodes[1], pytest.fail, why.append)
    now[0] = HANDSHAKE_SECONDS - 1
    greetings.give_up()
    assert len(greetings) == 1
    assert not why
    now[0] = HANDSHAKE_SECONDS
    greetings.give_up()
    assert why == ["no handshake within 10 seconds"]
    assert not greetings
    assert not poller.events


def test_who_hangs_up_leaves_no_reason(nodes: tuple[TlsSocket, TlsSocket]) -> None:
    poller, why = Watched(), []
    greetings = Greetings(poller, lambda: 0.0)
    greetings.begin(nodes[1], pytest.fail, why.append)
    socket.socket.close(nodes[0])
    poller.events[nodes[1].fileno()](1)
    assert why == [""]


def test_settings_that_do_not_fit_change_nothing(authority: Authority) -> None:
    tls, good = Tls(), settings(authority)
    tls.load(good, has_peers=False)
    before = tls.contexts
    other_key = authority.issue("other")[1]
    for bad, text in [
        (TlsSettings(good.certificate, other_key, authorities=good.authorities), "key values mismatch"),
        (TlsSettings(good.certificate, good.key), "tls-ca-cert-file"),
        (TlsSettings(good.certificate, good.key, authorities=good.key), "no certificate or crl found"),
        (TlsSettings(good.certificate, good.key, authorities=good.authorities, protocols="SSLv3"), "SSLv3"),
        (TlsSettings(good.certificate, good.key, authorities=good.authorities, ciphers="none"), "No cipher"),
    ]:
        with pytest.raises(BadTls, match=text):
            tls.load(bad, has_peers=False)
        assert tls.contexts is before


def test_protocols_are_limits(authority: Authority) -> None:
    tls, good = Tls(), settings(authority)
    new = TlsSettings(good.certificate, good.key, authorities=good.authorities, protocols="tlsv1.3")
    tls.load(new, has_peers=False)
    assert tls.contexts is not None
    assert tls.contexts.of_client.minimum_version == ssl.TLSVersion.TLSv1_3
