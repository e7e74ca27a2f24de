"""The time limit of a TLS handshake counts the client's time, and not the node's."""

import os
import signal
import socket
import ssl
import time
from contextlib import suppress

from tests.network.test_limits import wait_for
from tests.network.test_tls import tls_server


def test_a_client_is_not_closed_while_it_waits_for_the_node(new_server, authority):
    server, port = tls_server(new_server, authority, timeout=6, **{"tls-auth-clients": "no"})
    context = ssl.create_default_context(cafile=str(authority.certificate))
    context.check_hostname = False
    sockets = [socket.create_connection(("127.0.0.1", port), 60) for _ in range(100)]
    wait_for(lambda: server.client().info("clients")["connected_clients"] > 100, "they are not accepted")
    os.kill(server.pid, signal.SIGSTOP)
    try:
        clients = [context.wrap_socket(each, do_handshake_on_connect=False) for each in sockets]
        for client in clients:
            client.setblocking(False)
            with suppress(ssl.SSLWantReadError):
                client.do_handshake()
        time.sleep(6.5)
    finally:
        os.kill(server.pid, signal.SIGCONT)
    for client in clients:
        with client:
            client.settimeout(60)
            client.sendall(b"PING\r\n")
            assert client.recv(100) == b"+PONG\r\n"


def test_a_client_that_sends_its_hello_byte_by_byte_is_closed(new_server, authority):
    server, port = tls_server(new_server, authority, timeout=2)
    with socket.create_connection(("127.0.0.1", port), 60) as client, suppress(ConnectionError):
        client.sendall(b"\x16\x03\x01\x10\x00")
        for _ in range(100):
            client.sendall(b"\x01")
            time.sleep(0.13)
    assert "no handshake within 2 seconds" in server.output()
