"""TLS for sockets that do not block: who a process says it is, whom it trusts, and the opening of connections.

A `TlsSocket` is used like a plain one, so that whoever reads and writes need not know. Only its handshake takes several
steps, and `Greetings` sees to these.
"""

import os
import select
import ssl
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from socket import MSG_PEEK, socket
from typing import Any, Final, NamedTuple, Protocol, cast

from makoredis.base import console
from makoredis.base.record import record

READABLE, WRITABLE = 1, 4
"""As in epoll."""
RECORD_BYTES_MAX: Final = 16 * 1024
"""What one record holds at most. Who asks for less may leave something in the socket's own buffer, which epoll does not
know of."""
JOINED_BYTES = 4 * RECORD_BYTES_MAX
"""Many small pieces to be sent are made one of about this size."""
HANDSHAKE_SECONDS = 10.0
"""Who has not finished by then is hung up on."""
STORM_SECONDS = 0.02
"""When a thousand clients come back at once, their handshakes take a second, in which nobody may take this node for
dead. So beside other work they have half of the time: `STORM_SHARE` of each such period."""
STORM_SHARE = 0.5
WARNING_SHARE = 0.1
WARNING_SECONDS_MAX = 14 * 86400
"""A renewal is overdue in this last share of a certificate's life, but not earlier than this before its end."""

_HANDSHAKE = b"\x16"
"""The type of a connection's first record."""
_VERSIONS = {
    "TLSv1": ssl.TLSVersion.TLSv1,
    "TLSv1.1": ssl.TLSVersion.TLSv1_1,
    "TLSv1.2": ssl.TLSVersion.TLSv1_2,
    "TLSv1.3": ssl.TLSVersion.TLSv1_3,
}


class BadTls(Exception):
    """Files or settings that do not fit; the message says which."""


class TlsSocket(ssl.SSLSocket):
    """An open connection, in everything but its bytes a plain one."""

    def recv(self, size: int = RECORD_BYTES_MAX, flags: int = 0) -> bytes:
        """At most one record. Raises: BlockingIOError, OSError."""
        assert size >= RECORD_BYTES_MAX
        try:
            return super().recv(size, flags)
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise BlockingIOError from None

    def recv_into(self, buffer: Any, nbytes: int | None = None, flags: int = 0) -> int:
        """All that is there, as long as there is room for another record. Raises: BlockingIOError, OSError."""
        view, size = memoryview(buffer), 0
        while len(view) - size >= RECORD_BYTES_MAX:
            try:
                got = super().recv_into(view[size:])
            except ssl.SSLWantReadError, ssl.SSLWantWriteError:
                if size:
                    break
                raise BlockingIOError from None
            size += got
            if not got:
                break  # the end; it is seen again
        return size

    def send(self, data: Any, flags: int = 0) -> int:
        """As much as the connection takes. What it did not take has to come again. Raises: BlockingIOError, OSError."""
        view, sent = memoryview(data), 0
        while sent < len(view):
            try:
                sent += super().send(view[sent : sent + RECORD_BYTES_MAX], flags)
            except ssl.SSLWantReadError, ssl.SSLWantWriteError:
                if sent:
                    break
                raise BlockingIOError from None
        return sent

    def sendmsg(self, buffers: Iterable[Any], *_: Any) -> int:  # type: ignore[override]  # there it is forbidden
        """The same for several pieces; perhaps not for all of them."""
        joined = bytearray()
        for buffer in buffers:
            if not joined and len(buffer) >= JOINED_BYTES:
                return self.send(buffer)
            joined += buffer[:JOINED_BYTES]
            if len(joined) >= JOINED_BYTES:
                break
        return self.send(joined)

    def shutdown(self, how: int) -> None:
        """Ends TLS first. What arrives afterwards is not decrypted. Raises: OSError."""
        with suppress(OSError, ValueError):
            self.unwrap()
        super().shutdown(how)

    def close(self) -> None:
        """Says so to the other end, without waiting for its answer."""
        with suppress(OSError, ValueError):  # ValueError: before the handshake
            self.unwrap()
        super().close()

    def is_ready(self, events: int) -> bool:
        """Returns whether a handshake that waits for these events could go on now."""
        poll = select.poll()
        poll.register(self, events)
        return bool(poll.poll(0))

    def shake(self) -> int:
        """Goes on with the handshake. Returns what it waits for, `READABLE` or `WRITABLE`; 0: it is done.

        Raises: OSError when it fails.
        """
        try:
            self.do_handshake()
        except ssl.SSLWantReadError:
            return READABLE
        except ssl.SSLWantWriteError:
            return WRITABLE
        return 0


@record
class TlsSettings:
    """What Redis's parameters `tls-…` say. Files are PEM."""

    certificate: str
    key: str
    key_password: str = ""
    authorities: str = ""
    """File with the certificates of whoever is trusted."""
    authorities_directory: str = ""
    client_certificate: str = ""
    """What this process shows to nodes that it calls; the same as above if empty."""
    client_key: str = ""
    client_key_password: str = ""
    asks_clients: str = "yes"
    """Whether clients need a certificate: yes, no or optional."""
    protocols: str = ""
    ciphers: str = ""
    prefers_own_ciphers: bool = False
    dh_parameters: str = ""

    def files(self) -> list[str]:
        own = [self.certificate, self.key, self.client_certificate, self.client_key]
        return [*own, self.authorities, self.authorities_directory]


def files_version(paths: Iterable[str | None]) -> object:
    """Returns a value that changes whenever one of the files is written or replaced, also behind a link."""
    found = []
    for path in filter(None, paths):
        with suppress(OSError):
            status = os.stat(path)
            found.append((path, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns))
    return found


@record
class Contexts:
    """One for each kind of connection. Without anybody who is trusted there are no nodes."""

    settings: TlsSettings
    has_peers: bool
    version: object
    """This is the `files_version` of the files that were read."""
    of_client: ssl.SSLContext
    of_caller: ssl.SSLContext | None = None
    of_called: ssl.SSLContext | None = None


class Expiry(NamedTuple):
    """When a certificate expires, and from when its renewal is overdue, in Unix seconds."""

    at: float
    warning_at: float


class Tls:
    """How a process speaks TLS at present. Changed settings and files apply to later connections."""

    def __init__(self) -> None:
        self.contexts: Contexts | None = None
        self.expiries: dict[str, Expiry] = {}
        """When the loaded certificates expire: `server`, `client`, and `ca` for the first of their issuers."""
        self._problem = ""
        """Why the changed files were last refused."""

    def load(self, settings: TlsSettings, *, has_peers: bool) -> None:
        """Reads the files.

        Args:
            has_peers: whether nodes speak TLS to each other. They always show certificates.

        Raises: BadTls, and everything is as before.
        """
        for name, path in (("tls-cert-file", settings.certificate), ("tls-key-file", settings.key)):
            if not path:
                raise BadTls(f"there is no {name}")
        has_authorities = settings.authorities or settings.authorities_directory
        if not has_authorities and (has_peers or settings.asks_clients != "no"):
            raise BadTls("tls-ca-cert-file or tls-ca-cert-dir must be set to the trusted CA certificates")
        source = (settings, has_peers, files_version(settings.files()))
        own = (settings.certificate, settings.key, settings.key_password)
        of_client = _context(ssl.PROTOCOL_TLS_SERVER, settings, own)
        modes = {"yes": ssl.CERT_REQUIRED, "optional": ssl.CERT_OPTIONAL, "no": ssl.CERT_NONE}
        of_client.verify_mode = modes[settings.asks_clients]
        contexts = Contexts(*source, of_client)
        if has_authorities:
            of_caller = _context(ssl.PROTOCOL_TLS_SERVER, settings, own)
            of_caller.verify_mode = ssl.CERT_REQUIRED
            of_caller.num_tickets = 0  # no node resumes a session, and keepalives must not queue behind a record
            if settings.client_certificate:
                own = (settings.client_certificate, settings.client_key, settings.client_key_password)
            of_called = _context(ssl.PROTOCOL_TLS_CLIENT, settings, own)
            of_called.check_hostname = False  # nodes are known by their certificates, wherever they are
            contexts = Contexts(*source, of_client, of_caller, of_called)
        self.contexts = contexts
        self.expiries, self._problem = _expiries(settings), ""

    def refresh(self) -> None:
        """Loads the files again if they have changed. While they are invalid, the loaded ones stay in use."""
        loaded = self.contexts
        if loaded is None or loaded.version == files_version(loaded.settings.files()):
            return
        try:
            self.load(loaded.settings, has_peers=loaded.has_peers)
        except BadTls as error:
            if str(error) != self._problem:
                console.log("warning", f"the changed TLS files are not loaded: {error}")
            self._problem = str(error)
        else:
            console.log("info", "loaded the changed TLS files")

    def of_client(self, sock: socket) -> TlsSocket:
        """For a connection that a client has opened. Takes the socket's place. Raises: OSError when it is gone."""
        self.refresh()
        assert self.contexts is not None
        return _wrapped(self.contexts.of_client, sock, is_server=True)

    def of_caller(self, sock: socket) -> TlsSocket:
        """The same for one that another node has opened."""
        self.refresh()
        assert self.contexts is not None
        return _wrapped(self.contexts.of_caller, sock, is_server=True)

    def of_called(self, sock: socket) -> TlsSocket:
        """The same for one that this node has opened to another."""
        self.refresh()
        assert self.contexts is not None
        return _wrapped(self.contexts.of_called, sock, is_server=False)

    def of_tools(self) -> ssl.SSLContext | None:
        """To ask other nodes as a client does, on sockets that may block; None: that is not configured."""
        self.refresh()
        return None if self.contexts is None else self.contexts.of_called


def _context(protocol: int, settings: TlsSettings, own: tuple[str, str, str]) -> ssl.SSLContext:
    """Raises: BadTls."""
    context = ssl.SSLContext(protocol)
    context.sslsocket_class = TlsSocket
    context.options |= ssl.OP_NO_RENEGOTIATION
    if settings.prefers_own_ciphers:
        context.options |= ssl.OP_CIPHER_SERVER_PREFERENCE
    versions = [_version(word) for word in settings.protocols.split()] or [_VERSIONS["TLSv1.2"], _VERSIONS["TLSv1.3"]]
    context.minimum_version, context.maximum_version = min(versions), max(versions)
    certificate, key, password = own
    _try(f"{certificate}, {key}", lambda: context.load_cert_chain(certificate, key, lambda: password))
    if settings.authorities:
        _try(settings.authorities, lambda: context.load_verify_locations(settings.authorities))
    if settings.authorities_directory:
        _try(
            settings.authorities_directory,
            lambda: context.load_verify_locations(capath=settings.authorities_directory),
        )
    if settings.ciphers:
        _try(settings.ciphers, lambda: context.set_ciphers(settings.ciphers))
    if settings.dh_parameters:
        _try(settings.dh_parameters, lambda: context.load_dh_params(settings.dh_parameters))
    return context


def _expiry(certificate: Any) -> Expiry:
    start, end = (ssl.cert_time_to_seconds(certificate[name]) for name in ("notBefore", "notAfter"))
    return Expiry(end, end - min(WARNING_SECONDS_MAX, WARNING_SHARE * (end - start)))


def _expiries(settings: TlsSettings) -> dict[str, Expiry]:
    """Only a private function of `ssl` reads a certificate that is no authority's. Without it nothing is reported."""
    found: dict[str, Any] = {}
    for name, path in (("server", settings.certificate), ("client", settings.client_certificate)):
        with suppress(AttributeError, OSError):
            found[name] = cast(Any, ssl)._ssl._test_decode_cert(path)
    store = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    hashed = Path(settings.authorities_directory).glob("*.[0-9]") if settings.authorities_directory else ()
    for file in (settings.certificate, settings.client_certificate, settings.authorities, *map(str, hashed)):
        with suppress(OSError):
            store.load_verify_locations(file)
    latest: dict[Any, Any] = {each["subject"]: each for each in sorted(store.get_ca_certs(), key=_expiry)}
    issuers = []
    for link in found.values():
        while link := latest.pop(link["issuer"], None):
            issuers.append(link)
    if issuers:
        found["ca"] = min(issuers, key=_expiry)
    return {name: _expiry(each) for name, each in found.items()}


def _version(word: str) -> ssl.TLSVersion:
    for name, version in _VERSIONS.items():
        if name.lower() == word.lower():
            return version
    raise BadTls(f"tls-protocols: '{word}' is not one of: {', '.join(_VERSIONS)}")


def _try(what: str, load: Callable[[], object]) -> None:
    """Raises: BadTls."""
    try:
        load()
    except OSError as error:
        raise BadTls(f"{what}: {reason(error)}") from None


def _wrapped(context: ssl.SSLContext | None, sock: socket, *, is_server: bool) -> TlsSocket:
    assert context is not None
    wrapped = context.wrap_socket(sock, server_side=is_server, do_handshake_on_connect=False)
    wrapped.setblocking(False)
    return cast("TlsSocket", wrapped)


def common_name(certificate: Any) -> bytes | None:
    """The first common name in the subject of a verified certificate, as `getpeercert` gives it; NUL bytes are kept."""
    names = [value for part in (certificate or {}).get("subject", ()) for kind, value in part if kind == "commonName"]
    return names[0].encode(errors="replace") if names else None


def begins_tls(sock: socket) -> bool:
    """Whether what has come first on a plain connection, and is not read yet, is a handshake."""
    try:
        return not isinstance(sock, TlsSocket) and sock.recv(1, MSG_PEEK) == _HANDSHAKE
    except OSError:
        return False  # whoever reads sees it, too


def reason(error: OSError) -> str:
    """What went wrong, without OpenSSL's file names and line numbers; nothing if the other end has just hung up."""
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return ""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verify failed: {error.verify_message}"
    words: str | None = getattr(error, "reason", None)  # OpenSSL's; Python's module does not always set it
    return words.lower().replace("_", " ") if words else error.strerror or str(error) or type(error).__name__


class Poller(Protocol):
    """The reactor's inner epoll."""

    def watch(self, fd: int, events: int, on_event: Callable[[int], None]) -> None:
        """Calls `on_event` with what is ready, once per turn; again for the same fd changes the events."""
        ...

    def unwatch(self, fd: int) -> None: ...


@record
class _Greeting:
    sock: TlsSocket
    began_at: float
    on_done: Callable[[], None]
    on_failure: Callable[[str], None]


class Handshakes:
    """Keeps handshakes within their share of the time (`STORM_SHARE`)."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._period_ends = 0.0
        self._left_seconds = 0.0

    def shake(self, sock: TlsSocket) -> int | None:
        """Calls `TlsSocket.shake`. Returns None if the share is used up; the socket is still ready in the next turn."""
        began = self._now()
        if began >= self._period_ends:
            self._period_ends, self._left_seconds = began + STORM_SECONDS, STORM_SECONDS * STORM_SHARE
        if self._left_seconds <= 0:
            return None
        try:
            return sock.shake()
        finally:
            self._left_seconds -= self._now() - began

    def allow_step(self) -> None:
        """Lets one more step run beyond the share, because nothing else wants the time."""
        self._left_seconds = max(self._left_seconds, sys.float_info.min)


class Greetings:
    """Connections whose handshake is under way. While they are here, nobody else watches them."""

    def __init__(self, poller: Poller, now: Callable[[], float]) -> None:
        """
        Args:
            now: monotonic seconds.
        """
        self._poller = poller
        self._now = now
        self._greetings: dict[int, _Greeting] = {}
        """By file descriptor, the oldest first."""
        self._handshakes = Handshakes(now)

    def __len__(self) -> int:
        return len(self._greetings)

    def __contains__(self, fd: int) -> bool:
        return fd in self._greetings

    def begin(self, sock: TlsSocket, on_done: Callable[[], None], on_failure: Callable[[str], None]) -> None:
        """Begins a handshake. One of the two is called later, with nobody watching the socket any more.

        Args:
            on_failure: gets the reason, "" if the other end has hung up. The socket is the caller's to close.
        """
        self.give_up()
        fd = sock.fileno()
        self._greetings[fd] = _Greeting(sock, self._now(), on_done, on_failure)
        self._poller.watch(fd, READABLE if sock.server_side else WRITABLE, lambda event: self._go_on(fd))

    def give_up(self) -> None:
        """Ends handshakes that have taken too long."""
        for fd, greeting in list(self._greetings.items()):
            if self._now() - greeting.began_at < HANDSHAKE_SECONDS:
                break
            self.forget(fd)
            greeting.on_failure(f"no handshake within {HANDSHAKE_SECONDS:.0f} seconds")

    def make_room(self, count_max: int) -> None:
        """Ends the oldest handshakes if another one would be more than so many."""
        for fd, greeting in list(self._greetings.items())[: max(0, len(self) + 1 - count_max)]:
            self.forget(fd)
            greeting.on_failure("too many handshakes at once")

    def forget(self, fd: int) -> None:
        """A socket is about to be closed."""
        if self._greetings.pop(fd, None) is not None:
            self._poller.unwatch(fd)

    def close(self) -> None:
        """Ends all of them."""
        for fd, greeting in list(self._greetings.items()):
            self.forget(fd)
            greeting.sock.close()

    def _go_on(self, fd: int) -> None:
        greeting = self._greetings[fd]
        try:
            wanted = self._handshakes.shake(greeting.sock)
        except OSError as error:
            self.forget(fd)
            greeting.on_failure(reason(error))
            return
        if wanted is None:
            return
        if wanted:
            self._poller.watch(fd, wanted, lambda event: self._go_on(fd))
        else:
            self.forget(fd)
            greeting.on_done()
