"""A client's connection to a node of either driver, and the reading of a server's data."""

from contextlib import closing, suppress
from itertools import pairwise
from socket import SHUT_WR

from makoredis.data.rdb.payload import restore
from resp.encode import encode_command
from tests.swarm.contents import Contents, family_of
from tests.swarm.replies import Error, end_of_reply, new_reader

PATIENCE_SECONDS = 150
"""This outlasts the longest fault and the request timeout behind it."""
DATABASES = range(4)
DUMP_ALL = b"""
local found = {}
for at, key in ipairs(KEYS) do
  found[2 * at - 1], found[2 * at] = redis.pcall('DUMP', key), redis.call('PEXPIRETIME', key)
end
return found
"""
"""A full server would refuse a MULTI block."""


class Unavailable(Exception):
    """A request got an error, or lost its connection."""

    def __init__(self, text="", reply=None):
        super().__init__(text)
        self.reply = reply


class Connection:
    def __init__(self, node, *, keeps_bytes=False):
        self.node, self._reader, self._db, self.protocol = node, new_reader(), 0, 2
        self._unread, self.encoded = bytearray() if keeps_bytes else None, None
        """With `keeps_bytes`, this has the bytes of the last reply."""
        self.opened, self.is_shut_down = node.driver.now(), False
        self._requests, self._has_heard, self._own_keys = [], False, ()
        """These are the requests that were sent together last, and whether a reply has come since."""
        try:
            self.socket = node.connect(PATIENCE_SECONDS)
        except OSError:
            self.socket = None
        greetings = [f"AUTH {name} {password}" for name, password in getattr(node, "logins", ())]
        greetings += ["MAKO RESTORE"] * node.redirects  # it exempts the test's own clients, but not the tools
        self._greeting_count = len(greetings)
        self.send(greetings)

    def __repr__(self):
        return f"node {self.node.id}"

    def send(self, requests, rng=None, own_keys=()):
        """Sends some requests. With random numbers they arrive in several segments, which end anywhere.

        Args:
            own_keys: all of their keys, if no other request can have locked them.
        """
        self._own_keys = own_keys
        requests = [each.encode().split() if isinstance(each, str) else each for each in requests]
        self._requests, self._has_heard = [*self._requests * (not self._has_heard), *requests], False
        if self.node.driver.deadlines:
            self.node.driver.deadlines.count_commands(requests)
        data = b"".join(map(encode_command, requests))
        ends = [0, *sorted(rng.randrange(len(data)) for _ in range(rng.randrange(4) if rng else 0)), len(data)]
        try:
            for start, end in pairwise(ends if self.socket is not None else ()):
                if start:
                    self.node.driver.sleep(rng.uniform(0, 0.002))
                self.socket.settimeout(PATIENCE_SECONDS)
                self.socket.sendall(data[start:end])
        except OSError:
            self.close()

    def select(self, db):
        """Raises: Unavailable."""
        if db != self._db or self.socket is None:
            self._db = None
            self.ask(f"SELECT {db}")
            self._db = db

    def receive(self, seconds=None):
        """Returns the next reply, which may be an error, or `...` if none comes for some seconds.

        Raises: Unavailable if the connection is lost.
        """
        while self._greeting_count:
            if (refusal := self._next_reply(seconds)) is ...:
                return ...
            self._greeting_count -= 1
            if isinstance(refusal, Error):
                self.close()
                raise Unavailable(f"{self}: {refusal.text}")
        return self._next_reply(seconds)

    def _read(self, seconds):
        deadlines, is_over = self.node.driver.deadlines, False
        if deadlines and not seconds:
            deadlines.expect_reply(self.node, self._requests, self._own_keys, lambda: is_over)
        try:
            self.socket.settimeout(seconds or PATIENCE_SECONDS)
            return self.socket.recv(1 << 18)
        finally:
            is_over = True

    def _next_reply(self, seconds):
        self._has_heard = True
        while (reply := self._reader.gets()) is ...:
            try:
                data = self.socket and self._read(seconds)
            except TimeoutError:
                assert seconds, f"a request does not finish: at {self}"
                return ...
            except OSError:
                data = b""
            if not data:
                self.close()
                raise Unavailable(f"the connection to {self} is lost")
            self._reader.feed(data)
            if self._unread is not None:
                self._unread += data
        if self._unread is not None:
            self.encoded = bytes(self._unread[: end_of_reply(self._unread)])
            del self._unread[: len(self.encoded)]
        return reply

    def ask(self, *requests):
        """Returns the last reply. Raises: Unavailable."""
        self.send(requests)
        replies = [self.receive() for _ in requests]
        for reply in replies:
            if isinstance(reply, Error):
                raise Unavailable(f"{self}: {reply.text}", reply)
        return replies[-1]

    def shut_down(self):
        """Closes only the sending side."""
        self.is_shut_down = True
        with suppress(OSError):
            if self.socket is not None:
                self.socket.shutdown(SHUT_WR)

    def close(self):
        socket, self.socket = self.socket, None
        if socket is not None:
            socket.close()

    def read(self, names, contents):
        """Adds some keys to `contents`. Those of one database are read in one transaction."""
        for db in sorted({db for db, _ in names}):
            keys = [key for at, key in names if at == db]
            self.select(db)
            replies = self.ask([b"EVAL_RO", DUMP_ALL, b"%d" % len(keys), *keys])
            for key, payload, deadline_ms in zip(keys, replies[::2], replies[1::2], strict=True):
                if isinstance(payload, Error):
                    raise Unavailable(f"{self}: {key}: {payload.text}")
                contents.add(db, key, payload and restore(payload), deadline_ms)
        return contents

    def names(self):
        found = {}
        for db in DATABASES:
            cursor = None
            self.select(db)
            while cursor != b"0":
                cursor, keys = self.ask([b"SCAN", cursor or b"0", b"COUNT", b"100000"])
                found |= dict.fromkeys((db, key) for key in keys if family_of(key))
        return sorted(found)


def ask(node, *requests):
    with closing(Connection(node)) as connection:
        return connection.ask(*requests)


def try_to_ask(node, *requests):
    """Returns None instead of an error."""
    with suppress(Unavailable):
        return ask(node, *requests)


def read_all(node, start_ms, *, is_replica=False, is_redis=False):
    """Returns a quiet server's `Contents`. Raises: Unavailable."""
    with closing(Connection(node)) as connection:
        contents = Contents(start_ms)
        libraries = {each[1]: each[-1] for each in connection.ask("FUNCTION LIST WITHCODE")}
        catalog = [] if is_redis else connection.ask("MAKO DEFINITIONS")
        contents.add_definitions(libraries, dict(zip(catalog[::2], catalog[1::2])))
        if is_replica:
            connection.ask("READONLY")
        names = connection.names()
        for at in range(0, len(names), 100):
            connection.read(names[at : at + 100], contents)
        return contents
