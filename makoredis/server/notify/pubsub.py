"""Channels, patterns, and what final transactions announce.

PUBLISH and keyspace notifications are part of their transaction: nobody hears of them before it is final, and all hear
them in the same order.
"""

from collections.abc import Iterator

from makoredis.cluster.net.feed_messages import Notices
from makoredis.cluster.node import Node
from makoredis.commands.glob import Matcher, matcher
from makoredis.data import events
from makoredis.server.conditions import Conditions
from makoredis.server.config.config import Config
from makoredis.server.net.clients import ClientTable
from makoredis.server.net.session import Session
from makoredis.server.notify.interests import CHANNEL, PATTERN, SHARD_CHANNEL, Interests
from resp.encode import encode

Subscribers = dict[int, Session]
"""By session id, in order of subscription."""
Message = tuple[bytes, bytes, bool]
"""Channel, text, whether it goes to a shard channel."""


class Pattern:
    """A pattern that somebody listens to."""

    __slots__ = ("matches", "subscribers")

    def __init__(self, pattern: bytes) -> None:
        self.matches: Matcher = matcher(pattern)
        self.subscribers: Subscribers = {}


class PubSub:
    """Who listens to what on this node."""

    def __init__(self, node: Node, config: Config, clients: ClientTable, conditions: Conditions) -> None:
        self.config = config
        self.channels: dict[bytes, Subscribers] = {}
        self.patterns: dict[bytes, Pattern] = {}
        self.shard_channels: dict[bytes, Subscribers] = {}
        self.interests = Interests(self, node, config, clients, conditions)

    # -- subscribing

    def subscribe(self, session: Session, channel: bytes, is_sharded: bool = False) -> None:
        """Adds a session to a channel; again is the same as once."""
        (session.shard_channels if is_sharded else session.channels)[channel] = None
        self.interests.changed.add((SHARD_CHANNEL if is_sharded else CHANNEL, channel))
        (self.shard_channels if is_sharded else self.channels).setdefault(channel, {})[session.id] = session

    def subscribe_pattern(self, session: Session, pattern: bytes) -> None:
        """Adds a session to all channels whose name matches."""
        entry = self.patterns.get(pattern)
        if entry is None:
            entry = self.patterns[pattern] = Pattern(pattern)  # first: if it fails, no table has changed
        session.patterns[pattern] = None
        self.interests.changed.add((PATTERN, pattern))
        entry.subscribers[session.id] = session

    def unsubscribe(self, session: Session, channel: bytes, is_sharded: bool = False) -> None:
        """Takes a session off a channel, if it is on it."""
        own, table = (session.shard_channels, self.shard_channels) if is_sharded else (session.channels, self.channels)
        if channel in own:
            self.interests.changed.add((SHARD_CHANNEL if is_sharded else CHANNEL, channel))
            del own[channel]
            del table[channel][session.id]
            if not table[channel]:
                del table[channel]

    def unsubscribe_pattern(self, session: Session, pattern: bytes) -> None:
        """Takes a session off a pattern, if it is on it."""
        if pattern in session.patterns:
            del session.patterns[pattern]
            self.interests.changed.add((PATTERN, pattern))
            entry = self.patterns[pattern]
            del entry.subscribers[session.id]
            if not entry.subscribers:
                del self.patterns[pattern]

    def forget(self, session: Session) -> None:
        """Takes a session off everything."""
        for channel in list(session.channels):
            self.unsubscribe(session, channel)
        for pattern in list(session.patterns):
            self.unsubscribe_pattern(session, pattern)
        for channel in list(session.shard_channels):
            self.unsubscribe(session, channel, is_sharded=True)

    # -- publishing

    def count_receivers(self, channel: bytes, is_sharded: bool) -> int:
        """How often a message would be delivered now."""
        count = self.interests.count(channel, is_sharded)
        if is_sharded:
            return count + len(self.shard_channels.get(channel, ()))
        count += len(self.channels.get(channel, ()))
        for entry in self.patterns.values():
            if entry.matches(channel):
                count += len(entry.subscribers)
        return count

    def announce(self, notices: Notices) -> None:
        """Delivers the messages and notifications of a final transaction."""
        if notices and (self.channels or self.patterns or self.shard_channels):
            for message in _as_messages(notices, self.config.notify_events):
                self._deliver(message)

    def say(self, channel: bytes, text: bytes, *, has_tls: bool) -> None:
        """Something of this node, for those of its own clients that speak TLS, or for the others."""
        audiences: list[tuple[Subscribers, tuple[bytes, ...]]] = [(self.channels.get(channel, {}), (b"message",))]
        for pattern, entry in self.patterns.items():
            if entry.matches(channel):
                audiences.append((entry.subscribers, (b"pmessage", pattern)))
        for subscribers, head in audiences:
            chosen = {id: session for id, session in subscribers.items() if session.has_tls == has_tls}
            _push(chosen, (*head, channel, text))

    def _deliver(self, message: Message) -> None:
        channel, text, is_sharded = message
        if is_sharded:
            subscribers = self.shard_channels.get(channel)
            if subscribers is not None:
                _push(subscribers, (b"smessage", channel, text))
            return
        subscribers = self.channels.get(channel)
        if subscribers is not None:
            _push(subscribers, (b"message", channel, text))
        for pattern, entry in self.patterns.items():
            if entry.matches(channel):
                _push(entry.subscribers, (b"pmessage", pattern, channel, text))


def _as_messages(notices: Notices, wanted: int) -> Iterator[Message]:
    """
    Args:
        wanted: a mask; other nodes' clients may have wanted more.
    """
    for event_class, event, key, number in notices:
        if event_class >= events.MESSAGE:
            yield key, event, event_class == events.SHARD_MESSAGE
        if not wanted & event_class:
            continue
        if wanted & events.KEYSPACE:
            yield b"__keyspace@%d__:%b" % (number, key), event, False
        if wanted & events.KEYEVENT:
            yield b"__keyevent@%d__:%b" % (number, event), key, False


def _push(subscribers: Subscribers, items: tuple[bytes, ...]) -> None:
    """Sends one message to many; it is encoded once for each protocol."""
    plain = encode(items, 2)
    push = b">" + plain[1:]
    for session in subscribers.values():
        session.push(plain if session.protocol == 2 else push)
