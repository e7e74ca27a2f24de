"""Decides what becomes of each command that a client has sent: it is refused, queued for EXEC, routed, or run here.

Most commands take a short way: the `cutter` joins those that no check can refuse into one request for the `router`.
Any other command passes `process`, which makes its checks in the same order as Redis's `processCommand`.
"""

from functools import partial
from typing import Final

from makoredis.base import console
from makoredis.base.errors import ClientError
from makoredis.base.ports import Port
from makoredis.base.uptime import monotonic
from makoredis.cluster.node import Node
from makoredis.commands.guards import NO_ROOM
from makoredis.data.slots import slot_of
from makoredis.server.acl.control import AccessControl
from makoredis.server.config.config import Config
from makoredis.server.execute.handlers import Handlers
from makoredis.server.lookup.keys import is_routed, names_of, shards_for
from makoredis.server.lookup.reach import Reach
from makoredis.server.lookup.routes import NO_REPLY, Route, Routes
from makoredis.server.notify.feed import Feed
from makoredis.server.request.all_keys import AllKeys
from makoredis.server.request.cutter import Cutter
from makoredis.server.request.delays.recovery import Recovery
from makoredis.server.request.pause import Pause
from makoredis.server.request.router import Router
from makoredis.server.request.sentinel_port import SentinelPort
from makoredis.server.request.transactions import look_for_record
from makoredis.server.request.waiting import Waiting
from makoredis.server.sessions.connection import OPEN, is_local
from makoredis.server.sessions.modes import Tool
from makoredis.server.sessions.session import Session
from makoredis.server.settings.admission import Admission
from makoredis.server.state.conditions import NEW_CLUSTER, OUT_OF_MEMORY, Conditions
from makoredis.server.state.outage import OVERDUE, ends_by_close
from makoredis.server.state.topology import moved_to_master, shows_cluster
from makoredis.server.stats.counters import Stats
from resp.encode import encode
from resp.replies import QUEUED

_NOT_QUEUED = frozenset(("EXEC", "DISCARD", "MULTI", "WATCH", "QUIT", "RESET"))
_LEAVE_SHARDS_ALONE = frozenset(("connection", "transactions", "pubsub"))
"""The Redis command groups whose commands cannot create work for a shard when they run on this node. After a local
command of any other group, the node checks all shards for work at the end of the turn."""
_SENTINEL_PORT: Final = Port.SENTINEL
_FALL_BACK_ON_REPLICAS: Final = (b"ioredis", b"iovalkey")
"""The cluster clients of these libraries send all commands to replicas once their only master is lost."""
_STRAY_SECONDS: Final = 600.0
"""For this many seconds after a node was lost, an ioredis or iovalkey client that writes to a replica gets MOVED, once
per connection. That makes it look up the master again."""
_BEFORE_AUTH = frozenset(("AUTH", "HELLO", "QUIT", "RESET"))


class Dispatcher:
    """Checks parsed commands, and passes each to the router or to a handler on this node."""

    def __init__(
        self,
        node: Node,
        config: Config,
        stats: Stats,
        routes: Routes,
        acl: AccessControl,
        conditions: Conditions,
        pause: Pause,
        feed: Feed,
        recovery: Recovery,
        admission: Admission,
        handlers: Handlers,
        cutter: Cutter,
        router: Router,
        all_keys: AllKeys,
        waiting: Waiting,
        sentinel: SentinelPort,
    ) -> None:
        self.node = node
        self.config = config
        self.stats = stats
        self.routes = routes
        self.acl = acl
        self.conditions = conditions
        self.pause = pause
        self.feed = feed
        self.recovery = recovery
        self.admission = admission
        self.handlers = handlers
        self.cutter = cutter
        self.router = router
        self.all_keys = all_keys
        self.waiting = waiting
        self.sentinel = sentinel
        self._authority = node.shards.authority
        self._has_started = False
        """Whether the node has caught up with the cluster's replicated users and settings since its start. Until then,
        each command is checked by itself."""

    def take(self, session: Session, commands: list[list[bytes]]) -> None:
        """Processes a session's commands until one has to wait, as for a leader's result. The rest stay queued at the
        connection."""
        session.note_command(commands[-1])
        session.request.admit(self._authority.known)
        if not self._has_started:
            self._has_started = self.admission.is_confirmed and not self.recovery.is_on()
        at = 0
        while at < len(commands):
            is_checked = not self._has_started or (self.conditions.is_special and self._is_stepwise())
            is_checked = is_checked or self._authority.is_behind() or (session.is_special and session.is_occupied())
            count = 0 if is_checked or session.port is _SENTINEL_PORT else self.cutter.cut(session, commands, at)
            if not count:
                self.process(session, commands[at])
            at += count or 1
            if count or session.wait.reason is not None or session.connection.phase is not OPEN:
                if at < len(commands):
                    session.connection.backlog.extend(commands[at:])
                if count:
                    self.router.start(session)
                return

    def redirects_stray_write(self, session: Session, argv: list[bytes]) -> bool:
        """Answers MOVED to a single write on a READONLY connection of ioredis or iovalkey, shortly after a node was
        lost. These clients fall back on replicas when they lose their master, and MOVED makes them look it up again
        (docs/adr/0115). Returns whether it has answered."""
        transport = self.node.transport
        if transport is None or self.node.now() - transport.lost_at > _STRAY_SECONDS or session.was_redirected:
            return False
        if not session.library_name.startswith(_FALL_BACK_ON_REPLICAS) or session.is_occupied():
            return False
        route = self.routes.find_valid(argv)
        if route is None or not route.is_write or not route.accepts(len(argv)):
            return False
        keys = route.keys(argv)
        if len(keys) == 0 or not shows_cluster(self.node, self.config):
            return False
        error = moved_to_master(self.node, session, slot_of(keys[0]))
        if error is not None:
            session.note_redirection(argv)
            session.answer(self.stats.error_reply(error))
            _end_command(session, route)
        return error is not None

    def _is_stepwise(self) -> bool:
        """Whether commands must be checked one by one, instead of being joined into one request. That holds during a
        long script, during a CLIENT PAUSE, and for a while after a transaction was too large for a log entry."""
        conditions = self.conditions
        return conditions.is_busy or conditions.is_paused() or conditions.oversize.is_measured()

    def process(self, session: Session, argv: list[bytes]) -> None:
        """Checks a command for each possible refusal, in Redis's order. Then queues it for EXEC, holds it, as during
        CLIENT PAUSE, or runs it."""
        session.note_command(argv)
        if session.port is _SENTINEL_PORT:
            self._process_as_sentinel(session, argv)
            return
        is_overdue = session.take_overdue()
        try:
            route = self.routes.find(argv)
            refusal = self._refusal(session, route, argv)
            if refusal is None and is_overdue and self._would_wait_again(session, route, argv):
                if session.multi is None and ends_by_close(route.row, argv):
                    self.router.clients.close(session, "no leader answered in time")
                    return
                refusal = NEW_CLUSTER if self.recovery.lacks_replicas(session, route) else OVERDUE
        except ClientError as error:
            if argv[0].lower() in _OF_HTTP:
                self._hang_up(session)
                return
            route, refusal = None, error
        if refusal is not None:
            if route is not None and self._may_be_repeat(session, route, argv, refusal):
                return
            if route is not None:
                route.rejected += 1
                if self.acl.is_audited:
                    self.acl.audit.refused(session, route, argv, refusal)
            if session.multi is not None:
                session.multi.fail()
            if self.routes.meant_name(argv[0]) == "EXEC":
                reason = refusal.text.removeprefix("ERR ")
                refusal = ClientError(f"EXECABORT Transaction discarded because of: {reason}")
                session.leave_transaction()
            session.answer(self.stats.error_reply(refusal))
            _end_command(session, route)
            return
        assert route is not None
        if session.multi is not None and route.name not in _NOT_QUEUED:
            self._queue(session, route, argv)
            return
        if self.admission.holds(session, route, argv):
            self.admission.park(session, route, argv)
            return
        if self.pause.holds(session, route, argv):
            self.pause.park(session, argv)
            return
        if self.recovery.holds(session, route):
            self.recovery.park(session, argv)
            return
        if self.feed.holds(session, route, argv):
            return
        if self.acl.is_audited:
            self.acl.audit.begin(session, route, argv)
        self.call(session, route, argv)
        if session.wait.has_request():
            session.request.work_for(route, argv)
        if session.on_reply is not None:
            self.acl.audit.settle(session)
        _end_command(session, route)

    def _process_as_sentinel(self, session: Session, argv: list[bytes]) -> None:
        route = self.sentinel.take(session, argv)
        if route is not None:
            if self.acl.is_audited:
                self.acl.audit.begin(session, route, argv)
            self.call(session, route, argv)
            if session.on_reply is not None:
                self.acl.audit.settle(session)
        _end_command(session, route)

    def _may_be_repeat(self, session: Session, route: Route, argv: list[bytes], refusal: ClientError) -> bool:
        """Holds back the error for a command inside MULTI, such as OOM, until the leader has said whether the block has
        run before. Returns whether the error was held back.

        A client marks a block with `MAKO ONCE` to make it idempotent. A repeat of such a block must get its stored
        reply, so the command is then queued. Otherwise the client gets the error.
        """
        if session.multi is None or session.multi.has_failed:
            return False
        if session.multi.refusal is not None and refusal.text.startswith(NO_ROOM):
            self._queue(session, route, argv)
            return True
        then = partial(self._queue_if_repeat, session, route, argv, refusal)
        return look_for_record(self.router, session, [*session.multi.queued, (route, argv)], refusal, then)

    def _queue_if_repeat(
        self, session: Session, route: Route, argv: list[bytes], refusal: ClientError, is_repeat: bool
    ) -> None:
        if is_repeat and session.multi is not None:
            session.multi.add(route, argv, refusal)
            self.router.clients.reply(session, QUEUED.encoded)
        else:
            route.rejected += 1
            if session.multi is not None:
                session.multi.fail()
            self.router.clients.reply(session, encode(self.stats.error_reply(refusal), session.protocol))

    def _hang_up(self, session: Session) -> None:
        """Closes a connection that sends HTTP, because a web page may be using a browser to inject commands."""
        console.log(
            "warning",
            f"possible attack: {session.address} sends HTTP, maybe a cross protocol scripting attempt; closed",
        )
        self.router.clients.close(session, "it sends HTTP")

    def _refusal(self, session: Session, route: Route, argv: list[bytes]) -> ClientError | None:
        if "protected" in route.row.flags and not self._allows_protected(session, route):
            return _protected(route)
        if not session.authenticated and route.name not in _BEFORE_AUTH:
            return ClientError("NOAUTH Authentication required.")
        if session.multi is not None and "no_multi" in route.row.flags:
            return ClientError("ERR Command not allowed inside a transaction")
        denied: ClientError | None = self.acl.refusal(session, route.row, argv)
        denied = denied or self.conditions.role_refusal(session, route)
        if denied is not None:
            return denied
        if route.is_write or "denyoom" in route.row.flags:
            refused: ClientError | None = self.conditions.write_refusal(route, argv)
            is_waived = session.tool is Tool.OVERCOMMIT and refused is self.conditions.out_of_memory_error
            waits = refused is NEW_CLUSTER and self.recovery.lacks_replicas(session, route)
            if refused is not None and not is_waived and not waits:
                return refused
        is_queued = session.multi is not None and route.name not in _NOT_QUEUED
        if is_queued and session.tool is not Tool.OVERCOMMIT and self.conditions.lacks_memory(route.row, argv):
            return OUT_OF_MEMORY  # a queue takes memory, whatever is in it
        if self.conditions.is_busy and "allow_busy" not in route.row.flags:
            return self.handlers.scripting.busy_error()
        if session.protocol == 2 and session.subscription_count() and not route.allowed_in_subscribe:
            return ClientError(
                f"ERR Can't execute '{route.name.lower()}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / "
                "RESET are allowed in this context"
            )
        return None

    def _allows_protected(self, session: Session, route: Route) -> bool:
        """Whether the setting `enable-debug-command` or `enable-module-command` lets this client run DEBUG or MODULE.
        The value `local` allows it only on local connections."""
        allowed = self.config.table[f"enable-{route.name.split('|')[0].lower()}-command"]
        return allowed == "yes" or (allowed == "local" and is_local(session.connection.sock))

    def _would_wait_again(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        """Returns whether a command that was pipelined behind a timed-out request would wait for the same outage, or
        for a leader that does not respond. It then fails at once, instead of after a timeout of its own."""
        if self.recovery.holds(session, route) or self.admission.holds(session, route, argv):
            return True
        if not self.conditions.is_paused() and self.pause.holds(session, route, argv):
            return True
        if not is_routed(route, self.node) and (route.name != "WATCH" or session.multi is not None):
            return False
        shards = self.node.shards
        needed = shards_for(shards.slots, names_of(route, argv, session.database))
        stuck = [*session.stalled, *session.unfenced]
        return any(shard in stuck or not shards.leaders.answers(shard) for shard in needed)

    def _queue(self, session: Session, route: Route, argv: list[bytes]) -> None:
        assert session.multi is not None
        session.multi.add(route, argv)
        session.wait.restart()  # a long value has waited, which does not count for EXEC
        session.answer(QUEUED)

    def call(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Takes a command that has passed all checks, and either routes it to the shards, or runs it on this node and
        answers it. Also feeds MONITOR and the statistics."""
        if is_routed(route, self.node):
            self._route(session, route, argv)
            return
        if route.row.group not in _LEAVE_SHARDS_ALONE:
            self.node.shards.stir()
        if self.conditions.monitors.sessions and route.row.group == "scripting":
            self.conditions.monitors.feed(session, route.row, argv)
        started = monotonic()
        reply = self.handlers.call_here(session, route, argv)
        elapsed = int((monotonic() - started) * 1e9)
        if reply is NO_REPLY and route.name == "EXEC":
            return  # it is shown and counted with its block
        if self.conditions.monitors.sessions and route.row.group != "scripting":
            self.conditions.monitors.feed(session, route.row, argv)
        self.router.accounts.count(session, route, argv, elapsed)
        if reply is not NO_REPLY:
            session.answer(reply)

    def _route(self, session: Session, route: Route, argv: list[bytes]) -> None:
        if self.conditions.monitors.sessions:
            self.conditions.monitors.feed(session, route.row, argv)
        if route.reach is Reach.EVERYTHING:
            self.all_keys.start(session, route, argv)
        elif "blocking" in route.row.flags:
            self.waiting.start(session, route, argv)
        else:
            self.router.start_command(session, route, argv)


def _end_command(session: Session, route: Route | None) -> None:
    """Resets the session's per-command state. CLIENT CACHING ends here too, unless this was a CLIENT command or a block
    is open."""
    session.end_command()
    if session.wait.reason is None:
        session.wait.restart()
    is_client = route is not None and route.name.startswith("CLIENT|")
    if session.tracking is not None and session.multi is None and not is_client:
        session.tracking.end_caching()


def _protected(route: Route) -> ClientError:
    word = route.name.split("|")[0]
    option = f"enable-{word.lower()}-command"
    return ClientError(
        f'ERR {word} command not allowed. If the {option} option is set to "local", you can run it from a local '
        "connection, otherwise you need to set this option in the configuration file, and then restart the server."
    )


_OF_HTTP = frozenset((b"post", b"host:"))
"""These words begin lines of an HTTP request. Redis recognises HTTP by the same two."""
