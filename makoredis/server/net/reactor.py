"""The event loop, which serves clients in *turns* (docs/internals/architecture.md).

A turn reads, parses and executes the input of all connections that have some. Its writes then share one log entry and
one write to the disk, and each connection gets one send. So the cost per request falls as the load rises.

The reactor owns an *inner* epoll with all client sockets, the listeners and the disk's eventfd. One trio task waits
until the inner epoll has something, and handles it without awaiting anything. Measured with `redis-benchmark -c 50` on
two cores: one trio task per connection serves 33–47 k requests/s, this 126–183 k.
"""

import errno
import math
import select
import socket
import traceback
from collections.abc import Callable
from functools import partial
from typing import Final

import trio

from makoredis.base import console
from makoredis.base.errors import Fatal
from makoredis.base.latencies import Histogram
from makoredis.base.uptime import monotonic
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES
from makoredis.cluster.node import Node
from makoredis.cluster.sending.outbox import SLOW_SECONDS
from makoredis.server.config.config import Config
from makoredis.server.execute.handlers import INTERNAL_ERROR
from makoredis.server.execute.limits import COMMANDS_MAX
from makoredis.server.net.acceptor import Doors
from makoredis.server.request.delays.long_requests import LongRequests
from makoredis.server.request.dispatch import Dispatcher
from makoredis.server.request.in_flight import PATIENCE_SECONDS
from makoredis.server.request.waits import Waits
from makoredis.server.sessions.backlog import WINDOW_BYTES
from makoredis.server.sessions.caller import ALL_RIGHTS
from makoredis.server.sessions.client import INTERNAL
from makoredis.server.sessions.client_request import State
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.connection import OPEN, READABLE, SENDING, WRITABLE, Connection, Input, Peer, Phase
from makoredis.server.sessions.modes import Login
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import RULES, Wait
from makoredis.server.state.outage import timeout_error
from makoredis.server.stats.counters import Stats
from makoredis.server.turn.clock import TurnClock
from makoredis.server.turn.timer import Timer
from resp.encode import encode
from resp.replies import Error

READ_BYTES: Final = 64 * 1024
"""A turn reads at most this many bytes from one connection, so that no client starves the others."""
VISIT_SECONDS: Final = 0.1
"""The reactor runs turn after turn for this many seconds before it lets trio, the async library, run other tasks, such
as the one that waits for signals."""
LINGER_SECONDS: Final = 0.05
"""After a turn, the reactor waits on its own epoll for this many seconds before it yields to trio. A wait through trio
costs some 30 µs, a fifth of a turn with 50 clients, and under load the next input is never far."""
SHORT_LINGER_SECONDS: Final = 0.001
"""The reactor waits on its epoll for only this many seconds, in place of `LINGER_SECONDS`, while something is due soon,
such as a delayed log entry or delayed messages to other nodes."""
CONGESTION_SLEEP_SECONDS: Final = 0.001
"""While the disk has to catch up, the reactor sleeps this long between two polls of the sockets."""
REQUESTS_PER_LOOK: Final = 64
"""This many commands of a client may run before the size of its unsent replies is checked again."""
OUTPUT_BYTES_PAUSE: Final = 256 * 1024 * 1024
"""While more than this waits to be sent to a client, its requests wait too. They are still received, up to
`client-query-buffer-limit`, because many clients send all of a pipeline before they read."""
STALL_SECONDS: Final = 2.0
"""A client whose waiting input and unsent replies are both at their limits has this long to read a reply. Then it gets
an error in place of its waiting requests."""
CLOSE_SECONDS: Final = 5.0
"""A client that the server closes has this many seconds to read its last replies. The time starts again whenever it
reads some."""
UNAUTHENTICATED_BYTES_MAX: Final = 1024 * 1024
"""Until a client has logged in, this many bytes limit both its waiting input and its unsent replies."""
REPLY_BYTES_MAX: Final = 8 * 1024 * 1024
"""A client's waiting commands run in portions whose replies are likely to be shorter than this many bytes, judging by
its earlier replies."""
EVENTS_MAX: Final = 1024
"""A turn handles at most this many epoll events. Each poll allocates room for its events, so a small limit is
cheaper."""
_PIPELINE_TOO_LONG: Final = Error(
    b"ERR the pipeline exceeds client-query-buffer-limit while its replies are not read; "
    b"this command and those after it were not executed"
)


def _output_bytes_max(session: Session) -> int:
    return OUTPUT_BYTES_PAUSE if session.authenticated else UNAUTHENTICATED_BYTES_MAX


class Stages:
    """The hooks by which the reactor tells the server that a turn begins or ends, and has it open a session."""

    def begin_turn(self) -> None: ...

    def end_turn(self) -> None: ...

    def new_session(self, sock: socket.socket, address: str, laddress: str, phase: Phase = OPEN) -> Session:
        raise TypeError("only the server makes sessions")

    def open_session(self, session: Session) -> None: ...


class Reactor:
    """Reads the clients' sockets, hands their commands to the dispatcher, and sends the replies."""

    def __init__(
        self,
        stages: Stages,
        node: Node,
        config: Config,
        clock: TurnClock,
        timer: Timer,
        stats: Stats,
        clients: ClientTable,
        dispatcher: Dispatcher,
        long_requests: LongRequests,
        waits: Waits,
    ) -> None:
        self.stages = stages
        self.node = node
        self.config = config
        self.clock = clock
        self.timer = timer
        self.stats = stats
        self.clients = clients
        self.dispatcher = dispatcher
        self.long_requests = long_requests
        self.waits = waits
        self.epoll = select.epoll()
        self.poll: Callable[[float, int], list[tuple[int, int]]] = self.epoll.poll
        """Waits for input between two turns. A node that shares its process replaces it (`library.engine`)."""
        self.sessions: dict[int, Session] = {}
        """All sessions with an open socket, by file descriptor."""
        self.flush_queue: list[Connection] = []
        self._deferred: set[Session] = set()
        """The sessions whose remaining input is parsed in the next turn, because they have had their share of this
        one."""
        self._watched_sessions: list[Session] = []
        """The sessions that the next `check_clients` looks at: they have sent something since the last check, or still
        have input, replies or a close under way. Idle connections thus cost the check nothing."""
        self._active_since = 0.0
        """A lower bound on the last activity of every client that may be closed for idleness. The search for idle
        clients is skipped until this time is `timeout` seconds ago."""
        self.visit_seconds: float = VISIT_SECONDS
        """How long turns follow each other without yielding to trio. With 0, every wait goes through trio."""
        self._jobs = node.jobs
        self._ready_jobs = node.jobs.ready
        self._has_input = False
        """Whether a client or another node has sent anything since the background jobs last ran. If not, they need not
        pause between their time slices."""
        self._turn_seconds = 0.0
        self._turn_number = 0
        self.turns = Histogram()
        """The durations of the turns that had input, without the background jobs that ran after them."""
        self._watched: dict[int, Callable[[int], None]] = {}
        self._of_peers: set[int] = set()
        """The watched descriptors that do not accept clients, such as connections to other nodes. An error while
        accepting a client is only logged, and this set saves other events the look-up that finds out whether to catch
        errors."""
        self._before_output: Callable[[Session], None] | None = None
        self.doors = Doors(self, config, stats, dispatcher.acl)

    def watch(self, fd: int, events: int, on_event: Callable[[int], None]) -> None:
        """Calls `on_event` whenever a descriptor that is not a client's is ready, such as a connection to another
        node."""
        if fd in self._watched:
            self.epoll.modify(fd, events)
        else:
            self.epoll.register(fd, events)
        self._watched[fd] = on_event

    def unwatch(self, fd: int) -> None:
        """Stops watching a descriptor that `watch` has registered."""
        self._of_peers.discard(fd)
        if self._watched.pop(fd, None) is not None:
            self.epoll.unregister(fd)

    def watch_output(self, before_output: Callable[[Session], None]) -> None:
        """Registers a function that is called for each open session just before its replies are sent."""
        self._before_output = before_output

    def descriptors(self) -> list[int]:
        """Returns the descriptors of the epoll and of everything that it watches."""
        return [self.epoll.fileno(), *self.sessions, *self._watched]

    async def run(self) -> None:
        """Serves until cancelled."""
        self.node.keepalives.enable()
        disk_fd = self.node.disk_fd
        if disk_fd is not None:
            self.epoll.register(disk_fd, select.EPOLLIN)
        while True:
            pause = self._pause_seconds() if self._ready_jobs else math.inf
            if self.clients.resumed or self.clients.deferred or not pause or self.node.is_gathering():
                await trio.lowlevel.checkpoint()
            else:
                with trio.CancelScope() as scope:
                    self.clients.sleep = scope
                    if self._ready_jobs:
                        scope.deadline = trio.current_time() + pause
                    await trio.lowlevel.wait_readable(self.epoll.fileno())
                self.clients.sleep = None
            if self.node.is_congested():
                # Requests are left in the sockets, which stay readable: this must not become a busy loop.
                await trio.sleep(CONGESTION_SLEEP_SECONDS)
            until = monotonic() + self.visit_seconds
            is_active = self.turn()
            timer = self.timer
            due = due_at = 0.0
            while is_active and (now := monotonic()) < until and not self.node.is_congested():
                if due != timer.due:  # to ask trio's clock in each turn would be slow
                    due, due_at = timer.due, now + timer.seconds_left()
                seconds_left = max(0.0, due_at - now)
                is_active = self.turn(self._linger_seconds(seconds_left))
                if not (is_active and seconds_left):
                    is_active = timer.run_if_due() or is_active
                if not is_active and self.node.outbox.is_sparing():
                    self.node.outbox.hurry()
                    is_active = True
            if self.node.outbox.is_sparing():
                self.node.outbox.hurry()

    def _linger_seconds(self, seconds_left: float) -> float:
        node = self.node
        is_short = node.is_gathering() or self.timer.has_delays
        longest = SLOW_SECONDS if node.outbox.is_sparing() else LINGER_SECONDS
        return min(SHORT_LINGER_SECONDS if is_short else longest, seconds_left)

    def turn(self, linger_seconds: float = 0) -> bool:
        """Runs one turn of the event loop, and then a time slice of the background jobs if one is due. Waits up to
        `linger_seconds` for input. Returns whether there is or was any work."""
        has_work = bool(self.clients.resumed or self.clients.deferred)
        if len(self._ready_jobs) > 0:
            linger_seconds = min(linger_seconds, self._pause_seconds())
        events_max = min(EVENTS_MAX, 1 + len(self.sessions) + len(self._watched))
        events = self.poll(0 if has_work else linger_seconds, events_max)
        if events or has_work or self.node.is_gathering():
            self._turn(events)
        elif len(self._ready_jobs) == 0:
            return False
        if len(self._ready_jobs) > 0 and not self._pause_seconds():
            self.stages.begin_turn()
            self.run_slice()
            ended: float = monotonic()
            self._end_turn()
            self._jobs.charge(monotonic() - ended)
        return True

    def _pause_seconds(self) -> float:
        return self._jobs.pause_seconds() if self._has_input else 0.0

    def run_slice(self) -> None:
        """Runs the background jobs for one time slice, within a turn that has begun."""
        self._jobs.run_slice(has_input=self._has_input, turn_seconds=self._turn_seconds)
        self._has_input, self._turn_seconds = False, 0.0

    def _turn(self, events: list[tuple[int, int]]) -> None:
        """Reads and executes the input that is ready, and then sends the resulting log entries and replies."""
        sessions, clients = self.sessions, self.clients
        began: float = monotonic()
        self._turn_number += 1
        self.stages.begin_turn()
        is_congested = self.node.is_congested()
        for fd, event in events:
            self._has_input = self._has_input or fd != self.node.disk_fd
            session = sessions.get(fd)
            if session is None:
                self._other_event(fd, event)
                continue
            if event & ~WRITABLE and not is_congested:
                self._readable(session)
            if event & WRITABLE:
                session.connection.want_flush()
        if self.doors.step_count > 0:
            self.doors.end_turn(len(events))
        if clients.resumed:
            self.run_resumed()
        if clients.deferred:
            deferred, clients.deferred = clients.deferred, []
            self.node.shards.stir()
            for go_on in deferred:
                go_on()
        self._end_turn()
        self._turn_seconds = monotonic() - began
        self.turns.add(self._turn_seconds)

    def _end_turn(self) -> None:
        self.stages.end_turn()
        self.flush()
        if self.timer.is_idle:
            self.timer.look_again()
        elif self.timer.has_delays:
            self.timer.rearm()

    def serve_while_busy(self, running: Session | None) -> None:
        """Reads and answers the other clients while a long script of `running` has the thread.

        The commands that are allowed meanwhile change no data, so nothing has to be logged.
        """
        self._turn_number += 1
        for fd, event in self.epoll.poll(0):
            session = self.sessions.get(fd)
            if session is None:
                if fd in self.doors:
                    self._other_event(fd, event)
            elif session is not running:
                if event & ~WRITABLE:
                    self._readable(session)
                if event & WRITABLE:
                    session.connection.want_flush()
        own = None if running is None else running.connection
        queue = [connection for connection in self.flush_queue if connection is not own]
        self.flush_queue[:] = [connection for connection in self.flush_queue if connection is own]
        self._flush_connections(queue)

    def _other_event(self, fd: int, event: int) -> None:
        on_event = self._watched.get(fd)
        if on_event is None:
            if fd == self.node.disk_fd:
                self.node.disk_written()
        elif fd in self._of_peers or fd not in self.doors:
            self._of_peers.add(fd)
            on_event(event)
        else:
            try:
                on_event(event)
            except Fatal:
                raise
            except Exception:  # noqa: BLE001 - the connection has no session yet, and is closed with its last reference
                console.log("error", f"accepting a client failed:\n{traceback.format_exc()}")

    # -- reading

    def _readable(self, session: Session) -> None:
        """Reads, parses and dispatches a session's input. An unexpected exception ends only this session."""
        try:
            self._read(session)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - what it ran into must not end the others
            self._broken(session)

    def _read(self, session: Session) -> None:
        connection = session.connection
        if not connection.is_watched:
            self._watch_session(session)
        if connection.phase is not OPEN and connection.phase is Phase.GREETING:
            self.doors.greet(session)
            return
        try:
            data = connection.receive(READ_BYTES, self.clock.steady)
        except BlockingIOError:
            return
        except OSError as error:
            self._lose(session, error.strerror or "error")
            return
        if not data:
            self._reach_eof(session)
            return
        self.stats.input_bytes += len(data)
        if connection.phase is not OPEN:
            return
        parser, backlog = connection.parser, connection.backlog
        if session.wait.reason is not None or backlog or not parser.at_boundary or connection.unsent.size > 0:
            backlog.receive(data)
        else:
            commands = parser.parse(data)
            if 0 < len(commands) <= REQUESTS_PER_LOOK and not parser.broken:
                may_stray = session.reads_here and len(commands) == 1
                if not (may_stray and self.dispatcher.redirects_stray_write(session, commands[0])):
                    self.dispatcher.take(session, commands)
                return
            backlog.add_parsed(commands)
        self._advance(session)

    def _advance(self, session: Session) -> None:
        """Runs a session's waiting commands until one has to wait, and then decides whether to go on reading its
        socket."""
        connection = session.connection
        while connection.backlog and session.wait.reason is None:
            if connection.is_full or connection.phase is not OPEN or not self._run_portion(session):
                break
        if connection.phase is not OPEN:
            connection.want_flush()
        elif connection.peer is not SENDING:
            self._input_ended(session)
        elif connection.backlog.unparsed_bytes > 0 or connection.input is Input.PAUSED:
            self._apply_back_pressure(session)

    def _run_portion(self, session: Session) -> bool:
        """Hands the next portion of a session's waiting commands to the dispatcher. Returns False if none can run in
        this turn."""
        connection = session.connection
        backlog = connection.backlog
        if connection.pending_bytes() > _output_bytes_max(session):
            connection.hold_up()
            return False
        # Each portion may be a transaction that waits for the disks of its shards.
        count = max(REQUESTS_PER_LOOK, min(COMMANDS_MAX, REPLY_BYTES_MAX // (session.remote_bytes + 1)))
        while backlog.should_parse(count, self._turn_number):
            self._parse_chunk(session)
        if len(backlog) == 0:
            if connection.parser.broken:
                self._end_with(session, connection.parser.error)
            elif backlog and session not in self._deferred:
                self._deferred.add(session)
                self.clients.defer(partial(self._resume_deferred, session))
            return False
        if self.long_requests.has(session):
            count = min(count, self.long_requests.hold_back(session, list(backlog)))
        if count > 0:
            self.dispatcher.take(session, backlog.take(count))
        return count > 0

    def _parse_chunk(self, session: Session) -> None:
        backlog, held_bytes = session.connection.backlog, session.connection.parser.held_bytes
        count = len(backlog)
        if overdue := backlog.parse(self._turn_number):
            session.add_overdue(overdue)
        if held_bytes > AHEAD_BYTES and len(backlog) > count:
            self.long_requests.expect(session)

    def _resume_deferred(self, session: Session) -> None:
        self._deferred.remove(session)
        self.clients.resume(session)

    def _apply_back_pressure(self, session: Session) -> None:
        """Stops reading a client's socket while too much of its input waits, and resumes afterwards. A blocked client
        is closed at `client-query-buffer-limit` instead, as in Redis."""
        connection = session.connection
        is_ahead = connection.backlog.unparsed_bytes > self._input_bytes_max(session)
        if is_ahead and session.authenticated and session.is_stalled() and not connection.is_full:
            self.clients.close(session, "query buffer limit")
        else:
            connection.pace_input(is_ahead=is_ahead)
            self.update_events(connection)

    def _input_bytes_max(self, session: Session) -> int:
        if not session.authenticated:
            return UNAUTHENTICATED_BYTES_MAX
        if session.is_stalled():
            return self.config.request_limits.query_buffer_bytes_max
        return self.clients.read_ahead_bytes or WINDOW_BYTES

    def take_over(self, session: Session, data: bytes) -> None:
        """Gives a new session the bytes that its client sent earlier, while the node was still loading its data."""
        session.connection.backlog.receive(data)
        self.clients.resume(session)

    def offer(self, session: Session, data: bytes) -> bool:
        """Takes a short input from a client inside this process as if it had been read, which saves a turn. All earlier
        input must have been answered. Returns False if the input has to go through the socket, which paces it."""
        if len(data) > READ_BYTES or session.connection.phase is not OPEN or self.node.is_congested():
            return False
        if not session.connection.is_watched:
            self._watch_session(session)
        self.stats.input_bytes += len(data)
        self.take_over(session, data)
        return True

    def _reach_eof(self, session: Session) -> None:
        connection = session.connection
        is_first = connection.peer is SENDING
        connection.reach_end()
        if connection.phase is OPEN:
            self._input_ended(session)
        elif is_first:
            connection.want_flush()
        else:  # an event without interest in reading means that both directions are shut down
            self.close(session, None)

    def _input_ended(self, session: Session) -> None:
        """Handles a client that has closed its sending side. It may still read, as `nc -N` does, so it gets its
        outstanding replies.

        A blocked client is closed instead, because it must not pop an element that it may never receive.
        """
        connection = session.connection
        if session.has_more():
            self.clients.departed[session] = None
            self.update_events(connection)
        elif session.wait.reason is not None or not connection.pending_bytes():
            self.close(session, None)
        else:
            self.clients.hang_up(session)

    def _lose(self, session: Session, reason: str) -> None:
        """Handles a broken connection. The commands that were received still run, because a client may send a pipeline
        and close. They are dropped if the client had stopped reading its replies."""
        connection = session.connection
        if connection.phase is not OPEN or connection.unsent.size > 0 or not session.has_more():
            self.close(session, reason)
        elif connection.peer is not Peer.GONE:
            connection.lose()
            self.epoll.unregister(connection.fd)
            self.clients.resume(session)

    def _broken(self, session: Session) -> None:
        """Logs an unexpected exception of a command, and ends its session with an error."""
        console.log("error", f"a command of client {session.address} failed:\n{traceback.format_exc()}")
        self._end_with(session, INTERNAL_ERROR)
        if session.request.state is State.IDLE:  # nothing would end its wait
            self.clients.end(session, "internal error")

    def _end_with(self, session: Session, error: Error | None) -> None:
        """Drops a session's waiting commands, and sends the error instead, if there is one. The connection closes when
        the client has read its replies, or has read nothing for `CLOSE_SECONDS`."""
        if error is not None:
            session.connection.send(encode(error, session.protocol))
        self.clients.hang_up(session, "an error has ended its input")
        if session.wait.reason is not None and not RULES[session.wait.reason].owes_reply:
            self.clients.release(session)

    def run_resumed(self) -> None:
        while self.clients.resumed:
            resumed, self.clients.resumed = self.clients.resumed, []
            for session in resumed:
                try:
                    if not session.connection.is_full or session.connection.phase is not OPEN:
                        self._advance(session)
                except Fatal:
                    raise
                except Exception:  # noqa: BLE001 - as in `_readable`
                    self._broken(session)

    # -- writing

    def flush(self) -> None:
        """Sends this turn's replies to the clients, and its messages to the other nodes."""
        while self.flush_queue:
            queue = self.flush_queue[:]
            self.flush_queue.clear()
            if self._before_output is not None:
                for connection in queue:
                    if connection.phase is OPEN and len(connection.out) > 0:
                        self._before_output(self.sessions[connection.fd])
            self._flush_connections(queue)
        if self.waits.queues:
            self.node.outbox.hurry()  # they count all replicas
        else:
            self.node.outbox.end_turn()

    def _flush_connections(self, queue: list[Connection]) -> None:
        bytes_free, now = self.config.output_bytes_free, self.clock.steady
        sent_bytes = 0
        for connection in queue:
            is_open = connection.phase is OPEN
            if not is_open and connection.phase is Phase.CLOSED:
                continue
            try:
                try:
                    sent_bytes += connection.flush(bytes_free, now)
                except OSError as error:
                    self._lose(self.sessions[connection.fd], error.strerror or "error")
                    continue
                if not is_open or connection.unsent.size > 0 or connection.events != READABLE or connection.is_full:
                    self._follow_flush(self.sessions[connection.fd])
            except Fatal:
                raise
            except Exception:  # noqa: BLE001 - sending touches nothing but this connection
                console.log("error", f"serving a client failed:\n{traceback.format_exc()}")
                if connection.fd in self.sessions:  # its output may be incomplete
                    self.close(self.sessions[connection.fd], "internal error")
        self.stats.output_bytes += sent_bytes

    def _follow_flush(self, session: Session) -> None:
        """After a send to a client, continues its connection's handshake or close, if one is under way. Also enforces
        the limits on the replies that the socket has not taken."""
        connection = session.connection
        if not connection.is_watched:
            self._watch_session(session)
        if connection.phase is Phase.GREETING:
            self.doors.greet(session)
            return
        if connection.phase is Phase.DRAINING and self._drain(session):
            return
        self.update_events(connection)
        self.check_output_limit(session)
        if connection.is_full and connection.phase is OPEN and connection.go_on(_output_bytes_max(session)):
            self.clients.resume(session)

    def _drain(self, session: Session) -> bool:
        """Continues the orderly close of a connection (`ClientTable.close`), which waits for its request to end and its
        last replies to be delivered. Returns whether the socket is closed now."""
        connection = session.connection
        connection.discard_paused_input()
        if session.wait.reason is not None:
            return False
        if session.closing_reason is not None:
            self.clients.end(session, session.closing_reason)
        if connection.unsent.size > 0:
            return False
        if connection.peer is SENDING and session.closing_reason is not None:
            try:
                if not connection.is_delivered(self.clock.steady):
                    return False
            except OSError:
                connection.lose()
        if connection.input is Input.DISCARDED:
            return False
        self.close(session, None)
        return True

    def check_output_limit(self, session: Session) -> None:
        """Closes a client whose unsent replies exceed `client-output-buffer-limit`."""
        limits = self.config.output_limits["pubsub" if session.subscription_count() else "normal"]
        if session.connection.unsent.exceeds(limits, self.node.now()):
            self.clients.close_unread(session, "output buffer limit")

    def _watch_session(self, session: Session) -> None:
        session.connection.watch()
        self._watched_sessions.append(session)

    def _close_idle(self, timeout: float) -> None:
        now = self._active_since = self.clock.steady
        for session in list(self.clients.by_id.values()):
            is_waiting = session.wait.reason is not None
            if is_waiting or session.subscription_count() or session.is_monitor or session.is_internal:
                continue
            if now - session.connection.last_active > timeout:
                self.clients.close(session, "idle")
            else:
                self._active_since = min(self._active_since, session.connection.last_active)

    def check_clients(self) -> None:
        """Once a second: closes the clients that are idle for too long, or do not read."""
        if 0 < self.config.timeout_seconds < self.clock.steady - self._active_since:
            self._close_idle(self.config.timeout_seconds)
        sessions, self._watched_sessions = self._watched_sessions, []
        for session in sessions:
            connection, reason = session.connection, session.wait.reason
            session.forget_arguments()
            if session.has_overdue_input:
                self._check_overdue_input(session)
            if not connection.stays_watched(awaits_reply=session.wait.has_request() or session.has_overdue_input):
                continue
            self._watched_sessions.append(session)
            is_paused, quiet_seconds = connection.input is Input.PAUSED, self.clock.steady - connection.last_active
            if is_paused:  # its wait or its limit may have changed
                self.clients.resume(session)
            if session.closing_reason is not None and quiet_seconds > CLOSE_SECONDS:
                self.close(session, None)
            elif connection.peer is not SENDING and reason in (Wait.SETTINGS, Wait.DEFINITIONS):
                self._drop_if_abandoned(session)
            elif connection.peer is not SENDING and reason is Wait.BARRIER and self._lacks_leader():
                self.clients.close(session, "no leader answered in time")
            elif connection.is_full and is_paused and quiet_seconds > STALL_SECONDS:
                self._end_with(session, _PIPELINE_TOO_LONG)
            elif connection.unsent.size > 0:
                connection.want_flush()  # a slow reader has made room long before its socket counts as writable
            elif connection.input is Input.DISCARDED and quiet_seconds > STALL_SECONDS:
                connection.end_discarding()
            elif session.closed_reason is not None:
                connection.want_flush()  # no event announces an acknowledgement

    def _lacks_leader(self) -> bool:
        leaders = self.node.shards.leaders
        return not all(leaders.answers(shard) for shard in leaders.groups)

    def _check_overdue_input(self, session: Session) -> None:
        """After a request has timed out, the commands pipelined behind it fail at once instead of each waiting again.
        This ends that state when the client's pipeline or the outage is over."""
        connection = session.connection
        is_quiet = not connection.backlog and self.clock.steady - connection.last_active > PATIENCE_SECONDS
        if is_quiet or not (len(session.unfenced) > 0 or self._lacks_leader()):
            session.end_overdue_input()

    def _drop_if_abandoned(self, session: Session) -> None:
        """Drops the commands of a client that has closed its connection while they wait for the leader of the metadata
        group, which replicates users and settings. The client may have sent them again elsewhere (`in_flight`)."""
        if self.clock.steady - session.connection.last_active > PATIENCE_SECONDS:
            self._end_with(session, timeout_error(may_have_effect=False))

    def update_events(self, connection: Connection, events: int = -1) -> None:
        """Tells epoll whether to report a connection's socket as readable, writable, or both. By default, that follows
        from the connection's state (`Connection.update_events`)."""
        if connection.phase is Phase.CLOSED or connection.peer is Peer.GONE:
            return  # its descriptor may be another connection's by now
        if connection.update_events(events):
            self.epoll.modify(connection.fd, connection.events)

    # -- connections

    def adopt(self, sock: socket.socket, database: int, *, ignores_maxmemory: bool = False) -> None:
        """Begins an internal session with all rights on a socket whose other end belongs to this server's own code."""
        sock.setblocking(False)
        session = self.stages.new_session(sock, INTERNAL, INTERNAL)
        session.log_in(ALL_RIGHTS, Login.DONE)
        if ignores_maxmemory:
            session.begin_restore(may_overcommit=True)
        session.select(database)
        self.begin(session)

    def begin(self, session: Session) -> None:
        """Serves a new session."""
        self.sessions[session.connection.fd] = session
        self.epoll.register(session.connection.fd, READABLE)

    def close(self, session: Session, reason: str | None) -> None:
        """Closes a session's socket at once, because its client is gone, or `ClientTable.close` has finished or timed
        out."""
        connection = session.connection
        if connection.phase is Phase.CLOSED:
            return
        connection.enter(Phase.CLOSED)
        connection.lose()
        self.sessions.pop(connection.fd, None)
        try:
            self.epoll.unregister(connection.fd)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EBADF):
                raise
        connection.sock.close()
        self.clients.remove(session, reason or "closed")

    def close_all(self) -> None:
        """Closes the listeners and all sockets at once, because the process ends."""
        self.doors.close()
        for session in list(self.sessions.values()):
            self.close(session, "shutdown")
