"""What a standby refuses (docs/standby.md). `transfer.standby` keeps this current."""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.session import Session

STANDBY: Final = b"standby"
"""The key of the shared setting. Its value is an encoded `transfer.standby.Mark`, or None."""
READ_ONLY: Final = ClientError("READONLY You can't write against a read only replica.")
COPYING: Final = ClientError("LOADING this standby has no complete copy of its source yet")
NOT_PROMOTED: Final = ClientError("ERR this is a standby; use `makoctl switchover` or `makoctl promote-standby`")


class StandbyRole:
    def __init__(self) -> None:
        self.is_copying = False
        self.token = b""
        self.writers: set[int] = set()
        """The sessions of the one `follow` process."""

    def refusal(self, session: Session, route: Route) -> ClientError | None:
        """On a standby."""
        if session.id in self.writers or session.is_internal:
            return None
        if route.is_write:
            return READ_ONLY
        return COPYING if self.is_copying and route.is_on_keys() else None
