"""Messages by which the replicas of a shard compare their data (docs/adr/0143).

They belong to `messages.PeerMessage`, and the same rule holds: append fields, never reuse a tag.
"""

from makoredis.base.record import Wire, field

Name = tuple[int, bytes]
"""A database's id and a key. Negative ids stand for the definitions (`data.digest`)."""


class Cursor(Wire):
    """A position in the listing of one replica's keys (`cluster.verify.listing`)."""

    first_slot: int
    last_slot: int
    source: int = 0
    db: int = 0
    slot: int = 0
    position: int = 0
    row: bytes = b""
    last: int = 0
    """In the listing of one run, its last position."""


class Run(Wire):
    """The keys of one database from one position to another, without those that are compared by name."""

    db: int
    first: int
    last: int
    apart: list[bytes]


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
    runs: list[Run] = field(default_factory=list)
    """In place of `keys`: the digest of each is wanted, as of `ts`."""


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


class Finding(Wire):
    """One key that differs, or is marked as damaged."""

    name: Name
    right: list[int]
    """The nodes whose memory has the value that is to stay; empty if that is not decided."""
    wrong: list[int]
    """The nodes whose memory or disk has another value. While nothing is decided, that is all but `marked`."""
    marked: list[int]
    is_stored: bool = False
    """Whether a node's disk differs from its memory."""
    is_chosen: bool = False
    """Whether an operator has decided, and not a majority."""


class Findings(Wire, tag=176):
    """A leader tells all nodes what holds for a shard after its latest comparison."""

    shard: int
    epoch: int
    findings: list[Finding]
    replaced: list[int] = field(default_factory=list)
    """The nodes that differ in too much for a repair through the log."""
    cleared: list[int] = field(default_factory=list)
    """The nodes that were compared in all keys, and are outvoted in none."""
    is_partial: bool = False
    """Whether more keys differ than are listed."""
    compared: list[Name] = field(default_factory=list)
    """The keys that nodes had asked about, if a majority took part."""


class Suspects(Wire, tag=177):
    """A node asks a shard's leader to compare some keys, and to send its `Findings`."""

    shard: int
    names: list[Name]
    is_whole: bool
    """Whether all other keys are to be compared too."""


VerifyMessage = DigestRequest | DigestResponse | Findings | Suspects
