"""SUBSCRIBE and its kin, PUBSUB.

Their replies are messages of their own, one per channel; CLIENT REPLY does not silence them.
"""

from functools import partial
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError, SubcommandError
from makoredis.commands.glob import matcher
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.notify.interests import CHANNEL, PATTERN, SHARD_CHANNEL
from makoredis.server.notify.pubsub import subscriptions
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.session import Session
from resp.encode import encode
from resp.replies import Push, Raw, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server


def _subscribe(kind: int, server: "Server", session: Session, *names: bytes) -> Reply:
    """Unlike SUBSCRIBE, SSUBSCRIBE is refused within EXEC, where each command has one reply."""
    if kind == SHARD_CHANNEL and session.in_exec:
        raise ClientError("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")
    lines = []
    for name in names:
        server.pubsub.subscribe(session, kind, name)
        lines.append(_line(session, kind, b"subscribe", name))
    return _confirm(session, lines)


def _unsubscribe(kind: int, server: "Server", session: Session, *names: bytes) -> Reply:
    lines = []
    for name in names or tuple(subscriptions(session, kind)):
        server.pubsub.unsubscribe(session, kind, name)
        lines.append(_line(session, kind, b"unsubscribe", name))
    return _confirm(session, lines or [_line(session, kind, b"unsubscribe", None)])


def _line(session: Session, kind: int, verb: bytes, name: bytes | None) -> tuple[Any, ...]:
    own = session.subscriptions
    if kind == SHARD_CHANNEL:
        return b"s" + verb, name, len(own.shard_channels)
    return b"p" + verb if kind == PATTERN else verb, name, len(own.channels) + len(own.patterns)


def _confirm(session: Session, lines: list[tuple[Any, ...]]) -> Reply:
    """Sends one message per channel. Within EXEC they stand in the array, as in Redis, even if they are several."""
    data = b"".join(encode(Push(line), session.protocol) for line in lines)
    if session.in_exec:
        return Raw(data)
    session.connection.send(data)
    return NO_REPLY


def _channels(kind: int, server: "Server", session: Client, *pattern: bytes) -> Reply:
    if len(pattern) > 1:
        raise SubcommandError("PUBSUB", "CHANNELS" if kind == CHANNEL else "SHARDCHANNELS")
    return list(filter(matcher(pattern[0] if pattern else b"*"), server.pubsub.interests.names(kind, session)))


def _counts(kind: int, server: "Server", session: Client, *channels: bytes) -> Reply:
    interests = server.pubsub.interests
    return [item for channel in channels for item in (channel, interests.subscribers(kind, channel, session))]


_COMMANDS = (
    ("SUBSCRIBE", _subscribe, CHANNEL, "Listens for messages published to channels."),
    ("PSUBSCRIBE", _subscribe, PATTERN, "Listens for messages published to channels that match one or more patterns."),
    ("SSUBSCRIBE", _subscribe, SHARD_CHANNEL, "Listens for messages published to shard channels."),
    ("UNSUBSCRIBE", _unsubscribe, CHANNEL, "Stops listening to messages posted to channels."),
    (
        "PUNSUBSCRIBE",
        _unsubscribe,
        PATTERN,
        "Stops listening to messages published to channels that match one or more patterns.",
    ),
    ("SUNSUBSCRIBE", _unsubscribe, SHARD_CHANNEL, "Stops listening to messages posted to shard channels."),
    ("PUBSUB|CHANNELS", _channels, CHANNEL, "Returns the active channels."),
    ("PUBSUB|SHARDCHANNELS", _channels, SHARD_CHANNEL, "Returns the active shard channels."),
    ("PUBSUB|NUMSUB", _counts, CHANNEL, "Returns a count of subscribers to channels."),
    ("PUBSUB|SHARDNUMSUB", _counts, SHARD_CHANNEL, "Returns the count of subscribers of shard channels."),
)
for _name, _handler, _kind, _summary in _COMMANDS:
    session_command(_name, _summary)(partial(_handler, _kind))


@session_command("PUBSUB|NUMPAT", "Returns a count of unique pattern subscriptions.")
def pubsub_numpat(server: "Server", session: Client) -> Reply:
    return len(server.pubsub.interests.names(PATTERN, session))
