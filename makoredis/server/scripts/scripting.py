"""What the server does for scripts: time, permissions, other commands, and clients that wait while one runs.

A script stops the turn until it ends. After `busy-reply-threshold` milliseconds the server serves other clients from
within the interpreter's hook, but only to tell them that it is busy, and to take SCRIPT KILL, FUNCTION KILL and
SHUTDOWN.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from makoredis.base import console
from makoredis.base.clock import HybridClock
from makoredis.base.errors import ClientError
from makoredis.base.levels import SCRIPT_REPORTS
from makoredis.base.uptime import monotonic
from makoredis.cluster.net.messages import RunsScript
from makoredis.cluster.node import Node
from makoredis.commands.counters import Counters
from makoredis.commands.lua.engine import ScriptEngine
from makoredis.commands.lua.run import RunEnded, RunKind, ScriptCommand, ScriptRun, Surroundings
from makoredis.commands.lua.seeded import SeededRandom
from makoredis.commands.table import TABLE, CommandRow
from makoredis.data.access import Access
from makoredis.server.acl import unnamed
from makoredis.server.acl.audit import event_of
from makoredis.server.acl.control import AccessControl
from makoredis.server.config.config import Config
from makoredis.server.lookup.reach import PLAIN
from makoredis.server.lookup.routes import NO_REPLY, Route, Routes
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.sessions.caller import ADMITTED, Caller, NeedsConnection
from makoredis.server.sessions.client import INTERNAL, Client
from makoredis.server.sessions.modes import Login
from makoredis.server.sessions.request import Request
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import OUT_OF_MEMORY, Conditions
from makoredis.server.state.standby import READ_ONLY
from makoredis.server.stats.counters import Stats, reply_of
from makoredis.server.turn.clock import TurnClock
from resp.replies import OK, Error, Reply

_VOID_SECONDS_MAX: Final = 0.05
"""After this long a script ends that has touched keys which it did not name, and comes upon no others: it saw what is
not so, and may loop."""
_STOP_SECONDS_MAX: Final = 5.0
"""After a stop signal, a script may run for so long in all, or until `busy-reply-threshold` if that is less."""
BUSY_REPORT_SECONDS: Final = 0.5
"""A busy node repeats `RunsScript` this often."""
_LOAD_SECONDS_MAX: Final = 0.5
"""How long FUNCTION LOAD may run a library's code, which only has to register functions."""

BUSY_WITH_SCRIPT: Final = ClientError(
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
)
BUSY_WITH_FUNCTION: Final = ClientError(
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
)
_NOT_BUSY: Final = ClientError("NOTBUSY No scripts in execution right now.")
_UNKILLABLE: Final = ClientError(
    "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the script "
    "termination or kill the server in a hard way using the SHUTDOWN NOSAVE command."
)
_LOG_LEVELS: Final = ("debug", "verbose", "notice", "warning")
_READ_MODES: Final = ("READONLY", "READWRITE")
"""In a script, these commands leave the caller's connection as it is."""


class ServerStops(Exception):
    """SHUTDOWN or a signal ends a script. Its command or MULTI block is rolled back, and answered with an error."""


class Limits:
    """What a script may use at a shard's leader (`makoredis.server.execute.bounds`). Its checks raise RunEnded."""

    def __init__(self, *, is_shared: bool) -> None:
        self.is_shared = is_shared

    def check(self, row: CommandRow, argv: Sequence[bytes]) -> None:
        """A script calls a command."""

    def admits_at_once(self, key: bytes) -> bool:
        """Admits a command on one key if any key may be used. Returns False if the command needs `check`."""
        return False

    def check_time(self) -> None:
        """A script goes on."""


class Scripting(Surroundings):
    """The surroundings of scripts on one node."""

    def __init__(
        self,
        node: Node,
        config: Config,
        clock: TurnClock,
        stats: Stats,
        routes: Routes,
        acl: AccessControl,
        conditions: Conditions,
        tracking: TrackingTable,
        stop_event: trio.Event,
        serve_others: Callable[[Session | None], None],
    ) -> None:
        """
        Args:
            serve_others: answers all clients but one from within a script (`Reactor.serve_while_busy`).
        """
        self.node = node
        self.config = config
        self.clock = clock
        self.stats = stats
        self.routes = routes
        self.acl = acl
        self.conditions = conditions
        self.tracking = tracking
        self.stop_event = stop_event
        self.is_signalled = False
        """Whether SIGTERM or SIGINT has come. The signal's handler sets it, because no task runs during a script."""
        self.serve_others = serve_others
        self.run_of_now: ScriptRun | None = None
        self.kind = RunKind.SCRIPT
        self.name = b""
        self._caller = ADMITTED
        """The argument of `call`, while that runs."""
        self._session: Session | None = None
        """The caller's connection, if it is on this node and open."""
        self._is_ordinary = False
        """Whether the caller may do everything, and caches nothing."""
        self.command: list[bytes] = []
        """The command whose script runs now."""
        self.seeded = SeededRandom(0)
        self.request: Request | None = None
        """The one whose script runs now. Its result takes the errors to its client's node."""
        self.block: list[Route] = []
        """The commands of the MULTI block whose script runs now. If EXEC has admitted their writes, it has admitted the
        script's too: a later refusal would leave half of the block."""
        self.block_commands: list[list[bytes]] = []
        self.block_clock: HybridClock | None = None
        """That of the transaction in which a MULTI block's commands on the server run now."""
        self._time_us = 0
        """What TIME has given the present run; 0: nothing yet."""
        self._report_at = 0.0
        """The next `RunsScript` is due when the run has lasted this long."""
        self._started = 0.0
        self._is_killed = False
        self.kill_count = 0
        self.bounds: Limits | None = None
        """What the present run may use, if it runs on a shard's leader."""
        self._stand_in = Client(0, INTERNAL, INTERNAL)
        self.disk_refusal: str | None = None
        """The error for writes of the present request, as the shards' leaders say. No batch runs while they refuse."""
        self._held: list[Callable[[], None]] | None = None
        """What scripts have said, and nobody may hear yet."""
        self._counted: list[Counters] = []
        """Of the commands that were counted meanwhile."""
        self._lacking = 0
        """How many keys the run lacked when it was looked at last."""
        self.engine = ScriptEngine(self, self.routes.by_name, redis_version=self.config.redis_version)
        self.engine.rename(self.config.renamed)

    def definitions_access(self) -> Access:
        """An access to this node's replica of the libraries and index definitions."""
        node = self.node
        space = node.definitions()
        space.scripting = self.engine
        return Access(space, node.rng, now_ms=self.clock.now_ms)

    def cache_scripts(self, rows: list[CommandRow], commands: list[list[bytes]]) -> None:
        """Keeps the scripts of a block that a guard may keep from running: its client goes on with EVALSHA."""
        for row, argv in zip(rows, commands):
            if row.name in ("EVAL", "EVAL_RO"):
                with suppress(ClientError):  # reported if it runs
                    self.engine.scripts.evaluated(argv[1])

    def answers_within(self, session: Client) -> bool:
        """Whether the present request's reply is a part of that of EXEC or of a script: it can't come later."""
        return bool(session.in_exec) or self.run_of_now is not None

    def time_us(self) -> int:
        """What TIME answers within a script or a MULTI block. It stands still there, as the time of deadlines does."""
        run = self.run_of_now
        clock = self.block_clock if run is None else run.clock()
        if clock is None:
            return self.clock.wall_us
        if run is None:
            before_us = clock.shown_before_us()
            return before_us if clock.now_us < before_us <= clock.now_us + clock.skew.ahead_us_max else clock.now_us
        self._time_us = self._time_us or clock.show_us()
        return self._time_us

    def stand_in(self, caller: Caller) -> Client:
        """Returns a client without a connection, for one command on the server that runs within a transaction."""
        self._stand_in.act_for(caller, Login.DONE)
        return self._stand_in

    def connection_of(self, caller: Caller) -> Session:
        """Returns a caller's connection. Raises: NeedsConnection if it is on another node, or closed."""
        session = self.acl.clients.by_id.get(caller.session_id)
        if session is None:
            raise NeedsConnection
        return session

    # -- a run

    def call(self, access: Access, route: Route, argv: list[bytes], caller: Caller) -> Any:
        """Runs EVAL, FCALL or one of their variants. A script that began in any other way would have no rights."""
        session = self.acl.clients.by_id.get(caller.session_id) if caller.session_id else None
        self._caller, self._session, self.command = caller, session, argv
        self._is_ordinary = not caller.is_restricted() and (session is None or session.tracking is None)
        try:
            return route.run(access, argv)
        finally:
            self._caller, self._session, self._is_ordinary = ADMITTED, None, False

    def begin(self, kind: RunKind, name: bytes, run: ScriptRun) -> None:
        """Takes the time."""
        self.kind, self.name, self.run_of_now = kind, name, run
        self._started = monotonic()
        self._lacking = self._time_us = 0

    def end(self) -> None:
        """Lets other clients go on."""
        self.run_of_now, self.command = None, []
        self._is_killed = False
        if self.conditions.is_busy:
            self.conditions.is_busy = False
            self.conditions.refresh()

    def running_seconds(self) -> float:
        """How long the present run takes."""
        return monotonic() - self._started

    def interrupt(self) -> None:
        """Raises: RunEnded when the run took too long or is to be killed."""
        if self.run_of_now is None:
            return
        self.node.keep_alive()
        elapsed = self.running_seconds()
        if self.kind is RunKind.LIBRARY:
            if elapsed > _LOAD_SECONDS_MAX:
                raise RunEnded("ERR FUNCTION LOAD timeout")
            return
        if self.bounds is not None and self.bounds.is_shared:
            self.bounds.check_time()
            return  # nobody is served in the middle of a batch
        earlier, self._lacking = self._lacking, self.run_of_now.lacking()
        if elapsed > _VOID_SECONDS_MAX and 0 < self._lacking == earlier:
            raise RunEnded("ERR the keys that it has touched come first")  # nobody gets to see this
        # `is_set` is not compiled, so pending signal handlers run in it.
        is_stopping = self.stop_event.is_set() or self.is_signalled
        if is_stopping and (self.conditions.is_busy or elapsed > _STOP_SECONDS_MAX):
            raise ServerStops
        threshold_ms = self.config.table.integer("busy-reply-threshold")
        if threshold_ms <= 0 or elapsed * 1000 < threshold_ms:
            return
        if not self.conditions.is_busy:
            self._become_busy(elapsed)
        self._report_busy(self.run_of_now, elapsed)
        self.serve_others(self._session)
        if self.stop_event.is_set():
            raise ServerStops
        if self._is_killed:
            self.kill_count += 1
            raise RunEnded("ERR Script killed by user with SCRIPT KILL...")

    def _become_busy(self, elapsed: float) -> None:
        self.conditions.is_busy, self._report_at = True, 0.0
        self.conditions.refresh()
        command = "SCRIPT KILL" if self.kind is RunKind.SCRIPT else "FUNCTION KILL"
        name, duration_ms = self.name.decode("latin-1"), int(elapsed * 1000)
        console.log("warning", f"slow script {name}: still running after {duration_ms} ms; {command} ends it")

    def _report_busy(self, run: ScriptRun, elapsed: float) -> None:
        """Tells the peers of the script, so that health names it."""
        if elapsed >= self._report_at and self.node.levels.active >= SCRIPT_REPORTS:
            self._report_at = elapsed + BUSY_REPORT_SECONDS
            name, is_function = self.name.decode("latin-1"), self.kind is not RunKind.SCRIPT
            self.node.outbox.say_now(RunsScript(name, is_function, run.has_written, int(elapsed)))

    # -- what scripts may do

    def is_plain(self) -> bool:
        is_watched = self._held is not None or self.disk_refusal is not None
        is_watched = is_watched or self.conditions.is_special or self.has_monitors()
        return self._is_ordinary and not (is_watched or self.conditions.replicas_min)

    def has_only_bounds(self) -> bool:
        conditions = self.conditions
        is_watched = conditions.is_special or conditions.notes_misses or self.disk_refusal is not None
        is_watched = is_watched or conditions.replicas_min > 0 or self.config.data.is_standby or self.has_monitors()
        return self.bounds is not None and self._is_ordinary and not is_watched

    def only_keys(self) -> dict[str, int]:
        return {name: route.only_key for name, route in self.routes.by_name.items() if route.kind == PLAIN}

    def check_bounds(self, command: ScriptCommand, argv: tuple[bytes, ...]) -> None:
        self.will_count(command.counters)
        bounds = self.bounds
        if bounds is not None and not (command.only_key > 0 and bounds.admits_at_once(argv[command.only_key])):
            bounds.check(command.row, argv)

    def is_restricted(self) -> bool:
        return self.bounds is not None or self._caller.is_restricted()

    def permission_refusal(self, access: Access, row: CommandRow, argv: Sequence[bytes]) -> ClientError | None:
        refusal = self._denial(access, row, list(argv)) if self._caller.is_restricted() else None
        if refusal is None and self.bounds is not None:
            self.bounds.check(row, argv)
        return refusal

    def _denial(self, access: Access, row: CommandRow, argv: list[bytes]) -> ClientError | None:
        """Returns why the caller may not run a command. The denial is logged if the run counts."""
        acl, user = self.acl, self._caller.user
        found = user.check(row, argv)
        if found is not None:
            self._show(partial(acl.note_denial, self.connection_of(self._caller), user, row, argv, found, "lua"))
            return ClientError(f"ERR ACL failure in script: {acl.text_of(user, row, found[0])}")
        refusal = unnamed.refusal(user, row, argv, access.space.catalog)
        if refusal is not None:
            self.note_key_denial(self._caller, row, "lua")
        return refusal

    def note_key_denial(self, caller: Caller, row: CommandRow, context: str) -> None:
        """Audits the denial of keys that a command does not name, if the run counts. Raises: NeedsConnection."""
        self._show(partial(self.acl.audit.denied, self.connection_of(caller), row, "key", context))

    def is_permitted(self, row: CommandRow, argv: Sequence[bytes]) -> bool:
        return self._caller.user.check(row, list(argv)) is None

    def write_refusal(
        self, row: CommandRow | None, argv: Sequence[bytes], *, is_write: bool, denies_oom: bool
    ) -> ClientError | None:
        if is_write and self.disk_refusal is not None:
            return ClientError(self.disk_refusal)
        if is_write and self.config.data.is_standby:
            return READ_ONLY
        if is_write and self.conditions.lacks_replicas() and not any(each.is_write for each in self.block):
            return self.conditions.replicas_error()
        if denies_oom and self.conditions.lacks_memory(row or TABLE["EVAL"], argv or self.command):
            return None if self._is_admitted() else OUT_OF_MEMORY
        return None

    def _is_admitted(self) -> bool:
        """Whether EXEC has let the block add data before one of the shards that it names was full."""
        rows = [each.row for each in self.block]
        return any("denyoom" in row.flags for row in rows) and any(
            len(row.keys(argv)) > 0 and self.conditions.lacks_memory(row, argv)
            for row, argv in zip(rows, self.block_commands)
        )

    def run(self, row: CommandRow, argv: Sequence[bytes]) -> Reply:
        route = self.routes.by_name.get(row.name)
        if route is None:
            raise ClientError("ERR Unknown Redis command called from script")
        session = None if row.name in _READ_MODES else self._session
        reply: Reply = route.handler(session or self.stand_in(self._caller), *argv[route.skip :])
        return None if reply is NO_REPLY else reply

    def has_monitors(self) -> bool:
        return bool(self.conditions.monitors.sessions)

    def notes_misses(self, row: CommandRow) -> bool:
        return self.conditions.notes_misses and self.routes.by_name[row.name].reads

    def note_command(self, row: CommandRow, argv: Sequence[bytes]) -> None:
        if self._session is not None and self._session.tracking is not None:
            self.tracking.script_calls(self._session, row, argv)

    def is_audited(self, row: CommandRow, argv: Sequence[bytes]) -> bool:
        route = self.routes.by_name.get(row.name)
        if not self.acl.is_audited or route is None or not event_of(route, list(argv)):
            return False
        self.connection_of(self._caller)
        return True

    def audit(self, row: CommandRow, number: int, argv: Sequence[bytes]) -> None:
        route = self.routes.by_name[row.name]
        self._show(partial(self.acl.audit.script_called, self.connection_of(self._caller), route, list(argv), number))

    def monitor(self, row: CommandRow, number: int, argv: Sequence[bytes]) -> None:
        session = self._session or self._stand_in
        self._show(partial(self.conditions.monitors.feed_call, session, self.command, row, argv, number))

    def error_reply(self, error: ClientError) -> Error:
        if self.request is None:
            return self.stats.error_reply(error)
        return reply_of(error, self.request.own_notes().errors)

    def log(self, level: int, message: bytes) -> None:
        self._show(partial(console.log, _LOG_LEVELS[level], message.decode("utf-8", "replace")))

    def _show(self, show: Callable[[], None]) -> None:
        if self._held is not None:
            self._held.append(show)
        else:
            show()

    # -- runs that may count for nothing

    def hold(self) -> None:
        """What scripts say from now on is not heard, nor counted for good, before it is known that their run counts."""
        self._held = []

    def will_count(self, counters: Counters) -> None:
        if self._held is not None and not counters.is_saved:
            counters.save()
            self._counted.append(counters)

    def let_go(self, *, is_void: bool) -> None:
        """It is known."""
        held, self._held = self._held, None
        for counters in self._counted:
            counters.release(restores=is_void)
        self._counted.clear()
        if held is not None and not is_void:
            for show in held:
                show()

    # -- from other clients

    def busy_error(self) -> ClientError:
        """What other clients are told meanwhile."""
        return BUSY_WITH_SCRIPT if self.kind is RunKind.SCRIPT else BUSY_WITH_FUNCTION

    def kill(self, kind: RunKind) -> Reply:
        """SCRIPT KILL and FUNCTION KILL. Raises: ClientError when there is nothing that may be killed."""
        run = self.run_of_now
        if run is None:
            raise _NOT_BUSY
        if run.has_written:
            raise _UNKILLABLE
        if self.kind is not kind:
            raise self.busy_error()
        self._is_killed = True
        return OK
