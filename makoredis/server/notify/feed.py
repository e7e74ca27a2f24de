"""The feed of final changes, as this node's subscribers and caching clients get it (docs/adr/0072).

A subscriber gets every message and notification that was published after it subscribed, once and in order, and none
from before. A caching client gets every invalidation. Where the node cannot keep this, it closes the connection.

* Nothing from before: a request that subscribes waits for a read barrier.
* Nothing left out at the end: a request that unsubscribes waits for one too.
* In order: the changes of all shards are merged by timestamp, wherever their replicas are (`stream`).
* No silent gap: listeners are closed when a shard's log no longer has what this node lacks, when the node is no member,
  when the feed is older than `max_staleness_ms`, and when another node may have left something out (`interests`).

The events of a Sentinel (`+switch-master`) come from this node itself, so they neither wait nor have gaps.
"""

import re
from functools import partial
from itertools import chain, takewhile

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId
from makoredis.base.ports import Port
from makoredis.cluster.log.log_owner import nothing
from makoredis.cluster.net.feed_messages import (
    KEYS,
    NOTICES,
    BarrierRequest,
    BarrierResponse,
    Changes,
    FeedMessage,
    FetchChanges,
)
from makoredis.cluster.net.messages import PeerMessage
from makoredis.cluster.node import Node
from makoredis.cluster.transactions.recency import Recency
from makoredis.server.lookup.routes import Route, Routes
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.notify.source import ChangeSource
from makoredis.server.notify.stream import Barrier, ChangeStream
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.connection import OPEN
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait
from makoredis.server.state.outage import SUBSCRIBES
from makoredis.server.turn.agenda import FEED, Agenda

LOOK_SECONDS = 0.1
"""How often membership, staleness and the shards' leaders are checked while anybody listens."""

_UNSUBSCRIBES = frozenset(("UNSUBSCRIBE", "PUNSUBSCRIBE", "SUNSUBSCRIBE", "RESET", "QUIT"))
_SHARE_BARRIER = SUBSCRIBES | _UNSUBSCRIBES
_MAY_WAIT = _SHARE_BARRIER | {"CLIENT|TRACKING", "EXEC"}
_SENTINEL_EVENT = re.compile(rb"[+-][a-z][a-z-]*")


class Feed:
    """Delivers final transactions, and decides who may begin to listen and who has to stop."""

    def __init__(
        self,
        node: Node,
        agenda: Agenda,
        routes: Routes,
        clients: ClientTable,
        pubsub: PubSub,
        tracking: TrackingTable,
    ) -> None:
        self.node = node
        self.agenda = agenda
        self.routes = routes
        self.clients = clients
        self.pubsub = pubsub
        self.tracking = tracking
        self.source = ChangeSource(node, self._send)
        self.stream = ChangeStream(node.shards, self._send, tracking.concerns)
        self._expected: dict[Session, int] = {}
        """Sessions that are about to listen, and what they will want of the stream."""
        self._starting: dict[Session, None] = {}
        """These of them do not wait for a barrier. A turn looks at no other."""
        self._waiting_wants = 0
        """The others want at most this."""
        self._barrier: Barrier | None = None
        self._barrier_count = 0
        self._covered: dict[Session, list[list[bytes]]] = {}
        """The requests that had arrived when the barrier began."""
        self._admitted: dict[Session, dict[int, list[bytes]]] = {}
        """By session and identity, the requests whose barrier is reached."""
        self._recency = Recency()
        self._listening_since = 0.0
        self._look_at = 0.0
        self._hurried_ts = 0
        """The shards were asked to get here, for a reply that is held."""

    # -- peers

    def _send(self, node: NodeId, message: FeedMessage) -> None:
        if node == self.node.shards.node:
            self.clients.defer(partial(self.node.shards.tell, node, message))
        else:
            self.node.shards.send(node, message)

    def peer_message(self, sender: NodeId, message: PeerMessage) -> None:
        if type(message) is FetchChanges:
            self.source.fetch(sender, message)
        elif type(message) is Changes:
            self.stream.receive(message)
        elif type(message) is BarrierRequest:
            self.source.barrier(sender, message)
        elif type(message) is BarrierResponse and self._barrier is not None:
            self._barrier.receive(message)

    def peer_connected(self, node: NodeId) -> None:
        """Messages on the old connection may have been lost."""
        self.pubsub.interests.peer_connected(node)
        self.stream.poll_again(node)
        if self._barrier is not None:
            self._barrier.ask_again(node)

    # -- subscribing

    def holds(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        """Whether a request begins or ceases to listen, and has to wait for a barrier in the session's backlog.

        A caching client waits only for cursors: a local replica reports whatever follows the client's reads. A
        broadcasting one also waits for the changes that are on their way, since it would hear of them.
        """
        if route.name not in _MAY_WAIT:
            return False
        if self._admitted.get(session, {}).pop(id(argv), None) is not None:
            return False
        wants, is_broadcast = 0, False
        for each, words in (session.queued()) if route.name == "EXEC" else [(route, argv)]:
            wants |= NOTICES if each.name in _UNSUBSCRIBES and _subscribes(session) else _wants_of(each, words)
            is_broadcast |= each.name == "CLIENT|TRACKING" and b"BCAST" in [word.upper() for word in words]
        if wants or route.name != "EXEC":
            self.agenda.announce(FEED)
        if not wants:
            return False
        self._expected[session] = wants | self._expected.get(session, 0)
        self._starting[session] = None
        self.stream.begin_turn(self.stream.wants | wants)
        self.node.shards.freshness.note_listener(self.node.now())
        needs_barrier = wants & NOTICES or self.stream.cursors or (is_broadcast and self.stream.waiting)
        if not (needs_barrier and self._may_lag()):
            return False
        self.clients.waits.enter(session, Wait.BARRIER)
        session.connection.backlog.appendleft(argv)
        return True

    def _may_lag(self) -> bool:
        """Whether an acknowledged transaction may not be delivered here yet: it waits for every earlier timestamp."""
        has_queue = len(self.stream.waiting) > 0 or len(self.stream.unlogged) > 0
        return self.node.is_replicated or len(self.node.shards.replicas) > 1 or has_queue

    def _command(self, argv: list[bytes]) -> str:
        """The name of a request's command, which the configuration may have renamed; empty if it is not valid."""
        try:
            return self.routes.find(argv).name
        except ClientError:
            return ""

    def forget(self, session: Session) -> None:
        """A session is closed, or has run the requests by which it listens."""
        self._expected.pop(session, None)
        self._starting.pop(session, None)
        self._covered.pop(session, None)
        self._admitted.pop(session, None)

    def ask(self) -> None:
        """Before the shards end their turn: runs the stream as it is wanted, and a barrier for the waiting sessions."""
        pubsub, wants = self.pubsub, KEYS if self.tracking.sessions else 0
        if pubsub.channels or pubsub.patterns or pubsub.shard_channels:
            wants |= NOTICES
        for session in list(self._starting) if len(self._starting) > 0 else ():
            wants |= self._expected[session]
            if session.wait.reason is Wait.BARRIER:
                self._waiting_wants |= self._expected[session]
                del self._starting[session]
            elif session.wait.reason is None and not session.connection.backlog:
                self.forget(session)
        if self._waiting_wants and not self.clients.waits.count(Wait.BARRIER):
            self._waiting_wants = 0
        wants |= self._waiting_wants
        if wants != self.stream.wants or self.stream.cursors:
            self.stream.begin_turn(wants)
        self.source.confirm()
        if not self.clients.waits.count(Wait.BARRIER):
            return
        if not self._covered:
            self._begin_barrier()
        if self._barrier is not None:
            self._barrier.ask(self.node.now())

    def _begin_barrier(self) -> None:
        for session in self.clients.waits.row(Wait.BARRIER):
            first, *rest = session.connection.backlog
            self._covered[session] = [first, *takewhile(lambda argv: self._command(argv) in _SHARE_BARRIER, rest)]
            if len(self._covered[session]) > 1:
                self._expected[session] |= NOTICES
                self._waiting_wants |= NOTICES
                self.stream.begin_turn(self.stream.wants | NOTICES)
        self.pubsub.interests.end_turn()  # the leaders learn which notifications are wanted before they respond
        self._barrier_count += 1
        self._barrier = Barrier(self.node.shards, self.stream, self._send, self.node.incarnation + self._barrier_count)

    def _admit(self) -> None:
        covered, self._covered, self._barrier = self._covered, {}, None
        for session, requests in covered.items():
            self._admitted[session] = {id(argv): argv for argv in requests}
            self._starting[session] = None
            self.clients.release(session)

    def _give_up(self) -> None:
        """Closes the waiting clients of a node that is no member. Libraries subscribe again after a lost connection."""
        for session in self.clients.waits.row(Wait.BARRIER):
            self.clients.close(session, "this node is not a member")

    # -- delivering

    def end_turn(self) -> None:
        """After the shards have ended their turn: serves other nodes, and delivers what has become final."""
        self.source.serve()
        self.source.confirm()
        if self.stream.wants:
            self._deliver()
        if self._barrier is not None and self._barrier.is_reached() and self.node.is_member():
            self._admit()
        now = self.node.now()
        if now >= self._look_at:
            self._look_at = now + LOOK_SECONDS
            self._look(now)
        if self.tracking.sessions:
            self.tracking.end_turn()
        if self.clients.held_replies:
            self._release_replies(now)
        if self.pubsub.interests.changed:
            self.pubsub.interests.end_turn()

    def _release_replies(self, now: float) -> None:
        """A shard that is down holds up the stream, and must not hold up the replies."""
        shards, stream = self.node.shards, self.stream
        patience = shards.leaders.silent_seconds if shards.coordinator.liveness.hears(shards.slots.shards) else 0.0
        awaited_ts = self.tracking.release_replies(stream.complete_ts(), now - patience)
        if awaited_ts > self._hurried_ts:
            self._hurried_ts = awaited_ts
            shards.freshness.want(awaited_ts)
            self.clients.defer(nothing)  # a shard that is led here may have to propose

    def is_used(self) -> bool:
        """Whether every turn may have something for it."""
        pubsub = self.pubsub
        listens = bool(pubsub.channels or pubsub.patterns or pubsub.shard_channels or self.tracking.sessions)
        listens = listens or len(self.clients.held_replies) > 0
        return listens or self.stream.wants != 0 or len(self._expected) > 0 or self.source.is_used()

    def _deliver(self) -> None:
        pubsub, tracking, stream = self.pubsub, self.tracking, self.stream
        changes = stream.take()
        if stream.gap is not None:  # before anything is delivered, so that nobody gets what follows a gap
            self.close_all(stream.gap)
            stream.gap = None
        pubsub.interests.check_leaders()
        for change in changes:
            if len(stream.unlogged) > 0:
                self._deliver_unlogged(change.ts - 1)
            if change.notices:
                pubsub.announce(change.notices, change.ts)
            if change.keys and tracking.concerns(change):
                tracking.announce(change)
        if len(stream.unlogged) > 0:
            self._deliver_unlogged(stream.complete_ts())
        if self.node.shards.freshness.keep_up(stream.awaited_ts):
            self.clients.defer(nothing)  # a shard that is led here may have to propose

    def _deliver_unlogged(self, ts: int) -> None:
        for messages in self.stream.take_unlogged(ts):
            self.pubsub.announce(messages.notices, messages.ts)

    # -- gaps

    def _look(self, now: float) -> None:
        node = self.node
        self.source.tick(now)
        self.stream.poll()
        if self.stream.wants:
            node.shards.freshness.note_listener(now)
        if self.clients.waits.count(Wait.BARRIER) and not node.is_member():
            self._give_up()
        if not (self.stream.wants and node.is_replicated):
            self._listening_since = now
        elif not node.is_member():
            self.close_all("this node is not a member")
        elif now - max(self._listening_since, self._complete_at(now)) > node.settings.max_staleness_seconds:
            self._listening_since = now
            self.stream.waiting.clear()
            self.stream.unlogged.clear()
            self.close_all("this node has not been up to date for max_staleness_ms")

    def _complete_at(self, now: float) -> float:
        """Everything that was final at this time has been delivered; monotonic seconds."""
        shards, ts = self.node.shards, self.stream.complete_ts()
        if not self.stream.cursors and all(each.is_leader for each in shards.replicas.values()):
            self._recency.hear(ts, now, ts)  # this counts when the node no longer leads all, or a shard is added
        else:
            self._recency.hear(shards.knowledge.global_ts, shards.leaders.all_known_at(), ts)
        return self._recency.at(ts)

    def close_all(self, reason: str) -> None:
        """The feed has a gap: closes subscribers and caching clients. Those that wait get a new barrier."""
        self._covered, self._barrier = {}, None
        self.clients.close_listeners(reason, self._listens)

    def _listens(self, session: Session) -> bool:
        if session.connection.phase is not OPEN:
            return False  # it may still have to get its last replies
        is_admitted = session in self._expected and session.wait.reason is not Wait.BARRIER
        return is_admitted or session.tracking is not None or _subscribes(session)


def _wants_of(route: Route, argv: list[bytes]) -> int:
    """What a client wants of the stream after this command, for which there must be no gap."""
    if route.name in SUBSCRIBES:
        return 0 if all(map(_SENTINEL_EVENT.fullmatch, argv[1:])) else NOTICES
    return KEYS if route.name == "CLIENT|TRACKING" and argv[2].upper() == b"ON" else 0


def _subscribes(session: Session) -> bool:
    """Whether a session listens to anything that comes from a log."""
    names = chain(*session.subscriptions.by_kind)
    return session.port is not Port.SENTINEL and not all(map(_SENTINEL_EVENT.fullmatch, names))
