"""The router: sends admitted commands to the shards, and drives everything that is in flight at the end of a turn.

A command goes one of four ways: to a leader on this node, to a leader on another, into a two-phase commit, or to this
node's snapshot. Most are requests of a batch (`batcher`); the others are jobs (`jobs`).
"""

from collections.abc import Callable
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.group.log_owner import nothing
from makoredis.cluster.net.batch_messages import (
    AwaitKeys,
    BatchAnswered,
    BatchMessage,
    BatchRecorded,
    ForgetWaiter,
    FreezePool,
    PoolFrozen,
    RecordBatch,
    SubmitBatch,
    WakeWaiter,
)
from makoredis.cluster.net.feed_messages import Definitions, FetchDefinitions
from makoredis.cluster.net.messages import AwaitDefinitions, HasDefinitions, Listeners, PeerMessage
from makoredis.cluster.node import Node
from makoredis.data.access import Access
from makoredis.data.slots import slot_of
from makoredis.server.acl.control import AccessControl
from makoredis.server.batching.batcher import Batcher
from makoredis.server.batching.leader import Leader
from makoredis.server.batching.replayable import Replay
from makoredis.server.batching.waiting import Waiting
from makoredis.server.config.config import Config
from makoredis.server.jobs.all_keys import AllKeys
from makoredis.server.jobs.definition_copy import DefinitionCopy
from makoredis.server.jobs.jobs import Jobs
from makoredis.server.jobs.performing import Performer
from makoredis.server.jobs.snapshot_reads import SnapshotReads
from makoredis.server.jobs.transactions import Transactions
from makoredis.server.lookup.keys import divide, names_of
from makoredis.server.lookup.reach import Reach
from makoredis.server.lookup.routes import Route
from makoredis.server.notify.feed import Feed
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.accounts import Accounts
from makoredis.server.request.handlers import Handlers
from makoredis.server.request.in_flight import Requests
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.topology import moved
from makoredis.server.turn.clock import TurnClock
from makoredis.server.turn.timer import Timer


class Router:
    """Where the requests of this node's clients go."""

    def __init__(
        self,
        node: Node,
        config: Config,
        clock: TurnClock,
        timer: Timer,
        clients: ClientTable,
        conditions: Conditions,
        acl: AccessControl,
        handlers: Handlers,
        accounts: Accounts,
        pubsub: PubSub,
        tracking: TrackingTable,
        feed: Feed,
    ) -> None:
        self.node = node
        self.config = config
        self.clock = clock
        self.timer = timer
        self.clients = clients
        self.conditions = conditions
        self.stats = handlers.stats
        self.pubsub = pubsub
        self.tracking = tracking
        self.feed = feed
        self.shards = node.shards
        self.slots = node.shards.slots
        self._inbox: list[BatchMessage] = []
        """From this node to itself."""
        self.receivers: dict[type, Callable[[NodeId, Any], None]] = {}
        """By type of message, for the stages that are built after this one."""
        self.on_connected: list[Callable[[NodeId], None]] = []
        self.leader = Leader(node, clock, conditions, handlers, accounts, pubsub, self.send)
        self.performer = Performer(node, clients, conditions, handlers, pubsub)
        self.requests = requests = Requests(node, config, clients, tracking, accounts)
        self.snapshot = SnapshotReads(node, clock, handlers)
        self.jobs = jobs = Jobs(
            node, config, clock, clients, conditions, handlers, pubsub, tracking, requests, self.snapshot
        )
        self.combining = jobs.combining
        self.definition_copy = DefinitionCopy(node)
        self.transactions = Transactions(node, config, acl, handlers, tracking, requests, jobs)
        self.all_keys = AllKeys(node, clock, handlers, tracking, requests, self.snapshot, jobs)
        self.batcher = Batcher(node, config, conditions, handlers.scripting, tracking, self.leader, requests, jobs)
        self.waiting = Waiting(
            node, clock, timer, self.stats, conditions, clients, tracking, requests, jobs, self.batcher, self.send
        )
        shared = self.shards.fast_path
        shared.send, shared.replay, shared.is_used = self.send, Replay(handlers).run, self.batcher.fast_path.is_on

    def is_waiting(self) -> bool:
        """Whether a client waits for something that needs ticks."""
        return bool(self.jobs.propagation.waiting) or self.requests.is_asking()

    # -- one command

    def start(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Runs a command; its reply follows when it is final."""
        if self.conditions.monitors.sessions:
            self.conditions.monitors.feed(session, route.row, argv)
        redirection = self._redirection(session, route, argv)
        if redirection is not None:
            session.answer(self.stats.error_reply(redirection))
            return
        if route.reach is Reach.DEFINITIONS:
            self.jobs.run_on_definitions(self.jobs.job_of(session, route, argv))
            return
        if session.reads_here and "readonly" in route.row.flags:
            stale = self.snapshot.refusal(route, argv)
            if stale is not None:
                session.answer(self.stats.error_reply(stale))
                return
        if session.tracking is not None:
            self.tracking.asks(session, [(route, argv)])
        if route.reach is Reach.EVERYTHING:
            self.all_keys.start(session, route, argv)
        elif "blocking" in route.row.flags:
            self.waiting.start(session, route, argv)
        else:
            self.jobs.begin(self.jobs.job_of(session, route, argv))

    def _redirection(self, session: Session, route: Route, argv: list[bytes]) -> ClientError | None:
        """Where a client is sent that follows redirections, if all keys are led elsewhere."""
        if not self.conditions.redirects(session) or session.reads_here or session.is_internal:
            return None
        divided = divide(self.slots, names_of(route, argv, session.database, self.config.databases))
        if len(divided) != 1:
            return None
        shard, names = next(iter(divided.items()))
        if self.shards.leaders.of(ShardId(shard))[0] in (0, self.shards.node):
            return None
        return moved(self.node, session, slot_of(names[0][1]))

    # -- peers

    def run_part(self, access: Access, operation: bytes) -> bytes:
        """Does a shard's part of a transaction."""
        self.clock.advance()
        access.now_ms = self.clock.now_ms
        return self.performer.run_part(access, operation)

    def send(self, node: NodeId, message: BatchMessage) -> None:
        """Sends to any node. What this one says to itself is heard before the turn ends."""
        if node == self.shards.node:
            self._inbox.append(message)
        else:
            self.shards.send(node, message)

    def peer_message(self, sender: NodeId, message: PeerMessage) -> None:
        if type(message) is BatchAnswered:
            self.requests.batch_answered(message)
        elif type(message) is SubmitBatch:
            self.leader.take(sender, message)
        elif type(message) is BatchRecorded:
            self.batcher.fast_path.count(sender, message)
        elif isinstance(message, RecordBatch | FreezePool | PoolFrozen):
            replica = self.shards.replicas.get(ShardId(message.shard))
            if replica is not None and replica.fast is not None and not replica.is_silent:
                replica.fast.step(sender, message)
        elif type(message) is AwaitKeys:
            self.leader.register(sender, message)
        elif type(message) is WakeWaiter:
            self.waiting.wake(sender, message)
        elif type(message) is ForgetWaiter:
            self.leader.forget(message)
        elif isinstance(message, AwaitDefinitions | HasDefinitions):
            self.jobs.propagation.peer_message(sender, message)
        elif isinstance(message, FetchDefinitions | Definitions):
            self.definition_copy.peer_message(sender, message)
        elif type(message) is Listeners:
            self.pubsub.interests.learn(sender, message)
        else:
            self.receivers.get(type(message), self.feed.peer_message)(sender, message)

    def peer_connected(self, node: NodeId) -> None:
        """Messages on the old connection may have been lost."""
        self.feed.peer_connected(node)
        self.requests.peer_connected(node)
        self.waiting.peer_connected(node)
        self.jobs.propagation.peer_connected(node)
        self.definition_copy.peer_connected(node)
        for callback in self.on_connected:
            callback(node)

    def peer_gone(self, node: NodeId) -> None:
        """Nothing is heard from a node any more."""
        self.pubsub.interests.peer_gone(node)
        self.leader.peer_gone(node)

    # -- the turn

    def _has_work(self) -> bool:
        is_waiting = self._inbox or self.batcher.batches or self.waiting.woken
        return bool(is_waiting) or self.leader.has_ready() or self.combining.bundles.has_work()

    def end_turn(self) -> None:
        """Hands out results and retries, until nothing is left to do."""
        if self._inbox:
            self._hear_own()  # results of reads, mostly, for which the shards have nothing to do
        if not self.shards.is_at_rest() or self._has_work():
            self._end_turn()
            if self.shards.snapshot.is_behind or self.shards.definitions.is_behind:
                self.clients.defer(nothing)  # the next turn goes on with it
        self.definition_copy.end_turn()
        self.jobs.propagation.end_turn()

    def _end_turn(self) -> None:
        self.requests.end_turn()
        bundles = self.combining.bundles
        while True:
            self._hear_own()
            if bundles.has_work():
                bundles.begin()
            self.shards.end_turn()
            self.leader.turn_away(self.shards.take_voided())
            if not self.requests.take() and not self._has_work():
                return

    def _hear_own(self) -> None:
        """Hands on this node's own messages, and runs what follows from them."""
        while True:
            inbox, self._inbox = self._inbox, []
            for message in inbox:
                self.peer_message(self.shards.node, message)
            self.leader.serve_waiters()
            self.waiting.serve()
            self.batcher.flush()
            if not self._inbox:
                return

    def tick(self) -> None:
        """A heartbeat has passed."""
        if self.conditions.oversize.look():
            self.conditions.refresh()
        self.requests.tick()
        self.combining.bundles.tick()
        self.batcher.multi_shard.begin_due()
        self.batcher.fast_path.tick()
        self.definition_copy.tick()
        self.leader.tick()
        self.waiting.tick()

    def session_closed(self, session: Session) -> None:
        self.waiting.forget(session)
        self.batcher.session_closed(session)
        self.requests.session_closed(session)
