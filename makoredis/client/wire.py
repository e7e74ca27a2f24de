"""A connection to a running server, for tools: requests in batches, replies in order."""

import os
import socket
import ssl
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any, cast

from makoredis.base import console
from makoredis.base.addresses import address_text, read_address
from makoredis.base.record import record
from makoredis.base.tls import files_version
from resp.decode import ReplyError, ReplyParser
from resp.encode import encode_command
from resp.replies import BigNumber, Boolean, Double, Error, Map, Reply, SetReply, Simple, Verbatim

READ_BYTES = 256 * 1024
TIMEOUT_SECONDS = 300.0
"""For a server to answer, or to take what it is sent."""
BATCH_KEYS = 256
BATCH_BYTES = 4 * 1024 * 1024
"""Keys go together up to so many, or so large."""

Words = tuple[bytes, ...]
Outcome = dict[str, Any]
"""What a tool has done, for `--json`; `text` says it to people."""


class Failed(Exception):
    """Why a tool ends; what it did until then is said in the text."""


class Refused(Exception):
    """An error reply, or a server that cannot be talked to."""

    @property
    def code(self) -> str:
        return code_of(str(self))


class NoReply(Refused):
    """The connection could not be made, or has failed. `cause` is the error of the socket or of the parser."""

    def __init__(self, text: str, cause: Exception) -> None:
        super().__init__(text)
        self.cause = cause


class NoServer(NoReply):
    """The connection could not be made."""


class TlsFiles:
    """A tool's TLS context, which is built again when its files change. Threads may share it."""

    def __init__(self, build: Callable[[], ssl.SSLContext], paths: Sequence[str | None]) -> None:
        """Raises: Refused for files that cannot be used."""
        self._build, self._paths, self._problem = build, paths, ""
        self._loaded = self._load()

    def context(self) -> ssl.SSLContext:
        """Returns the context of the last files that were valid."""
        if self._loaded[0] != files_version(self._paths):
            try:
                self._loaded, self._problem = self._load(), ""
            except Refused as error:
                if str(error) != self._problem:
                    print(console.line("warning", f"the changed TLS files are not loaded: {error}"), file=sys.stderr)
                self._problem = str(error)
        return self._loaded[1]

    def wrap_socket(self, sock: socket.socket, *, server_hostname: str) -> ssl.SSLSocket:
        return self.context().wrap_socket(sock, server_hostname=server_hostname)

    def _load(self) -> tuple[object, ssl.SSLContext]:
        try:
            return files_version(self._paths), self._build()
        except OSError as error:
            raise Refused(f"{', '.join(filter(None, self._paths))}: {error.strerror or error}") from None


@record
class Address:
    """Which server, and as whom."""

    host: str
    """With port 0, the path of a Unix socket."""
    port: int
    user: str
    password: str
    """Empty = don't log in, if the user is the default one."""
    tls: TlsFiles | ssl.SSLContext | None = None
    """None = in the clear. A Unix socket never has TLS."""
    members_file: Path | None = None
    """Where a service remembers the members (`seeds`)."""

    @property
    def place(self) -> str:
        """Host and port, or the path of the socket."""
        return address_text(self.host, self.port) if self.port else self.host

    def at(self, place: str) -> "Address":
        """Returns the same login at a member's `HOST:PORT`, or at this address's own `place`. Raises: ValueError."""
        if place == self.place:
            return self
        host, port = read_address(place)
        return replace(self, host=host, port=port)

    @property
    def logs_in(self) -> bool:
        """Whether there is something to say about who one is."""
        return bool(self.password) or self.user != "default"

    def connect(self, timeout_seconds: float) -> socket.socket:
        """A connection. Raises: OSError."""
        if not self.port:
            return _connect_unix(self.host, timeout_seconds)
        connection = socket.create_connection((self.host, self.port), timeout_seconds)
        if self.tls is None:
            return connection
        try:
            return self.tls.wrap_socket(connection, server_hostname=self.host)
        except OSError:
            connection.close()
            raise


def _connect_unix(path: str, timeout_seconds: float) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.settimeout(timeout_seconds)
        connection.connect(path)
    except OSError:
        connection.close()
        raise
    return connection


class Wire:
    """One connection."""

    def __init__(self, address: Address | socket.socket, timeout_seconds: float = TIMEOUT_SECONDS) -> None:
        """Connects, or takes over a connection. Raises: Refused."""
        self._parser = ReplyParser()
        self._place = address.place if isinstance(address, Address) else "the node"
        if not isinstance(address, Address):
            self.socket = address
            self.set_timeout(timeout_seconds)
            return
        try:
            self.socket = address.connect(timeout_seconds)
        except UnicodeError as error:
            raise NoServer(f"'{address.host}' is not a valid host name", error) from None
        except OSError as error:
            raise NoServer(f"no server at {address.place}: {error.strerror or error}", error) from None
        if address.logs_in:
            try:
                self._log_in(address)
            except Refused:
                self.close()
                raise

    def _log_in(self, address: Address) -> None:
        """Redis 5 and earlier have no users, and take the password alone."""
        try:
            self.ask(b"AUTH", os.fsencode(address.user), os.fsencode(address.password))
        except Refused as error:
            if address.user != "default" or not str(error).startswith("ERR wrong number of arguments"):
                raise
            self.ask(b"AUTH", os.fsencode(address.password))

    def set_timeout(self, seconds: float) -> None:
        """For all that is asked from now on."""
        self.socket.settimeout(seconds)

    def local_host(self) -> str:
        """This machine's address, as the server sees it."""
        return str(self.socket.getsockname()[0])

    def close(self) -> None:
        self.socket.close()

    def ask(self, *words: bytes) -> Reply:
        """One request. Raises: Refused with the text of an error reply."""
        reply = self.ask_all([words])[0]
        if isinstance(reply, Error):
            raise Refused(error_text(reply))
        return reply

    def ask_all(self, requests: Sequence[Sequence[bytes]]) -> list[Reply]:
        """Requests in one go; error replies are among the replies. A batch should stay below some megabytes.

        Raises: Refused when the connection is lost.
        """
        replies: list[Reply] = []
        try:
            self.socket.sendall(b"".join(encode_command(words) for words in requests))
            while len(replies) < len(requests):
                data = self.socket.recv(READ_BYTES)
                if not data:
                    cause = ConnectionError("the node closed the connection")
                    raise NoReply("the server has closed the connection", cause)
                replies += self._parser.parse(data)
        except TimeoutError as error:
            advice = "run `makoctl status` to see whether there is a leader"
            raise NoReply(f"timed out waiting for {self._place} ({advice})", error) from None
        except (OSError, ReplyError) as error:
            raise NoReply(f"connection lost: {error}", error) from None
        return replies


def is_disconnect(error: Refused) -> bool:
    """Returns whether the server does not listen, or has dropped the connection, as it does during a restart."""
    return isinstance(error, NoReply) and isinstance(error.cause, ConnectionError | FileNotFoundError | ssl.SSLEOFError)


def code_of(text: str) -> str:
    """Returns an error's first word, such as `TRYAGAIN`. Tools decide by it, since the rest differs between servers."""
    return text.partition(" ")[0]


def is_unavailable(text: str) -> bool:
    """Returns whether an error means that the user may not run a command, or that the server lacks it."""
    return code_of(text) == "NOPERM" or text.startswith("ERR unknown")  # Redis has no code for the latter.


def error_text(reply: Error) -> str:
    """What an error reply says."""
    return reply.text.decode("utf-8", "replace")


def shown(key: bytes) -> str:
    """A key for a message."""
    return repr(key.decode("utf-8", "backslashreplace")[:200])


def plain(reply: Any) -> Any:
    """A reply as JSON can say it."""
    if isinstance(reply, Map):
        return {str(plain(key)): plain(value) for key, value in reply.pairs}
    if isinstance(reply, Simple | Verbatim | Error):
        return reply.text.decode(errors="replace")
    if isinstance(reply, bytes):
        return reply.decode(errors="replace")
    if isinstance(reply, Double | Boolean | BigNumber):
        return reply.value
    if isinstance(reply, list | SetReply):
        return [plain(item) for item in (reply if isinstance(reply, list) else reply.members)]
    return reply


def ask_in_databases(wire: Wire, requests: list[tuple[int, Words]]) -> list[Reply]:
    """Requests, each in its database. Raises: Refused when a database can't be selected."""
    words: list[Words] = []
    is_select: list[bool] = []
    present = -1
    for db, request in requests:
        if db != present:
            present = db
            words.append((b"SELECT", b"%d" % db))
            is_select.append(True)
        words.append(request)
        is_select.append(False)
    replies = wire.ask_all(words) if words else []
    for selects, reply in zip(is_select, replies):
        if selects and isinstance(reply, Error):
            raise Refused(error_text(reply))
    return [reply for selects, reply in zip(is_select, replies) if not selects]


def database_sizes(wire: Wire) -> dict[int, int]:
    """Returns the number of keys in each database that has any. Database 0 is selected afterwards.

    The leaders count them. INFO would tell of one node's replicas, which may lag, or be log witnesses.

    Raises: Refused.
    """
    sizes: dict[int, int] = {}
    for number in count():
        replies = wire.ask_all([(b"SELECT", b"%d" % number), (b"DBSIZE",), (b"SELECT", b"0")])
        if isinstance(replies[0], Error) and replies[0].text.startswith(b"ERR DB index"):
            break
        for reply in replies:
            if isinstance(reply, Error):
                raise Refused(error_text(reply))
        if replies[1]:
            sizes[number] = cast(int, replies[1])
    return sizes
