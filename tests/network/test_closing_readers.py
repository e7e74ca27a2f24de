"""A connection that the server ends counts until its socket is closed, and its client gets all that it is owed."""

import socket
import ssl
import time
from contextlib import ExitStack, suppress

import pytest

from tests.cluster.processes import wait_for
from tests.network.test_tls import tls_server

SIZE = 30_000_000


def slow_reader(server, command):
    """Returns a connection that has the first byte of its reply, and its id."""
    connection = server.connect()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
    connection.sendall(b"CLIENT ID\r\n")
    id = int(connection.recv(100)[1:])
    connection.sendall(command + b"\r\n")
    connection.recv(1)
    return connection, id


def count_rest(connection):
    size = 0
    with suppress(ConnectionResetError):
        while piece := connection.recv(1 << 20):
            size += len(piece)
    return size


def test_a_killed_reader_is_shown_until_a_second_kill(new_server):
    server = new_server().start()
    admin = server.client(single_connection_client=True)
    admin.setrange("big", SIZE, "x")
    reader, id = slow_reader(server, b"GET big")
    with reader:
        assert admin.client_kill_filter(_id=id) == 1
        assert [each["flags"] for each in admin.client_list(client_id=[str(id)])] == ["c"]
        assert admin.info("clients")["connected_clients"] == 2
        assert admin.info("memory")["mem_clients_normal"] > SIZE
        assert admin.client_kill_filter(_id=id) == 1
        assert count_rest(reader) < SIZE / 2 and len(admin.client_list()) == 1


def test_killed_readers_stay_within_maxmemory_clients(new_server):
    server = new_server(parameters={"maxmemory-clients": "40mb"}).start()
    admin = server.client(single_connection_client=True)
    admin.setrange("big", SIZE, "x")
    with ExitStack() as stack:
        readers = []
        for _ in range(4):
            reader, id = slow_reader(server, b"GET big")
            readers.append(stack.enter_context(reader))
            admin.client_kill_filter(_id=id)
        wait_for(lambda: admin.info("stats")["evicted_clients"] == 3, "all but one are closed", 3)
        assert sum(count_rest(reader) > SIZE for reader in readers) == 1


@pytest.mark.parametrize("ending", ["kill", "signal"])
def test_a_worker_that_sends_while_it_reads_gets_all_of_its_job(new_server, ending):
    server, job = new_server().start(), b"j" * 1_000_000
    admin = server.client()
    admin.rpush("jobs", job)
    worker, id = slow_reader(server, b"BLPOP jobs 0")
    admin.client_kill_filter(_id=id) if ending == "kill" else server.process.terminate()
    time.sleep(0.3)
    data = bytearray()
    with worker:
        while piece := worker.recv(1 << 16):
            data += piece
            worker.sendall(b"PING\r\n")
    assert data.endswith(job + b"\r\n")
    assert ending == "kill" or server.wait() == 0


@pytest.mark.parametrize("has_tls", [False, True])
def test_a_stop_answers_a_running_pipeline_and_then_ends_the_connection_cleanly(new_server, authority, has_tls):
    server, port = tls_server(new_server, authority, **{"tls-auth-clients": "no"})
    context = ssl.create_default_context(cafile=str(authority.certificate))
    context.check_hostname = False
    client = socket.create_connection(("127.0.0.1", port if has_tls else server.port), 60)
    with context.wrap_socket(client, suppress_ragged_eofs=False) if has_tls else client as client:
        client.sendall(b"PING\r\n")
        assert client.recv(100) == b"+PONG\r\n"
        client.sendall(b"SET key value\r\nSELECT 0\r\n" * 100 + b"ECHO last\r\n")
        data = client.recv(100)
        server.process.terminate()
        while not data.endswith(b"last\r\n"):
            piece = client.recv(1 << 16)
            assert piece
            data += piece
        assert client.recv(100) == b""
    assert data.count(b"+OK") == 200 and server.wait() == 0
