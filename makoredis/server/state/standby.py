"""What a standby refuses (docs/standby.md). `transfer.standby` keeps this current."""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.server.state.takeovers import Takeover

STANDBY: Final = b"standby"
"""The key of the shared setting. Its value is an encoded `transfer.standby.Mark`, or None."""
RECEIPT_CHANNEL: Final = b"__makoredis__:wait-replica"
"""A message on it reaches a Redis replica as a receipt for all earlier writes. No pause of writes holds it."""
READ_ONLY: Final = ClientError("READONLY You can't write against a read only replica.")
NOT_PROMOTED: Final = ClientError("ERR this is a standby; use `makoctl switchover` or `makoctl promote-standby`")


class StandbyRole:
    """This is what a node knows of its cluster's role as a standby."""

    def __init__(self) -> None:
        self.copy: Takeover | None = None
        """This record applies while the standby's copy is not whole."""
        self.recoveries_max = 0
        """The copy is whole while the cluster has been recovered at most this often. It is negative during a copy."""
        self.lacks_position = False
        """A salvage, `--alone` or `follow` has deleted the position, because the copy has lost data."""
        self.token = b""
        """This is the token of the one `follow` process that may write."""
