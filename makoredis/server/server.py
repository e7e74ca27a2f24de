"""The server: one node, its clients, and what is common to them."""

import secrets
import socket
import time
import traceback

import trio

from makoredis.base import console
from makoredis.base.errors import ClientError, CountedError
from makoredis.base.ids import ShardId
from makoredis.cluster.backup import Backup
from makoredis.cluster.node import Node
from makoredis.data import events
from makoredis.server.acl import DEFAULT, EXEC_REASONS, AccessControl
from makoredis.server.admission import is_local
from makoredis.server.config import Config
from makoredis.server.dispatch import Dispatcher
from makoredis.server.eviction import Eviction
from makoredis.server.expiry import ActiveExpiry
from makoredis.server.feed import Feed
from makoredis.server.full_copy import FullCopies
from makoredis.server.indexing import Indexing
from makoredis.server.info_cluster import live_peers
from makoredis.server.interests import OWN_EVENTS
from makoredis.server.latencies import no_latencies
from makoredis.server.latency import LatencyMonitor
from makoredis.server.listeners import Listeners
from makoredis.server.long_requests import LongRequests
from makoredis.server.memory import MemoryMeter
from makoredis.server.monitors import Monitors
from makoredis.server.outage import FAILOVER_ELECTIONS
from makoredis.server.oversize import Oversize
from makoredis.server.pause import Pause
from makoredis.server.pubsub import PubSub
from makoredis.server.rates import Rates
from makoredis.server.reactor import Reactor
from makoredis.server.reclaimer import Reclaimer
from makoredis.server.redaction import redacted
from makoredis.server.routes import Route, Routes
from makoredis.server.saves import Saves
from makoredis.server.scripting import NO_REPLICAS, OUT_OF_MEMORY, Scripting
from makoredis.server.session import Session
from makoredis.server.shards.keys import names_of
from makoredis.server.shards.router import Router
from makoredis.server.slowlog import SlowLog
from makoredis.server.stats import Stats
from makoredis.server.switches import Switches
from makoredis.server.timer import Timer
from makoredis.server.tracking import TrackingTable
from makoredis.server.waits import Waits
from resp.replies import Error

LATE_US = 10_000
"""Behind a request that took longer, the time of the turn is too old for others."""


class Server:
    """Ties node, sessions and reactor together, and knows the time of the turn."""

    def __init__(self, config: Config, node: Node, memory: MemoryMeter | None = None) -> None:
        """
        Args:
            memory: made before the node was opened, so that it counts what was recovered as data.
        """
        self.config = config
        self.node = node
        self.memory = MemoryMeter() if memory is None else memory
        loaded_bytes = self.memory.used()
        self.stats = Stats()
        self.started = time.time()
        self.now = self.started
        self.now_ms = int(self.started * 1000)
        self.wall_us = int(self.started * 1_000_000)
        self.routes = Routes(config.renamed)
        self.dispatcher = Dispatcher(self, self.routes)
        self.reactor = Reactor(self)
        self.listeners = Listeners(self.reactor.doors, config.table.integer("tcp-backlog"))
        self.router = node.clients = Router(self, node.shards)
        self.pause = Pause(self)
        self.long_requests = LongRequests(self)
        self.oversize = Oversize(self)
        self.pubsub = PubSub(self)
        self.feed = Feed(self)
        self.switches = Switches(self)
        self.tracking = TrackingTable(self)
        self.acl = AccessControl(self)
        self.waits = Waits(self)
        self.scripting = Scripting(self)
        self.slowlog = SlowLog()
        self.slow_seconds = LATE_US / 1e6
        """What takes longer is for `note_slow`: the lowest threshold of the slow log's, LATENCY's, and this."""
        self.replicas_min = config.table.integer("min-replicas-to-write")
        self.latency = LatencyMonitor()
        self.rates = Rates()
        self.run_id = secrets.token_hex(20)
        self.keys_loaded = sum(database.size for space in node.spaces() for database in space.by_id)
        self.expiry = ActiveExpiry(self)
        self.indexing = Indexing(self)
        self.timer = Timer(self)
        self.checkpoint_waiters: list[Session] = []
        self.saves = Saves(self)
        self.migrations = 0
        """Under way."""
        self.copies = FullCopies()
        self.backups: dict[int, Backup] = {}
        """Being read, by session."""
        self.stop_event = trio.Event()
        self.saves_at_stop = True
        self.eviction = Eviction(self)
        self.reclaimer = Reclaimer(self)
        config.attach(self)
        self.monitors = Monitors()
        self.by_id: dict[int, Session] = {}
        self.is_special = False
        self.notes_new = False
        self.notes_misses = False
        """Whether notifications about reads of missing keys are wanted: no request is on the fast path then."""
        self._next_session_id = 0
        self._configure(loaded_bytes)

    def _configure(self, loaded_bytes: int) -> None:
        """Applies the parameters. What the server has allocated since the data was loaded does not count as data."""
        self.refresh_notifications()
        self._refresh_use_counts()
        self.memory.leave_out_since(loaded_bytes)
        self.eviction.configure()
        self.refresh_special()
        self.acl.start()

    # -- the turn

    def begin_turn(self) -> None:
        """Fixes the time for everything in this turn, as long as nothing in it takes long (`note_slow`)."""
        self.set_time()
        self.stats.turns += 1
        self.node.account_time()
        self.node.shards.set_time(self.wall_us, self.node.now())
        if self.eviction.limit:
            self.eviction.run()

    def set_time(self) -> None:
        """Takes the time of now for what comes next."""
        now_ns = time.time_ns()
        self.now = now_ns / 1e9
        self.now_ms = now_ns // 1_000_000
        self.wall_us = now_ns // 1000

    def end_turn(self) -> None:
        """Proposes what was executed, and tells the world what has become final."""
        if self.router.batcher.batches:
            self.router.batcher.flush()
        self.node.long_values.end_turn(self.node.inbox.take)
        self.feed.ask()
        self.node.shards.gather(self.node.now())
        self.router.end_turn()
        if self.node.is_replicated:
            self.feed.end_turn()
        if self.tracking.sessions:
            self.tracking.end_turn()
        if self.waits.waiting:
            self.waits.end_turn()
        if self.long_requests.sessions:
            self.long_requests.end_turn()
        if self.pubsub.interests.changed:
            self.pubsub.interests.end_turn()

    def refresh_special(self) -> None:
        """To be called when something changes that every request has to be checked for."""
        self.is_special = (
            bool(self.monitors.sessions)
            or self.pause.is_on()
            or self.eviction.is_refusing
            or self.node.full_disk.refusal is not None
            or self.notes_misses
            or self.scripting.is_busy
            or self.replicas_min > 0
            or self.oversize.is_measured()
        )

    def answers_within(self, session: Session) -> bool:
        """Whether the present request's reply is a part of that of EXEC or of a script: it can't come later."""
        return bool(session.in_exec) or self.scripting.run_of_now is not None

    # -- refusals

    def error_reply(self, error: ClientError) -> Error:
        """The reply for an error, counted by its code."""
        error.__traceback__ = None  # constants are raised again and again, and would gather tracebacks for ever
        text = error.text
        if type(error) is not CountedError:
            self.stats.count_error(text)
        return Error(text)

    def acl_refusal(self, session: Session, route: Route, argv: list[bytes]) -> ClientError | None:
        """Why this user may not run this request."""
        if not session.is_restricted():
            return None
        return self.acl.refusal(session, route.row, argv)

    def permission_refusal(self, session: Session, route: Route, argv: list[bytes]) -> Error | None:
        """Why a queued command may not run: permissions may have changed since."""
        if not session.is_restricted():
            return None
        denied = self.acl.check(session, route.row, argv, "multi")
        if denied is None:
            refused = self.acl.unnamed_refusal(session, route.row, argv)
            return None if refused is None else self.error_reply(refused)
        return self.error_reply(
            ClientError(
                "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This "
                f"command is no longer allowed for the following reason: {EXEC_REASONS[denied]}"
            )
        )

    def allows_protected(self, session: Session, route: Route) -> bool:
        """Whether `enable-debug-command` or `enable-module-command` lets this client have such a command."""
        allowed = self.config.table[f"enable-{route.name.split('|')[0].lower()}-command"]
        return allowed == "yes" or (allowed == "local" and session.sock is not None and is_local(session.sock))

    def write_refusal(self, route: Route) -> ClientError | None:
        """Why nothing may be written now: the disk, missing replicas, or the memory limit."""
        if self.node.full_disk.refusal is not None and route.is_write and self._leads_all():
            return ClientError(self.node.full_disk.refusal)
        if route.is_write and self.lacks_replicas():
            return NO_REPLICAS
        if self.eviction.is_refusing and "denyoom" in route.row.flags:
            return OUT_OF_MEMORY
        return None

    def leader_refusal(self) -> str | None:
        """Why the shards that are led here take no writes now, from any node's clients."""
        return self.node.full_disk.refusal or (NO_REPLICAS.text if self.lacks_replicas() else None)

    def lacks_replicas(self) -> bool:
        """Whether a shard that is led here has fewer live followers than `min-replicas-to-write` asks for."""
        if not self.replicas_min:
            return False
        led = [replica for replica in self.node.shards.replicas.values() if replica.is_leader]
        return any(live_peers(replica) < self.replicas_min for replica in led)

    def lacks_leader(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        """Whether a command would have to wait for a leader that does not answer."""
        if not self.router.is_routed(route):
            return False
        return self.router.lacks_leader(names_of(route, argv, session.database, self.config.databases))

    def failover_seconds(self) -> float:
        """See `FAILOVER_ELECTIONS`."""
        return FAILOVER_ELECTIONS * self.node.settings.election_ticks * self.node.settings.tick_seconds

    def _leads_all(self) -> bool:
        """Whether every write is known to go to this node's disk. Otherwise the shards' leaders refuse it."""
        replica = self.node.shards.replicas.get(ShardId(self.node.shards.slots.sole_shard()))
        return replica is not None and replica.is_leader

    # -- who is who

    def has_passwords(self) -> bool:
        """Whether the default user needs one."""
        return not self.acl.default.needs_no_password

    def user_name(self, session: Session) -> bytes:
        """Who a session is logged in as."""
        return DEFAULT if session.user is None else session.user.name

    def redirect_of(self, session: Session) -> int:
        """The client that gets a session's invalidations; -1: it does not track, 0: itself."""
        return -1 if session.tracking is None else int(session.tracking.redirect)

    def log_in(self, session: Session, name: bytes, password: bytes) -> None:
        """Raises: ClientError WRONGPASS."""
        if not self.acl.log_in(session, name, password):
            raise ClientError("WRONGPASS invalid username-password pair or user is disabled.")
        session.authenticated = session.parser.authenticated = True
        session.refresh_special()

    def log_out(self, session: Session) -> None:
        """Back to the state of a new connection."""
        session.user = self.acl.default
        session.authenticated = session.parser.authenticated = self.acl.is_open()
        session.refresh_special()

    # -- sessions

    def new_session(self, sock: socket.socket, address: str, laddress: str) -> Session:
        self._next_session_id += 1
        self.stats.connections_received += 1
        session = Session(self._next_session_id, sock, address, laddress, self.now, self.config.request_limits)
        session.is_cluster_client = self.listeners.is_for_cluster_clients(laddress)
        self.log_out(session)
        self.by_id[session.id] = session
        return session

    def redirects(self, session: Session) -> bool:
        """Whether a client gets MOVED for keys that are led elsewhere. It keeps a cluster client's slot map current."""
        return session.is_cluster_client or self.node.settings.redirects

    def leave_transaction(self, session: Session) -> None:
        """Leaves MULTI and forgets watched keys."""
        session.multi = None
        session.multi_failed = False
        session.watch_marks.clear()
        session.refresh_special()

    def waits_for_keys(self, session: Session) -> bool:
        """Whether a client waits in a blocking command, wherever that is executed."""
        return session.id in self.router.waiting.waiters

    def session_closed(self, session: Session) -> None:
        """Forgets a session that is gone."""
        self.by_id.pop(session.id, None)
        self.router.session_closed(session)
        self.pubsub.forget(session)
        self.feed.forget(session)
        if session.id in self.backups:
            self.backups.pop(session.id).close()
        self.copies.forget(session)
        self.tracking.disable(session)
        if session.is_monitor:
            self.monitors.sessions.pop(session.id, None)
            self.refresh_special()

    def check_output_limit(self, session: Session) -> None:
        """Closes a client that does not read what it is sent."""
        kind = "pubsub" if session.subscription_count() else "normal"
        hard, soft, soft_seconds = self.config.output_limits[kind]
        size = session.output_bytes()
        if hard and size > hard:
            self.reactor.close(session, "output buffer limit")
        elif soft and size > soft:
            if not session.soft_limit_since:
                session.soft_limit_since = self.node.now()
            elif self.node.now() - session.soft_limit_since > soft_seconds:
                self.reactor.close(session, "output buffer limit")
        else:
            session.soft_limit_since = 0.0

    # -- slow log, log

    def note_slow(self, session: Session, argv: list[bytes], duration_us: float) -> None:
        """Takes note of a slow request, in the slow log and for LATENCY, as far as it is slow enough for either.

        Deadlines that others set in the same turn count from now: a lock for a second must not have ended before its
        owner hears that it has it.
        """
        if not self.answers_within(session):
            self.set_time()
        flags = self.routes.find(argv).row.flags
        if duration_us > self.slowlog.threshold_us >= 0 and "skip_slowlog" not in flags:
            self.slowlog.add(int(self.now), int(duration_us), list(redacted(argv)), session.address, session.name)
        self.note_spike("fast-command" if "fast" in flags else "command", int(duration_us) // 1000)

    def note_spike(self, event: str, milliseconds: int) -> None:
        """Takes note for LATENCY of what has held up everybody, if it is long enough."""
        if milliseconds >= self.latency.threshold_ms > 0:
            self.latency.add(event, int(self.now), milliseconds)

    def slowlog_resize(self, length: int) -> None:
        """CONFIG SET slowlog-max-len."""
        self.slowlog.length_max = length
        self.slowlog.trim()

    def config_changed(self) -> None:
        """Takes over what CONFIG SET has changed."""
        self.latency.threshold_ms = self.config.table.integer("latency-monitor-threshold")
        self.slowlog.threshold_us = self.config.table.integer("slowlog-log-slower-than")
        thresholds_us = [self.slowlog.threshold_us] if self.slowlog.threshold_us >= 0 else []
        if self.latency.threshold_ms:
            thresholds_us.append(1000 * self.latency.threshold_ms - 1)  # what takes exactly as long counts
        self.slow_seconds = min([*thresholds_us, LATE_US]) / 1e6
        self.replicas_min = self.config.table.integer("min-replicas-to-write")
        self.router.requests.configure()
        self.eviction.configure()
        self.pubsub.interests.changed.add(OWN_EVENTS)
        self.refresh_notifications()
        self._refresh_use_counts()
        self.refresh_special()

    def refresh_notifications(self) -> None:
        """To be called after any change of what this node's clients or others' want to hear."""
        wanted = self.config.data.notify_events
        self.notes_misses = bool(wanted & events.KEY_MISS)
        self.notes_new = bool(wanted & events.NEW)

    def _refresh_use_counts(self) -> None:
        rng = self.node.rng if self.config.data.counts_uses else None
        for space in self.node.spaces():
            for database in space.by_id:
                database.count_uses(rng)

    def commands_processed(self) -> int:
        """Since start or CONFIG RESETSTAT."""
        return sum(route.calls for route in self.routes.by_name.values())

    def save(self, session: Session) -> None:
        """SAVE: the session goes on when everything that there is now is in checkpoints on the disk.

        One that is under way already may not hold all of it, so another follows.
        """
        self.saves.request()
        self.checkpoint_waiters.append(session)
        session.blocked = self.checkpoint_waiters
        session.refresh_special()

    def answer_saves(self) -> None:
        """Lets those go on who wait for a checkpoint that is on the disk now."""
        self.saves.tick()
        if self.checkpoint_waiters and not self.saves.is_busy():
            waiters = self.checkpoint_waiters[:]
            self.checkpoint_waiters.clear()
            for session in waiters:
                if session.closed_reason is None:
                    session.blocked = None
                    session.refresh_special()
                    self.dispatcher.answer_late(session, self.saves.outcome())
                    self.reactor.resume(session)

    def request_stop(self, *, saves: bool) -> None:
        """SHUTDOWN."""
        self.saves_at_stop = saves
        self.stop_event.set()

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT."""
        self.stats = Stats()
        self.eviction.evicted_count, self.eviction.exceeded_seconds = 0, 0.0
        for space in self.node.spaces():
            space.expired_count = 0
        for route in self.routes.by_name.values():
            route.calls = route.rejected = route.failed = route.missed = 0
            route.seconds = 0.0
            route.latencies = no_latencies()

    def log(self, level: str, text: str) -> None:
        """One line on the console."""
        console.log(level, text)

    def log_failed_together(self, what: str) -> None:
        """Says which defect has requests that came together run one by one: nobody would notice it otherwise."""
        self.log("error", f"{what}: a batch failed; its requests run one by one:\n{traceback.format_exc()}")

    def close(self) -> None:
        """Ends all connections, writes what is left, and releases the directory."""
        self.node.disconnect()
        self.listeners.close_unix()
        self.reactor.close_all()
        self.node.close(saves=self.saves_at_stop)
        self.saves.close()
        self.reactor.epoll.close()  # the node's connections to its peers are in it until then
