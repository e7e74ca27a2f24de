"""MIGRATE beside other commands, and over a slow link."""

import socket
import time
from contextlib import contextmanager
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Event, Thread

import pytest

from makoredis.server.transfer.client_thread import Connection
from makoredis.server.transfer.migration import GONE, NOT_REPLACED
from resp.decode import ReplyParser
from resp.encode import encode_command
from resp.replies import OK, Error
from tests.unit.server.clients import Client


@contextmanager
def held_target(refused=b""):
    """Yields a target's port, the key of each write to it, and the event before which it answers no write."""
    keys, may_answer = [], Event()

    class Handler(BaseRequestHandler):
        def handle(self):
            parser = ReplyParser()
            while data := self.request.recv(1 << 16):
                for name, key, *_ in parser.parse(data):
                    if name == refused:
                        self.request.sendall(b"-ERR refused\r\n")
                        continue
                    if name != b"SELECT":
                        keys.append(key)
                        may_answer.wait(10)
                    self.request.sendall(b"+OK\r\n")

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as target:
        Thread(target=target.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield target.server_address[1], keys, may_answer
        finally:
            target.shutdown()


REFUSED, LEFT = (b"-%b\r\n" % each.text for each in (NOT_REPLACED, GONE))


@pytest.mark.parametrize(
    "option, rival, expected, writes, left",
    [
        ("", "MIGRATE 127.0.0.1 {} key 0 10000 REPLACE", b"+OK\r\n+NOKEY\r\n", 1, 0),
        ("REPLACE", "MIGRATE 127.0.0.1 {} key 0 10000 COPY REPLACE", b"+OK\r\n+NOKEY\r\n", 1, 0),
        ("", "DEL key", LEFT + b":1\r\n", 1, 0),
        ("REPLACE", "DEL key", LEFT + b":1\r\n", 1, 0),
        ("", "SET key new KEEPTTL", REFUSED + b"+OK\r\n", 1, 1),
        ("", "PERSIST key", REFUSED + b":1\r\n", 1, 1),
        ("", "EXPIRE key 5000", REFUSED + b":1\r\n", 1, 1),
        ("", "SET key value KEEPTTL", b"+OK\r\n+OK\r\n", 1, 0),
        ("REPLACE", "SET key new", b"+OK\r\n+OK\r\n", 2, 0),
    ],
)
def test_only_replace_lets_a_change_meanwhile_write_to_the_target_again(server, option, rival, expected, writes, left):
    first, second = Client(server), Client(server)
    first.say("SET key value EX 1000")
    first.say("SET other value")
    with held_target() as (port, keys, may_answer):
        words = ["MIGRATE", "127.0.0.1", str(port), "", "0", "10000", *option.split(), "KEYS", "key", "other"]
        replies = [first.ask([word.encode() for word in words]), b""]
        deadline = time.monotonic() + 30
        while not keys and time.monotonic() < deadline:
            replies[0] += first.receive()
        replies[1] = second.say(rival.format(port)) + second.receive() + second.receive()
        may_answer.set()
        while server.migrations and time.monotonic() < deadline:
            server.reactor.turn(0.001)
        assert replies[0] + first.receive() + replies[1] + second.receive() == expected
        assert keys.count(b"key") == writes and first.say("EXISTS key other") == b":%d\r\n" % left


def test_nothing_is_restored_in_another_database_if_the_target_refuses_select(server):
    client = Client(server)
    client.say("SET key value")
    with held_target(refused=b"SELECT") as (port, keys, may_answer):
        may_answer.set()
        reply, deadline = client.say(f"MIGRATE 127.0.0.1 {port} key 99 10000 REPLACE"), time.monotonic() + 30
        while server.migrations and time.monotonic() < deadline:
            server.reactor.turn(0.001)
    assert reply + client.receive() == b"-ERR Target instance replied with error: ERR refused\r\n"
    assert not keys and client.say("EXISTS key") == b":1\r\n"


def test_the_timeout_limits_a_pause_and_not_the_transfer():
    ours, theirs = socket.socketpair()
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    request = (b"RESTORE", bytes(400_000))

    def read_slowly():
        left = len(encode_command(request))
        while left and (data := theirs.recv(4096)):
            left -= len(data)
            time.sleep(0.008)
        theirs.sendall(b"+OK\r\n")

    reader = Thread(target=read_slowly, daemon=True)
    with ours, theirs:
        reader.start()
        assert Connection(ours, 0.5, Error(b"not written"), Error(b"not read")).ask([request]) == [OK]
        reader.join()


@pytest.mark.parametrize("new_name, expected", [("BEGIN", b"+OK\r\n:0\r\n"), ("", b"-ERR MULTI is disabled\r\n:1\r\n")])
def test_a_key_is_never_deleted_outside_a_block(server, new_name, expected):
    server.config.renamed["MULTI"] = new_name
    server.routes._meant |= {"MULTI": "", "BEGIN": "MULTI"}
    del server.routes.direct[b"MULTI"]
    client = Client(server)
    client.say("SET key value")
    with held_target() as (port, _, may_answer):
        may_answer.set()
        reply, deadline = client.say(f"MIGRATE 127.0.0.1 {port} key 0 10000"), time.monotonic() + 30
        while server.migrations and time.monotonic() < deadline:
            server.reactor.turn(0.001)
    assert reply + client.receive() + client.say("EXISTS key") == expected
