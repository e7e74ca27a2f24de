"""Several shards, and equal commands of many clients that are there at once: one transaction of the leader, and still
each client's own request."""

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.processes import Cluster, wait_for
from tests.cluster.slots import leader_port

SETTINGS = {"shards": 3, "election_ms": 1500, "disk_free_bytes_min": 0, "disk_ballast_bytes": 0}
LEADER = 1
"""Of the first shard, where nobody has died."""
COUNTER = "{b}counter"
"""A key of that shard."""
CLIENTS = 20


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, proxied=True, **SETTINGS).start() as cluster:
        wait_for(lambda: _leads(cluster), "the first node leads the first shard")
        yield cluster


def _leads(cluster: Cluster) -> bool:
    return leader_port(cluster[LEADER], COUNTER) == cluster[LEADER].port


def _connect(cluster: Cluster, node: int = LEADER) -> list[socket.socket]:
    return [socket.create_connection(("127.0.0.1", cluster[node].port), 60) for _ in range(CLIENTS)]


def _send_at_once(cluster: Cluster, sockets: list[socket.socket], request: bytes, node: int = LEADER) -> None:
    """The node finds all of it in one turn."""
    cluster[node].pause()
    for each in sockets:
        each.sendall(request)
    cluster[node].resume()


def _answers(sockets: list[socket.socket]) -> list[int]:
    answers = []
    for each in sockets:
        data = b""
        while not data.endswith(b"\r\n"):
            data += each.recv(100)
        assert data.startswith(b":"), data
        answers.append(int(data[1:]))
    return sorted(answers)


def _forwards_together(cluster: Cluster, sockets: list[socket.socket]) -> bool:
    """Just after its start a node may forward requests one by one."""
    client = cluster[2].client()
    before = client.info("everything")["forwarded_requests"]
    _send_at_once(cluster, sockets, b"*2\r\n$4\r\nINCR\r\n$8\r\n{b}first\r\n", 2)
    _answers(sockets)
    return client.info("everything")["forwarded_requests"] < before + CLIENTS // 2


def test_each_is_executed_once_whatever_becomes_of_the_leader(cluster: Cluster) -> None:
    """While the leader is cut off nothing of it is chosen; when it hears of its successor, each asks there."""
    sockets = _connect(cluster)
    try:
        request = b"*2\r\n$4\r\nINCR\r\n$%d\r\n%s\r\n" % (len(COUNTER), COUNTER.encode())
        _send_at_once(cluster, sockets, request)
        assert _answers(sockets) == list(range(1, CLIENTS + 1))
        cluster.cut(cluster[LEADER])
        _send_at_once(cluster, sockets, request)
        other = cluster[2].client()
        wait_for(lambda: other.incr(COUNTER), "the shard has another leader")
        assert int(other.get(COUNTER)) == CLIENTS + 1, "nothing of the former leader is there"
        cluster.heal()
        assert _answers(sockets) == list(range(CLIENTS + 2, 2 * CLIENTS + 2))
        assert int(other.get(COUNTER)) == 2 * CLIENTS + 1
    finally:
        for each in sockets:
            each.close()


def test_what_another_node_leads_goes_there_together(cluster: Cluster) -> None:
    """And is executed once, though that node falls asleep with it and wakes up when it is deposed."""
    sockets = _connect(cluster, 2)
    other = cluster[2].client()
    request = b"*2\r\n$4\r\nINCR\r\n$%d\r\n%s\r\n" % (len(COUNTER), COUNTER.encode())
    try:
        wait_for(lambda: _forwards_together(cluster, sockets), "the node has begun to forward batches")
        before = other.info("everything")["forwarded_requests"]
        _send_at_once(cluster, sockets, request, 2)
        assert _answers(sockets) == list(range(1, CLIENTS + 1))
        assert other.info("everything")["forwarded_requests"] < before + CLIENTS // 2
        cluster[LEADER].pause()
        _send_at_once(cluster, sockets, request, 2)
        assert _answers(sockets) == list(range(CLIENTS + 1, 2 * CLIENTS + 1))
        cluster[LEADER].resume()
        _send_at_once(cluster, sockets, request, 2)
        assert _answers(sockets) == list(range(2 * CLIENTS + 1, 3 * CLIENTS + 1))
    finally:
        for each in sockets:
            each.close()


def test_one_that_fails_there_leaves_the_others_alone(cluster: Cluster) -> None:
    sockets = _connect(cluster, 2)
    cluster[2].client().set("{b}4", "four")
    try:
        cluster[2].pause()
        for place, each in enumerate(sockets):
            each.sendall(b"*2\r\n$4\r\nINCR\r\n$%d\r\n{b}%d\r\n" % (len(str(place)) + 3, place))
        cluster[2].resume()
        replies = [each.recv(100) for each in sockets]
        assert replies.pop(4) == b"-ERR value is not an integer or out of range\r\n"
        assert replies == [b":1\r\n"] * (CLIENTS - 1)
    finally:
        for each in sockets:
            each.close()


def _read_lines(each: socket.socket, count: int) -> bytes:
    data = b""
    while data.count(b"\r\n") < count:
        received = each.recv(1000)
        assert received, data
        data += received
    return data


def test_pipelines_over_all_shards_are_run_once_though_a_leader_is_lost(cluster: Cluster) -> None:
    """They are one transaction; when a shard does not answer, each is one by itself."""
    sockets = _connect(cluster, 2)
    increments = [b"".join(b"INCR {%c}%d\r\n" % (letter, place) for letter in b"abc") for place in range(CLIENTS)]
    try:
        for turn in range(1, 4):
            cluster[2].pause()
            for each, requests in zip(sockets, increments):
                each.sendall(requests)
            if turn == 2:
                cluster[LEADER].pause()
            cluster[2].resume()
            for each in sockets:
                assert _read_lines(each, 3) == b":%d\r\n" % turn * 3
            if turn == 2:
                cluster[LEADER].resume()
        cluster[2].pause()
        for each, requests in zip(sockets, increments):
            each.sendall(requests.replace(b"INCR", b"GET"))
        cluster[2].resume()
        for each in sockets:
            assert _read_lines(each, 6) == b"$1\r\n3\r\n" * 3
    finally:
        for each in sockets:
            each.close()


def _increments(place: int) -> bytes:
    """What one client sends: six increments, now of the same key, now of six of all three shards."""
    letters = b"abcdef"
    offsets = range(6) if place % 4 == 0 else [0] * 6
    keys = [b"{%c}%d" % (letters[(place + offset) % 6], place) for offset in offsets]
    return b"".join([b"*2\r\n$4\r\nINCR\r\n$%d\r\n%b\r\n" % (len(key), key) for key in keys])


def test_requests_for_all_shards_at_once(cluster: Cluster) -> None:
    """Whoever leads them, all are executed, and each client's in their order."""
    sockets = _connect(cluster)
    try:
        cluster[LEADER].pause()
        for place, each in enumerate(sockets):
            each.sendall(_increments(place))
        cluster[LEADER].resume()
        for place, each in enumerate(sockets):
            data = b""
            while data.count(b"\r\n") < 6:
                data += each.recv(1000)
            expected = [1] * 6 if place % 4 == 0 else range(1, 7)
            assert data == b"".join([b":%d\r\n" % number for number in expected]), place
    finally:
        for each in sockets:
            each.close()


@pytest.mark.parametrize("name", [b"EVAL", b"EVAL_RO"])
def test_a_script_is_killed_once_and_those_beside_it_take_place_once(cluster: Cluster, name: bytes) -> None:
    """Its transaction has taken too long for the other shards by then, and is repeated."""
    client = cluster[LEADER].client()
    client.config_set("busy-reply-threshold", 2500)
    endless, *others = sockets = _connect(cluster)
    try:
        _send_at_once(cluster, sockets, b"EXISTS a\r\n")
        _answers(sockets)  # all are connected: who came behind the script would be told that the node is busy
        assert client.ping()
        cluster[LEADER].pause()
        for each in others:
            each.sendall(b"EVAL \"return redis.call('INCR', KEYS[1])\" 2 a c\r\n")
        endless.sendall(name + b' "while true do end" 2 a c\r\n')
        cluster[LEADER].resume()
        wait_for(client.script_kill, "the script is killed")
        assert b"Script killed" in endless.recv(1000)
        assert _answers(others) == list(range(1, CLIENTS))
    finally:
        for each in sockets:
            each.close()
