"""Messages by which the replicas of a shard compare their data, from the feature level `VERIFY` (docs/adr/0143).

They belong to `messages.PeerMessage`, and the same rule holds: append fields, never reuse a tag.
"""

from makoredis.base.record import Wire

Name = tuple[int, bytes]
"""A database's id and a key."""


class Cursor(Wire):
    """A position in the listing of one replica's keys (`cluster.verify.listing`)."""

    first_slot: int
    last_slot: int
    source: int = 0
    db: int = 0
    slot: int = 0
    position: int = 0
    row: bytes = b""


class DigestRequest(Wire, tag=170):
    """A leader asks a replica for the digests of some keys, each as of its timestamp."""

    shard: int
    epoch: int
    comparison: int
    number: int
    ts: int
    """The leader's closed timestamp. No key's timestamp is lower."""
    keys: list[tuple[int, bytes, int]]
    """The database, key and timestamp of each."""
    is_stored: bool
    """Whether the digests of the checkpoint and the log are wanted too."""
    cursor: Cursor | None
    """If it is set, the next names of the replica's own keys are wanted."""


class DigestResponse(Wire, tag=171):
    """A replica's digests, in the order of the request. With the number 0 it only shows that the replica is at work."""

    comparison: int
    number: int
    digests: list[int] | None = None
    """None: the replica cannot tell for these timestamps, so the leader retries."""
    stored: list[int] | None = None
    names: list[Name] | None = None
    cursor: Cursor | None = None
    """Where the names go on; None at their end."""
    problem: str = ""
    """Why the replica cannot take part at all."""


class Differences(Wire, tag=172):
    """A leader tells the replicas which keys of a shard differ. The next leader compares these again."""

    shard: int
    names: list[Name]
    outvoted: list[int]
    """The nodes that differ from a majority of the voters."""


VerifyMessage = DigestRequest | DigestResponse | Differences
