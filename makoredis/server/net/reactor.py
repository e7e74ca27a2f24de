"""The turn: everything that is ready is read, parsed and executed; then one entry, one hand-over to the disk, and one
send per connection (docs/architecture.md).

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
from makoredis.base.sockets import receive
from makoredis.base.uptime import monotonic
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES
from makoredis.cluster.net.outbox import SLOW_SECONDS
from makoredis.cluster.node import Node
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
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import INTERNAL, Session, State, Wait
from makoredis.server.state.outage import timeout_error
from makoredis.server.stats.counters import Stats
from makoredis.server.turn.clock import TurnClock
from makoredis.server.turn.timer import Timer
from resp.replies import Error

READ_BYTES: Final = 64 * 1024
"""Read from one connection per turn; more waits for the next turn, so that no client starves the others."""
VISIT_SECONDS: Final = 0.1
"""Turns go on for so long before trio's other tasks get their turn: the one that waits for signals."""
LINGER_SECONDS: Final = 0.05
"""After a turn the inner epoll itself is waited on for so long before trio is. A wait through trio costs some 30 µs, a
fifth of a turn with 50 clients; under load the next request is never far, nor the next entry for a follower, and the
timer runs in between."""
SHORT_LINGER_SECONDS: Final = 0.001
"""The same while something is due soon: an entry that gathers, delayed frames."""
CONGESTION_SLEEP_SECONDS: Final = 0.001
"""Between looks at the sockets while the disk has to catch up."""
REQUESTS_PER_LOOK: Final = 64
"""A client's requests that run before its waiting replies are measured."""
OUTPUT_BYTES_PAUSE: Final = 256 * 1024 * 1024
"""While more than this waits to be sent to a client, its requests wait too. They are still received, up to
`client-query-buffer-limit`, because many clients send all of a pipeline before they read."""
STALL_SECONDS: Final = 2.0
"""A client at both limits that takes no replies for this long gets an error in place of its waiting requests."""
UNAUTHENTICATED_BYTES_MAX: Final = 1024 * 1024
"""Before a login, this replaces both limits."""
REPLY_BYTES_MAX: Final = 8 * 1024 * 1024
"""A client's commands run in portions whose replies are likely to be shorter than this."""
EVENTS_MAX: Final = 1024
"""Of one turn. Each poll allocates room for its events, which costs less for a few."""
_PIPELINE_TOO_LONG: Final = Error(
    b"ERR the pipeline exceeds client-query-buffer-limit while its replies are not read; "
    b"this command and those after it were not executed"
)
_WRITABLE: Final[int] = select.EPOLLOUT
_HALF_CLOSED: Final[int] = select.EPOLLRDHUP


def _output_bytes_max(session: Session) -> int:
    return OUTPUT_BYTES_PAUSE if session.authenticated else UNAUTHENTICATED_BYTES_MAX


class Stages:
    """The events that concern all stages, which the server hands to each in order."""

    def begin_turn(self) -> None: ...

    def end_turn(self) -> None: ...

    def new_session(self, sock: socket.socket, address: str, laddress: str) -> Session:
        raise TypeError("only the server makes sessions")

    def session_closed(self, session: Session) -> None: ...


class Reactor:
    """Sockets in, replies out."""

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
        self._poll = self.epoll.poll
        self.sessions: dict[int, Session] = {}
        """By file descriptor."""
        self.flush_queue: list[Session] = []
        self.visit_seconds: float = VISIT_SECONDS
        """0: every wait goes through trio."""
        self._jobs = node.jobs
        self._ready_jobs = node.jobs.ready
        self._has_input = False
        """Whether a client or a peer has sent anything since the last slice of the jobs."""
        self._turn_seconds = 0.0
        self._turn_number = 0
        self.turns = Histogram()
        """How long each turn with input took, without the slice behind it."""
        self._watched: dict[int, Callable[[int], None]] = {}
        self._of_peers: set[int] = set()
        """Those of them that are known to be no listener or handshake of a client."""
        self.doors = Doors(self, config, stats, dispatcher.acl)

    def watch(self, fd: int, events: int, on_event: Callable[[int], None]) -> None:
        """Has a function called with what is ready at a descriptor that is no client's (the nodes' connections)."""
        if fd in self._watched:
            self.epoll.modify(fd, events)
        else:
            self.epoll.register(fd, events)
        self._watched[fd] = on_event

    def unwatch(self, fd: int) -> None:
        """Ends that."""
        self._of_peers.discard(fd)
        if self._watched.pop(fd, None) is not None:
            self.epoll.unregister(fd)

    def descriptors(self) -> list[int]:
        """The epoll and all that it watches."""
        return [self.epoll.fileno(), *self.sessions, *self._watched]

    async def run(self) -> None:
        """Serves until cancelled."""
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
        """Runs one turn, and then a slice of the jobs if one is due. Returns whether there is or was any work."""
        has_work = bool(self.clients.resumed or self.clients.deferred)
        if len(self._ready_jobs) > 0:
            linger_seconds = min(linger_seconds, self._pause_seconds())
        events_max = min(EVENTS_MAX, 1 + len(self.sessions) + len(self._watched))
        events = self._poll(0 if has_work else linger_seconds, events_max)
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
        """Gives the jobs one slice, within a turn that has begun."""
        self._jobs.run_slice(has_input=self._has_input, turn_seconds=self._turn_seconds)
        self._has_input, self._turn_seconds = False, 0.0

    def _turn(self, events: list[tuple[int, int]]) -> None:
        """Reads and runs what is there, proposes and sends what comes of it."""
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
            if event & ~_WRITABLE and not is_congested:
                self._readable(session)
            if event & _WRITABLE:
                session.want_flush()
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
        """A small turn within one, while a script of `running` runs: other clients are read and answered, nothing else.

        Nothing that they may do now changes the state, so there is nothing to propose.
        """
        self._turn_number += 1
        for fd, event in self.epoll.poll(0):
            session = self.sessions.get(fd)
            if session is None:
                if fd in self.doors:
                    self._other_event(fd, event)
            elif session is not running:
                if event & ~_WRITABLE:
                    self._readable(session)
                if event & _WRITABLE:
                    session.want_flush()
        queue = [session for session in self.flush_queue if session is not running]
        self.flush_queue[:] = [session for session in self.flush_queue if session is running]
        self._flush_sessions(queue)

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
                self.doors.greetings.forget(fd)

    # -- reading

    def _readable(self, session: Session) -> None:
        """Reads, parses and dispatches. What goes wrong ends this session alone."""
        try:
            self._read(session)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - what it ran into must not end the others
            self._broken(session)

    def _read(self, session: Session) -> None:
        sock = session.sock
        assert sock is not None
        try:
            data = receive(sock, session.bare_fd, READ_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            self._lose(session, error.strerror or "error")
            return
        if not data:
            self._reach_eof(session)
            return
        self.stats.input_bytes += len(data)
        if session.close_after_reply or session.has_ended:
            session.is_discarding = True
            return
        session.last_active = self.clock.steady
        parser, backlog = session.parser, session.backlog
        if session.blocked is not None or backlog or not parser.at_boundary or session.unsent_bytes > 0:
            backlog.receive(data)
        else:
            commands = parser.parse(data)
            if 0 < len(commands) <= REQUESTS_PER_LOOK and not parser.broken:
                self.dispatcher.take(session, commands)
                if len(session.out) > 0 or session.close_after_reply:
                    session.want_flush()
                return
            backlog.add_parsed(commands)
        self._advance(session)

    def _advance(self, session: Session) -> None:
        """Runs a session's backlog as far as it can run now. Then it decides whether the socket is read."""
        while session.backlog and session.blocked is None:
            if session.is_full or session.close_after_reply or session.closed_reason is not None:
                break
            if not self._run_portion(session):
                break
        if session.has_ended and not session.close_after_reply:
            self._input_ended(session)
        if session.backlog.unparsed_bytes > 0 or session.is_ahead:
            self._apply_back_pressure(session)

    def _run_portion(self, session: Session) -> bool:
        """Hands the next commands to the dispatcher. Returns False if none can run in this turn."""
        backlog = session.backlog
        if session.pending_bytes() > _output_bytes_max(session):
            self._hold_up(session)
            return False
        # Each portion may be a transaction that waits for the disks of its shards.
        count = max(REQUESTS_PER_LOOK, min(COMMANDS_MAX, REPLY_BYTES_MAX // (session.remote_bytes + 1)))
        while backlog.should_parse(count, self._turn_number):
            self._parse_chunk(session)
        if len(backlog) == 0:
            if session.parser.broken:
                self._end_with(session, session.parser.error)
            elif backlog and not session.is_deferred:
                session.is_deferred = True
                self.clients.defer(partial(self._resume_deferred, session))
            return False
        if self.long_requests.has(session):
            count = min(count, self.long_requests.hold_back(session, list(backlog)))
        if count > 0:
            session.want_flush()
            self.dispatcher.take(session, backlog.take(count))
        return count > 0

    def _parse_chunk(self, session: Session) -> None:
        backlog, held_bytes = session.backlog, session.parser.held_bytes
        count = len(backlog)
        if overdue := backlog.parse(self._turn_number):
            session.overdue += overdue
            session.refresh_special()
        if held_bytes > AHEAD_BYTES and len(backlog) > count:
            self.long_requests.expect(session)

    def _resume_deferred(self, session: Session) -> None:
        session.is_deferred = False
        self.clients.resume(session)

    def _apply_back_pressure(self, session: Session) -> None:
        """Stops or resumes reading. A blocked client is closed at its limit instead, as in Redis."""
        is_ahead = session.backlog.unparsed_bytes > self._input_bytes_max(session) and not session.close_after_reply
        if is_ahead and session.authenticated and session.is_stalled() and not session.is_full:
            self.close(session, "query buffer limit")
        elif is_ahead != session.is_ahead:
            session.is_ahead = is_ahead
            session.is_discarding = session.close_after_reply and not session.is_at_eof
            self._update_events(session)

    def _input_bytes_max(self, session: Session) -> int:
        if not session.authenticated:
            return UNAUTHENTICATED_BYTES_MAX
        if session.is_stalled():
            return self.config.request_limits.query_buffer_bytes_max
        return self.clients.read_ahead_bytes or WINDOW_BYTES

    def take_over(self, session: Session, data: bytes) -> None:
        """Gives a new session the input that was read before it began."""
        session.backlog.receive(data)
        self.clients.resume(session)

    def _reach_eof(self, session: Session) -> None:
        is_ending = not session.is_at_eof and (session.close_after_reply or session.has_ended)
        session.is_at_eof = True
        if is_ending:
            session.is_discarding = False
            session.want_flush()
            self._update_events(session)
        else:
            self._input_ended(session)

    def _input_ended(self, session: Session) -> None:
        """A client that has shut down its side may still read (`socat`, `nc -N`): it gets what waits for the log.

        Who waits for keys must not get an element that it may never see.
        """
        if not session.close_after_reply and session.has_more():
            session.has_ended = True
            self._update_events(session)
            return
        if not (session.out or session.unsent) or session.close_after_reply or session.blocked is not None:
            self.close(session, None)
            return
        session.close_after_reply = True
        session.refresh_special()
        session.want_flush()
        self._update_events(session)

    def _lose(self, session: Session, reason: str) -> None:
        """The connection is gone. A client that has sent a pipeline and closed expects all of it to run,
        unless it has let so many replies pile up that its socket was full."""
        if session.close_after_reply or session.unsent or not session.has_more():
            self.close(session, reason)
        elif not session.is_lost:
            session.is_lost = session.has_ended = True
            self.epoll.unregister(session.fd)
            self.clients.resume(session)

    def _hold_up(self, session: Session) -> None:
        """Its requests wait until enough of its replies have been sent."""
        session.is_full = True
        session.want_flush()

    def _broken(self, session: Session) -> None:
        """A command failed in a way that it should not: says so, and ends the session."""
        console.log("error", f"a command of client {session.address} failed:\n{traceback.format_exc()}")
        self._end_with(session, INTERNAL_ERROR)

    def _end_with(self, session: Session, error: Error | None) -> None:
        """Answers an error in place of a session's waiting commands, and closes it when that is sent."""
        session.drop_input()
        if error is not None:
            session.send_reply(error)
        session.close_after_reply = True
        session.refresh_special()
        session.want_flush()

    def run_resumed(self) -> None:
        while self.clients.resumed:
            resumed, self.clients.resumed = self.clients.resumed, []
            for session in resumed:
                if session.closed_reason is not None or session.is_full:
                    continue  # it goes on, if at all, when that is over
                try:
                    self._advance(session)
                except Fatal:
                    raise
                except Exception:  # noqa: BLE001 - as in `_readable`
                    self._broken(session)

    # -- writing

    def flush(self) -> None:
        """Sends what this turn has made ready."""
        if self.flush_queue:
            queue = self.flush_queue[:]
            self.flush_queue.clear()
            self._flush_sessions(queue)
        if self.waits.waiting:
            self.node.outbox.hurry()  # they count all replicas
        else:
            self.node.outbox.end_turn()

    def _flush_sessions(self, queue: list[Session]) -> None:
        bytes_free = self.config.output_bytes_free
        sent_bytes = 0
        for session in queue:
            session.flush_queue = self.flush_queue
            if session.closed_reason is not None:
                continue
            try:
                self._send(session, bytes_free)
            except Fatal:
                raise
            except Exception:  # noqa: BLE001 - sending touches nothing but this connection
                self.abort(session)
            if session.sent_bytes:
                sent_bytes += session.sent_bytes
                session.sent_bytes, session.last_active = 0, self.clock.steady
        self.stats.output_bytes += sent_bytes

    def _send(self, session: Session, bytes_free: int) -> None:
        """Sends what is final, as far as the socket takes it, and enforces the limits on the rest."""
        if session.is_lost:
            session.out.clear()
        try:
            done = session.flush(bytes_free)
        except OSError as error:
            self._lose(session, error.strerror or "error")
            return
        if session.close_after_reply and session.is_ahead:
            self._apply_back_pressure(session)  # unread input would reset the connection
        if done and session.close_after_reply and session.state is State.IDLE and not session.is_discarding:
            self.close(session, None)
            return
        if session.writable_wanted == done:
            self._want_writable(session, not done)
        if not done:
            self.check_output_limit(session)
        if session.is_full and session.closed_reason is None:
            self._go_on(session)

    def check_output_limit(self, session: Session) -> None:
        """Closes a client that does not read what it is sent."""
        kind = "pubsub" if session.subscription_count() else "normal"
        hard, soft, soft_seconds = self.config.output_limits[kind]
        size = session.output_bytes()
        if hard and size > hard:
            self.close(session, "output buffer limit")
        elif soft and size > soft:
            if not session.soft_limit_since:
                session.soft_limit_since = self.node.now()
            elif self.node.now() - session.soft_limit_since > soft_seconds:
                self.close(session, "output buffer limit")
        else:
            session.soft_limit_since = 0.0

    def check_clients(self) -> None:
        """Once a second: closes the clients that are idle for too long, or do not read."""
        timeout = self.config.timeout_seconds
        for session in list(self.clients.by_id.values()):
            session.last_command = session.last_command[:2]  # its name: values are long
            if session.is_ahead:  # its wait or its limit may have changed
                self.clients.resume(session)
            waits = session.blocked is not None or session.subscription_count() or session.is_monitor
            if timeout and not (waits or session.is_internal) and self.clock.steady - session.last_active > timeout:
                self.close(session, "idle")
            elif session.has_ended and session.blocked in (Wait.SETTINGS, Wait.DEFINITIONS):
                self._drop_if_abandoned(session)
            elif session.is_full and session.is_ahead and self.clock.steady - session.last_active > STALL_SECONDS:
                self._end_with(session, _PIPELINE_TOO_LONG)
            elif session.unsent_bytes:
                self.check_output_limit(session)
            elif session.is_discarding and self.clock.steady - session.last_active > STALL_SECONDS:
                session.is_discarding = False
                session.want_flush()

    def _drop_if_abandoned(self, session: Session) -> None:
        """A closed client's commands wait for the metadata leader, and it may have sent them again (`in_flight`)."""
        if self.clock.steady - session.last_active > PATIENCE_SECONDS:
            self._end_with(session, timeout_error(may_have_effect=False))

    def _go_on(self, session: Session) -> None:
        """Ends `_hold_up` if there is room again."""
        if session.output_bytes() <= _output_bytes_max(session) // 2:
            session.is_full = False
            self.clients.resume(session)

    def _want_writable(self, session: Session, wanted: bool) -> None:
        session.writable_wanted = wanted
        self._update_events(session)

    def _update_events(self, session: Session) -> None:
        """Tells the inner epoll what this session waits for."""
        if session.closed_reason is not None or session.is_lost:
            return  # its descriptor may be another connection's by now
        # Once a client has shut down its side, the rest fits in the socket's buffer, and is read to find the end.
        reading = 0 if session.is_at_eof else _HALF_CLOSED if session.is_ahead else select.EPOLLIN
        self.epoll.modify(session.fd, reading | (_WRITABLE if session.writable_wanted else 0))

    # -- connections

    def adopt(self, sock: socket.socket, database: int, *, ignores_maxmemory: bool = False) -> None:
        """Begins a session of this server's own, which may do everything; somebody else has the other end."""
        sock.setblocking(False)
        session = self.stages.new_session(sock, INTERNAL, INTERNAL)
        session.user = ALL_RIGHTS
        session.authenticated = session.parser.authenticated = True
        session.ignores_maxmemory = ignores_maxmemory
        session.database = database
        session.refresh_special()
        self.begin(session)

    def begin(self, session: Session) -> None:
        """Serves a new session."""
        session.flush_queue = self.flush_queue
        self.sessions[session.fd] = session
        self.epoll.register(session.fd, select.EPOLLIN)

    def close(self, session: Session, reason: str | None) -> None:
        """Ends a connection; what it waited for is forgotten."""
        if session.closed_reason is not None:
            return
        session.closed_reason = reason or "closed"
        self.sessions.pop(session.fd, None)
        try:
            self.epoll.unregister(session.fd)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EBADF):
                raise
        if session.sock is not None:
            session.sock.close()
        self.stages.session_closed(session)
        session.blocked = None

    def abort(self, session: Session) -> None:
        """Logs the exception being handled and closes the connection at once, because its output may be incomplete."""
        console.log("error", f"serving client {session.address} failed:\n{traceback.format_exc()}")
        self.close(session, "internal error")

    def close_all(self) -> None:
        """Ends everything that concerns clients, listeners first."""
        self.doors.close()
        for session in list(self.sessions.values()):
            self.close(session, "shutdown")
