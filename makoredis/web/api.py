"""The HTTP API: each route is one or a few Redis commands of the request's session (docs/http.md)."""

import base64
import re
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Annotated, Any
from urllib.parse import quote_from_bytes, unquote, unquote_to_bytes, urlencode

import msgspec
from xxhash import xxh3_64_hexdigest, xxh3_128_hexdigest

from makoredis.base.addresses import read_address
from makoredis.base.ids import NODE_ID_MAX
from makoredis.base.record import record
from makoredis.base.uptime import uptime_seconds
from makoredis.client.cluster import RETRY_SECONDS, TRANSIENT
from makoredis.client.node_client import Status, members, voters
from makoredis.client.wire import plain
from makoredis.commands.guards import NO_ROOM
from makoredis.server.server import Server
from makoredis.web import guard
from makoredis.web.protocol import Connection, HttpError, Request, Response, etag_header, json_response
from makoredis.web.session import REPLY_BYTES_MAX, CommandError, Session, Sessions
from makoredis.web.tasks import Slots, Task, TimeLimit

KEY_BYTES_MAX = 4096
VALUE_BYTES_MAX = 16 * 1024 * 1024
JSON_BYTES_MAX = 4096
IDEMPOTENCY_KEY_BYTES_MAX = 255
IDEMPOTENCY_SECONDS = 24 * 3600
LIMIT_DEFAULT = 100
LIMIT_MAX = 1000
ROW_OVERHEAD_BYTES = 64
"""More than the framing of a key and its value in a reply."""
STEP_BYTES = 4096
"""A page's encoding looks at the clock whenever it has grown by this much."""
REQUEST_SECONDS = 60.0
"""For the upload and all commands of a request."""
CHANGE_SECONDS = 20.0
"""A change of the cluster is retried, and then awaited, for this long each."""
_NOT_RUN = object()
_API_PATH = re.compile(r"/+(kv|shards|nodes)(/|$)")


@record
class Call:
    """What a handler gets."""

    session: Session
    request: Request
    name: str
    """What the path names: a key or a node, still percent-encoded."""
    body: bytes


Handler = Callable[[Call], Awaitable[Response]]


class NewNode(msgspec.Struct, forbid_unknown_fields=True):
    """The body of POST /nodes."""

    id: Annotated[int, msgspec.Meta(ge=1, le=NODE_ID_MAX)]
    address: str


def is_api_path(path: str) -> bool:
    """Returns whether a path is meant for the API, even with a stray slash or an escape in its first part."""
    return _API_PATH.match(unquote(path)) is not None


class Api:
    """Checks and routes requests."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._adding_shard = Slots(1)
        self._routes: dict[str, dict[str, Handler]] = {
            "/kv": {"GET": _scan, "HEAD": _scan},
            "/kv/": {"GET": _get, "HEAD": _get, "PUT": _put, "DELETE": _delete},
            "/shards": {"POST": self._add_shard},
            "/nodes": {"POST": _add_node},
            "/nodes/": {"DELETE": _remove_node},
        }

    async def respond(self, connection: Connection, sessions: Sessions, request: Request) -> Response:
        """Raises: HttpError."""
        self._check(connection, request)
        collection, slash, name = request.path[1:].partition("/")
        handlers = self._routes.get(f"/{collection}{slash}")
        if handlers is None:
            status = 404 if collection == "shards" else 400  # for the others, 404 means that a key or node is missing
            raise HttpError(status, "not found; valid paths: /kv /kv/{key} /shards /nodes /nodes/{id}")
        if request.method not in handlers:
            raise HttpError(405, f"{request.method} is not allowed here", [("Allow", ", ".join(handlers))])
        value_bytes_max = min(VALUE_BYTES_MAX, self._server.config.request_limits.bulk_bytes_max)
        try:
            with TimeLimit(connection.task, REQUEST_SECONDS):
                session = await sessions.begin(self._server, request)
                body = await connection.read_body(value_bytes_max if request.method == "PUT" else JSON_BYTES_MAX)
                if collection != "kv":
                    request.check_conditions("")
                return await handlers[request.method](Call(session, request, name, body))
        finally:
            sessions.end()
        raise CommandError("UNKNOWN the request timed out; it may or may not have taken effect")

    def _check(self, connection: Connection, request: Request) -> None:
        """Raises: HttpError."""
        server, settings = self._server, self._server.node.settings
        guard.check_tls(server.config.places, has_tls=connection.has_tls)
        guard.check_site(request)
        if server.acl.is_open():
            guard.check_host(request, (*server.config.places.hosts, settings.announced.host))

    async def _add_shard(self, call: Call) -> Response:
        """As `makoctl add-shard`."""
        call.request.query()
        if call.body.strip() not in (b"", b"{}"):
            raise HttpError(400, "POST /shards takes no body")
        try:
            await self._adding_shard.acquire(call.session.task)  # two requests must not choose the same number
            status = await _mako(call.session, "STATUS")
            shard = status["shard_set"]["next"] if status["shard_set"] else len(status["shards"]) + 1
            await _mako(call.session, "ADDSHARD", str(shard))
        finally:
            self._adding_shard.release(call.session.task)

        def is_added(status: Status) -> bool:
            known = status["shard_set"]
            return bool(known) and shard < known["next"] and shard not in known["adding"]

        return json_response(201 if await _wait(call.session, is_added) else 202, {"shard": shard})


# -- keys


def _key(call: Call) -> bytes:
    call.request.query()
    key = unquote_to_bytes(call.name)
    if not key:
        raise HttpError(400, "the path has no key")
    if len(key) > KEY_BYTES_MAX:
        raise HttpError(414, f"the key is longer than {KEY_BYTES_MAX} bytes")
    return key


async def _get(call: Call) -> Response:
    value = await call.session.call(b"GET", _key(call))
    if value is None:
        raise HttpError(404, "no such key")
    tag = xxh3_64_hexdigest(value)
    if call.request.is_conditional:
        call.request.check_conditions(tag)
    return Response(200, "application/octet-stream", value, [("Content-Disposition", "attachment"), *etag_header(tag)])


async def _put(call: Call) -> Response:
    key = _key(call)
    if "content-range" in call.request.headers:  # RFC 9110, 14.5
        raise HttpError(400, "PUT replaces the whole value, so Content-Range is not allowed")
    if "idempotency-key" in call.request.headers:
        await _write_once(call, b"SET", key, call.body)
    else:
        while not await call.session.call(b"SET", key, call.body, *await _condition(call, key)):
            pass
    return Response(204, headers=etag_header(xxh3_64_hexdigest(call.body)))


async def _delete(call: Call) -> Response:
    key = _key(call)
    if not await (_write_once(call, b"DEL", key) if "idempotency-key" in call.request.headers else _remove(call, key)):
        raise HttpError(404, "no such key")
    return Response(204)


async def _remove(call: Call, key: bytes) -> Any:
    """Returns how many keys were deleted."""
    while condition := await _condition(call, key):
        if await call.session.call(b"DELEX", key, *condition):
            return 1
    return await call.session.call(b"DEL", key)


async def _write_once(call: Call, name: bytes, key: bytes, *arguments: bytes) -> Any:
    """Runs a write under MAKO ONCE, and returns the reply of its first execution. Raises: HttpError.

    The request's conditions are checked under WATCH, so that every repeat has the same commands. If they are false, the
    key's digest is recorded instead, under a key of its own: a corrected request may use the same header.
    """
    session, headers = call.session, call.request.headers
    token = headers["idempotency-key"].strip('"').encode()
    if not 0 < len(token) <= IDEMPOTENCY_KEY_BYTES_MAX:
        raise HttpError(400, f"Idempotency-Key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes")
    written = b"__once__:%b:%b" % (quote_from_bytes(session.user).encode(), token)
    if not call.request.is_conditional:
        return await _once(session, written, (name, key, *arguments))
    request = [name, key, *arguments, headers.get("if-match"), headers.get("if-none-match")]
    refused = b"%b:%b" % (written, xxh3_128_hexdigest(msgspec.msgpack.encode(request)).encode())
    commands = {written: (name, key, *arguments), refused: (b"DIGEST", key)}
    while True:
        await session.call(b"WATCH", key)
        record, other = (written, refused) if await _holds(call, key) else (refused, written)
        try:
            reply = await _once(session, record, commands[record], b"NX", other)
        except CommandError as error:
            if not str(error).startswith(NO_ROOM):
                raise
            reply = _NOT_RUN  # the next block is refused too, unless it has a record
        if reply is _NOT_RUN:  # with these conditions only a record answers
            record, reply = other, await _once(session, other, commands[other], b"NX", other, b"XX", other)
        if reply is not _NOT_RUN:
            if record == refused:
                _check(call, reply)
            return reply


async def _once(session: Session, record: bytes, command: tuple[bytes, ...], *conditions: bytes) -> Any:
    """A command's first reply, or `_NOT_RUN`. Raises: HttpError."""
    replies = await session.transact([(b"MAKO", b"ONCE", record, b"%d" % IDEMPOTENCY_SECONDS), command], *conditions)
    return _NOT_RUN if replies is None else replies[-1]


async def _holds(call: Call, key: bytes) -> bool:
    """Whether the key lets a conditional write take effect. Raises: HttpError if it cannot be read."""
    try:
        await _condition(call, key)
    except HttpError as error:
        if error.status in (404, 412) or (isinstance(error, CommandError) and error.code == "WRONGTYPE"):
            return False
        raise
    return True


async def _condition(call: Call, key: bytes) -> tuple[bytes, ...]:
    """Checks a request's conditions against the key's digest, which is its entity tag.

    Returns: the arguments that let a write take effect only while the key is as it was checked. If the write is then
        refused, the check has to be repeated. Empty for a request without conditions.
    Raises: HttpError.
    """
    if not call.request.is_conditional:
        return ()
    digest = await call.session.call(b"DIGEST", key)
    _check(call, digest)
    return (b"NX",) if digest is None else (b"IFDEQ", digest)


def _check(call: Call, digest: bytes | None) -> None:
    """Raises: HttpError if a write's conditions are false for a key with this digest."""
    if digest is None and call.request.method == "DELETE":  # it goes before the conditions (RFC 9110, 13.2.1)
        raise HttpError(404, "no such key")
    call.request.check_conditions(None if digest is None else digest.decode())


async def _scan(call: Call) -> Response:
    """Reads the keys and their sizes first, so that the node never builds more than a page. The page is one read."""
    query = call.request.query("start", "end", "limit")
    start, end = query.get("start", b""), query.get("end", b"")
    limit = _number(query.get("limit") or b"%d" % LIMIT_DEFAULT, "limit", LIMIT_MAX)

    async def read(end: bytes, *options: bytes) -> Any:
        """One more than the page: its key is where the next page starts."""
        words = (b"RANGE", start, end, b"LIMIT", b"%d" % (limit + 1), b"LITERAL", *options)
        return await call.session.call(b"MAKO", *words)

    def path(key: bytes | None) -> str | None:
        return None if key is None else "/kv?" + urlencode({"start": key, "end": end, "limit": limit})

    keys = await read(end)
    call.request.check_conditions("")
    count = await _fitting(call.session, keys[:limit])
    if keys and not count:
        beyond = path(keys[0] + b"\0")
        raise HttpError(422, f"the first value is too long; read it on the Redis port, and go on at {beyond}")
    stop = keys[count] if count < len(keys) else None
    rows = deque(await read(stop or end, b"WITHVALUES"))
    body = await _encode_items(call.session.task, rows, limit)
    body += b',"next":%b}\n' % msgspec.json.encode(path(rows[0][0] if rows else stop))
    return Response(200, "application/json", body)


async def _fitting(session: Session, keys: list[bytes]) -> int:
    """How many of these keys fit into one reply with their values. STRLEN's error for another type counts as 0."""
    room = REPLY_BYTES_MAX
    for count, (key, length) in enumerate(zip(keys, await session.call_all([(b"STRLEN", key) for key in keys]))):
        room -= ROW_OVERHEAD_BYTES + len(key) + (length if isinstance(length, int) else 0)
        if room < 0:
            return count
    return len(keys)


async def _encode_items(task: Task, rows: deque[list[Any]], limit: int) -> bytearray:
    """The beginning of a page. It takes its rows off the queue, and ends early if escapes make it too long."""
    body, shared_bytes = bytearray(b'{"items":['), 0
    for count in range(min(limit, len(rows))):
        key, value = rows[0]
        try:
            item = msgspec.json.encode({"key": key.decode(), "value": None if value is None else value.decode()})
        except UnicodeDecodeError:
            item = msgspec.json.encode(_field("key", key) | _field("value", value))
        if count and len(body) + len(item) > REPLY_BYTES_MAX:
            break
        body += b"," if count else b""
        body += item
        rows.popleft()
        if len(body) > shared_bytes + STEP_BYTES:
            shared_bytes = len(body)
            await task.share()
    body += b"]"
    return body


def _field(name: str, data: bytes | None) -> dict[str, str | None]:
    """JSON has no bytes: what is not UTF-8 goes into another field, in base64."""
    if data is None:
        return {name: None}
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}


def _number(text: bytes, name: str, high: int) -> int:
    if not re.fullmatch(rb"[0-9]{1,10}", text) or not 1 <= int(text) <= high:
        raise HttpError(400, f"{name} must be an integer from 1 to {high}")
    return int(text)


# -- the cluster


async def _add_node(call: Call) -> Response:
    """As `makoctl add`."""
    call.request.query()
    try:
        node = msgspec.json.decode(call.body, type=NewNode)
        read_address(node.address)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise HttpError(400, f'the body must be {{"id": N, "address": "HOST:PEER_PORT"}}: {error}') from None
    await _mako(call.session, "ADD", str(node.id), node.address)
    is_done = await _wait(call.session, lambda status: node.id in voters(status))
    return json_response(201 if is_done else 202, {"node": node.id})


async def _remove_node(call: Call) -> Response:
    """As `makoctl remove`."""
    call.request.query()
    node = _number(call.name.encode(), "the node's id", NODE_ID_MAX)
    before = await _mako(call.session, "STATUS")
    if before["leader"] == before["answered_by"] and node not in members(before):
        raise HttpError(404, f"node {node} is not a member of the cluster")
    await _mako(call.session, "REMOVE", str(node), "NOWAIT")
    is_done = await _wait(call.session, lambda status: node not in members(status))
    return json_response(200 if is_done else 202, {"node": node})


async def _mako(session: Session, *words: str) -> Any:
    """Runs a MAKO command, again while the cluster cannot take it yet. All of them are idempotent."""
    deadline = uptime_seconds() + CHANGE_SECONDS
    while True:
        try:
            return plain(await session.call(b"MAKO", *(word.encode() for word in words)))
        except CommandError as error:
            if error.code not in TRANSIENT or uptime_seconds() > deadline:
                raise
        await session.task.sleep(RETRY_SECONDS)


async def _wait(session: Session, condition: Callable[[Status], bool]) -> bool:
    """Waits for an accepted change. False: it is not known to be complete, and goes on without this request."""
    with TimeLimit(session.task, CHANGE_SECONDS), suppress(CommandError):
        while not (status := await _mako(session, "STATUS"))["is_committed"] or not condition(status):
            await session.task.sleep(RETRY_SECONDS)
        return True
    return False
