"""SUBSCRIBE and its kin, PUBSUB.

Their replies are messages of their own, one per channel; CLIENT REPLY does not silence them.
"""

from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError, SubcommandError
from makoredis.commands.glob import matcher
from makoredis.server.net.session import Session
from makoredis.server.notify.interests import CHANNEL, PATTERN, SHARD_CHANNEL
from makoredis.server.notify.pubsub import subscriptions
from makoredis.server.routes import NO_REPLY, session_command
from resp.encode import encode
from resp.replies import Push, Raw, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server


@session_command("SUBSCRIBE", "Listens for messages published to channels.")
def subscribe(server: "Server", session: Session, *channels: bytes) -> Reply:
    return _subscribe(server, session, CHANNEL, channels)


@session_command("PSUBSCRIBE", "Listens for messages published to channels that match one or more patterns.")
def psubscribe(server: "Server", session: Session, *patterns: bytes) -> Reply:
    return _subscribe(server, session, PATTERN, patterns)


@session_command("SSUBSCRIBE", "Listens for messages published to shard channels.")
def ssubscribe(server: "Server", session: Session, *channels: bytes) -> Reply:
    """Unlike SUBSCRIBE it is refused within EXEC, where each command has one reply."""
    if session.in_exec:
        raise ClientError("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")
    return _subscribe(server, session, SHARD_CHANNEL, channels)


@session_command("UNSUBSCRIBE", "Stops listening to messages posted to channels.")
def unsubscribe(server: "Server", session: Session, *channels: bytes) -> Reply:
    return _unsubscribe(server, session, CHANNEL, channels)


@session_command("PUNSUBSCRIBE", "Stops listening to messages published to channels that match one or more patterns.")
def punsubscribe(server: "Server", session: Session, *patterns: bytes) -> Reply:
    return _unsubscribe(server, session, PATTERN, patterns)


@session_command("SUNSUBSCRIBE", "Stops listening to messages posted to shard channels.")
def sunsubscribe(server: "Server", session: Session, *channels: bytes) -> Reply:
    return _unsubscribe(server, session, SHARD_CHANNEL, channels)


def _subscribe(server: "Server", session: Session, kind: int, names: tuple[bytes, ...]) -> Reply:
    lines = []
    for name in names:
        server.pubsub.subscribe(session, kind, name)
        lines.append(_line(session, kind, b"subscribe", name))
    return _confirm(session, lines)


def _unsubscribe(server: "Server", session: Session, kind: int, names: tuple[bytes, ...]) -> Reply:
    lines = []
    for name in names or tuple(subscriptions(session, kind)):
        server.pubsub.unsubscribe(session, kind, name)
        lines.append(_line(session, kind, b"unsubscribe", name))
    return _confirm(session, lines or [_line(session, kind, b"unsubscribe", None)])


def _line(session: Session, kind: int, verb: bytes, name: bytes | None) -> tuple[Any, ...]:
    if kind == SHARD_CHANNEL:
        return b"s" + verb, name, len(session.shard_channels)
    return b"p" + verb if kind == PATTERN else verb, name, session.channel_count()


def _confirm(session: Session, lines: list[tuple[Any, ...]]) -> Reply:
    """Sends one message per channel. Within EXEC they stand in the array, as in Redis, even if they are several."""
    session.refresh_special()
    data = b"".join(encode(Push(line), session.protocol) for line in lines)
    if session.in_exec:
        return Raw(data)
    session.out.append(data)
    return NO_REPLY


@session_command("PUBSUB|CHANNELS", "Returns the active channels.")
def pubsub_channels(server: "Server", session: Session, *pattern: bytes) -> Reply:
    return _matching(server.pubsub.interests.names(CHANNEL), pattern, "CHANNELS")


@session_command("PUBSUB|SHARDCHANNELS", "Returns the active shard channels.")
def pubsub_shardchannels(server: "Server", session: Session, *pattern: bytes) -> Reply:
    return _matching(server.pubsub.interests.names(SHARD_CHANNEL), pattern, "SHARDCHANNELS")


def _matching(channels: list[bytes], pattern: tuple[bytes, ...], name: str) -> Reply:
    if len(pattern) > 1:
        raise SubcommandError("PUBSUB", name)
    if not pattern:
        return channels
    matches = matcher(pattern[0])
    return [channel for channel in channels if matches(channel)]


@session_command("PUBSUB|NUMSUB", "Returns a count of subscribers to channels.")
def pubsub_numsub(server: "Server", session: Session, *channels: bytes) -> Reply:
    return _counts(server, CHANNEL, channels)


@session_command("PUBSUB|SHARDNUMSUB", "Returns the count of subscribers of shard channels.")
def pubsub_shardnumsub(server: "Server", session: Session, *channels: bytes) -> Reply:
    return _counts(server, SHARD_CHANNEL, channels)


def _counts(server: "Server", kind: int, channels: tuple[bytes, ...]) -> Reply:
    interests = server.pubsub.interests
    return [item for channel in channels for item in (channel, interests.subscribers(kind, channel))]


@session_command("PUBSUB|NUMPAT", "Returns a count of unique pattern subscriptions.")
def pubsub_numpat(server: "Server", session: Session) -> Reply:
    return len(server.pubsub.interests.names(PATTERN))
