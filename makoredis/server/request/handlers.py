"""Calls the handler of one command outside a batch. An error of the client's becomes its reply."""

import traceback
from typing import Any

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal
from makoredis.commands.arguments import wrong_arity
from makoredis.data.access import Access
from makoredis.server.lookup.routes import Route, Routes
from makoredis.server.request.constants import ARGUMENTS_MANY, INTERNAL_ERROR
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.server.stats.counters import Stats
from resp.replies import Error


class Handlers:
    """All that a call needs beside the keyspace."""

    def __init__(self, routes: Routes, stats: Stats, conditions: Conditions, scripting: Scripting) -> None:
        self.routes = routes
        self.stats = stats
        self.conditions = conditions
        self.scripting = scripting

    def call_here(self, session: Session, route: Route, argv: list[bytes]) -> Any:
        """Runs a command on the connection, the server, or this node's replica of the definitions."""
        if _is_from_subscriber(session, route):
            return _pong_to_subscriber(argv)
        if route.is_data:
            return self.invoke(self.begin(session), route, argv)
        return route.call(self.stats, session, argv)

    def call_own(self, session: Session, route: Route, argv: list[bytes]) -> Any:
        """The reply to a part of a transaction that is not about keys, by the client's own node.

        Whoever runs the rest may have answered: what one command runs into must not end what handles that.
        """
        try:
            return self.call_here(session, route, argv)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - see above
            console.log("error", f"a command of client {session.address} failed:\n{traceback.format_exc()}")
            return INTERNAL_ERROR

    def begin(self, session: Session) -> Access:
        """An access for a command of this session that only reads definitions."""
        self.scripting.session = session
        access = self.scripting.definitions_access()
        access.protocol = session.protocol
        return access

    def invoke(self, access: Access, route: Route, argv: list[bytes], refusal: str | None = None) -> Any:
        """The reply of one command within a transaction; errors become replies, and do not undo what was done.

        Args:
            refusal: the error for writes; only the shards' leaders know whether they have disk and replicas.
        """
        if refusal is not None:
            return self._invoke_refusing(access, route, argv, refusal)
        access.notes_misses = self.conditions.notes_misses and route.reads
        if route.runs_scripts:
            self.scripting.command = argv
        if len(argv) > ARGUMENTS_MANY:
            access.space.begins_long(len(argv))
        if access.leaves_no_trace and route.name != "TOUCH":
            return self._invoke_without_trace(access, route, argv)
        return route.call(self.stats, access, argv)

    def _invoke_refusing(self, access: Access, route: Route, argv: list[bytes], refusal: str) -> Any:
        if route.is_write:
            return self.stats.error_reply(ClientError(refusal))
        self.scripting.disk_refusal = refusal
        try:
            return self.invoke(access, route, argv)
        finally:
            self.scripting.disk_refusal = None

    def _invoke_without_trace(self, access: Access, route: Route, argv: list[bytes]) -> Any:
        database = access.database
        touched, database.touched = database.touched, {}
        access.leaves_no_trace = False
        try:
            return self.invoke(access, route, argv)
        finally:
            database.touched = touched
            access.leaves_no_trace = True


def _is_from_subscriber(session: Session, route: Route) -> bool:
    """Whether it is a PING that is answered like a message."""
    return route.name == "PING" and session.protocol == 2 and session.subscription_count() > 0


def _pong_to_subscriber(argv: list[bytes]) -> Any:
    """In RESP2 a subscriber could not tell PONG from a message otherwise."""
    if len(argv) > 2:
        return Error(wrong_arity("PING").text)
    return [b"pong", argv[1] if len(argv) == 2 else b""]
