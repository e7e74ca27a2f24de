"""Each client has keys of its own, so every reply can be foretold, whatever else goes on.

Pipelines of all lengths go through all nodes, while leaderships and slots move."""

import random
import selectors
import socket
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import hiredis
import pytest
import redis

from resp.encode import encode_command
from tests.cluster.processes import Cluster, wait_for

CLIENTS = 30
UNANSWERED_MAX = 60
PATIENCE_SECONDS = 40.0
SMALL = {"disk_free_bytes_min": 0, "disk_ballast_bytes": 0}
KINDS: dict[str, dict[str, Any]] = {
    "one shard": {},
    "one shard, reads by quorum": {"reads": "quorum"},
    "several shards": {"shards": 4, "first_shards": 3},
}
Foretold = tuple[list[bytes], Any]
"""A request and its reply."""


class Keys:
    """What one client has stored."""

    def __init__(self, number: int, rng: random.Random) -> None:
        self.rng = rng
        self.number = number
        self.data: dict[bytes, Any] = {}
        self.plain: dict[str, Callable[[], Foretold]] = {
            "SET": self._set,
            "GET": lambda: ([b"GET", key := self._key(b"s")], self.data.get(key)),
            "INCR": lambda: ([b"INCR", key := self._key(b"n")], self._count(key)),
            "RPUSH": self._push,
            "LPOP": self._pop,
            "MSET": self._set_all,
            "MGET": lambda: ([b"MGET", *self._all()], [self.data.get(key) for key in self._all()]),
        }
        self.other: dict[str, Callable[[], Foretold]] = {
            "PING": lambda: ([b"PING"], b"PONG"),
            "EVAL": lambda: (
                [b"EVAL", b"return redis.call('INCR', KEYS[1])", b"1", key := self._key(b"n")],
                self._count(key),
            ),
            "BLPOP": self._wait_or_push,
        }

    def _key(self, kind: bytes) -> bytes:
        return b"%s%d:%d" % (kind, self.number, self.rng.randrange(4))

    def _all(self) -> list[bytes]:
        return [b"s%d:%d" % (self.number, at) for at in range(4)]

    def _set(self) -> Foretold:
        key, value = self._key(b"s"), b"%d" % self.rng.randrange(10**6)
        self.data[key] = value
        return [b"SET", key, value], b"OK"

    def _set_all(self) -> Foretold:
        value = b"%d" % self.rng.randrange(10**6)
        self.data.update(dict.fromkeys(self._all(), value))
        return [b"MSET", *[word for key in self._all() for word in (key, value)]], b"OK"

    def _count(self, key: bytes) -> int:
        self.data[key] = count = self.data.get(key, 0) + 1
        return int(count)

    def _push(self) -> Foretold:
        key, value = self._key(b"l"), b"%d" % self.rng.randrange(1000)
        self.data.setdefault(key, []).append(value)
        return [b"RPUSH", key, value], len(self.data[key])

    def _pop(self) -> Foretold:
        key = self._key(b"l")
        return [b"LPOP", key], self.data[key].pop(0) if self.data.get(key) else None

    def _wait_or_push(self) -> Foretold:
        key = self._key(b"l")
        return ([b"BLPOP", key, b"0"], [key, self.data[key].pop(0)]) if self.data.get(key) else self._push()

    def some(self, name: str | None) -> list[Foretold]:
        """What is sent at once: requests of one command, or of all kinds."""
        if name is not None:
            return [self.plain[name]() for _ in range(self.rng.choice((1, 1, 3, 8)))]
        found: list[Foretold] = []
        for _ in range(self.rng.choice((1, 2, 5, 12))):
            if self.rng.random() < 0.1:
                inner = [self.rng.choice(list(self.plain.values()))() for _ in range(self.rng.randint(1, 4))]
                found += [([b"MULTI"], b"OK"), *[(request, b"QUEUED") for request, _ in inner]]
                found.append(([b"EXEC"], [reply for _, reply in inner]))
            else:
                found.append(self.rng.choice(list((self.plain if self.rng.random() < 0.85 else self.other).values()))())
        return found


class Client:
    """A connection that does not wait for replies before it sends more."""

    def __init__(self, port: int, number: int) -> None:
        self.number = number
        self.keys = Keys(number, random.Random(number))
        self.socket = socket.create_connection(("127.0.0.1", port), 60)
        self.reader = hiredis.Reader()
        self.expected: list[Foretold] = []
        self.heard_at = time.monotonic()

    def say(self, name: str | None) -> None:
        if len(self.expected) < UNANSWERED_MAX:
            if not self.expected:
                self.heard_at = time.monotonic()
            more = self.keys.some(name)
            self.expected += more
            self.socket.sendall(b"".join(encode_command(request) for request, _ in more))

    def hear(self) -> None:
        data = self.socket.recv(1 << 20)
        assert data, f"client {self.number} was hung up on"
        self.reader.feed(data)
        while (reply := self.reader.gets()) is not False:
            request, expected = self.expected.pop(0)
            assert reply == expected, f"client {self.number}: {request}"
            self.heard_at = time.monotonic()


def disturb(cluster: Cluster, is_over: threading.Event, has_shards: bool) -> None:
    """Moves leaderships, and slots if there are several shards."""
    admin, rng = cluster[1].client(), random.Random(1)
    number = 0
    while not is_over.wait(0.7):
        number += 1
        requests = [["MAKO TRANSFER", rng.randint(1, 3), *(("SHARD", rng.randint(1, 3)) if has_shards else ())]]
        if has_shards:
            requests.append(["MAKO MOVE SLOTS", 0, 16383, "TO", number % 4 + 1])
        for request in requests:
            try:
                admin.execute_command(*request)
            except redis.RedisError:
                continue  # it leads already, or others are on their way


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", KINDS)
def test_every_reply_is_the_one_to_its_request(tmp_path: Path, kind: str, seconds: float = 4.0) -> None:
    settings = KINDS[kind]
    with Cluster(tmp_path, 3, **SMALL, **settings).start() as cluster:
        wait_for(lambda: cluster[1].client().mset({"b": 1, "c": 1, "a": 1}), "there are leaders")
        clients = [Client(cluster.nodes[number % 3].port, number) for number in range(CLIENTS)]
        is_over, rng = threading.Event(), random.Random(2)
        disturbance = threading.Thread(target=disturb, args=(cluster, is_over, "shards" in settings), daemon=True)
        disturbance.start()
        until = time.monotonic() + seconds
        with selectors.DefaultSelector() as selector:
            for client in clients:
                selector.register(client.socket, selectors.EVENT_READ, client)
            while time.monotonic() < until or any(client.expected for client in clients):
                if time.monotonic() < until:
                    name = rng.choice((None, None, *clients[0].keys.plain))
                    for client in rng.sample(clients, CLIENTS // 3):
                        client.say(name)
                for key, _ in selector.select(0.001):
                    key.data.hear()
                waiting = [each for each in clients if each.expected]
                latest = time.monotonic() - PATIENCE_SECONDS
                assert all(each.heard_at > latest for each in waiting), [each.expected[0] for each in waiting]
        is_over.set()
        disturbance.join()
