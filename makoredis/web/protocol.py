"""HTTP/1.1 on a socket: requests, responses and their size limits. httptools does the parsing."""

import re
import socket
import time
from collections import deque
from collections.abc import Sequence
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from urllib.parse import unquote_to_bytes

import msgspec
from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser

from makoredis.base.record import record
from makoredis.base.tls import RECORD_BYTES_MAX, TlsSocket, common_name
from makoredis.web.tasks import Channel, Task

HEAD_BYTES_MAX = 32 * 1024
"""Of the request line and all headers."""
HEAD_READ_BYTES = RECORD_BYTES_MAX
BODY_READ_BYTES = JOINED_BYTES_MAX = 64 * 1024

Headers = Sequence[tuple[str, str]]

_COMMON_HEADERS = (
    "Cache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\nCross-Origin-Resource-Policy: same-origin\r\n"
)
_STATUS_LINES = {status.value: f"HTTP/1.1 {status.value} {status.phrase}\r\n" for status in HTTPStatus}
_FRAMING = ("content-length", "transfer-encoding")
_INERT = "default-src 'none'; frame-ancestors 'none'; sandbox"
_ABSOLUTE_TARGET = re.compile(r"https?://([^/?]*)/?(.*)", re.IGNORECASE)
_ENTITY_TAG = re.compile(r'(W/)?"([\x21\x23-\x7e\x80-\xff]*)"')
_ENTITY_TAGS = re.compile(rf"[ \t,]*+({_ENTITY_TAG.pattern}[ \t]*+(,[ \t,]*+|$))*+")


@record
class Request:
    """Everything but the body."""

    method: str
    target: str
    headers: dict[str, str]
    """By lower-case name. Repeated headers are joined with commas."""

    @property
    def path(self) -> str:
        """Still percent-encoded."""
        return self.target.partition("?")[0]

    def query(self, *known: str) -> dict[str, bytes]:
        """The decoded query parameters. Raises: HttpError for one that is unknown or repeated."""
        found: dict[str, bytes] = {}
        if "?" not in self.target:
            return found
        for pair in filter(None, self.target.partition("?")[2].split("&")):
            name, _, value = pair.partition("=")
            if name not in known:
                raise HttpError(400, f"unknown parameter '{name}'; valid parameters: {', '.join(known) or 'none'}")
            if name in found:
                raise HttpError(400, f"parameter '{name}' is given twice")
            found[name] = unquote_to_bytes(value.replace("+", " "))
        return found

    @property
    def is_conditional(self) -> bool:
        """Conditions on dates do not count: nothing here has a time of modification (RFC 9110, 13.1.3 and 13.1.4)."""
        return "if-match" in self.headers or "if-none-match" in self.headers

    def check_conditions(self, tag: str | None) -> None:
        """Evaluates If-Match and If-None-Match (RFC 9110, 13.2.2).

        Args:
            tag: the target's entity tag, without quotes; empty if it has none, and None if it does not exist.
        Raises: HttpError with 304, 400 or 412.
        """
        if self._matches("if-match", tag, allows_weak=False) is False:
            raise HttpError(412, "the condition of If-Match is false")
        if self._matches("if-none-match", tag, allows_weak=True):
            status = 304 if self.method in ("GET", "HEAD") else 412
            raise HttpError(status, "the condition of If-None-Match is false", etag_header(tag) if tag else ())

    def _matches(self, name: str, tag: str | None, *, allows_weak: bool) -> bool | None:
        """None without that header. Raises: HttpError."""
        text = self.headers.get(name)
        if text is None:
            return None
        if text == "*":
            return tag is not None
        if not _ENTITY_TAGS.fullmatch(text):
            raise HttpError(400, f"{name.title()} must be *, or a list of entity tags in double quotes")
        return bool(tag) and any(each == tag and (allows_weak or not weak) for weak, each in _ENTITY_TAG.findall(text))


def etag_header(tag: str) -> Headers:
    return [("ETag", f'"{tag}"')]


@record
class Response:
    """A complete response."""

    status: int
    content_type: str = ""
    body: bytes | bytearray = b""
    headers: Headers = ()
    policy: str = _INERT
    """The Content-Security-Policy. By default a browser may load and run nothing."""


def text_response(status: int, text: str, headers: Headers = ()) -> Response:
    return Response(status, "text/plain; charset=utf-8", f"{text}\n".encode(), headers)


def json_response(status: int, value: object, headers: Headers = ()) -> Response:
    return Response(status, "application/json", msgspec.json.encode(value) + b"\n", headers)


class HttpError(Exception):
    """Ends a request with an error in JSON."""

    def __init__(self, status: int, text: str, headers: Headers = ()) -> None:
        super().__init__(text)
        self.status = status
        self.response = json_response(status, {"error": text}, headers)


class Malformed(Exception):
    """The input is no valid request, so nothing behind it can be read."""

    def __init__(self, text: str, status: int = 400) -> None:
        super().__init__(text)
        self.status = status


class _Message:
    """A request whose head has arrived, with as much of its body as has."""

    def __init__(self, request: Request, is_current: bool, keeps_alive: bool) -> None:
        self.request = request
        self.is_current = is_current
        """Whether it is of HTTP/1.1."""
        self.keeps_alive = keeps_alive and is_current
        self.body = bytearray()
        self.is_complete = False


class _Input:
    """Turns a connection's bytes into messages. httptools calls the methods that begin with `on_`."""

    def __init__(self) -> None:
        self.messages: deque[_Message] = deque()
        self.error: Malformed | None = None
        """It follows the last of the messages."""
        self._parser = HttpRequestParser(self)
        self._last: _Message
        self._target = b""
        self._fields: list[tuple[bytes, bytes]] = []
        self._is_in_body = False
        self._idle_bytes = 0
        """How many bytes were fed since a head or a part of a body was complete."""

    def feed(self, data: bytes) -> None:
        """Takes the next bytes; none at the end of the input."""
        self._idle_bytes += len(data)
        if not data and (self._target or self._is_in_body):
            self.error = Malformed("the connection was closed within a request")
        while data:
            try:
                self._parser.feed_data(data)
                break
            except HttpParserUpgrade as upgrade:
                data = self._decline_upgrade() + data[upgrade.args[0] :]
            except HttpParserError as error:
                self.error = self.error or Malformed(str(error))
                return
        if self._idle_bytes > HEAD_BYTES_MAX:
            self.error = Malformed("the headers are too long", 431)

    def _decline_upgrade(self) -> bytes:
        """httptools skips the body of a request that offers another protocol. Returns a head that frames the body."""
        headers, self._parser = self._last.request.headers, HttpRequestParser(self)
        self._last.is_complete, self._is_in_body = False, True
        framing = "".join(f"{name}: {headers[name]}\r\n" for name in _FRAMING if name in headers)
        return f"PUT / HTTP/1.1\r\n{framing}\r\n".encode("latin-1")

    def on_url(self, part: bytes) -> None:
        self._target += part

    def on_header(self, name: bytes, value: bytes) -> None:
        if not self._is_in_body:  # trailers are ignored
            self._fields.append((name, value))

    def on_headers_complete(self) -> None:
        target, fields, self._target, self._fields, self._idle_bytes = self._target, self._fields, b"", [], 0
        if self._is_in_body:
            return
        parser = self._parser
        is_current = parser.get_http_version() == "1.1"
        try:
            request = _request(parser.get_method(), target, fields, needs_host=is_current)
        except Malformed as error:
            self.error = error
            raise
        self._last, self._is_in_body = _Message(request, is_current, parser.should_keep_alive()), True
        self.messages.append(self._last)

    def on_body(self, part: bytes) -> None:
        self._last.body += part
        self._idle_bytes = 0

    def on_message_complete(self) -> None:
        self._last.is_complete, self._is_in_body = True, False

    def close(self) -> None:
        """Breaks the cycle with the parser, which would keep a body in memory."""
        del self._parser


def _request(method: bytes, raw_target: bytes, fields: list[tuple[bytes, bytes]], *, needs_host: bool) -> Request:
    """Raises: Malformed."""
    headers: dict[str, str] = {}
    size, target = len(raw_target), raw_target.decode("latin-1")
    for raw_name, raw_value in fields:
        name, value = raw_name.decode().lower(), raw_value.decode("latin-1").rstrip(" \t")
        size += len(name) + len(value) + 4
        if name in headers:
            if name == "host":
                raise Malformed("Host is given twice")
            value = f"{headers[name]},{value}"
        headers[name] = value
    if size > HEAD_BYTES_MAX:
        raise Malformed("the headers are too long", 431)
    if needs_host and "host" not in headers:
        raise Malformed("Host is missing")
    if not target.startswith("/"):
        absolute = _ABSOLUTE_TARGET.fullmatch(target)
        if absolute is None:
            raise Malformed("the target must be a path or an absolute URL")
        headers["host"], target = absolute[1], f"/{absolute[2]}"  # its host replaces the header (RFC 9112, 3.2.2)
    if not target.isascii():
        raise Malformed("the target must be percent-encoded")
    if "transfer-encoding" in headers and headers["transfer-encoding"].lower() != "chunked":
        raise Malformed("the only Transfer-Encoding is chunked", 501)
    return Request(method.decode(), target, headers)


@lru_cache(maxsize=1)
def _date(unix_seconds: int) -> str:
    return formatdate(unix_seconds, usegmt=True)


class Connection:
    """One client's requests, one at a time. Methods raise Malformed and OSError."""

    def __init__(self, task: Task, channel: Channel) -> None:
        self.task = task
        self.channel = channel
        self._input = _Input()
        self._message: _Message | None = None

    @property
    def has_tls(self) -> bool:
        return isinstance(self.channel.sock, TlsSocket)

    def certificate_name(self) -> bytes | None:
        """That of the client's certificate."""
        sock = self.channel.sock
        return common_name(sock.getpeercert()) if isinstance(sock, TlsSocket) else None

    async def read_request(self) -> Request | None:
        """The next request; None when the client has closed the connection."""
        self._message, messages = None, self._input.messages
        if messages:
            await self.task.pause()
        while not messages:
            if not await self._read(HEAD_READ_BYTES):
                return None
        self._message = messages.popleft()
        return self._message.request

    async def _read(self, size: int) -> bool:
        """Returns False at the end of the input, if that lies between two requests."""
        if self._input.error is not None:
            raise self._input.error
        data = await self.channel.receive(size)
        self._input.feed(data)
        return bool(data) or self._input.error is not None

    async def read_body(self, bytes_max: int) -> bytes:
        """Raises: HttpError for a longer one, and for one that is compressed."""
        message = self._message
        assert message is not None
        headers, body = message.request.headers, message.body
        if headers.get("content-encoding", "").lower() not in ("", "identity"):  # RFC 9110, 15.5.16
            text = "Content-Encoding is not supported; send the value as it is to be stored"
            raise HttpError(415, text, [("Accept-Encoding", "identity")])
        if not message.is_complete and int(headers.get("content-length", "0").lstrip("0") or "0") <= bytes_max:
            if message.is_current and not body and "100-continue" in headers.get("expect", "").lower():
                await self.channel.send_all(b"HTTP/1.1 100 Continue\r\n\r\n")
            while not message.is_complete and len(body) <= bytes_max:
                await self._read(BODY_READ_BYTES)
        if not message.is_complete or len(body) > bytes_max:
            raise HttpError(413, f"the body is longer than {bytes_max} bytes")
        message.body = bytearray()
        return bytes(body)

    async def respond(self, response: Response) -> bool:
        """Sends a response. Returns whether another request may follow."""
        message, body = self._message, response.body
        stays_open = message is not None and message.is_complete and message.keeps_alive
        head = f"{_STATUS_LINES[response.status]}{_COMMON_HEADERS}Content-Security-Policy: {response.policy}\r\n"
        for name, value in response.headers:
            head += f"{name}: {value}\r\n"
        if response.status in (204, 304):
            body = b""
        else:
            head += f"Content-Type: {response.content_type}\r\nContent-Length: {len(body)}\r\n"
        head += f"Date: {_date(int(time.time()))}\r\n" + ("\r\n" if stays_open else "Connection: close\r\n\r\n")
        if message is not None and message.request.method == "HEAD":
            body = b""
        await self.channel.send_all(head.encode("latin-1") + body[:JOINED_BYTES_MAX])
        if len(body) > JOINED_BYTES_MAX:
            await self.channel.send_all(memoryview(body)[JOINED_BYTES_MAX:])
        return stays_open

    async def finish(self) -> None:
        """Discards the rest of an unread request: closing would reset the connection and lose the response."""
        if self._input.error is not None or (self._message is not None and not self._message.is_complete):
            if not self.has_tls:
                self.channel.sock.shutdown(socket.SHUT_WR)
            while await self.channel.receive(BODY_READ_BYTES):
                pass

    def close(self) -> None:
        self._input.close()
        self.channel.close()
