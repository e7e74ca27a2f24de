"""Requests that wait for keys, on a server that has turns only when it is asked to."""

import socket

import pytest

from makoredis.server.server import Server
from resp.encode import encode_command


class Client:
    """A connection to the server."""

    def __init__(self, server: Server) -> None:
        self.socket, theirs = socket.socketpair()
        self.socket.settimeout(10)
        theirs.setblocking(False)
        server.reactor.doors.admit(theirs, "")

    def send(self, *lines: str) -> None:
        self.socket.sendall(b"".join(encode_command(line.encode().split()) for line in lines))


def test_one_who_waits_again_in_the_same_moment(server: Server) -> None:
    """Its two requests have the same deadline."""
    waiting, other = Client(server), Client(server)
    waiting.send("BLPOP a 5", "BLPOP b 5")
    other.send("RPUSH a x")
    server.reactor.turn()
    assert waiting.socket.recv(100) == b"*2\r\n$1\r\na\r\n$1\r\nx\r\n"
    other.send("RPUSH b y")
    server.reactor.turn()
    assert waiting.socket.recv(100) == b"*2\r\n$1\r\nb\r\n$1\r\ny\r\n"


def test_one_who_waits_for_time_to_pass(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """An entry becomes claimable while nobody changes the stream."""
    alice, bob = Client(server), Client(server)
    alice.send("XADD s 1-0 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g alice STREAMS s >")
    while server.reactor.turn():
        continue
    bob.send("XREADGROUP GROUP g bob BLOCK 90000 CLAIM 60000 STREAMS s >")
    server.reactor.turn()
    waiting = server.waiting
    due_ms = server.clients.waits.next_alarm_ms()
    assert due_ms is not None and 0 <= server.clock.steady_ms + 60_000 - due_ms < 30_000
    origin = server.clock.steady - server.clock.uptime

    def count_at(now_ms: int) -> int:
        monkeypatch.setattr("makoredis.server.turn.clock.time", lambda: now_ms / 1000)
        monkeypatch.setattr(server.node, "now", lambda: (now_ms + 0.5) / 1000 - origin)
        server.begin_turn()
        server.clients.waits.ring(server.clock.steady_ms)
        server.pause.end_if_over()
        server.reactor.run_resumed()
        server.end_turn()
        server.reactor.flush()
        return waiting.blocked_count()

    assert count_at(due_ms - 1) == 1
    server.pause.start(due_ms + 500, writes_only=True)
    assert count_at(due_ms) == 1, "nothing may be written in a pause"
    assert count_at(due_ms + 1000) == 0
    assert bob.socket.recv(200).endswith(b"*4\r\n$3\r\n1-0\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n:61000\r\n:1\r\n")


@pytest.mark.parametrize("words", ["BLPOP a 0", "WAIT 9 0"])
@pytest.mark.parametrize("mode", ["SKIP", "OFF"])
def test_one_who_waits_for_no_answer(server: Server, words: str, mode: str) -> None:
    waiting, other = Client(server), Client(server)
    waiting.send(f"CLIENT REPLY {mode}", words, "CLIENT REPLY ON", "PING")
    server.reactor.turn()
    (session,) = [each for each in server.by_id.values() if each.wait.reason is not None]
    other.send("RPUSH a x", f"CLIENT UNBLOCK {session.id}")
    for _ in range(2):
        server.reactor.turn()
    assert waiting.socket.recv(100) == b"+OK\r\n+PONG\r\n"


def test_one_who_waits_for_what_it_wants_to_cache(server: Server) -> None:
    """CLIENT CACHING is about the request that waits, until that is answered."""
    waiting, other = Client(server), Client(server)
    waiting.send("HELLO 3", "CLIENT TRACKING ON OPTIN", "CLIENT CACHING YES", "XREAD BLOCK 0 STREAMS s $")
    other.send("XADD s 1-1 f v")
    server.reactor.turn()
    assert waiting.socket.recv(2000).endswith(b"*2\r\n$1\r\nf\r\n$1\r\nv\r\n")
    other.send("XADD s 2-1 f v")
    server.reactor.turn()
    assert waiting.socket.recv(100) == b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\ns\r\n"
    waiting.send("XLEN s")
    other.send("XADD s 3-1 f v")
    server.reactor.turn()
    assert waiting.socket.recv(100) == b":2\r\n"
