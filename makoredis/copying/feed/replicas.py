"""`makoctl serve-replicas`: the master's side of Redis's replication protocol (PSYNC).

Each full resynchronization starts a *history*: a feed of its own, with a replication id and offsets from 0. The bytes
that its replica has not acknowledged stay in memory. When the link breaks, the feed pauses and the nodes keep the log,
so a partial resynchronization needs no backlog beyond that. A replication id names the cluster, so that a restarted
command recognises a replica that has another cluster's data.
"""

import hashlib
import hmac
import ipaddress
import os
import secrets
import signal
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from tempfile import TemporaryFile
from threading import Event, Thread
from typing import IO

import trio

from makoredis.base.addresses import address_text
from makoredis.base.record import record
from makoredis.client.wire import Address, Failed, Refused, TlsFiles
from makoredis.copying.archive.archive import Stopped, report
from makoredis.copying.feed.feed import TEMPORARY_US, DamagedKeys, Feed, OtherCluster, Subscription, Unreachable
from makoredis.copying.feed.replica_forms import ReplicaForms, Unsupported
from makoredis.copying.loader.backup_file import HalfCopy, check_whole
from makoredis.server.state.lineage import id_of
from makoredis.version import VERSION
from resp.parser import RequestParser

HISTORIES_MAX = 16
UNACKNOWLEDGED_BYTES_MAX = 64 << 20
"""Then the feed waits for the replica, which acknowledges once a second."""
HANDSHAKE_SECONDS = 10.0
SILENCE_SECONDS = 60.0
"""Redis's own default for `repl-timeout`."""
KEEPALIVE_SECONDS = 1.0
RIVAL_SECONDS = 2.5
"""A link that is heard from within this time is not taken over: another replica has the same replication id."""
DAMAGED_SECONDS = 30.0
"""A replica waits so long after a copy with a damaged key, because each attempt costs the source a backup."""
REFUSAL_SECONDS = 2.0
"""A refused replica is kept waiting for so long, because Redis comes back at once."""
BACK_OFF_SECONDS_MAX = 300.0
FAILURES_MAX = 1000
"""Replicas whose failed copies are remembered."""
PIECE_BYTES = 1 << 20
ID_MARK = "3a6b0ed1"
"""A replication id begins with this mark and a digest of its cluster's id. The rest is random."""
_BROKEN = (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError, EOFError)


@record
class Options:
    password: str
    """This is the replicas' `masterauth`."""
    version: str
    log_bytes: int
    patience_seconds: float
    tls_files: tuple[str | None, str | None, str | None]
    """These are the certificate, its key, and the authority of the replicas' certificates."""
    skips_unsupported: bool = False
    remedy: str = ""
    """See `ReplicaForms`."""


class _Link:
    """One connection of a replica."""

    def __init__(self, stream: trio.abc.Stream, host: str, port: int) -> None:
        self.name = address_text(host, port)
        self.replica = (host, b"")
        """Its host and its own port, if it has announced one."""
        self.heard_at = trio.current_time()
        self._stream = stream
        self._parser = RequestParser(authenticated=False)
        """Its limits for unknown clients are ample for a replica, and it returns one request at a time."""

    async def send(self, data: bytes) -> None:
        for at in range(0, len(data), PIECE_BYTES):
            with trio.fail_after(SILENCE_SECONDS):
                await self._stream.send_all(data[at : at + PIECE_BYTES])

    async def request(self) -> list[bytes]:
        """Raises: EOFError."""
        requests = self._parser.parse()
        while not requests:
            data = b"" if self._parser.broken else await self._receive()
            if not data:
                raise EOFError
            requests = self._parser.parse(data)
        return requests[0]

    async def _receive(self) -> bytes:
        """A replica that loads its file sends line breaks, which count as signs of life."""
        with trio.fail_after(SILENCE_SECONDS):
            data = bytes(await self._stream.receive_some())
        self.heard_at = trio.current_time()
        return data


class _History:
    def __init__(self, feed: Feed, forms: ReplicaForms, id_prefix: str) -> None:
        self.id = (id_prefix + secrets.token_hex(20))[:40]
        self.feed = feed
        self.forms = forms
        self.ts = 0
        """The backlog has everything up to here."""
        self.acknowledged = 0
        self.backlog = bytearray()
        """The bytes behind that offset."""
        self.link: tuple[_Link, trio.CancelScope] | None = None
        self.turn = trio.Lock()
        """A replica may come back before its old link is known to be broken."""
        self.used_at = trio.current_time()

    def acknowledge(self, offset: int) -> bool:
        """Returns False for an offset that the backlog does not have."""
        if not 0 <= offset - self.acknowledged <= len(self.backlog):
            return False
        del self.backlog[: offset - self.acknowledged]
        self.acknowledged = offset
        return True


class _Master:
    def __init__(self, address: Address, options: Options) -> None:
        """Raises: Failed, Refused."""
        with closing(Feed(address, Subscription(), options.patience_seconds, report)) as first:
            self._id_prefix = _id_prefix(id_of(first.check_cluster()))
        self._last_feed = first
        """It tells a new feed which cluster to accept, and the members in case the first address has died."""
        self._place = address.place
        self.failure: Failed | None = None
        subscription = Subscription(log_bytes=options.log_bytes, has_messages=True)
        self._new_feed = partial(Feed, address, subscription, options.patience_seconds, report)
        self._password = os.fsencode(options.password)
        self._new_forms = partial(ReplicaForms, options.version, skips=options.skips_unsupported, remedy=options.remedy)
        self._version = options.version
        self._tls = _tls(*options.tls_files)
        self._scope = trio.CancelScope()
        self._histories: dict[str, _History] = {}
        self._failures: dict[tuple[str, bytes], int] = {}
        """By replica, how many full copies it has been sent since it last acknowledged one."""

    async def run(self, listeners: list[trio.SocketListener], until: Callable[[], Awaitable[object]]) -> None:
        """Serves until something has happened, or `failure` is set."""
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.sweep)
                nursery.start_soon(trio.serve_listeners, self.serve, listeners)
                await until()
                self.stop()

    def check(self) -> None:
        """Raises the failure that has ended `run`. Any thread may call it."""
        if self.failure is not None:
            raise self.failure

    def stop(self) -> None:
        for history in self._histories.values():
            history.feed.stop.set()
        self._scope.cancel()

    async def serve(self, plain: trio.SocketStream) -> None:
        stream = plain if self._tls is None else trio.SSLStream(plain, self._tls.context(), server_side=True)
        try:
            link = _Link(stream, *plain.socket.getpeername()[:2])
            with trio.fail_after(HANDSHAKE_SECONDS) as limit:
                id, offset = await self._handshake(link, limit)
        except (*_BROKEN, OSError):
            return
        try:
            await self._replicate(link, id, offset)
        except* Unsupported as group:
            self.failure = Failed(_text(group))
            self.stop()
        except* OtherCluster:  # the command goes on, because its own cluster may return
            reason = f"{self._place} now belongs to another cluster, and the replica may have the only copy"
            remedy = "restart this command with a node of the cluster that it is to serve"
            report("warning", f"replica {link.name} gets no data: {reason}; {remedy}")
            await trio.sleep(REFUSAL_SECONDS)
        except* HalfCopy as group:
            report("warning", f"replica {link.name} keeps its data, and gets none: {_text(group)}")
            await trio.sleep(REFUSAL_SECONDS)
        except* DamagedKeys as group:
            report("warning", f"replica {link.name} gets no data: {_text(group)}")
            await trio.sleep(DAMAGED_SECONDS)
        except* (Failed, Refused, OSError) as group:
            report("warning", f"replica {link.name}: {_text(group)}")
        except* _BROKEN:
            report("info", f"replica {link.name}: the link is broken")
        except* Stopped:
            pass

    async def _handshake(self, link: _Link, limit: trio.CancelScope) -> tuple[str, int]:
        """Returns the history that the replica has, and how much of it."""
        is_known = not self._password
        while True:
            name, *words = await link.request()
            name, reply = name.upper(), b"+OK"
            if name == b"AUTH":
                is_known = not self._password or hmac.compare_digest(b"".join(words[-1:]), self._password)
                reply = b"+OK" if is_known else b"-WRONGPASS invalid username-password pair or user is disabled."
            elif not is_known:
                reply = b"-NOAUTH Authentication required."
            elif name == b"PSYNC" and len(words) == 2:
                return words[0].decode("latin-1"), _offset(words[1]) - 1
            elif name == b"INFO":
                reply = self._info()
            elif name != b"REPLCONF":
                reply = b"+PONG" if name == b"PING" else b"-ERR this port serves only replicas (PSYNC)"
            elif len(words) >= 2 and words[0].lower() == b"listening-port":
                link.replica = (link.replica[0], words[1][:5])
            elif len(words) == 2 and words[0].lower() == b"present-offset":
                limit.deadline += SILENCE_SECONDS
                reply = await self._present_offset(words[1].decode("latin-1"))
            await link.send(reply + b"\r\n")

    def _info(self) -> bytes:
        """Without a replication id and an offset, since each replica has its own."""
        count = len(self._histories) - len(self._unused())
        text = f"# Server\r\nredis_version:{self._version}.0\r\nredis_mode:standalone\r\nserve_replicas:{VERSION}\r\n"
        text += "\r\n# Persistence\r\nloading:0\r\nrdb_bgsave_in_progress:0\r\naof_rewrite_in_progress:0\r\n"
        text += f"\r\n# Replication\r\nrole:master\r\nconnected_slaves:{count}\r\n"
        text += "\r\n# Cluster\r\ncluster_enabled:0\r\n"
        return b"$%d\r\n%b" % (len(text), text.encode())

    async def _present_offset(self, id: str) -> bytes:
        """For `makoredis follow`: up to which offset its history has all that is acknowledged by now."""
        history = self._histories.get(id)
        if history is None:
            return b"-ERR no replica has this replication id"
        try:
            with closing(self._new_feed()) as feed:
                feed.fall_back_on(history.feed)
                await trio.to_thread.run_sync(feed.check_cluster)
                ts = await trio.to_thread.run_sync(feed.present_ts)
        except (Failed, Refused) as error:
            return f"-ERR {error}".encode()
        while history.ts < ts:
            await trio.sleep(KEEPALIVE_SECONDS / 20)
        return b":%d" % (history.acknowledged + len(history.backlog))

    async def _replicate(self, link: _Link, id: str, offset: int) -> None:
        if id.startswith(ID_MARK) and not await self._is_own_copy(link, id):
            return await self._refuse_other_copy(link)
        known = self._histories.get(id)
        if known is not None and await _takes_over(known):
            async with known.turn:
                if id in self._histories and known.acknowledge(offset):
                    report("info", f"replica {link.name}: partial resynchronization")
                    await link.send(b"+CONTINUE %b\r\n" % id.encode())
                    return await self._stream(link, known)
        await self._back_off(link)
        if len(self._histories) >= HISTORIES_MAX:
            if not self._unused():
                return await link.send(b"-ERR this process serves %d replicas already\r\n" % HISTORIES_MAX)
            self._forget(min(self._unused(), key=lambda each: each.used_at))
        history = _History(self._new_feed(), self._new_forms(), self._id_prefix)
        self._histories[history.id] = history
        async with history.turn:
            try:
                await self._send_snapshot(link, history)
            except BaseException:
                self._forget(history)
                raise
            await self._stream(link, history)

    async def _is_own_copy(self, link: _Link, id: str) -> bool:
        """Returns whether a replication id names this cluster. A standalone node's id changes when it gets peers."""
        if id.startswith(self._id_prefix):
            return True
        with closing(self._new_feed()) as feed:
            feed.fall_back_on(self._last_feed)
            await _with_keepalives(link, feed, feed.check_cluster)
        return any(id.startswith(_id_prefix(each)) for each in feed.cluster_ids)

    async def _refuse_other_copy(self, link: _Link) -> None:
        """After this error code a Redis keeps its replication id. After most others it would try SYNC."""
        reason = f"it has a copy of another cluster than {self._place}, which may be the only one"
        remedy = "REPLICAOF NO ONE there keeps that copy, and a new REPLICAOF after that replaces it"
        report("warning", f"replica {link.name} gets no data: {reason}; {remedy}")
        await trio.sleep(REFUSAL_SECONDS)
        await link.send(f"-NOMASTERLINK the replica gets no data: {reason}; {remedy}\r\n".encode())

    async def _back_off(self, link: _Link) -> None:
        """Delays the full copy of a replica that has not loaded its last one."""
        failures = self._failures.get(link.replica, 0)
        if failures:
            seconds = min(2.0 ** min(failures, 20), BACK_OFF_SECONDS_MAX)
            hint = "see its log: it may be older than --replica-version says, or lack a module or memory"
            report("warning", f"replica {link.name} has not loaded its last copy; {hint}; waiting {seconds:.0f} s")
            for _ in range(int(seconds / KEEPALIVE_SECONDS)):
                await link.send(b"\n")
                await trio.sleep(KEEPALIVE_SECONDS)

    async def sweep(self) -> None:
        """Drops the histories whose holds have ended."""
        while True:
            await trio.sleep(SILENCE_SECONDS)
            for history in self._unused():
                if trio.current_time() - history.used_at > TEMPORARY_US / 1e6:
                    self._forget(history)

    def _unused(self) -> list[_History]:
        return [each for each in self._histories.values() if not each.turn.locked()]

    def _forget(self, history: _History) -> None:
        if self._histories.pop(history.id, None) is not None:
            history.feed.close()

    async def _send_snapshot(self, link: _Link, history: _History) -> None:
        def write(file: IO[bytes]) -> None:
            history.feed.start(None)
            self._last_feed = history.feed
            with history.feed.snapshot() as snapshot:
                history.forms.write_file(file, snapshot)

        report("info", f"replica {link.name}: full resynchronization")
        history.feed.fall_back_on(self._last_feed)
        # An older Redis forgets its replication id when it reads FULLRESYNC, so the cluster is checked before.
        await _with_keepalives(link, history.feed, history.feed.check_cluster)
        await _with_keepalives(link, history.feed, history.feed.check_source)
        await link.send(b"+FULLRESYNC %b 0\r\n" % history.id.encode())
        with TemporaryFile() as file:
            await _with_keepalives(link, history.feed, partial(write, file))
            self._failures[link.replica] = self._failures.pop(link.replica, 0) + 1
            self._failures = dict(list(self._failures.items())[-FAILURES_MAX:])
            await link.send(b"$%d\r\n" % file.tell())
            file.seek(0)
            while piece := file.read(PIECE_BYTES):
                await link.send(piece)
                await trio.to_thread.run_sync(history.feed.renew)

    async def _stream(self, link: _Link, history: _History) -> None:
        """Until the link breaks or another one takes over."""
        try:
            async with trio.open_nursery() as nursery:
                history.link = link, nursery.cancel_scope
                nursery.start_soon(self._send_changes, link, history)
                while True:
                    words = await link.request()
                    if len(words) >= 3 and words[1].upper() == b"ACK":
                        history.acknowledge(_offset(words[2]))
                        self._failures.pop(link.replica, None)
        except* Failed, Refused:
            self._forget(history)
            raise
        finally:
            history.link, history.used_at = None, trio.current_time()

    async def _send_changes(self, link: _Link, history: _History) -> None:
        def poll() -> bytes:
            with suppress(Unreachable):
                changes = history.feed.poll()
                check_whole(history.feed.copies())  # the record precedes the flush of a restore
                return history.forms.encoded(changes)
            return b""

        await link.send(bytes(history.backlog))
        while True:
            if len(history.backlog) > UNACKNOWLEDGED_BYTES_MAX:
                await trio.to_thread.run_sync(history.feed.renew)
                await trio.sleep(KEEPALIVE_SECONDS / 10)
                continue
            data = await trio.to_thread.run_sync(poll)  # a cancellation waits for it, so the backlog misses nothing
            history.backlog += data
            history.ts = history.feed.ts
            await link.send(data)


async def _takes_over(history: _History) -> bool:
    """Ends a history's present link, unless its replica turns out to be alive."""
    began = trio.current_time()
    while history.link is not None:
        link, scope = history.link
        if link.heard_at > began:
            return False
        if trio.current_time() >= link.heard_at + RIVAL_SECONDS:
            scope.cancel()
            break
        await trio.sleep(KEEPALIVE_SECONDS / 20)
    return True


async def _with_keepalives(link: _Link, feed: Feed, work: Callable[[], object]) -> None:
    """Runs work on a feed in a thread. Line breaks tell the replica that its file is being made."""
    done = trio.Event()

    async def keep_alive() -> None:
        try:
            while True:
                with trio.move_on_after(KEEPALIVE_SECONDS):
                    return await done.wait()
                await link.send(b"\n")
        except BaseException:
            feed.stop.set()
            raise

    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_alive)
        await trio.to_thread.run_sync(work)
        done.set()


def _id_prefix(cluster_id: str) -> str:
    return ID_MARK + hashlib.sha256(cluster_id.encode()).hexdigest()[:12]


def _offset(word: bytes) -> int:
    return int(word) if word.isdigit() and len(word) < 20 else -1


def _text(group: BaseException) -> str:
    return _text(group.exceptions[0]) if isinstance(group, BaseExceptionGroup) else str(group)


def _tls(certificate: str | None, key: str | None, authority: str | None) -> TlsFiles | None:
    """Raises: Failed, Refused."""
    if not (certificate or key or authority):
        return None
    if not certificate:
        raise Failed("TLS for replicas needs --replica-cert")

    def build() -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        if authority:
            context.load_verify_locations(authority)
            context.verify_mode = ssl.CERT_REQUIRED
        return context

    return TlsFiles(build, (certificate, key, authority))


def serve(address: Address, options: Options, host: str, port: int, *, has_certificate: bool) -> None:
    """Returns at SIGINT or SIGTERM. The login at the cluster may be a certificate. Raises: Failed, Refused."""
    master, place = _Master(address, options), address_text(host, port)

    async def run() -> None:
        try:
            listeners = await trio.open_tcp_listeners(port, host=host)
        except OSError as error:
            raise Failed(f"cannot listen on {place}: {error.strerror or error}") from None
        is_local = all(ipaddress.ip_address(each.socket.getsockname()[0]).is_loopback for each in listeners)
        is_source_open = address.port and not (address.logs_in or has_certificate)
        if not ((is_local and is_source_open) or options.password or options.tls_files[2]):
            remedy = (
                "give the replicas a masterauth and put it into MAKOREDIS_REPLICA_PASSWORD, or use --replica-cacert"
            )
            raise Failed(f"anybody who reaches {place} would get all data; {remedy}")
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            report("info", f"serving replicas on {place}")
            await master.run(listeners, partial(anext, signals))

    trio.run(run)
    master.check()


def listener_at(host: str, port: int) -> socket.socket:
    """Returns a socket for `serving`. Raises: Failed."""
    try:
        return socket.create_server((host, port), family=socket.getaddrinfo(host, port)[0][0])
    except OSError as error:
        raise Failed(f"cannot listen on {address_text(host, port)}: {error.strerror or error}") from None


@contextmanager
def serving(address: Address, options: Options, listener: socket.socket) -> Iterator[Callable[[], None]]:
    """Serves in a thread. It yields a function that raises Failed if that has ended. Raises: Failed, Refused."""
    master, is_over = _Master(address, options), Event()

    async def run() -> None:
        listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(listener))]
        await master.run(listeners, partial(trio.to_thread.run_sync, is_over.wait, abandon_on_cancel=True))

    thread = Thread(target=trio.run, args=(run,), name="replicas", daemon=True)
    thread.start()
    try:
        yield master.check
    finally:
        is_over.set()
        thread.join(HANDSHAKE_SECONDS)
