"""What many clients want of several shards, or of other nodes, together."""

import select
import socket
from time import monotonic
from types import SimpleNamespace
from typing import Any

import pytest

from makoredis.cluster.messages import SeriesSubmitted
from makoredis.cluster.shards import Ticket
from makoredis.server.server import Server
from makoredis.server.shards.joint_requests import JointRequests
from makoredis.txn.coordinator import Finished, Verdict
from makoredis.txn.messages import KeyLock
from resp.encode import encode_command


def joint_requests(incarnation: int) -> JointRequests:
    requests: Any = SimpleNamespace(shards=SimpleNamespace(incarnation=incarnation))
    return JointRequests(requests)


def test_a_late_answer_to_an_earlier_process_takes_nothing_from_clients() -> None:
    """Sessions and their requests are numbered from 1 in every process."""
    joint, answers = joint_requests(incarnation=2), []
    under_way: Any = SimpleNamespace(left=None, answer=answers.append)
    joint.under_way[1, 1] = under_way
    joint.answered(SeriesSubmitted(1, 1, 1, [b"+OK\r\n"], 5, 1, 0))
    assert not answers
    expected = SeriesSubmitted(2, 1, 1, [b"+OK\r\n"], 6, 1, 0)
    joint.answered(expected)
    assert answers == [expected]


def test_where_keys_have_moved_each_is_asked_by_itself() -> None:
    joint, apart = joint_requests(incarnation=1), []
    transaction: Any = SimpleNamespace(run_apart=lambda blocked: apart.append(transaction))
    joint.transactions[1, 1] = [transaction]
    moved = Finished(Ticket(1, 1, 1, 1, 0), Verdict.MOVED, {2: b"\xc1 no answers, but where the keys are"})
    assert joint.finished(moved)
    assert apart == [transaction]


def test_only_who_wants_a_locked_key_waits_for_it(server_with_shards: Server) -> None:
    """The others' pipelines, which began with his as one transaction, go on together without it."""
    server = server_with_shards
    assert server.router is not None and server.node.shards is not None
    coordinator = server.node.shards.coordinator
    locked = b"key 3 of 1"
    participant = server.node.shards.serving(server.router.slots.shard_of(locked))
    assert participant is not None
    assert participant.locks.try_lock("somebody", [KeyLock(0, locked, True)])
    clients = []
    for number in range(4):
        client, theirs = socket.socketpair()
        client.setblocking(False)
        theirs.setblocking(False)
        server.reactor.doors.admit(theirs, "")
        clients.append(client)
        client.send(b"".join(encode_command([b"SET", b"key %d of %d" % (each, number), b"x"]) for each in range(8)))
    waiting = clients.pop(1)
    assert [received(server, client) for client in clients] == [b"+OK\r\n" * 8] * 3
    assert coordinator.begun == 3, "all, all but one, and that one"
    with pytest.raises(BlockingIOError):
        waiting.recv(1)
    participant.unlock("somebody")
    assert received(server, waiting) == b"+OK\r\n" * 8


def received(server: Server, client: socket.socket) -> bytes:
    """What a client is sent next."""
    deadline = monotonic() + 10
    while not select.select([client], [], [], 0)[0]:
        assert monotonic() < deadline
        server.reactor.turn(0.001)
        server.begin_turn()
        server.node.tick()
        server.end_turn()
        server.reactor.flush()
    return client.recv(1000)
