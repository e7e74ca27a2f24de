"""Real processes: a connection that the server ends gets what it is owed, and no wait escapes its deadline."""

import os
import signal
import socket
import time

import pytest
import redis

from resp.encode import encode_command
from tests.cluster.processes import Cluster, wait_for
from tests.network.test_limits import is_closed
from tests.network.test_tls import client_at, tls_server
from tools.ports import free_ports


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("endings")).start() as running:
        yield running


def send(connection, text):
    connection.sendall(encode_command(text.encode().split()))


def connect(node):
    connection = socket.create_connection((node.host, node.port), 60)
    send(connection, "CLIENT ID")
    return connection, int(connection.recv(100)[1:])


def read_all(connection, bytes_per_second=1 << 40):
    data, began = bytearray(), time.monotonic()
    while piece := connection.recv(1 << 16):
        data += piece
        time.sleep(max(0, began + len(data) / bytes_per_second - time.monotonic()))
    return bytes(data)


@pytest.mark.parametrize("pop", ["BLPOP jobs 0", "LPOP jobs"])
def test_a_worker_that_is_killed_at_once_loses_no_job(cluster, pop):
    follower, lost = cluster.followers()[0], 0
    client, (killer, _) = follower.client(), connect(follower)
    for _ in range(30):
        client.delete("jobs")
        client.rpush("jobs", "the-job")
        worker, id = connect(follower)
        with worker:
            send(worker, pop)
            time.sleep(0.0005)
            send(killer, f"CLIENT KILL ID {id}")
            assert killer.recv(100) == b":1\r\n"
            try:
                has_job = b"the-job" in read_all(worker)
            except ConnectionResetError:  # the pop was never read
                has_job = False
        lost += has_job + client.llen("jobs") != 1
    killer.close()
    assert lost == 0


def test_an_id_names_one_client_in_the_cluster(cluster):
    connections = [connect(node) for node in cluster.nodes for _ in range(20)]
    assert len({id for _, id in connections}) == len(connections)
    other = cluster.nodes[1].client()
    for _, id in connections[:20]:
        with pytest.raises(redis.ResponseError, match="does not exist"):
            other.execute_command("CLIENT TRACKING ON REDIRECT", id)
        assert other.client_kill_filter(_id=id) == 0 and not other.client_unblock(id)
    for connection, _ in connections:
        connection.close()


def test_all_nodes_name_the_port_that_was_set(cluster):
    leader, [port] = cluster.leader(), free_ports(1)
    old_port, client = leader.port, leader.client(single_connection_client=True)

    def is_named_everywhere():
        askers = [client, *[node.client() for node in cluster.followers(leader)]]
        questions = ["CLUSTER SLOTS", "CLUSTER NODES", "SENTINEL MASTERS"]
        answers = [str(each.execute_command(*question.split())) for each in askers for question in questions]
        return all(str(port) in each and str(old_port) not in each for each in answers)

    client.config_set("port", port)
    try:
        wait_for(is_named_everywhere, "the new port is announced", 20)
    finally:
        client.config_set("port", old_port)


def test_a_single_node_names_the_port_that_was_set(new_server):
    client, [port] = new_server().start().client(single_connection_client=True), free_ports(1)
    client.config_set("port", port)
    assert int(client.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "makoredis")[1]) == port


@pytest.mark.parametrize("stop", ["signal", "SHUTDOWN"])
def test_a_stop_waits_for_a_worker_that_keeps_reading(new_server, stop):
    server, job = new_server().start(), b"x" * 30_000_000
    client = server.client()
    client.rpush("jobs", job)
    with server.connect() as worker, server.connect() as operator:
        send(worker, "BLPOP jobs 0")
        first = worker.recv(1)
        if stop == "signal":
            os.kill(server.pid, signal.SIGTERM)
        else:
            send(operator, stop)
        data = first + read_all(worker, 5_000_000 if stop == "signal" else 10_000_000)
    assert len(data) == len(encode_command([b"jobs", job])) and server.wait() == 0


@pytest.mark.long
def test_a_stop_does_not_wait_for_a_client_that_does_not_read(new_server):
    server = new_server().start()
    server.client().set("key", b"x" * 30_000_000)
    with server.connect() as lazy:
        send(lazy, "GET key")
        lazy.recv(1)
        assert server.stop() == 0


@pytest.mark.parametrize("timeout", [3, pytest.param(0, marks=pytest.mark.long)])
def test_connections_that_never_begin_their_handshake_are_counted_and_end(new_server, authority, timeout):
    server, port = tls_server(new_server, authority, maxclients=50, timeout=timeout)
    observer = server.client(single_connection_client=True)
    observer.ping()
    silent = [socket.create_connection(("127.0.0.1", port), 60) for _ in range(60)]
    wait_for(lambda: observer.info("clients")["connected_clients"] == 50, "INFO counts them", 10)
    wait_for(lambda: observer.info("clients")["connected_clients"] == 1, "they are closed")
    assert all(map(is_closed, silent)) and client_at(port, authority.client_options()).ping()
    assert ("no handshake within 10 seconds" in server.output()) == (timeout == 0)
    for connection in silent:
        connection.close()
