"""The Redis session of one HTTP request.

It is an ordinary client of the node, connected through a socket pair. It is admitted by the address of the HTTP client
and logs in with the request's credentials, so protected mode, `maxclients` and the ACL apply as on the Redis port.
"""

import base64
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, cast

import trio

from makoredis.admin.common.wire import code_of, error_text
from makoredis.admin.web.bridge import Bridge
from makoredis.admin.web.protocol import Connection, HttpError, Request
from makoredis.base.addresses import address_text
from makoredis.server.acl.control import user_name
from makoredis.server.net.admission import refuse_connection
from makoredis.server.server import Server
from resp.decode import ReplyParser
from resp.encode import encode_command
from resp.replies import Error

REPLY_BYTES_MAX = 64 * 1024 * 1024
READ_BYTES = 256 * 1024

_CHALLENGE = (("WWW-Authenticate", 'Basic realm="makoredis", charset="UTF-8"'),)
_HEADERS = {401: _CHALLENGE, 503: (("Retry-After", "1"),)}
_STATUS_BY_CODE = {
    **dict.fromkeys(("NOAUTH", "WRONGPASS"), 401),
    **dict.fromkeys(("NOPERM", "DENIED"), 403),
    **dict.fromkeys(("MOVED", "ASK"), 421),
    **dict.fromkeys(("CLUSTERDOWN", "TRYAGAIN", "LOADING", "BUSY", "NOREPLICAS", "MASTERDOWN"), 503),
    "UNKNOWN": 504,
    **dict.fromkeys(("OOM", "MISCONF"), 507),
}
_STATUS_BY_TEXT = {
    "ERR unknown command": 501,
    "ERR max number of clients": 503,
    "the key of MAKO ONCE was already used": 422,
}
"""These errors have no code of their own."""
_OTHER_STATUS = 409
"""Commands are well-formed by construction, so any other error is about the state of a key or of the cluster."""


class CommandError(HttpError):
    """An error reply, with the HTTP status that means the same."""

    def __init__(self, text: str) -> None:
        self.code = code_of(text)
        by_text = (status for start, status in _STATUS_BY_TEXT.items() if text.startswith(start))
        status = _STATUS_BY_CODE.get(self.code) or next(by_text, _OTHER_STATUS)
        super().__init__(status, text, _HEADERS.get(status, ()))


class Session:
    """Runs commands one at a time."""

    def __init__(self, stream: trio.SocketStream, user: bytes) -> None:
        self.user = user
        self._stream = stream
        self._parser = ReplyParser()

    async def call(self, *words: bytes) -> Any:
        """A command's reply, in RESP3. Raises: HttpError."""
        (reply,) = await self.call_all([words])
        if isinstance(reply, Error):
            raise CommandError(error_text(reply))
        return reply

    async def transact(self, commands: Sequence[Sequence[bytes]], *conditions: bytes) -> Any:
        """EXEC's reply for a block. Raises: HttpError with the first error."""
        await self.call(b"MULTI")  # if that is refused, the commands must not run one by one
        *queued, executed = await self.call_all([*commands, (b"EXEC", *conditions)])
        for reply in [*queued, *(executed if isinstance(executed, list) else [executed])]:
            if isinstance(reply, Error):
                raise CommandError(error_text(reply).removeprefix("EXECABORT Transaction discarded because of: "))
        return executed

    async def call_all(self, commands: Sequence[Sequence[bytes]]) -> list[Any]:
        """The replies of a pipeline, errors included. Raises: HttpError."""
        replies: list[Any] = []
        size = 0
        try:
            await self._stream.send_all(b"".join(map(encode_command, commands)))
            while len(replies) < len(commands) and (data := await self._stream.receive_some(READ_BYTES)):
                size += len(data)
                if size > REPLY_BYTES_MAX:
                    raise HttpError(422, f"the result is longer than {REPLY_BYTES_MAX} bytes; use the Redis port")
                replies += self._parser.parse(data)
            if len(replies) == len(commands):
                return replies
        except trio.BrokenResourceError:
            pass
        raise CommandError("UNKNOWN the node closed the session; the command may or may not have taken effect")


@asynccontextmanager
async def open_session(
    server: Server, bridge: Bridge, connection: Connection, request: Request
) -> AsyncIterator[Session]:
    """Raises: HttpError if the client is refused or cannot log in."""
    login = _login(request.headers.get("authorization"))
    name = None if login else connection.certificate_name()
    sock, user = await bridge.call(partial(_admit, server, cast(socket.socket, connection.socket), name))
    async with trio.SocketStream(trio.socket.from_stdlib_socket(sock)) as stream:
        session = Session(stream, login[1] if login else user)
        try:
            await session.call(b"HELLO", b"3", *login)
        except CommandError as error:
            raise error if login or error.status != 401 else CommandError("NOAUTH Authentication required.") from None
        yield session


def _login(authorization: str | None) -> list[bytes]:
    """HELLO's arguments for the credentials of Basic authentication. An empty user name means the default user."""
    if authorization is None:
        return []
    scheme, _, encoded = authorization.partition(" ")
    try:
        user, colon, password = base64.b64decode(encoded.strip(), validate=True).partition(b":")
    except ValueError:
        colon = b""
    if scheme.lower() != "basic" or not colon:
        raise HttpError(401, "the Authorization header is not valid Basic authentication", _CHALLENGE)
    return [b"AUTH", user or b"default", password]


def _admit(server: Server, client: socket.socket, certificate_name: bytes | None) -> tuple[socket.socket, bytes]:
    """On the node's loop: begins a session for an HTTP client. Returns the client's end of it, and its user."""
    try:
        addresses = [address_text(*name[:2]) for name in (client.getpeername(), client.getsockname())]
        refusal = refuse_connection(server.config, server.stats, server.acl, client, len(server.reactor.sessions))
    except OSError as error:
        raise trio.BrokenResourceError from error
    if refusal is not None:
        raise CommandError(refusal.decode().removeprefix("-").rstrip())
    own, other = socket.socketpair()
    other.setblocking(False)
    session = server.new_session(other, addresses[0], addresses[1])
    server.acl.log_in_by_certificate(session, certificate_name)
    server.reactor.begin(session)
    return own, user_name(session)
