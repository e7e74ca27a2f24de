"""HTTP/1.1 on a stream: requests, responses and their size limits. h11 does the parsing."""

from collections.abc import Sequence
from http import HTTPStatus
from urllib.parse import unquote_to_bytes

import h11
import msgspec
import trio

from makoredis.base.record import record

HEAD_BYTES_MAX = 32 * 1024
"""Of the request line and all headers."""
HEAD_READ_BYTES = 4096
BODY_READ_BYTES = 256 * 1024

Headers = Sequence[tuple[str, str]]

_COMMON_HEADERS = (
    ("Cache-Control", "no-store"),
    ("X-Content-Type-Options", "nosniff"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
)
_INERT = "default-src 'none'; frame-ancestors 'none'; sandbox"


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


@record
class Response:
    """A complete response."""

    status: int
    content_type: str = ""
    body: bytes = b""
    headers: Headers = ()
    policy: str = _INERT
    """The Content-Security-Policy. By default a browser may load and run nothing."""


def text_response(status: int, text: str) -> Response:
    return Response(status, "text/plain; charset=utf-8", f"{text}\n".encode())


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
        self._request = Request(event.method.decode(), event.target.decode("latin-1"), headers)
        if headers.get("content-length", "0") == "0" and "transfer-encoding" not in headers:
            self._parser.next_event()  # the end of the message
        return self._request

    async def read_body(self, bytes_max: int) -> bytes:
        """Raises: HttpError for a longer one."""
        assert self._request is not None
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
        if response.status != HTTPStatus.NO_CONTENT:
            headers += [("Content-Type", response.content_type), ("Content-Length", str(len(response.body)))]
        if not stays_open:
            headers.append(("Connection", "close"))
        head = h11.Response(status_code=response.status, headers=headers, reason=HTTPStatus(response.status).phrase)
        is_head = self._request is not None and self._request.method == "HEAD"
        await self._send(head, h11.Data(b"" if is_head else response.body), h11.EndOfMessage())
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
