"""`reads: quorum` where there are several shards: a leader asks a majority before it answers what only reads."""

import socket
from collections.abc import Iterator

import pytest

from resp.encode import encode_command
from tests.cluster.processes import Cluster, wait_for
from tests.cluster.slots import leader_port

SETTINGS = {"shards": 3, "reads": "quorum", "disk_free_bytes_min": 0, "disk_ballast_bytes": 0}
A, B, C = "b", "c", "a"
"""Keys of the first, the second and the third shard; the nodes lead them in this order."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("quorum"), 3, **SETTINGS).start() as cluster:
        wait_for(lambda: cluster[1].client().mset({A: 1, B: 1, C: 1}), "the shards have leaders")
        yield cluster


def test_all_kinds_of_requests(cluster: Cluster) -> None:
    one, two = cluster[1].client(), cluster[2].client()
    assert one.set(A, 5) and two.get(A) == b"5" and two.mget(A, B, C) == [b"5", b"1", b"1"]
    pipe = two.pipeline(transaction=True)
    assert pipe.incr(A).incr(B).mget(A, B, C).execute() == [6, 2, [b"6", b"2", b"1"]]
    assert pipe.get(A).get(C).execute() == [b"6", b"1"]
    assert one.eval("return redis.call('GET', KEYS[1])", 1, B) == b"2"
    assert one.dbsize() == 3 and sorted(two.keys()) == [b"a", b"b", b"c"]
    two.set(B, "lived", px=50)
    wait_for(lambda: one.dbsize() == 2, "it expires")
    assert [two.get(A) for _ in range(20)] == [b"6"] * 20


def test_a_leader_that_was_stopped_does_not_answer_from_the_past(cluster: Cluster) -> None:
    wait_for(lambda: leader_port(cluster[2], A) == cluster[1].port, "node 1 leads A")
    cluster[2].client().mset({A: "before", C: "before"})
    with socket.create_connection(("127.0.0.1", cluster[1].port), 60) as sock:
        sock.sendall(encode_command([b"PING"]))
        assert sock.recv(100) == b"+PONG\r\n"
        cluster[1].pause()
        sock.sendall(encode_command([b"GET", A.encode()]) + encode_command([b"MGET", A.encode(), C.encode()]))
        wait_for(lambda: cluster[2].client().mset({A: "after", C: "after"}), "the others elect a leader")
        cluster[1].resume()
        expected = b"$5\r\nafter\r\n*2\r\n$5\r\nafter\r\n$5\r\nafter\r\n"
        answer = b""
        while len(answer) < len(expected):
            answer += sock.recv(100)
        assert answer == expected
