"""The feed of final changes, as this node's subscribers and caching clients get it (docs/adr/0072).

A subscriber gets every message and notification that was published after it subscribed, once and in order, and none
from before. A caching client gets every invalidation. Where the node cannot keep this, it closes the connection.

* Nothing from before: a request that subscribes waits for a read barrier (`cluster.watermark.barrier`).
* In order: the logs of several shards are merged by timestamp, as far as the node's snapshot shows them.
* No silent gap: listeners are closed when a replica skips part of its log for a snapshot, when the node is no member,
  when the feed is older than `max_staleness_ms`, and when another node may have left something out (`interests`).

The events of a Sentinel (`+switch-master`) come from this node itself, so they neither wait nor have gaps.
"""

import re
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import chain, takewhile

from makoredis.base.errors import ClientError
from makoredis.cluster.node import Node
from makoredis.cluster.watermark.barrier import Barrier
from makoredis.server.config.config import Config
from makoredis.server.net.clients import ClientTable
from makoredis.server.net.session import Session, Wait
from makoredis.server.notify.announcement import Announcement
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.routes import Route, Routes
from resp.replies import Error

LOOK_SECONDS = 0.1
"""How often membership and staleness are checked while anybody listens."""
NO_FEED = Error(b"CLUSTERDOWN this node does not receive the cluster's messages; subscribe at another node")

_SUBSCRIBES = frozenset(("SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"))
_SENTINEL_EVENT = re.compile(rb"[+-][a-z][a-z-]*")


class Feed:
    """Delivers final transactions, and decides who may begin to listen and who has to stop."""

    def __init__(
        self, node: Node, config: Config, routes: Routes, clients: ClientTable, pubsub: PubSub, tracking: TrackingTable
    ) -> None:
        self.node = node
        self.config = config
        self.routes = routes
        self.clients = clients
        self.pubsub = pubsub
        self.tracking = tracking
        self._waiting: dict[Session, float] = {}
        """Sessions that wait to subscribe, and since when."""
        self._barrier: Barrier | None = None
        self._barrier_count = 0
        self._covered: dict[Session, list[list[bytes]]] = {}
        """The requests that had arrived when the barrier began."""
        self._admitted: dict[Session, dict[int, list[bytes]]] = {}
        """By session and identity, the requests whose barrier is reached."""
        self._unordered: list[Announcement] = []
        """Transactions that wait for the other shards, by timestamp."""
        self._listening_since = 0.0
        self._look_at = 0.0

    # -- subscribing

    def holds(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        """Whether a request subscribes and has to wait for a barrier. If so, it is kept in the session's backlog."""
        if not (route.name in _SUBSCRIBES or route.name == "EXEC") or not self._may_lag():
            return False
        if self._admitted.get(session, {}).pop(id(argv), None) is not None:
            return False
        if all(_SENTINEL_EVENT.fullmatch(name) for name in self._names(session, argv)):
            return False
        session.block(Wait.BARRIER)
        session.backlog.appendleft(argv)
        self._waiting[session] = self.node.now()
        return True

    def _may_lag(self) -> bool:
        """Whether a transaction can be acknowledged before it is delivered here: it waits for the other shards."""
        return self.node.is_replicated or len(self.node.shards.replicas) > 1

    def _command(self, argv: list[bytes]) -> str:
        """The name of a request's command, which the configuration may have renamed; empty if it is not valid."""
        try:
            return self.routes.find(argv).name
        except ClientError:
            return ""

    def _names(self, session: Session, argv: list[bytes]) -> list[bytes]:
        """The channels and patterns of a request that subscribes, or of those in the transaction that EXEC runs."""
        if len(argv) > 1:
            return argv[1:]
        return [name for route, queued in session.multi or () if route.name in _SUBSCRIBES for name in queued[1:]]

    def forget(self, session: Session) -> None:
        """A session is closed."""
        self._waiting.pop(session, None)
        self._covered.pop(session, None)
        self._admitted.pop(session, None)

    def ask(self) -> None:
        """Before a turn's end: begins a barrier for the sessions that wait, or keeps the present one going."""
        if not self._waiting:
            return
        if not self._covered:
            self._begin_barrier()
        if self._barrier is not None:
            self._barrier.ask()

    def _begin_barrier(self) -> None:
        self._barrier = None
        for session in self._waiting:
            first, *rest = session.backlog
            self._covered[session] = [first, *takewhile(lambda argv: self._command(argv) in _SUBSCRIBES, rest)]
        self.pubsub.interests.end_turn()  # the leaders learn which notifications are wanted before they respond
        self._barrier_count += 1
        self._barrier = Barrier(self.node, self._barrier_count)

    def _admit(self) -> None:
        covered, self._covered, self._barrier = self._covered, {}, None
        for session, requests in covered.items():
            self._admitted[session] = {id(argv): argv for argv in requests}
            self._release(session)
            self.clients.resume(session)

    def _release(self, session: Session) -> None:
        del self._waiting[session]
        self._covered.pop(session, None)
        session.unblock()

    def _give_up(self, now: float, *, is_member: bool) -> None:
        """Closes those that wait in vain. Client libraries subscribe again after a lost connection, not an error."""
        for session, since in list(self._waiting.items()):
            if not is_member or now - since > self.config.request_timeout_seconds:
                session.close_after_reply = True
                self._release(session)
                session.send_reply(NO_FEED)
                session.want_flush()

    # -- delivering

    def has_unordered(self) -> bool:
        """Whether something waits for the other shards."""
        return bool(self._unordered)

    def _deliver(self, announcements: Iterable[Announcement]) -> None:
        self._check_gaps()
        pubsub, tracking = self.pubsub, self.tracking
        for announcement in announcements:
            pubsub.announce(announcement)
            if tracking.sessions:
                tracking.announce(announcement)

    def merge(self, announcements: Sequence[Announcement], complete_ts: int) -> None:
        """Delivers final transactions of all shards in the order of their timestamps.

        Args:
            complete_ts: every transaction up to here has been handed in.

        """
        if not announcements and not self._unordered:
            return
        unordered, has_caches = self._unordered, bool(self.tracking.sessions)
        unordered += [each for each in announcements if has_caches or each.notices]
        unordered.sort(key=_version)
        count = bisect_right(unordered, complete_ts, key=_version)
        complete, self._unordered = unordered[:count], unordered[count:]
        self._deliver(complete)

    # -- gaps

    def end_turn(self) -> None:
        """After a turn's deliveries."""
        node = self.node
        if not node.is_replicated and not self._waiting:
            return
        self._check_gaps()
        if self._barrier is not None and self._barrier.is_reached() and node.has_replica():
            self._admit()
        now = node.now()
        if now >= self._look_at:
            self._look_at = now + LOOK_SECONDS
            self._look(now)

    def _look(self, now: float) -> None:
        node, pubsub = self.node, self.pubsub
        if self._waiting:
            self._give_up(now, is_member=node.has_replica())
        if not (pubsub.channels or pubsub.patterns or pubsub.shard_channels or self.tracking.sessions):
            self._listening_since = now
        elif not node.has_replica():
            self.close_all("this node has no replica")
        elif now - max(self._listening_since, self._complete_at(now)) > node.settings.max_staleness_seconds:
            self._listening_since = now
            self._unordered.clear()
            self.close_all("this node has not been up to date for max_staleness_ms")

    def _complete_at(self, now: float) -> float:
        """Everything that was final at this time has been delivered; monotonic seconds."""
        shards = self.node.shards
        return now if all(each.is_leader for each in shards.replicas.values()) else shards.freshness.at()

    def _check_gaps(self) -> None:
        """Before anything is delivered, so that nobody gets what follows a gap."""
        for log in self.node.shards.replicas.values():
            if log.has_skipped:
                log.has_skipped = False
                self.close_all("a snapshot has replaced part of the log")
        self.pubsub.interests.check_leaders()

    def close_all(self, reason: str) -> None:
        """The feed has a gap: closes subscribers and caching clients."""
        self.clients.close_listeners(reason, lambda session: session.tracking is not None or _subscribes(session))


def _subscribes(session: Session) -> bool:
    """Whether a session listens to anything that comes from a log."""
    names = chain(session.channels, session.patterns, session.shard_channels)
    return not all(map(_SENTINEL_EVENT.fullmatch, names))


def _version(announcement: Announcement) -> int:
    return announcement.version
