"""Channels, patterns, and what final transactions announce.

PUBLISH and keyspace notifications are part of their transaction: nobody hears of them before it is final, and all hear
them in the same order. A cluster client subscribes to notifications at every master, so it gets only those of the
node's share.
"""

from collections.abc import Callable, Iterator
from functools import partial

from makoredis.cluster.net.feed_messages import Notices
from makoredis.cluster.node import Node
from makoredis.commands.glob import Pattern
from makoredis.data import events
from makoredis.data.once import PRIVATE_RECORDS
from makoredis.data.tables import delete
from makoredis.server.config.config import Config
from makoredis.server.notify.interests import CHANNEL, PATTERN, SHARD_CHANNEL, Interests, Subscribers
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.peer_leases import PeerLeases
from makoredis.server.state.topology import is_cluster_client, notifying_shards
from resp.encode import encode

Message = tuple[bytes, bytes, bool]
"""Channel, text, whether it goes to a shard channel."""


class PubSub:
    """Who listens to what on this node."""

    def __init__(
        self, node: Node, config: Config, clients: ClientTable, conditions: Conditions, leases: PeerLeases
    ) -> None:
        self.node = node
        self.config = config
        self.channels: dict[bytes, Subscribers] = {}
        self.patterns: dict[bytes, Subscribers] = {}
        self.shard_channels: dict[bytes, Subscribers] = {}
        self._tables = (self.channels, self.patterns, self.shard_channels)
        """By kind: `CHANNEL`, `PATTERN`, `SHARD_CHANNEL`."""
        self._matchers: dict[bytes, Pattern] = {}
        """Of `patterns`, in the same order."""
        self._cluster_clients: set[int] = set()
        """The ids of those that have subscribed to anything."""
        self.interests = Interests(self._tables, node, config, clients, conditions, leases)

    # -- subscribing

    def subscribe(self, session: Session, kind: int, name: bytes) -> None:
        """Adds a session to a channel, or to all whose name matches a pattern; again is the same as once."""
        if kind == PATTERN and name not in self._matchers:
            self._matchers[name] = Pattern(name)  # first: if it fails, no table has changed
        session.subscribe(kind, name)
        if is_cluster_client(self.node, session):
            self._cluster_clients.add(session.id)
        self.interests.changed.add((kind, name))
        self._tables[kind].setdefault(name, {})[session.id] = session

    def unsubscribe(self, session: Session, kind: int, name: bytes) -> None:
        """Takes a session off a channel or a pattern, if it is on it."""
        own, table = subscriptions(session, kind), self._tables[kind]
        if name in own:
            self.interests.changed.add((kind, name))
            session.unsubscribe(kind, name)
            delete(table[name], session.id)
            if not table[name]:
                delete(table, name)
                if kind == PATTERN:
                    delete(self._matchers, name)

    def forget(self, session: Session) -> None:
        """Takes a session off everything."""
        self._cluster_clients.discard(session.id)
        for kind in (CHANNEL, PATTERN, SHARD_CHANNEL):
            for name in list(subscriptions(session, kind)):
                self.unsubscribe(session, kind, name)

    # -- publishing

    def count_receivers(self, channel: bytes, is_sharded: bool) -> int:
        """How often a message would be delivered now."""
        count = self.interests.count(channel, is_sharded)
        if is_sharded:
            return count + len(self.shard_channels.get(channel, ()))
        count += len(self.channels.get(channel, ()))
        for pattern, matcher in self._matchers.items():
            if matcher.matches(channel):
                count += len(self.patterns[pattern])
        return count

    def announce(self, notices: Notices, ts: int) -> None:
        """Delivers the messages and notifications of a final transaction."""
        if self.channels or self.patterns or self.shard_channels:
            wanted, slots = self.config.notify_events, self.node.shards.slots
            share = notifying_shards(self.node) if wanted and self._cluster_clients else None
            for key, message in _as_messages(notices, wanted):
                is_for_all = share is None or key is None or slots.shard_of(key) in share
                self._deliver(message, partial(_push if is_for_all else self._push_to_plain_clients, ts))

    def _push_to_plain_clients(self, ts: int, subscribers: Subscribers, items: tuple[bytes, ...]) -> None:
        _push(ts, {id: session for id, session in subscribers.items() if id not in self._cluster_clients}, items)

    def say(self, channel: bytes, text: bytes, *, has_tls: bool) -> None:
        """Something of this node, for those of its own clients that speak TLS, or for the others."""

        def push(subscribers: Subscribers, items: tuple[bytes, ...]) -> None:
            _push(0, {id: session for id, session in subscribers.items() if session.has_tls == has_tls}, items)

        self._deliver((channel, text, False), push)

    def _deliver(self, message: Message, push: Callable[[Subscribers, tuple[bytes, ...]], None]) -> None:
        channel, text, is_sharded = message
        subscribers = (self.shard_channels if is_sharded else self.channels).get(channel)
        if subscribers is not None:
            push(subscribers, (b"smessage" if is_sharded else b"message", channel, text))
        if not is_sharded:
            for pattern, matcher in self._matchers.items():
                if matcher.matches(channel):
                    push(self.patterns[pattern], (b"pmessage", pattern, channel, text))


def subscriptions(session: Session, kind: int) -> dict[bytes, None]:
    """What a session listens to of one kind."""
    return session.subscriptions.by_kind[kind]


def _as_messages(notices: Notices, wanted: int) -> Iterator[tuple[bytes | None, Message]]:
    """The messages, each with the key that it notifies of.

    Args:
        wanted: a mask; other nodes' clients may have wanted more.
    """
    for event_class, event, key, placed_number in notices:
        if event_class >= events.MESSAGE:
            yield None, (key, event, event_class == events.SHARD_MESSAGE)
        names_fields = event_class == events.FIELDS
        if not wanted & (events.HASH if names_fields else event_class) or key.startswith(PRIVATE_RECORDS):
            continue
        number = placed_number & ((1 << events.POSITION_SHIFT) - 1)
        if names_fields:
            for channel, text in _subkey_messages(event, key, number, wanted):
                yield key, (channel, text, False)
            continue
        if wanted & events.KEYSPACE:
            yield key, (b"__keyspace@%d__:%b" % (number, key), event, False)
        if wanted & events.KEYEVENT:
            yield key, (b"__keyevent@%d__:%b" % (number, event), key, False)


def _subkey_messages(fields_text: bytes, key: bytes, number: int, wanted: int) -> Iterator[tuple[bytes, bytes]]:
    """Yields the channel and the text of each message about the fields of a hash."""
    event, _, listed = fields_text.partition(b"|")
    if wanted & events.SUBKEYSPACE:
        yield b"__subkeyspace@%d__:%b" % (number, key), fields_text
    if wanted & events.SUBKEYEVENT:
        yield b"__subkeyevent@%d__:%b" % (number, event), b"%d:%b|%b" % (len(key), key, listed)
    if wanted & events.SUBKEYSPACE_ITEM and b"\n" not in key:  # the channel would be ambiguous
        for field in events.split_fields(listed):
            yield b"__subkeyspaceitem@%d__:%b\n%b" % (number, key, field), event
    if wanted & events.SUBKEYSPACE_EVENT:
        yield b"__subkeyspaceevent@%d__:%b|%b" % (number, event, key), listed


def _push(ts: int, subscribers: Subscribers, items: tuple[bytes, ...]) -> None:
    """Sends one message to many; it is encoded once for each protocol. `ts` is 0 if it comes from no transaction."""
    plain = encode(items, 2)
    push = b">" + plain[1:]
    for session in subscribers.values():
        if not 0 < ts <= session.subscriptions.hears_after_ts:
            session.push(plain if session.protocol == 2 else push)
