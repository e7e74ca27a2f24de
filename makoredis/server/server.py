"""The server: builds the stages, and lists the order in which they see a turn, a tick and a session's end.

No stage imports this module. Each gets its collaborators, which are built before it; the few calls that point the other
way are the callbacks here. Only command handlers and INFO take the `Server`.
"""

import secrets
import socket
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from typing import Any, Protocol

import trio

from makoredis.base.ids import NodeId
from makoredis.base.ports import Port
from makoredis.base.tls import TlsSocket, common_name
from makoredis.cluster.changes.own_address import OwnAddress
from makoredis.cluster.jobs import repeat
from makoredis.cluster.log.log_owner import nothing
from makoredis.cluster.net.batch_messages import (
    AwaitKeys,
    BackdateWaiter,
    BatchAnswered,
    BatchRecorded,
    ForgetWaiter,
    RangePiece,
    RangeRequest,
    Submit,
    WakeWaiter,
)
from makoredis.cluster.net.feed_messages import (
    BarrierRequest,
    BarrierResponse,
    Changes,
    Definitions,
    FetchChanges,
)
from makoredis.cluster.net.messages import (
    BackupRequest,
    BackupResponse,
    EvictRequest,
    FetchMetadata,
    FloorsLogged,
    FullShards,
    Holds,
    RaiseFloor,
    SettingsNews,
    SettingsRequest,
    StatedSettings,
    ToShard,
)
from makoredis.cluster.net.messages import Listeners as ListenersMessage
from makoredis.cluster.node import Clients, Node
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.fastpath.pool import Record
from makoredis.server.acl.control import AccessControl
from makoredis.server.acl.log import AclLog
from makoredis.server.config.config import Config
from makoredis.server.crossshard.fetching import Fetching
from makoredis.server.crossshard.scheduler import Scheduler
from makoredis.server.execute.handlers import Handlers
from makoredis.server.execute.indexing import Indexing
from makoredis.server.execute.leader import Leader
from makoredis.server.execute.performing import Performer
from makoredis.server.execute.range_views import RangeViews
from makoredis.server.execute.replayable import RecoveredRequests
from makoredis.server.execute.snapshot_reads import SnapshotReads
from makoredis.server.info.causes import Causes
from makoredis.server.info.census import Census
from makoredis.server.info.client_info import ClientInfo
from makoredis.server.lookup.routes import Routes
from makoredis.server.memory.accounts import MemoryAccounts
from makoredis.server.memory.eviction import Eviction
from makoredis.server.memory.expiry import ActiveExpiry
from makoredis.server.memory.meter import MemoryMeter, anonymous_bytes
from makoredis.server.memory.prefetch import Prefetch
from makoredis.server.memory.reclaimer import Reclaimer
from makoredis.server.net.hooks import make_hooks
from makoredis.server.net.listeners import Listeners
from makoredis.server.net.peer_guard import admits_without_secret
from makoredis.server.net.reactor import Reactor, Stages
from makoredis.server.net.stop.sequence import Stop
from makoredis.server.notify.feed import Feed
from makoredis.server.notify.interests import OWN_EVENTS
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.notify.switches import Switches
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.accounts import Accounts
from makoredis.server.request.all_keys import AllKeys
from makoredis.server.request.cutter import Cutter
from makoredis.server.request.deadlines import Deadlines
from makoredis.server.request.delays.long_requests import LongRequests
from makoredis.server.request.delays.rechecks import Rechecks
from makoredis.server.request.delays.recovery import Recovery
from makoredis.server.request.dispatch import Dispatcher
from makoredis.server.request.fast_path import FastPath
from makoredis.server.request.in_flight import Requests
from makoredis.server.request.long_replies import LongReplies
from makoredis.server.request.metadata import Metadata
from makoredis.server.request.pause import Pause
from makoredis.server.request.router import Router
from makoredis.server.request.sentinel_port import SentinelPort
from makoredis.server.request.transactions import Transactions
from makoredis.server.request.waiting import Waiting
from makoredis.server.request.waits import Waits
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.clients import CLIENT_IDS_PER_NODE, ClientTable
from makoredis.server.sessions.connection import OPEN, Connection, Phase
from makoredis.server.sessions.modes import Login
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait
from makoredis.server.settings.admission import Admission
from makoredis.server.settings.local import LocalSettings, apply_stored_parameters
from makoredis.server.settings.replication import SharedSettings
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.monitors import Monitors
from makoredis.server.state.peer_leases import PeerLeases
from makoredis.server.stats.counters import Stats
from makoredis.server.stats.latency import LatencyMonitor
from makoredis.server.stats.rates import Rates
from makoredis.server.stats.slow_commands import SlowCommands
from makoredis.server.stats.slowlog import SlowLog
from makoredis.server.transfer.archives import Archives
from makoredis.server.transfer.backups import Backups
from makoredis.server.transfer.client_thread import ClientThread
from makoredis.server.transfer.full_copy import FullCopies
from makoredis.server.transfer.saves import Saves
from makoredis.server.transfer.standby import Standby
from makoredis.server.turn.agenda import ALL_STAGES, FEED, LONG_REPLIES, LONG_VALUES, SETTINGS, WAITS, Agenda
from makoredis.server.turn.clock import TurnClock
from makoredis.server.turn.polls import Polls
from makoredis.server.turn.timer import IDLE_TICK_SECONDS, Timer
from makoredis.server.users.user import User
from makoredis.storage.disk import Durability
from makoredis.txn.shard.participant import Participant
from resp.replies import Reply


class Reporter(Protocol):
    """Exchanges reports on the cluster with the other nodes (`makoredis.health.recorder`)."""

    def receivers(self) -> dict[type, Callable[[NodeId, Any], None]]:
        """Its entries in the table of peer messages."""
        ...

    def judge_health(self, reply: Callable[[Reply], None], *, names_keys: bool) -> None:
        """Passes the verdict on the cluster to `reply`, now or later."""
        ...


class Server(Stages):
    """One node and its clients."""

    def __init__(
        self,
        config: Config,
        open_node: Callable[[Clients], Node],
        make_reporter: Callable[["Server"], Reporter] | None = None,
    ) -> None:
        """The node and the reporter call the server, so it builds them too. Raises: what `open_node` raises."""
        self.config = config
        self.memory = MemoryMeter()  # first, so that it counts what is recovered as data
        apply_stored_parameters(config)
        self._has_cold = config.data.cold_values
        self.node = node = open_node(self)
        loaded_bytes = anonymous_bytes()
        self.run_id = secrets.token_hex(20)
        self.keys_loaded = sum(space.key_count() for space in node.spaces())
        self.stop_event = trio.Event()
        self.saves_at_stop = True
        self.migrations: set[ClientThread] = set()
        """Under way."""
        self.copies = FullCopies()
        self.polls = Polls()
        self._last_session_id = (node.settings.id - 1) * CLIENT_IDS_PER_NODE
        self._clients_checked_at = 0.0
        self._build_shared(config, node)
        self._build_request_path(config, node)
        self._build_background(config, node)
        self.reporter = None if make_reporter is None else make_reporter(self)
        self._add_receivers(node)
        self._configure(loaded_bytes)

    def _build_shared(self, config: Config, node: Node) -> None:
        self.agenda = Agenda()
        self.clock = TurnClock(node)
        self.timer = Timer(self, node, self.clock)
        self.stats = Stats()
        self.rates = Rates()
        self.slowlog = SlowLog()
        self.latency = LatencyMonitor(self.clock)
        self.clients = ClientTable(self.clock, node.now, self.timer.wake_at, self._session_ended)
        self.by_id = self.clients.by_id
        self.monitors = Monitors()
        self.leases = PeerLeases(node)
        self.conditions = Conditions(node, config, self.clock, self.monitors)
        self.routes = Routes(config.renamed, self.usable_databases, self)

    def _build_request_path(self, config: Config, node: Node) -> None:
        """From the last stage to the first."""
        agenda, clock, timer, stats, routes = self.agenda, self.clock, self.timer, self.stats, self.routes
        clients, conditions = self.clients, self.conditions
        self.pubsub = pubsub = PubSub(node, config, clients, conditions, self.leases)
        self.tracking = tracking = TrackingTable(node, config, clients)
        self.feed = feed = Feed(node, agenda, routes, clients, pubsub, tracking)
        acl_log = AclLog(config, clock, stats, self._describe)
        self.acl = acl = AccessControl(node, config, clients, acl_log, self._user_changed)
        local = LocalSettings(node, config, acl, self.config_changed)
        self.settings = settings = SharedSettings(node, config, agenda, local, clients, self._settings_answered)
        self.admission = admission = Admission(node, clients, acl, settings)
        self.scripting = scripting = Scripting(
            node, config, clock, stats, routes, acl, conditions, tracking, self.stop_event, self._serve_others
        )
        slow = SlowCommands(clock, self.slowlog, self.latency)
        self.handlers = handlers = Handlers(routes, stats, conditions, scripting, RangeViews(node), slow)
        self.long_replies = long_replies = LongReplies(node, agenda, clients, handlers.views)
        self.performer = Performer(node, clock, conditions, handlers, pubsub)
        leader = Leader(node, clock, conditions, handlers, self.performer, pubsub, feed.stream, self.leases)
        self.leader = leader
        snapshot = SnapshotReads(node, clock, handlers)
        fetching = Fetching(node, clock, handlers, pubsub, conditions.oversize, snapshot)
        self.scheduler = scheduler = Scheduler(node, clients, leader, fetching)
        self.pause = Pause(clock, timer, clients, conditions, scripting)
        rechecks = Rechecks(acl, self.pause)
        self.requests = requests = Requests(node, config, clients, leader, FastPath(node, conditions), rechecks)
        self.metadata = metadata = Metadata(scripting, requests, settings.propagation)
        self.accounts = accounts = Accounts(config, clock, stats, scripting, slow)
        self.router = router = Router(
            node, clients, conditions, tracking, accounts, leader, snapshot, scheduler, requests, metadata, long_replies
        )
        self.waiting = Waiting(clock, conditions, router)
        self.transactions = Transactions(acl, handlers, settings, self.waiting)
        self.client_info = ClientInfo(clock, routes, self.transactions)
        self.waits = Waits(node, agenda, clock, stats, clients)
        self.long_requests = LongRequests(node, agenda, routes, clients)
        self.recovery = Recovery(node, clients)
        self.deadlines = Deadlines(router)
        self.sentinel = SentinelPort(config, stats, routes, admission)
        self.dispatcher = Dispatcher(
            node, config, stats, routes, acl, conditions, self.pause, feed, self.recovery, admission, handlers,
            Cutter(node, routes, acl, conditions), router, AllKeys(clock, handlers, router), self.waiting,
            self.sentinel,
        )  # fmt: skip
        self.reactor = Reactor(
            self, node, config, clock, timer, stats, clients, self.dispatcher, self.long_requests, self.waits
        )
        self.stop = Stop(self.reactor, self.pause, self.waiting, self.polls, self.stop_event.set)
        self.listeners = Listeners(self.reactor.doors, config.table.integer("tcp-backlog"))

    def _build_background(self, config: Config, node: Node) -> None:
        clock, conditions, clients = self.clock, self.conditions, self.clients
        self.causes = Causes(node, self.latency, self.scheduler.contention, self.reactor.turns)
        self.switches = Switches(node, self.pubsub, self.sentinel.channels)
        self.expiry = ActiveExpiry(node, self.clock, self.stats, self.conditions)
        self.indexing = Indexing(node, self.clock, self.leader)
        self.saves = Saves(node, config, clock, self.routes, conditions, self.keys_loaded)
        accounts = MemoryAccounts(node, clients, self.tracking, self.scripting.engine.interpreter)
        self.eviction = Eviction(
            node, config, clock, self.timer, conditions, self.latency, self.memory, clients, accounts
        )
        self.census = Census(node, clients, self.waiting, self.eviction, self.scripting.engine)
        self.prefetch = Prefetch(node, conditions, self.router, self.reactor)
        self.backups = Backups(conditions, self.stats, clients, self.settings.local, self.saves)
        self.reclaimer = Reclaimer(node, clock, self.eviction, self.rates)
        self.archives = Archives(node, self.acl, self.reclaimer.request)
        # Replies may wait for the snapshot, and a batch of slots waits for its round trips anyway.
        self._catching_up = node.jobs.start("catch-up", repeat(self._catch_up), lambda: 1)
        self._moving = node.jobs.start("slot-move", repeat(self._move_slots), lambda: 1)
        self.standby = Standby(node, conditions, clients, self.reactor)

    def _add_receivers(self, node: Node) -> None:
        """Enters the stages in the node's table of peer messages."""
        of_feed = self._announcing(FEED, self.feed.peer_message)
        of_settings = self._announcing(SETTINGS, self.settings.peer_message)
        propagation = self.settings.propagation
        of_propagation = self._announcing(SETTINGS, propagation.peer_message)
        of_floors = self._announcing(SETTINGS, propagation.floors.peer_message)
        receivers: dict[type, Callable[[NodeId, Any], None]] = {
            Submit: self._take_batch,
            ToShard: partial(self._take_for_shard, node.inbox.receivers[ToShard]),
            BatchAnswered: self.router.batch_answered,
            BatchRecorded: self.router.batch_recorded,
            RangeRequest: self.handlers.views.serve,
            RangePiece: self.long_replies.take,
            AwaitKeys: self.leader.register,
            ForgetWaiter: self.leader.forget,
            BackdateWaiter: self.leader.backdate,
            WakeWaiter: self.waiting.wake,
            ListenersMessage: self._announcing(FEED, self.pubsub.interests.learn),
            EvictRequest: self.eviction.relieve,
            FullShards: self.eviction.pressure.peer_message,
            BackupRequest: self.backups.serve,
            BackupResponse: self.backups.take,
            Holds: self.archives.adopt,
            StatedSettings: node.identity.agreement.take,
            **dict.fromkeys((FetchChanges, Changes, BarrierRequest, BarrierResponse), of_feed),
            **dict.fromkeys((SettingsRequest, SettingsNews), of_settings),
            **dict.fromkeys((FetchMetadata, Definitions), of_propagation),
            **dict.fromkeys((RaiseFloor, FloorsLogged), of_floors),
        }
        if self.reporter is not None:
            receivers.update(self.reporter.receivers())
        node.inbox.receivers.update(receivers)

    def _take_batch(self, sender: NodeId, message: Submit) -> None:
        self._keep_real_time()
        self.leader.take(sender, message)

    def _take_for_shard(self, receiver: Callable[[NodeId, Any], None], sender: NodeId, message: ToShard) -> None:
        self._keep_real_time()
        receiver(sender, message)

    def _keep_real_time(self) -> None:
        """Requests that were just read may have begun after this turn did, and an archive's moments must show that."""
        if self.node.shards.roster.is_archived:
            self.clock.advance()

    def _announcing(self, stage: int, receiver: Callable[[NodeId, Any], None]) -> Callable[[NodeId, Any], None]:
        def receive(sender: NodeId, message: Any) -> None:
            self.agenda.announce(stage)
            receiver(sender, message)

        return receive

    def _configure(self, loaded_bytes: int) -> None:
        """Applies the parameters. What the server has allocated since the data was loaded does not count as data."""
        config = self.config
        self._address = OwnAddress(self.node, config.table.values)
        self._hooks = make_hooks(config, self.node, self.listeners, self._address, self.eviction.check_cold_values)
        config.name_unused(config.stated)
        self.memory.leave_out_since(loaded_bytes)
        self.config_changed()
        self.settings.start()

    def connect(self) -> None:
        """Listens for the peers, and dials them. Raises: OSError when the address is taken."""
        self._address.refresh()
        self.node.connect(self.reactor)

    def set_parameters(self, pairs: list[tuple[str, str]]) -> None:
        """CONFIG SET on this node. Raises: ClientError."""
        self.config.set_many(pairs, self._hooks)
        self.config_changed()

    def config_changed(self) -> None:
        """Has the stages take over the parameters."""
        self.standby.configure(self.settings.local.standby_mark())
        self.conditions.note_copies(self.settings.local.takeovers())
        for session in [each for each in self.clients.by_id.values() if self.conditions.is_fenced(each)]:
            self.clients.close_now(session, "its copy has another token now")
        self.pause.follow(self.settings.local.pause())
        self.accounts.configure()
        self.requests.configure()
        self.node.verifier.period_seconds = self.config.table.integer("verify-period-seconds")
        self.eviction.configure()
        self._has_cold = self._has_cold or self.eviction.cold.is_on  # values stay on disk when it is switched off
        self.prefetch.configure(is_used=self._has_cold, is_eager=self.eviction.cold.is_eager)
        self.pubsub.interests.changed.add(OWN_EVENTS)
        self.agenda.announce(FEED)
        rng = self.node.rng if self.config.data.counts_uses else None
        for space in self.node.spaces():
            for database in space.distinct():
                database.count_uses(rng)
        self.conditions.refresh()

    # -- callbacks

    def usable_databases(self) -> int:
        """Returns how many databases a client may select."""
        return min(self.config.databases, self.config.data.databases)

    def _serve_others(self, running: Session | None) -> None:
        self.reactor.serve_while_busy(running)

    def _describe(self, client: Client) -> str:
        session = self.by_id.get(client.id)
        return "" if session is None else self.client_info.line(session)

    def _user_changed(self, user: User) -> None:
        self.waiting.refuse_forbidden(user, self.acl)

    def _settings_answered(self) -> None:
        self.admission.tick()
        self.requests.retry_outdated()

    # -- what the node calls

    def run_part(self, access: Access, operation: bytes) -> bytes:
        return self.performer.run_part(access, operation)

    def admits_peer(self, sock: socket.socket) -> bool:
        return admits_without_secret(self.config.table, self.acl, sock)

    def refuses_writes(self, space: Keyspace) -> bool:
        return self.conditions.leader_refusal(space) is not None or self.conditions.oversize.is_measured()

    def replay(self, participant: Participant, records: list[Record]) -> int:
        return RecoveredRequests(self.handlers).run(participant, records)

    def peer_connected(self, node: NodeId) -> None:
        """Messages on the old connection may have been lost."""
        self.agenda.announce(ALL_STAGES)
        self.feed.peer_connected(node)
        self.requests.peer_connected(node)
        self.waiting.peer_connected(node)
        self.settings.peer_connected(node)
        self.eviction.pressure.peer_connected(node)
        self.backups.peer_connected(node)
        self.archives.tell(node)

    def peer_gone(self, node: NodeId) -> None:
        """Nothing is heard from a node any more."""
        self.agenda.announce(FEED)
        self.pubsub.interests.peer_gone(node)
        self.leader.peer_gone(node)

    # -- the turn

    def begin_turn(self) -> None:
        """Fixes the time for everything in this turn, as long as nothing in it takes long (`Accounts.note_slow`)."""
        self.clock.advance()
        self.stats.turns += 1
        now = self.clock.uptime
        if now >= self.node.shards.roster.tick_due:
            self.node.account_time()
        self.node.shards.set_time(self.clock.wall_us, now)
        if self.config.data.unpacked_keys == 0:
            self.eviction.packer.pack_all()
        if self.eviction.limit and self.eviction.run() and self.node.durability is Durability.MEMORY:
            self._announce_evictions()
        if self._has_cold:
            self.pause.end_if_over()
            if self.eviction.cold.is_eager:
                self.eviction.cold.drop_all()

    def _announce_evictions(self) -> None:
        """Listeners hear of them ahead of this turn's replies, as in Redis. With a log it would cost another write."""
        if self.tracking.sessions or self.pubsub.channels or self.pubsub.patterns:
            self.end_turn()

    def end_turn(self) -> None:
        """Runs and proposes this turn's requests, and tells the world what has become final."""
        agenda, shards = self.agenda, self.node.shards
        if self.node.long_values.has_waiting():
            self.node.long_values.end_turn(self.node.inbox.take)
        if agenda.stages & FEED:
            self.feed.ask()
        if self._has_cold:
            self.prefetch.release()
        self._keep_real_time()
        self.router.end_turn()
        while self.waiting.has_work():
            self.waiting.serve()
            self.router.end_turn()
        if shards.authority.take_news():
            agenda.announce(SETTINGS)
        if agenda.stages:
            self._visit_stages()
        if self.conditions.is_out_of_memory:
            self.eviction.run()  # a deletion in this turn ends the refusal now
        if self.eviction.client_limit.limit:
            self.eviction.client_limit.enforce()
        if shards.snapshot.is_behind or shards.definitions.is_behind:
            self._catching_up.wake()
        if shards.mover.is_due:
            self._moving.wake()

    def _catch_up(self) -> bool:
        """Applies one more step of what is committed. Returns whether there was one."""
        shards = self.node.shards
        if not (shards.snapshot.is_behind or shards.definitions.is_behind):
            return False
        shards.stir()
        self.router.end_turn()
        return True

    def _move_slots(self) -> bool:
        """Begins the next batch of each shard that gives slots away."""
        shards = self.node.shards
        if shards.mover.proceed(shards.coordinator):
            shards.stir()
            self.router.end_turn()
        return False

    def _visit_stages(self) -> None:
        """A stage that still waits for something stays on the agenda."""
        agenda = self.agenda
        if agenda.take(SETTINGS):
            self.settings.end_turn()
            agenda.keep(SETTINGS, self.settings.is_waiting())
        # A listener's user may have lost its rights by a change that this node lacks.
        if not self.node.shards.authority.is_behind() and agenda.take(FEED):
            self.feed.end_turn()
            agenda.keep(FEED, self.feed.is_used())
        if agenda.take(WAITS) and self.waits.queues:
            self.waits.end_turn()
            agenda.keep(WAITS, len(self.waits.queues) > 0)
        if agenda.take(LONG_VALUES) and self.long_requests.sessions:
            self.long_requests.end_turn()
            agenda.keep(LONG_VALUES, len(self.long_requests.sessions) > 0)
        if agenda.take(LONG_REPLIES) and self.long_replies.replies:
            self.long_replies.end_turn()
            agenda.keep(LONG_REPLIES, len(self.long_replies.replies) > 0)
        if self.router.has_work():  # a stage has ended a request, or begun one
            self.clients.defer(nothing)

    def timer_turn(self, *, is_tick: bool) -> None:
        """A turn without input, for a deadline or a tick."""
        self.begin_turn()
        self.agenda.announce(ALL_STAGES)
        self.node.shards.stir()
        if is_tick:
            self.tick()
        elif self.node.keepers.is_short_of_memory:
            self.node.keepers.wake()
        if self.node.transport is not None:
            self.node.transport.send_due()
        self.clients.waits.ring(self.clock.steady_ms)
        self.waiting.tick()
        self.pause.end_if_over()
        self.reactor.run_resumed()
        self.end_turn()
        self.reactor.flush()
        self.clock.advance()  # pauses count from the end of a step
        if self.node.jobs.ready:
            self.clients.wake()

    def tick(self) -> None:
        """Ten times a second, less often while nothing happens."""
        before, calls = set(self.node.shards.replicas.values()), self.routes.call_count()
        self.deadlines.note_progress()
        self.node.tick()
        self.leases.tick()
        if self.node.shards.replicas and before.isdisjoint(self.node.shards.replicas.values()):
            self.config_changed()  # a new replica takes its eviction settings from an older one, if there is any
        if self.node.is_replicated:
            self.switches.tick()
            self.recovery.tick()
        self.settings.tick()
        self.admission.tick()
        if self.acl.is_audited:
            self.acl.audit.tick()
        if self.conditions.oversize.look():
            self.conditions.refresh()
        self.deadlines.tick()
        self.router.tick()
        self.handlers.views.tick()
        self.eviction.tick()
        self.prefetch.tick()
        self.backups.tick()
        self.archives.tick()
        self.standby.tick()
        self.polls.tick()
        self.answer_saves()
        self.reclaimer.tick()
        self.node.jobs.wake_all()
        self.reactor.run_slice()  # most jobs have no work, and need no turn of their own to find that out
        now = self.node.now()
        self.causes.tick()
        self.rates.sample(now, calls, self.stats.input_bytes, self.stats.output_bytes)
        if now - self._clients_checked_at >= 1.0:
            self._clients_checked_at = now
            self.reactor.check_clients()
        self.conditions.refresh()

    def is_idle(self) -> bool:
        """Whether all groups are quiesced, and nothing waits for time to pass, but deadlines."""
        return self.node.is_quiesced() and self._has_no_work()

    def is_quiet(self) -> bool:
        """Whether `beat` is enough for now: the same holds, except that reads keep some groups awake."""
        return self.node.is_quiet() and self._has_no_work()

    def beat(self) -> None:
        """A turn that only keeps the heartbeats going."""
        self.begin_turn()
        self.node.beat()
        self.end_turn()
        self.reactor.flush()

    def _has_no_work(self) -> bool:
        waits = self.clients.waits
        if waits.count(Wait.SAVE) or self.waits.queues or self.reclaimer.is_running or self.stop.has_begun:
            return False
        if self.router.is_waiting() or self.settings.is_waiting() or self.node.jobs.ready:
            return False
        if self.backups.is_waiting() or self.conditions.is_paused() or waits.has_held_commands():
            return False
        due_ms = self.expiry.next_due_ms()
        return due_ms is None or due_ms > self.clock.now_ms + 1000 * IDLE_TICK_SECONDS

    def next_deadline_ms(self) -> int | None:
        """When a stage next has something to do, by `TurnClock.steady_ms`."""
        wait_us = self.node.shards.roster.take_over_us - self.node.shards.time_us
        deadlines = [
            self.clock.steady_ms + wait_us // 1000 + 1 if wait_us > 0 else None,
            self.clients.waits.next_alarm_ms(),
            self.eviction.next_deadline_ms(),
        ]
        return min((each for each in deadlines if each is not None), default=None)

    # -- sessions

    def new_session(self, sock: socket.socket, address: str, laddress: str, phase: Phase = OPEN) -> Session:
        self._last_session_id += 1
        connection = Connection(sock, phase, self.clock.steady, self.config.request_limits, self.reactor.flush_queue)
        session = Session(self._last_session_id, connection, address, laddress, self.listeners.kind_of(laddress))
        self.by_id[session.id] = session
        if phase is OPEN:
            self.open_session(session)
        else:
            session.log_in(self.acl.default, Login.NONE)
        return session

    def open_session(self, session: Session) -> None:
        """Gives a connection that can take commands its first login."""
        self.stats.connections_received += 1
        if session.port is Port.SENTINEL:
            return
        self.acl.log_out(session)
        if isinstance(sock := session.connection.sock, TlsSocket):
            self.acl.log_in_by_certificate(session, common_name(sock.getpeercert()))

    def _session_ended(self, session: Session) -> None:
        """Has the stages forget a session."""
        session.show_reply(b"")
        self.archives.forget_reader(session)
        self.waiting.forget(session)
        self.node.shards.sessions.close(session.id)
        self.sentinel.forget(session)  # first, because `pubsub` does not know its subscriptions
        self.pubsub.forget(session)
        self.feed.forget(session)
        self.admission.forget(session)
        self.transactions.recalls.pop(session.id, None)
        self.backups.close(session)
        self.copies.forget(session)
        self.tracking.disable(session)
        if session.is_monitor:
            self.monitors.sessions.pop(session.id, None)
            self.conditions.refresh()

    # -- commands on the whole server

    def save(self, session: Session, *, has_dump: bool = True) -> None:
        """SAVE: the session goes on when everything that there is now is in checkpoints on the disk.

        One that is under way already may not hold all of it, so another follows.
        """
        self.saves.request(has_dump=has_dump)
        self.clients.waits.enter(session, Wait.SAVE)

    def answer_saves(self) -> None:
        """Lets those go on who wait for a checkpoint that is on the disk now."""
        self.saves.tick()
        if self.clients.waits.count(Wait.SAVE) and (not self.saves.is_busy() or self.saves.lacks_room()):
            for session in self.clients.waits.row(Wait.SAVE):
                session.answer_late(self.saves.outcome())
                self.clients.release(session)

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT."""
        self.stats.reset()
        self.routes.reset_statistics()
        self.eviction.evicted_count, self.eviction.exceeded_seconds = 0, 0.0
        self.eviction.client_limit.evicted_count = 0
        self.node.summaries.reset_expired_counts()

    def close(self) -> None:
        """Ends all connections, writes what is left, and releases the directory. Raises: StorageError."""
        self.node.disconnect()
        self.listeners.close_unix()
        self.reactor.close_all()
        self.acl.audit.close()
        self.prefetch.close()
        self.node.verifier.close()
        dump = partial(self.saves.finish, dumps=self.saves_at_stop and self.saves.is_due_at_stop())
        close = partial(self.node.close, saves=self.saves_at_stop)
        with closing(self.reactor.epoll), ExitStack() as steps:  # the last one runs first, and a failure skips none
            for step in (close, dump) if self._has_cold else (dump, close):  # a dump reads cold values from the store
                steps.callback(step)
