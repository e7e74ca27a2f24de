"""The Redis session in which an HTTP request runs.

It is an ordinary client of the node, connected through a socket pair, which short commands bypass. Each request is
admitted by the address of the HTTP client and logs in with its own credentials. So protected mode, `maxclients` and the
ACL apply to each.
"""

import base64
import socket
from collections.abc import Sequence
from typing import Any

from makoredis.base.addresses import address_text
from makoredis.client.wire import code_of, error_text
from makoredis.server.acl.control import user_name
from makoredis.server.net.admission import refuse_connection
from makoredis.server.server import Server
from makoredis.server.sessions.connection import OPEN, is_local
from makoredis.web.protocol import Connection, HttpError, Request
from makoredis.web.tasks import Channel, Task
from resp.decode import ReplyParser
from resp.encode import encode_command
from resp.replies import Error

REPLY_BYTES_MAX = 64 * 1024 * 1024
READ_BYTES = 64 * 1024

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

    def __init__(self, server: Server, task: Task, client: socket.socket) -> None:
        """Takes the addresses of the HTTP client's socket. Raises: OSError."""
        address, laddress = (address_text(*name[:2]) for name in (client.getpeername(), client.getsockname()))
        own, other = socket.socketpair()
        other.setblocking(False)
        self._server = server
        self.task = task
        self._channel = Channel(task, own)
        self._client = server.new_session(other, address, laddress)
        server.reactor.begin(self._client)
        self._parser = ReplyParser()
        self._is_sound = True
        """Whether each command has had its reply, and none was an error."""

    @property
    def user(self) -> bytes:
        return user_name(self._client)

    def is_reusable(self) -> bool:
        """Returns whether it differs from a new session only in its login and its protocol."""
        client = self._client
        return self._is_sound and client.connection.phase is OPEN and client.multi is None and not client.watch_marks

    async def log_in(self, login: list[bytes], certificate_name: bytes | None) -> None:
        """Ends the last request's login, and begins this one's. Raises: HttpError."""
        server, client = self._server, self._client
        client.connection.touch(server.clock.steady)
        server.acl.log_out(client)
        server.acl.log_in_by_certificate(client, certificate_name)
        if not login and client.authenticated and client.protocol == 3:
            return
        try:
            await self.call(b"HELLO", b"3", *login)
        except CommandError as error:
            raise error if login or error.status != 401 else CommandError("NOAUTH Authentication required.") from None

    def close(self) -> None:
        self._channel.close()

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
        size, was_sound, self._is_sound = 0, self._is_sound, False
        try:
            data = b"".join(map(encode_command, commands))
            if not self._server.reactor.offer(self._client, data):
                await self._channel.send_all(data)
            while len(replies) < len(commands) and (data := await self._channel.receive(READ_BYTES)):
                size += len(data)
                if size > REPLY_BYTES_MAX:
                    raise HttpError(422, f"the result is longer than {REPLY_BYTES_MAX} bytes; use the Redis port")
                replies += self._parser.parse(data)
            if len(replies) == len(commands):
                self._is_sound = was_sound and Error not in map(type, replies)
                return replies
        except ConnectionError:
            pass
        raise CommandError("UNKNOWN the node closed the session; the command may or may not have taken effect")


class Sessions:
    """Gives each request of one connection its session. That is the last request's, if it has left nothing behind."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._kept: Session | None = None
        self._is_known_local = False

    async def begin(self, server: Server, request: Request) -> Session:
        """`end` has to follow. Raises: HttpError if the client is refused or cannot log in."""
        login, connection = _login(request.headers.get("authorization")), self._connection
        self.end()  # the node may have closed it since
        client, others = connection.channel.sock, len(server.reactor.sessions) - (self._kept is not None)
        refusal = refuse_connection(server.config, server.stats, server.acl, self._is_local, others)
        if refusal is not None:
            self.close()
            raise CommandError(refusal.decode().removeprefix("-").rstrip())
        session = self._kept = self._kept or Session(server, connection.task, client)
        await session.log_in(login, None if login else connection.certificate_name())
        return session

    def _is_local(self) -> bool:
        """Asks the kernel only once for a local client, because a connection keeps its address."""
        self._is_known_local = self._is_known_local or is_local(self._connection.channel.sock)
        return self._is_known_local

    def end(self) -> None:
        """Closes a session that cannot be reused, which also recalls its command."""
        if self._kept is not None and not self._kept.is_reusable():
            self.close()

    def close(self) -> None:
        if self._kept is not None:
            self._kept.close()
            self._kept = None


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
