"""Backups: the whole keyspace as of one timestamp, read from frozen views of the nodes' stores while they run.

    file = MAGIC frame(head) (frame(shard) frame(row)* frame(entry)*)* frame(end)

The head holds the function libraries, the catalog, and the cluster's users and parameters. Each shard's part is its
fuzzy checkpoint and the log behind it, from any of its replicas (`server.transfer.backups`). `frames` describes the
frames and the end.

No row is newer than the timestamp, and every part's log is committed and closed up to it, so everything up to it is
final or void. The reader (`makoredis.copying.loader.backup_file`) does what a follower does: it loads each checkpoint,
takes in the log, and applies what is not void up to that timestamp. A transaction over several shards has one
timestamp, so it is included whole or not at all.
"""

import struct

from makoredis.base.record import Wire, field, wire_encode
from makoredis.cluster.checkpoints.frames import FrameKind, frame
from makoredis.txn.entries import ClosedEpochs

MAGIC = b"makoredis backup\n"
FORMAT_VERSION = 4
"""In formats 1 (one shard) and 2 (several), the rows and entries of group 0 follow the head (`upgrade.format2`)."""

NUMBER = struct.Struct(">Q")
"""A shard, or an entry's index."""


class ShardPart(Wire):
    """What a backup has of one shard."""

    shard: int
    checkpoint_index: int
    index: int
    """The entry that its part of the log goes up to."""
    blob: bytes
    """The checkpoint's; empty before the first one."""


class BackupHead(Wire):
    """What a backup is of. Fields are a file format: a new one goes last, with a default."""

    version: int
    software: str
    cluster: str
    created_ms: int
    """Wall clock of the node that made it."""
    index: int
    """The entry that it goes up to, in the only shard or else in the metadata group."""
    term: int
    checkpoint_index: int
    """Formats 1 and 2: of group 0's checkpoint."""
    databases: int
    blob: bytes
    """Formats 1 and 2: of group 0's checkpoint."""
    ts: int = 0
    """What the shards' parts are to be applied up to."""
    shards: list[ShardPart] = field(default_factory=list)
    facts: list[ClosedEpochs] = field(default_factory=list)
    """What decides which transactions of the shards' logs are void."""
    libraries: dict[bytes, bytes] = field(default_factory=dict)
    catalog: dict[bytes, bytes] = field(default_factory=dict)
    settings: dict[bytes, list[bytes] | None] = field(default_factory=dict)
    """The users and parameters that the node's own files do not state (`server.settings.model.Entries`)."""
    level: int = 1
    """The feature level whose forms the rows and entries may have."""
    file_settings: dict[bytes, list[bytes] | None] = field(default_factory=dict)
    """The node has these users and parameters from its files and its command line. `settings` has none of them."""


class Frozen(Wire, tag=1):
    """The timestamps that some frozen shards can be read back at."""

    rows_ts: int
    """No row is newer."""
    closed_ts: int
    """Their frozen logs are complete up to here."""


class Covered(Wire, tag=2):
    """What the head needs of them."""

    parts: list[ShardPart]
    facts: list[ClosedEpochs]
    set_version: int
    """Of the newest shard set that their node knows to exist."""
    term: int
    """Of the first."""


class Piece(Wire, tag=3):
    """Some bytes of their frames."""

    data: bytes
    frames: int
    """With the last piece, how many there were; else 0."""


def beginning(head: BackupHead) -> bytes:
    """The file up to the first part."""
    return MAGIC + frame(FrameKind.HEAD, wire_encode(head))
