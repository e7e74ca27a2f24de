"""The subscribers of the Sentinel port. They hear Sentinel's events, and nothing that a client publishes."""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.commands.glob import matcher
from makoredis.server.notify.interests import CHANNEL, PATTERN
from makoredis.server.sessions.session import Session
from resp.encode import encode
from resp.replies import Push, Reply

SUBSCRIPTIONS_MAX: Final = 64
NAME_BYTES_MAX: Final = 128
"""A subscription beyond either limit is refused, because the client may have given no password."""


class SentinelChannels:
    """Keeps these subscribers apart from `PubSub`, so that no pattern of theirs matches an application's channel."""

    def __init__(self) -> None:
        self.sessions: dict[int, Session] = {}

    def subscribe(self, session: Session, kind: int, names: list[bytes]) -> None:
        """Confirms each channel or pattern. Raises: ClientError."""
        if session.subscription_count() + len(names) > SUBSCRIPTIONS_MAX or max(map(len, names)) > NAME_BYTES_MAX:
            raise ClientError(f"ERR a Sentinel takes {SUBSCRIPTIONS_MAX} subscriptions of {NAME_BYTES_MAX} bytes each")
        self.sessions[session.id] = session
        for name in names:
            session.subscribe(kind, name)
            _confirm(session, kind, b"subscribe", name)

    def unsubscribe(self, session: Session, kind: int, names: list[bytes]) -> None:
        """Ends the named subscriptions, or all of that kind."""
        own = session.subscriptions.by_kind[kind]
        if not names and not own:
            _confirm(session, kind, b"unsubscribe", None)
        for name in names or list(own):
            if name in own:
                session.unsubscribe(kind, name)
            _confirm(session, kind, b"unsubscribe", name)

    def forget(self, session: Session) -> None:
        if self.sessions.pop(session.id, None) is not None:
            for kind in (CHANNEL, PATTERN):
                for name in list(session.subscriptions.by_kind[kind]):
                    session.unsubscribe(kind, name)

    def say(self, channel: bytes, text: bytes, *, has_tls: bool) -> None:
        """Publishes an event to the subscribers that use TLS, or to the others."""
        for session in [each for each in self.sessions.values() if each.has_tls == has_tls]:
            own = session.subscriptions
            if channel in own.channels:
                session.push(encode(Push((b"message", channel, text)), session.protocol))
            for pattern in own.patterns:
                if matcher(pattern)(channel):
                    session.push(encode(Push((b"pmessage", pattern, channel, text)), session.protocol))


def _confirm(session: Session, kind: int, verb: bytes, name: Reply) -> None:
    line = (b"p" + verb if kind == PATTERN else verb, name, session.subscription_count())
    session.connection.send(encode(Push(line), session.protocol))
