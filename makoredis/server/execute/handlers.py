"""Calls the handler of a command that needs more than the loop's plain call, or that runs outside a request."""

import traceback
from typing import Any, Final

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal, ReplyTooLong, SubcommandError
from makoredis.commands.arguments import wrong_arity
from makoredis.data.access import Access
from makoredis.server.execute.limits import SHORT_REPLY_BYTES
from makoredis.server.execute.range_views import RangeViews
from makoredis.server.lookup.reach import EXEC, MULTI, SCRIPT
from makoredis.server.lookup.routes import Route, Routes
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.caller import Caller
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.request import Request
from makoredis.server.state.conditions import Conditions
from makoredis.server.stats.counters import Stats
from makoredis.server.stats.lookups import unpack
from makoredis.server.stats.slow_commands import SlowCommands
from resp.encode import estimated_size
from resp.replies import Error

INTERNAL_ERROR: Final = Error(b"ERR internal error, see the server's log")
"""To a request that ran into a fault of ours."""


class Handlers:
    """All that a call needs beside the keyspace."""

    def __init__(
        self,
        routes: Routes,
        stats: Stats,
        conditions: Conditions,
        scripting: Scripting,
        views: RangeViews,
        slow: SlowCommands,
    ) -> None:
        self.slow = slow
        self.views = views
        self.routes = routes
        self.stats = stats
        self.conditions = conditions
        self.scripting = scripting

    def call_here(self, session: Client, route: Route, argv: list[bytes], earlier_bytes: int = 0) -> Any:
        """The reply to a command on the connection, the server, or this node's replica of the definitions.

        Args:
            earlier_bytes: the length of the replies before it in its block.
        """
        if _is_from_subscriber(session, route):
            return _pong_to_subscriber(argv)
        try:
            reply = self.run_here(session, route, argv)
            size = estimated_size(reply)
            if size > SHORT_REPLY_BYTES and earlier_bytes + size > self.conditions.reply_limit.room_of(session):
                raise ReplyTooLong
        except ClientError as error:
            route.failed += 1
            return self.stats.error_reply(as_sent(error, argv))
        return reply

    def run_here(self, session: Client, route: Route, argv: list[bytes]) -> Any:
        """The same, but an error is raised and not counted."""
        if not route.is_data:
            return route.run(session, argv)
        access = self.scripting.definitions_access()
        access.protocol = session.protocol
        return self.run(access, route, argv, session.caller)

    def call_own(self, session: Client, route: Route, argv: list[bytes], earlier_bytes: int = 0) -> Any:
        """`call_here` for a part of a transaction: what one command runs into must not end the rest."""
        try:
            return self.call_here(session, route, argv, earlier_bytes)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - see above
            console.log("error", f"a command of client {session.address} failed:\n{traceback.format_exc()}")
            return INTERNAL_ERROR

    def run(self, access: Access, route: Route, argv: list[bytes], caller: Caller, refusal: str | None = None) -> Any:
        """Runs one command within a transaction. Raises: ClientError, which does not undo what was done.

        Args:
            refusal: the error for writes; only the shards' leaders know whether they have disk and replicas.
        """
        if refusal is not None:
            return self._run_refusing(access, route, argv, caller, refusal)
        access.notes_misses = self.conditions.notes_misses and route.reads
        if access.leaves_no_trace and route.name != "TOUCH":
            return self._run_without_trace(access, route, argv, caller)
        return self.scripting.call(access, route, argv, caller) if route.kind == SCRIPT else route.run(access, argv)

    def note_forwarded(self, request: Request, clients: dict[int, tuple[str, bytes]] | None) -> None:
        """Records the slow commands of a request that has run here for another node. For `clients` see `RunPart`."""
        sent = request.forwarded
        assert sent is not None
        block = 0
        for at, entry in enumerate(request.nanos):
            route = request.routes[at]
            nanos = unpack(entry, route.counts_lookups)[0]
            block = 0 if route.kind & MULTI else block + nanos
            nanos = block if route.kind & EXEC else nanos
            if nanos >= self.slow.nanos_min:
                address, name = (clients or {}).get(at, (sent.address, sent.name))
                self.slow.note(route.row, request.commands[at], nanos // 1000, address, name, is_forwarded=True)

    def _run_refusing(self, access: Access, route: Route, argv: list[bytes], caller: Caller, refusal: str) -> Any:
        if route.is_write:
            raise ClientError(refusal)
        self.scripting.disk_refusal = refusal
        try:
            return self.run(access, route, argv, caller)
        finally:
            self.scripting.disk_refusal = None

    def _run_without_trace(self, access: Access, route: Route, argv: list[bytes], caller: Caller) -> Any:
        database = access.database
        database.notes_uses = access.leaves_no_trace = False
        try:
            return self.run(access, route, argv, caller)
        finally:
            database.notes_uses = access.leaves_no_trace = True


def as_sent(error: ClientError, argv: list[bytes]) -> ClientError:
    """An error, with the subcommand in it as the client has spelled it."""
    return error.as_sent(argv[1]) if isinstance(error, SubcommandError) else error


def _is_from_subscriber(session: Client, route: Route) -> bool:
    """Whether it is a PING that is answered like a message."""
    return route.name == "PING" and session.protocol == 2 and session.subscription_count() > 0


def _pong_to_subscriber(argv: list[bytes]) -> Any:
    """In RESP2 a subscriber could not tell PONG from a message otherwise."""
    if len(argv) > 2:
        return Error(wrong_arity("PING").text)
    return [b"pong", argv[1] if len(argv) == 2 else b""]
