"""Clients that speak TLS have everything that others have, and nobody gets in whom the server does not trust."""

import random
import socket
import ssl
import time
from pathlib import Path

import pytest
import redis

from tests.certificates import Authority
from tests.cluster.processes import ServerProcess
from tests.conftest import ServerFactory
from tests.network.test_limits import is_closed, wait_for
from tools.ports import free_ports

MIB = 1 << 20


def tls_server(new_server: ServerFactory, authority: Authority, **parameters: object) -> tuple[ServerProcess, int]:
    """A server with a port for either kind of client, and that for TLS."""
    plain, port = free_ports(2)
    server = new_server(parameters={**authority.parameters(), "tls-port": port, **parameters}, port=plain)
    return server.start(), port


def client_at(port: int, options: dict[str, object]) -> "redis.Redis[bytes]":
    return redis.Redis(port=port, socket_timeout=60, retry=None, **options)  # type: ignore[arg-type]


def test_values_of_all_sizes(new_server: ServerFactory, authority: Authority) -> None:
    server, port = tls_server(new_server, authority)
    client = client_at(port, authority.client_options())
    for size in (0, 1, 16_383, 16_384, 16_385, 100_000, 5 * MIB):
        value = random.Random(size).randbytes(size)
        assert client.set("key", value)
        assert client.get("key") == value
        assert server.client().get("key") == value
    assert client.client_info()["laddr"].endswith(f":{port}")


def test_replies_to_a_client_that_reads_late_arrive_whole(new_server: ServerFactory, authority: Authority) -> None:
    """Its socket is full again and again, at any place in what is sent."""
    server, port = tls_server(new_server, authority)
    rng = random.Random(7)
    values = [rng.randbytes(rng.choice((3, 700, 20_000, 90_000, 400_000))) for _ in range(60)]
    server.client().mset({f"k{at}": value for at, value in enumerate(values)})
    asked = [rng.randrange(len(values)) for _ in range(600)]
    expected = b"".join(b"$%d\r\n%b\r\n" % (len(values[at]), values[at]) for at in asked)
    context = ssl.create_default_context(cafile=str(authority.certificate))
    context.check_hostname = False
    context.load_cert_chain(*authority.issue("late"))
    with context.wrap_socket(socket.create_connection(("127.0.0.1", port), 60)) as connection:
        for at in range(0, len(asked), 50):
            connection.sendall(b"".join(b"GET k%d\r\n" % each for each in asked[at : at + 50]))
            time.sleep(0.02)
        got = bytearray()
        while len(got) < len(expected):
            got += connection.recv(rng.choice((1000, 50_000)))
            if rng.random() < 0.001:
                time.sleep(0.02)
    assert got == expected


def test_who_shows_no_certificate_is_not_let_in(new_server: ServerFactory, authority: Authority) -> None:
    server, port = tls_server(new_server, authority)
    with pytest.raises(redis.ConnectionError):
        client_at(port, authority.client_options(None)).ping()
    # The alert leaves within the handshake, before the server can say anything.
    wait_for(lambda: "TLS handshake failed with client 127.0.0.1:" in server.output(), "nothing is said")
    server.client().config_set("tls-auth-clients", "optional")
    assert client_at(port, authority.client_options(None)).ping()


def test_a_certificate_of_somebody_else_is_not_enough(
    new_server: ServerFactory, authority: Authority, tmp_path: Path
) -> None:
    _, port = tls_server(new_server, authority, **{"tls-auth-clients": "optional"})
    strangers = Authority(tmp_path / "strangers").client_options()
    with pytest.raises(redis.ConnectionError):
        client_at(port, {**strangers, "ssl_ca_certs": str(authority.certificate)}).ping()


def test_who_does_not_speak_tls_is_hung_up_on(new_server: ServerFactory, authority: Authority) -> None:
    server, port = tls_server(new_server, authority)
    with socket.create_connection(("127.0.0.1", port), 60) as connection:
        connection.sendall(b"PING\r\n")
        assert is_closed(connection)
    assert server.client().ping()


def test_certificates_change_while_it_runs(new_server: ServerFactory, authority: Authority, tmp_path: Path) -> None:
    server, port = tls_server(new_server, authority)
    before = client_at(port, authority.client_options())
    assert before.ping()
    others = Authority(tmp_path / "others")
    admin = server.client()
    with pytest.raises(redis.ResponseError, match="Unable to update TLS configuration"):
        admin.config_set("tls-cert-file", str(tmp_path / "missing.crt"))
    assert client_at(port, authority.client_options()).ping(), "as it was"
    admin.execute_command("CONFIG", "SET", *(word for pair in others.parameters().items() for word in pair))
    assert before.ping(), "who is connected stays so"
    assert client_at(port, others.client_options()).ping()
    with pytest.raises(redis.ConnectionError):
        client_at(port, authority.client_options()).ping()


def test_the_port_can_change_and_close(new_server: ServerFactory, authority: Authority) -> None:
    server, port = tls_server(new_server, authority)
    [other] = free_ports(1)
    options = authority.client_options()
    server.client().config_set("tls-port", other)
    assert client_at(other, options).ping()
    with pytest.raises(redis.ConnectionError):
        client_at(port, options).ping()
    server.client().config_set("tls-port", 0)
    with pytest.raises(redis.ConnectionError):
        client_at(other, options).ping()


def test_with_port_0_there_is_tls_alone(new_server: ServerFactory, authority: Authority) -> None:
    server, port = tls_server(new_server, authority)
    server.client().config_set("port", 0)
    client = client_at(port, authority.client_options())
    assert client.info("server")["tcp_port"] == port
    with pytest.raises(redis.ConnectionError):
        server.client().ping()


def is_busy(server: ServerProcess) -> bool:
    with server.connect() as connection:
        connection.sendall(b"GET key\r\n")
        return connection.recv(1000).startswith(b"-BUSY")


def test_a_script_that_never_ends_is_ended_over_tls(new_server: ServerFactory, authority: Authority) -> None:
    server, port = tls_server(new_server, authority, **{"busy-reply-threshold": 50})
    with server.connect() as busy:
        busy.sendall(b"EVAL 'while true do end' 0\r\n")
        wait_for(lambda: is_busy(server), "the script has not begun")
        client = client_at(port, authority.client_options())
        with pytest.raises(redis.ResponseError, match="BUSY"):
            client.get("key")
        assert client.script_kill()
        assert b"killed" in busy.recv(1000)


@pytest.mark.parametrize("missing", ["tls-cert-file", "tls-key-file", "tls-ca-cert-file"])
def test_a_start_without_what_it_takes_says_what(new_server: ServerFactory, authority: Authority, missing: str) -> None:
    parameters = {**authority.parameters(), "tls-port": free_ports(1)[0]}
    del parameters[missing]
    assert missing in new_server(parameters=parameters).start_refused()
