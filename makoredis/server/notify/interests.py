"""What clients of other nodes listen to, so that PUBLISH and PUBSUB can say how many get a message, whichever node is
asked, and so that keyspace notifications are noted there for them.

Every node tells all others how many of its clients listen to what: all of it when a connection is new, later at a
turn's end what has changed. Messages reach all nodes through the feed, so only these numbers rest on it, and which
notifications there are. It may be out of date: a subscription counts elsewhere a moment after it was
confirmed, and so does `notify-keyspace-events`, which the nodes apply at different moments. A node's subscribers
count only while its lease lasts.

Another node notes the classes of notifications that this node wants, beyond those of its own
`notify-keyspace-events`. That ends with the connection to it, so the subscribers are closed then.
"""

import re
from collections.abc import Iterable, Sequence
from itertools import chain

from makoredis.base.ids import NodeId
from makoredis.cluster.net.messages import Listeners
from makoredis.cluster.node import Node
from makoredis.commands.glob import Pattern
from makoredis.data import events
from makoredis.data.tables import delete
from makoredis.server.config.config import Config
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.peer_leases import PeerLeases
from makoredis.server.state.topology import is_cluster_client

_LITERAL_START = re.compile(rb"[^*?[\\]*")
_KEYSPACE_PREFIXES = (b"__key", b"__sub")

CHANNEL, PATTERN, SHARD_CHANNEL, EVENTS = range(4)

Subscribers = dict[int, Session]
"""By session id, in order of subscription."""
Tables = Sequence[dict[bytes, Subscribers]]
"""This node's subscribers, by kind and name."""
Interest = tuple[int, bytes]
"""One of the kinds above, and a name."""
OWN_EVENTS: Interest = (EVENTS, b"")
"""Has a mask of `makoredis.data.events` classes instead of a count."""


class Interests:
    """The other nodes' subscribers, and what they have to be told of this one's."""

    def __init__(
        self,
        tables: Tables,
        node: Node,
        config: Config,
        clients: ClientTable,
        conditions: Conditions,
        leases: PeerLeases,
    ) -> None:
        self._tables = tables
        self._leases = leases
        self.node = node
        self.config = config
        self.clients = clients
        self.conditions = conditions
        self.changed: set[Interest] = set()
        """Of this node, since it told the others last."""
        self._elsewhere: dict[NodeId, dict[Interest, int]] = {}
        self._matchers: dict[bytes, Pattern] = {}
        """Of the other nodes' patterns."""
        self._configured: dict[NodeId, int] = {}
        """The `notify-keyspace-events` of each node as it was told last, kept when the node is gone."""
        self._situation: tuple[list[int], list[NodeId]] | None = None
        """The terms of all groups and the unreachable nodes at the last `check_leaders`."""

    def count(self, channel: bytes, is_sharded: bool) -> int:
        """How many clients of other nodes would get a message, as often as they would."""
        total, present = 0, self._present()
        for known in present:
            total += known.get((SHARD_CHANNEL if is_sharded else CHANNEL, channel), 0)
        if self._matchers and not is_sharded:
            for pattern, matcher in self._matchers.items():
                if matcher.matches(channel):
                    total += sum(known.get((PATTERN, pattern), 0) for known in present)
        return total

    def _present(self) -> list[dict[Interest, int]]:
        return [known for peer, known in self._elsewhere.items() if known and self._leases.is_present(peer)]

    def names(self, kind: int, asker: Client) -> list[bytes]:
        """All channels or patterns that somebody listens to."""
        if asker.is_at_replica_port:  # the node is also listed with its other port, and counts there
            return []
        names: dict[bytes, None] = dict.fromkeys(self._tables[kind])
        for known in self._spoken_for(asker):
            names.update(dict.fromkeys(name for each, name in known if each == kind))
        return list(names)

    def subscribers(self, kind: int, name: bytes, asker: Client) -> int:
        """How many clients listen to one."""
        if asker.is_at_replica_port:
            return 0
        return self._own((kind, name)) + sum(known.get((kind, name), 0) for known in self._spoken_for(asker))

    def _spoken_for(self, asker: Client) -> Iterable[dict[Interest, int]]:
        """The other nodes' clients, unless whoever asks takes the nodes for a Redis Cluster, and sums up over them."""
        return () if is_cluster_client(self.node, asker) else self._present()

    # -- telling the others

    def end_turn(self) -> None:
        """Tells everybody what has changed."""
        transport = self.node.transport
        changed, self.changed = self.changed, set()
        if transport is not None and changed:
            message = Listeners(False, [(*each, self._own(each)) for each in sorted(changed)])
            for node in transport.links:
                transport.send(node, message)

    def peer_connected(self, node: NodeId) -> None:
        """A connection is new: tells everything."""
        own = [(kind, name) for kind, table in enumerate(self._tables) for name in table]
        self.node.outbox.send(node, Listeners(True, [(*each, self._own(each)) for each in (*own, OWN_EVENTS)]))

    def _own(self, interest: Interest) -> int:
        kind, name = interest
        return self.config.notify_events if kind == EVENTS else len(self._tables[kind].get(name, ()))

    # -- being told

    def learn(self, sender: NodeId, message: Listeners) -> None:
        """Another node has told what its clients listen to."""
        known = self._elsewhere.setdefault(sender, {})
        if message.is_all:
            known.clear()
        for kind, name, count in message.counts:
            if count:
                known[kind, name] = count
            elif (kind, name) in known:
                delete(known, (kind, name))
            if kind == PATTERN:
                self._follow_pattern(name)
        self._configured[sender] = known.get(OWN_EVENTS, 0)
        if message.is_all:  # a connection is new
            self._check_notes([sender])
        if message.is_all or any(kind == EVENTS for kind, _, _ in message.counts):
            self._derive()  # it visits every pattern

    def _follow_pattern(self, name: bytes) -> None:
        """Keeps a pattern's matcher for as long as another node has subscribers to it."""
        if any((PATTERN, name) in known for known in self._elsewhere.values()):
            self._matchers[name] = self._matchers.get(name) or Pattern(name)
        elif name in self._matchers:
            delete(self._matchers, name)

    def peer_gone(self, node: NodeId) -> None:
        """Nothing is known of a node any more."""
        if self._elsewhere.pop(node, None):
            self._derive()

    def check_leaders(self) -> None:
        """A node that has become unreachable may still lead, and one that is unreachable may have been elected.

        One that is still heard is known to run, so there is a gap also for those who subscribe meanwhile.
        """
        node = self.node
        if not self.config.notify_events or node.transport is None:
            self._situation = None
            return
        unreachable = [peer for peer in node.transport.links if not node.is_connected(peer)]
        situation = (node.shards.leaders.terms(), unreachable)
        has_changed = self._situation is not None and situation != self._situation
        self._check_notes([peer for peer in unreachable if has_changed or peer in self._elsewhere])
        self._situation = situation

    def _check_notes(self, peers: Iterable[NodeId]) -> None:
        """These nodes may have executed transactions without knowing which notifications this one wants."""
        wanted = self.config.notify_events & ~(events.KEYSPACE | events.KEYEVENT)
        for peer in peers:
            if wanted & ~self._configured.get(peer, 0):
                reason = f"node {peer} was away and has a different notify-keyspace-events"
                self.clients.close_listeners(reason, _gets_notifications)

    def _derive(self) -> None:
        """The patterns and the classes of notifications that the other nodes' clients want."""
        for name in list(self._matchers):
            self._follow_pattern(name)
        wanted = 0
        for known in self._elsewhere.values():
            wanted |= known.get(OWN_EVENTS, 0)
        self.config.notify_others(wanted)
        self.conditions.refresh()


def _gets_notifications(session: Client) -> bool:
    return any(map(_may_be_of_keys, chain(session.subscriptions.channels, session.subscriptions.patterns)))


def _may_be_of_keys(name: bytes) -> bool:
    """Whether a channel or a pattern may get keyspace notifications."""
    literal = _LITERAL_START.findall(name[: len(_KEYSPACE_PREFIXES[0])])[0]
    return any(literal == each or (literal != name and each.startswith(literal)) for each in _KEYSPACE_PREFIXES)
