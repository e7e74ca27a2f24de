"""Admits a command that no batch takes, and runs it here or hands it to the router.

`process` is an ordered list of refusals, as in Redis's `processCommand`.
"""

import traceback
from time import perf_counter
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError, Fatal, SubcommandError
from makoredis.commands.arguments import wrong_arity
from makoredis.data.access import Access
from makoredis.server.outage import OVERDUE
from makoredis.server.request import ARGUMENTS_MANY, INTERNAL_ERROR
from makoredis.server.routes import NO_REPLY, Route, Routes
from makoredis.server.scripting import OUT_OF_MEMORY
from makoredis.server.session import Session
from makoredis.server.witness import witness_refusal
from resp.replies import QUEUED, Error

if TYPE_CHECKING:
    from makoredis.server.server import Server


_NOT_QUEUED = frozenset(("EXEC", "DISCARD", "MULTI", "WATCH", "QUIT", "RESET"))
_BEFORE_AUTH = frozenset(("AUTH", "HELLO", "QUIT", "RESET"))


class Dispatcher:
    """Admits commands, and runs those that need no shard."""

    def __init__(self, server: "Server", routes: Routes) -> None:
        self.server = server
        self.routes = routes
        self.session: Session | None = None
        """The caller of the handler that runs now, or ran last."""
        self.running: Session | None = None
        """The session whose commands the batcher takes now, or took last."""

    def process(self, session: Session, argv: list[bytes]) -> None:
        """Everything that a request can be refused for, in Redis's order, then `call`."""
        server = self.server
        session.last_command = argv
        is_overdue = session.overdue > 0
        if is_overdue:
            session.overdue -= 1
            session.refresh_special()
        try:
            route = self.routes.find(argv)
            refusal = self._refusal(session, route, argv)
            if refusal is None and is_overdue and server.lacks_leader(session, route, argv):
                refusal = OVERDUE
        except ClientError as error:
            if argv[0].lower() in _OF_HTTP:
                self._hang_up(session)
                return
            route, refusal = None, error
        if refusal is not None:
            if route is not None:
                route.rejected += 1
            if session.multi is not None:
                session.multi_failed = True
            if argv[0].upper() == b"EXEC":
                reason = refusal.text.removeprefix("ERR ")
                refusal = ClientError(f"EXECABORT Transaction discarded because of: {reason}")
                self.server.leave_transaction(session)
            self.answer(session, server.error_reply(refusal))
            self.after_reply(session)
            return
        assert route is not None
        if session.multi is not None and route.name not in _NOT_QUEUED:
            self._queue(session, route, argv)
            return
        if server.pause.holds(session, route, argv):
            server.pause.park(session, argv)
            return
        if server.feed.holds(session, route, argv):
            return
        session.reply_mode_waiting = session.reply_mode
        self.call(session, route, argv)
        self.after_reply(session)
        if session.tracking is not None and session.multi is None and not route.name.startswith("CLIENT|"):
            session.tracking.is_caching = False

    def _hang_up(self, session: Session) -> None:
        """A browser was made to talk to this port: whatever follows comes from somebody else's page."""
        self.server.log(
            "warning",
            f"possible attack: {session.address} sends HTTP, maybe a cross protocol scripting attempt; closed",
        )
        session.close_after_reply = True
        session.refresh_special()
        session.want_flush()

    def _refusal(self, session: Session, route: Route, argv: list[bytes]) -> ClientError | None:
        server = self.server
        if "protected" in route.row.flags and not server.allows_protected(session, route):
            return _protected(route)
        if not session.authenticated and route.name not in _BEFORE_AUTH:
            return ClientError("NOAUTH Authentication required.")
        if session.multi is not None and "no_multi" in route.row.flags:
            return ClientError("ERR Command not allowed inside a transaction")
        denied: ClientError | None = server.acl_refusal(session, route, argv)
        if denied is not None:
            return denied
        if server.node.settings.is_witness and (denied := witness_refusal(server, route, argv)) is not None:
            return denied
        if route.is_write or "denyoom" in route.row.flags:
            refused: ClientError | None = server.write_refusal(route)
            if refused is not None:
                return refused
        if session.multi is not None and server.eviction.is_refusing and route.name not in _NOT_QUEUED:
            return OUT_OF_MEMORY  # a queue takes memory, whatever is in it
        if server.scripting.is_busy and "allow_busy" not in route.row.flags:
            return server.scripting.busy_error()
        if session.protocol == 2 and session.subscription_count() and not route.allowed_in_subscribe:
            return ClientError(
                f"ERR Can't execute '{route.name.lower()}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / "
                "RESET are allowed in this context"
            )
        return None

    def _queue(self, session: Session, route: Route, argv: list[bytes]) -> None:
        assert session.multi is not None
        session.multi.append((route, argv))
        self.answer(session, QUEUED)

    def after_reply(self, session: Session) -> None:
        """CLIENT REPLY SKIP is about one request."""
        if session.reply_mode == "skip":
            session.reply_mode = ""
            session.refresh_special()
        elif session.reply_mode == "skip_next":
            session.reply_mode = "skip"

    def call(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Runs a request and sends its reply, with all that is common to every command."""
        server = self.server
        if server.router.is_routed(route):
            server.router.start(session, route, argv)
            return
        if server.monitors.sessions and route.row.group == "scripting":
            server.monitors.feed(session, route.row, argv)
        started = perf_counter()
        reply = self._call_here(session, route, argv)
        elapsed = perf_counter() - started
        if server.monitors.sessions and route.row.group != "scripting":
            server.monitors.feed(session, route.row, argv)
        if reply is None:
            route.missed += 1
        self.count(session, route, argv, elapsed)
        if reply is not NO_REPLY:
            self.answer(session, reply)

    def count(self, session: Session, route: Route, argv: list[bytes], seconds: float) -> None:
        """Takes note of a request that has run, or that has waited for keys and is answered now."""
        route.ran(seconds)
        if seconds > self.server.slow_seconds:
            self.server.note_slow(session, argv, seconds * 1e6)

    def answer(self, session: Session, reply: Any) -> None:
        """Sends a reply, unless CLIENT REPLY says not to."""
        if session.reply_mode not in ("off", "skip"):
            session.send_reply(reply)

    def answer_late(self, session: Session, reply: Any) -> None:
        """The same for a request that had to wait. What CLIENT REPLY has said of it may not hold any more."""
        present, session.reply_mode = session.reply_mode, session.reply_mode_waiting
        self.answer(session, reply)
        session.reply_mode = present
        session.want_flush()

    def _call_here(self, session: Session, route: Route, argv: list[bytes]) -> Any:
        """Runs a command on the connection, the server, or this node's replica of the definitions."""
        if is_from_subscriber(session, route):
            return _pong_to_subscriber(argv)
        if route.is_data:
            return self.invoke(self.begin(session), route, argv)
        try:
            return route.handler(self.server, session, *argv[route.skip :])
        except ClientError as error:
            return self._failed(route, error, argv)

    def call_own(self, session: Session, route: Route, argv: list[bytes]) -> Any:
        """The reply to a part of a transaction that is not about keys, by the client's own node.

        Whoever runs the rest may have answered: what one command runs into must not end what handles that.
        """
        try:
            return self._call_here(session, route, argv)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - see above
            self.server.log("error", f"a command of client {session.address} failed:\n{traceback.format_exc()}")
            return INTERNAL_ERROR

    def begin(self, session: Session) -> Access:
        """An access for a command of this session that only reads definitions."""
        self.session = session
        access = self.server.scripting.definitions_access()
        access.protocol = session.protocol
        return access

    def invoke(self, access: Access, route: Route, argv: list[bytes]) -> Any:
        """The reply of one command within a transaction; errors become replies, and do not undo what was done."""
        access.notes_misses = self.server.notes_misses and route.reads
        if route.runs_scripts:
            self.server.scripting.command = argv
        if len(argv) > ARGUMENTS_MANY:
            access.space.begins_long(len(argv))
        if access.leaves_no_trace and route.name != "TOUCH":
            return self._invoke_without_trace(access, route, argv)
        try:
            return route.handler(access, *argv[route.skip :])
        except ClientError as error:
            return self._failed(route, error, argv)

    def _failed(self, route: Route, error: ClientError, argv: list[bytes]) -> Error:
        route.failed += 1
        return self.server.error_reply(error.as_sent(argv[1]) if isinstance(error, SubcommandError) else error)

    def _invoke_without_trace(self, access: Access, route: Route, argv: list[bytes]) -> Any:
        database = access.database
        touched, database.touched = database.touched, {}
        access.leaves_no_trace = False
        try:
            return self.invoke(access, route, argv)
        finally:
            database.touched = touched
            access.leaves_no_trace = True


def _protected(route: Route) -> ClientError:
    word = route.name.split("|")[0]
    option = f"enable-{word.lower()}-command"
    return ClientError(
        f'ERR {word} command not allowed. If the {option} option is set to "local", you can run it from a local '
        "connection, otherwise you need to set this option in the configuration file, and then restart the server."
    )


def is_from_subscriber(session: Session, route: Route) -> bool:
    """Whether it is a PING that is answered like a message."""
    return route.name == "PING" and session.protocol == 2 and session.subscription_count() > 0


def _pong_to_subscriber(argv: list[bytes]) -> Any:
    """In RESP2 a subscriber could not tell PONG from a message otherwise."""
    if len(argv) > 2:
        return Error(wrong_arity("PING").text)
    return [b"pong", argv[1] if len(argv) == 2 else b""]


_OF_HTTP = frozenset((b"post", b"host:"))
"""First words of lines in a request of HTTP, as Redis looks for them."""
