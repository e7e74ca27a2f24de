"""MIGRATE at work: keys go to another server, in a thread of their own, while this one goes on.

The thread has two connections: one to the target, and a pair of sockets to this server, at whose other end is a session
as any client has one. So the keys are read and deleted as a client would do it, on whichever node and shard they are:

1. WATCH, then DUMP and PTTL of each key;
2. RESTORE at the target, all in one go;
3. of those that it has taken: MULTI, DEL, EXEC. If one was written since, EXEC does nothing, and the keys are read
   again. A changed key is sent again only with REPLACE, because a client of the target may have written to the copy.

So no write is lost, and a key is deleted here only if the target has confirmed exactly its value. Until then clients
see it here; there may be a moment in which both servers have it. It stays at both if this server dies in between, or if
the target's confirmation is lost: as with Redis. Nothing is ever deleted at the target.

A node runs the migrations of one key in turn, so that the second one finds no key, as in Redis.

Left out: connections that are kept for the next MIGRATE.
"""

import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass, field

from makoredis.base.record import record
from makoredis.base.uptime import monotonic
from makoredis.commands.vectors.dumps import NOT_IN_BLOCK
from makoredis.server.net.reactor import Reactor
from makoredis.server.sessions.session import Session
from makoredis.server.transfer.client_thread import ClientThread, Connection, Ends, Words, checked
from resp.replies import OK, Error, Reply, Simple

ROUNDS_MAX = 10
"""How often it is begun again because a key was written meanwhile."""
ROUND_PAUSE_SECONDS = 0.01

NO_CONNECTION = Error(b"IOERR error or timeout connecting to the client")
NOT_WRITTEN = Error(b"IOERR error or timeout writing to target instance")
NOT_READ = Error(b"IOERR error or timeout reading to target instance")
NO_KEY = Simple(b"NOKEY")
CHANGED = Error(b"ERR a key changed during every attempt to send it; it stays here, and the target has an older value")
NOT_REPLACED = Error(
    b"ERR a key changed while it was sent; it stays here, and the target has an older value; compare the two, and "
    b"repeat with REPLACE"
)
GONE = Error(b"ERR a key was deleted or migrated by another client while it was sent; the target keeps its copy")


@record
class Order:
    """What is to be done."""

    host: str
    port: int
    db: int
    """At the target."""
    timeout_seconds: float
    copies: bool
    replaces: bool
    auth: Words
    """AUTH with its arguments; () = none."""
    keys: list[bytes]


@record
class _Dump:
    """A key as it was read."""

    payload: bytes
    ttl_ms: int
    """It is 0 for a key without a deadline."""
    read_ms: tuple[float, float]
    """The key was read between these two moments."""

    def is_same(self, later: "_Dump") -> bool:
        """Returns whether a later read has found the same value, and the same deadline as far as PTTL can tell."""
        passed_ms = self.ttl_ms - later.ttl_ms
        is_in_step = later.read_ms[0] - self.read_ms[1] - 2 <= passed_ms <= later.read_ms[1] - self.read_ms[0] + 2
        return self.payload == later.payload and (is_in_step if self.ttl_ms and later.ttl_ms else not passed_ms)

    def may_have_expired(self) -> bool:
        return 0 < self.ttl_ms <= 1000 * monotonic() - self.read_ms[0] + 1


@dataclass(eq=False)
class Migration(ClientThread):
    """One MIGRATE."""

    order: Order
    _refusal: Error | None = None
    """The first error that concerns only some keys."""
    _earlier: list["Migration"] = field(default_factory=list)
    """The migrations of any of its keys that have to end first."""

    def start(self, session: Session, reactor: Reactor, running: set[ClientThread]) -> None:
        keys = set(self.order.keys)
        others = [each for each in running if isinstance(each, Migration)]
        self._earlier = [each for each in others if not keys.isdisjoint(each.order.keys)]
        super().start(session, reactor, running)

    def pass_on(self, *, is_done: bool) -> None:
        session = self.session
        if session.closed_reason is None:
            session.answer_late(self.reply)
            self.reactor.clients.release(session)

    def work(self, here: Connection) -> Reply:
        while self._earlier:
            self._earlier.pop()._thread.join()
        found = self._read(here, self.order.keys)
        if not found:
            return NO_KEY
        there = _connect(self.order)
        try:
            moved = self._send(there, found)
            for _ in range(ROUNDS_MAX):
                if self.order.copies or self._delete(here, moved):
                    return self._refusal or OK
                time.sleep(ROUND_PAUSE_SECONDS)
                sent, found = found, self._read(here, moved)
                if not all(key in found or sent[key].may_have_expired() for key in moved):
                    self._refusal = self._refusal or GONE
                moved = self._send(there, found) if self.order.replaces else self._unchanged(sent, found)
            return CHANGED
        finally:
            there.close()

    def _unchanged(self, sent: dict[bytes, _Dump], found: dict[bytes, _Dump]) -> list[bytes]:
        """Returns the keys that are still as they were sent. The others stay here, and the reply is an error."""
        same = [key for key, dump in found.items() if sent[key].is_same(dump)]
        if len(same) < len(found):
            self._refusal = self._refusal or NOT_REPLACED
        return same

    def _read(self, here: Connection, keys: Sequence[bytes]) -> dict[bytes, _Dump]:
        """Returns those of the keys that exist. It waits as any client does, since a vector graph may take minutes."""
        asked, began_ms = list(dict.fromkeys(keys)), 1000 * monotonic()
        if not asked:
            return {}
        reads: list[Words] = [words for key in asked for words in ((b"DUMP", key), (b"PTTL", key))]
        if self.order.copies:
            *_, replies = checked(here.ask([(b"MULTI",), *reads, (b"EXEC",)]))
            assert isinstance(replies, list)
            if Error(NOT_IN_BLOCK.text.encode()) in replies:
                replies = here.ask(reads, has_timeout=False)
        else:
            _, *replies = checked(here.ask([(b"WATCH", *asked), *reads], has_timeout=False))
        found, read_ms = {}, (began_ms, 1000 * monotonic())
        for key, payload, ttl in zip(asked, checked(replies[::2]), checked(replies[1::2])):
            assert isinstance(ttl, int)
            if isinstance(payload, bytes) and ttl != -2:
                found[key] = _Dump(payload, 0 if ttl < 0 else max(ttl, 1), read_ms)
        return found

    def _send(self, there: Connection, found: dict[bytes, _Dump]) -> list[bytes]:
        """Returns the keys that the target has taken."""
        order = self.order
        first: list[Words] = []
        if not there.is_ready:
            first = [*([order.auth] if order.auth else []), (b"SELECT", b"%d" % order.db)]
        restores = []
        for key, dump in found.items():
            restores.append((b"RESTORE", key, b"%d" % dump.ttl_ms, dump.payload, *[b"REPLACE"] * order.replaces))
        if order.db:  # after a refused SELECT, a RESTORE of the same batch would write to database 0
            _check_accepted(there.ask(first))
            first = []
        replies = there.ask([*first, *restores])
        _check_accepted(replies[: len(first)])
        there.is_ready = True
        taken = []
        for key, reply in zip(found, replies[len(first) :]):
            if isinstance(reply, Error):
                self._refusal = self._refusal or _refused(reply)
            else:
                taken.append(key)
        return taken

    def _delete(self, here: Connection, keys: list[bytes]) -> bool:
        """Deletes what the target has. False if a key was written since it was read."""
        if not keys:
            checked(here.ask([(b"UNWATCH",)]))
            return True
        *_, outcome = checked(here.ask([(b"MULTI",), (b"DEL", *keys), (b"EXEC",)]))
        return isinstance(outcome, list)


def _connect(order: Order) -> Connection:
    """Raises: Ends."""
    try:
        sock = socket.create_connection((order.host, order.port), order.timeout_seconds)
    except socket.gaierror, UnicodeError:
        raise Ends(NO_CONNECTION) from None
    except OSError:
        raise Ends(NOT_WRITTEN) from None
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return Connection(sock, order.timeout_seconds, NOT_WRITTEN, NOT_READ)


def _check_accepted(replies: list[Reply]) -> None:
    """Raises Ends for the first error among the target's replies."""
    for reply in replies:
        if isinstance(reply, Error):
            raise Ends(_refused(reply))


def _refused(error: Error) -> Error:
    return Error(b"ERR Target instance replied with error: " + error.text)
