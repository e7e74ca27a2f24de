"""The record by which an archiver or a consumer of the feed makes the nodes keep their logs."""

from makoredis.base.record import Wire, field
from makoredis.cluster.log.budget import UNLIMITED


class Hold(Wire):
    """What one archiver still needs. Fields are a file format."""

    bytes_max: int
    """Of the log that one node keeps for it."""
    fetched: dict[int, int] = field(default_factory=dict)
    """By group, the last index that is in the archive."""
    last_shard: int = -1
    """Groups up to this number are removed unless they are in `fetched`. Those above it are new, and kept whole."""
    restorable_ts: int = 0
    """The newest restorable moment; 0: none yet."""
    has_lapsed: bool = False
    """Whether this node has stopped keeping the log for it."""
    placed_us: int = 0
    """When a node got it from the archiver. Nodes pass their holds on, and the latest counts."""
    location: str = ""
    """Of an archive that is known by its id. A hold that 0.2.0 has stored is named by its location instead."""
    full_backup_ts: int = 0
    """Of the newest full backup; 0: none, or unknown."""
    is_consumer: bool = False
    """Of the change feed. Its `location` is its name, and `restorable_ts` the timestamp of its position."""
    lifetime_us: int = 0
    """For how long it lasts behind `placed_us`; 0: until it is forgotten."""
    has_pattern: bool = False
    """Whether the consumer takes only some keys."""
    user: bytes = b""
    """The user that has placed it; empty if that is unknown."""

    def fetched_index(self, shard: int) -> int:
        return self.fetched.get(shard, 0 if shard > self.last_shard else UNLIMITED)
