"""TLS handshakes keep to their share of the time only while other clients want it."""

import socket
import ssl
from contextlib import ExitStack, suppress

import pytest

from makoredis.base import tls
from tests.unit.server.clients import Client


@pytest.mark.parametrize("is_busy", [False, True])
def test_handshakes_beyond_their_share_go_on_in_an_idle_loop(server, authority, monkeypatch, is_busy):
    monkeypatch.setattr(tls, "STORM_SECONDS", 1000.0)
    monkeypatch.setattr(tls, "STORM_SHARE", 1e-12)
    certificate, key = map(str, authority.issue("server"))
    server.config.tls.load(tls.TlsSettings(certificate, key, asks_clients="no"), has_peers=False)
    context, other = ssl.create_default_context(cafile=authority.certificate), Client(server)
    context.check_hostname = False
    listener = socket.create_server(("127.0.0.1", 0))
    server.reactor.doors.add(listener, has_tls=True)
    with ExitStack() as stack:
        plain = [socket.create_connection(listener.getsockname()) for _ in range(3)]
        socks = [stack.enter_context(context.wrap_socket(each, do_handshake_on_connect=False)) for each in plain]
        for _ in range(30):
            for sock in socks:
                sock.setblocking(False)
                with suppress(ssl.SSLWantReadError):
                    sock.do_handshake()
            other.send([[b"PING"]] * is_busy)
            server.reactor.turn(0.001)
    assert server.stats.connections_received == (1 if is_busy else 4)
