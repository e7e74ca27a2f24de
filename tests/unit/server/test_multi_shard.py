"""Pipelines of several clients over several shards share a transaction."""

import select
import socket
from time import monotonic

import pytest

from makoredis.server.server import Server
from makoredis.txn.messages import KeyLock
from resp.encode import encode_command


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
        client.send(b"".join(encode_command([b"SET", b"key %d of %d" % (each, number), b"x"]) for each in range(24)))
    waiting = clients.pop(1)
    assert [received(server, client) for client in clients] == [b"+OK\r\n" * 24] * 3
    assert coordinator.begun == 3, "all, all but one, and that one"
    with pytest.raises(BlockingIOError):
        waiting.recv(1)
    participant.unlock("somebody")
    assert received(server, waiting) == b"+OK\r\n" * 24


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
