"""HTTP/1.1 on a stream: requests, responses and their size limits. h11 does the parsing."""

import re
from collections.abc import Sequence
from email.utils import formatdate
from http import HTTPStatus
from urllib.parse import unquote_to_bytes

import h11
import msgspec
import trio

from makoredis.base.record import record
from makoredis.base.tls import common_name

HEAD_BYTES_MAX = 32 * 1024
"""Of the request line and all headers."""
HEAD_READ_BYTES = 4096
BODY_READ_BYTES = BODY_WRITE_BYTES = 256 * 1024

Headers = Sequence[tuple[str, str]]

_COMMON_HEADERS = (
    ("Cache-Control", "no-store"),
    ("X-Content-Type-Options", "nosniff"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
)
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


class Connection:
    """One client's requests, one at a time. Methods raise h11.RemoteProtocolError and trio.BrokenResourceError."""

    def __init__(self, stream: trio.abc.Stream, sock: trio.socket.SocketType) -> None:
        self.socket = sock
        self.has_tls = isinstance(stream, trio.SSLStream)
        self._stream = stream
        self._parser = h11.Connection(h11.SERVER, HEAD_BYTES_MAX)
        self._request: Request | None = None

    def certificate_name(self) -> bytes | None:
        """That of the client's certificate, once a request was read."""
        return common_name(self._stream.getpeercert()) if isinstance(self._stream, trio.SSLStream) else None

    async def read_request(self) -> Request | None:
        """The next request; None when the client has closed the connection."""
        self._request = None
        event = await self._next_event(HEAD_READ_BYTES)
        if not isinstance(event, h11.Request):
            return None
        headers: dict[str, str] = {}
        for raw_name, raw_value in event.headers:
            name, value = raw_name.decode(), raw_value.decode("latin-1")
            headers[name] = f"{headers[name]},{value}" if name in headers else value
        target = event.target.decode("latin-1")
        if absolute := _ABSOLUTE_TARGET.fullmatch(target):  # its host replaces the header (RFC 9112, 3.2.2)
            headers["host"], target = absolute[1], f"/{absolute[2]}"
        self._request = Request(event.method.decode(), target, headers)
        if not target.startswith("/"):
            raise h11.RemoteProtocolError("the target must be a path or an absolute URL")
        if "content-length" in headers and "transfer-encoding" in headers:  # a proxy may have used the other one
            raise h11.RemoteProtocolError("Content-Length and Transfer-Encoding exclude each other")
        if headers.get("content-length", "0") == "0" and "transfer-encoding" not in headers:
            self._parser.next_event()  # the end of the message
        return self._request

    async def read_body(self, bytes_max: int) -> bytes:
        """Raises: HttpError for a longer one, and for one that is compressed."""
        assert self._request is not None
        if self._request.headers.get("content-encoding", "").lower() not in ("", "identity"):  # RFC 9110, 15.5.16
            text = "Content-Encoding is not supported; send the value as it is to be stored"
            raise HttpError(415, text, [("Accept-Encoding", "identity")])
        too_long = HttpError(413, f"the body is longer than {bytes_max} bytes")
        if int(self._request.headers.get("content-length", "0")) > bytes_max:
            raise too_long
        if self._parser.they_are_waiting_for_100_continue:
            await self._send(h11.InformationalResponse(status_code=100, headers=[], reason="Continue"))
        body = bytearray()
        while self._parser.their_state is h11.SEND_BODY:
            if isinstance(event := await self._next_event(BODY_READ_BYTES), h11.Data):
                body += event.data
                if len(body) > bytes_max:
                    raise too_long
        return bytes(body)

    async def respond(self, response: Response, *, may_stay_open: bool) -> bool:
        """Sends a response. Returns whether another request may follow."""
        stays_open = may_stay_open and self._parser.their_state is h11.DONE
        headers = [*_COMMON_HEADERS, ("Content-Security-Policy", response.policy), *response.headers]
        headers.append(("Date", formatdate(usegmt=True)))
        has_content = response.status not in (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)
        if has_content:
            headers += [("Content-Type", response.content_type), ("Content-Length", str(len(response.body)))]
        if not stays_open:
            headers.append(("Connection", "close"))
        head = h11.Response(status_code=response.status, headers=headers, reason=HTTPStatus(response.status).phrase)
        is_head = self._request is not None and self._request.method == "HEAD"
        body = memoryview(response.body if has_content and not is_head else b"")
        await self._send(head, h11.Data(bytes(body[:BODY_WRITE_BYTES])))
        for at in range(BODY_WRITE_BYTES, len(body), BODY_WRITE_BYTES):
            await self._send(h11.Data(bytes(body[at : at + BODY_WRITE_BYTES])))
        self._parser.send(h11.EndOfMessage())  # no bytes, since the length was given
        if stays_open:
            self._parser.start_next_cycle()
        return stays_open

    async def finish(self) -> None:
        """Discards the rest of an unread request first: closing would reset the connection and lose the response."""
        if self._parser.their_state in (h11.SEND_BODY, h11.ERROR):
            if isinstance(self._stream, trio.SocketStream):
                await self._stream.send_eof()
            while await self._stream.receive_some(BODY_READ_BYTES):
                pass
        await self._stream.aclose()

    async def _next_event(self, read_bytes: int) -> object:
        while (event := self._parser.next_event()) is h11.NEED_DATA:
            self._parser.receive_data(bytes(await self._stream.receive_some(read_bytes)))
        return event

    async def _send(self, *events: h11.Event) -> None:
        await self._stream.send_all(b"".join(self._parser.send(event) or b"" for event in events))
