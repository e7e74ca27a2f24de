"""What goes between a core (`raft.Raft`) and whoever drives it, beside entries and messages: how it is set up, what it
wants done (`ready.Ready` has all of that), and what it says of itself.
"""

from dataclasses import field
from enum import IntEnum

from makoredis.base.errors import Retryable
from makoredis.base.ids import Index, NodeId, Term
from makoredis.base.record import record
from makoredis.consensus.messages import Message
from makoredis.consensus.types import Configuration, Role, SnapshotMetadata

Outgoing = tuple[NodeId, Message]
"""A message and whom it is for."""


class ChangeRefused(Retryable):
    """A change of the configuration that cannot start now; the message says what has to happen first."""


@record
class Limits:
    """Every bound of a core, each with what happens at it."""

    entry_bytes_max: int = 3 * 1024 * 1024 * 1024
    """A larger payload is refused with a ClientError. A request may have 1 GB, a transaction several of them, and
    MessagePack counts bytes in 32 bits."""
    append_bytes_max: int = 1024 * 1024
    """Payload per AppendRequest; one entry always goes, however large."""
    append_entries_max: int = 1024
    """Entries per AppendRequest."""
    inflight_messages_max: int = 256
    """Unanswered AppendRequests per follower; then it waits for answers."""
    inflight_bytes_max: int = 16 * 1024 * 1024
    """Unanswered bytes per follower; then it waits for answers."""
    log_bytes_keep: int = 64 * 1024 * 1024
    """Above this, entries that are applied, on disk and acknowledged by every live follower leave memory."""
    log_bytes_max: int = 256 * 1024 * 1024
    """Above this, also those that a slow follower misses (it gets a snapshot). If that doesn't help: Busy."""
    committed_bytes_max: int = 2 * 1024 * 1024
    """Entries to apply per Ready; the rest comes with the next one."""
    reads_max: int = 4096
    """Reads waiting for a quorum round; then Busy."""
    snapshot_chunk_bytes: int = 1024 * 1024
    """What the driver is asked for at a time."""


class ElectionRule(IntEnum):
    """How a leader comes to have everything that may be committed. All else is the same, and so is what is on disk:
    a group may be switched from one to the other node by node."""

    RAFT = 0
    """Only one whose log is at least as complete as those of its voters is elected."""
    PAXOS = 1
    """Anybody is elected, and learns from its voters what they accepted (Multi-Paxos)."""


@record
class CoreConfig:
    """How one replica of one group behaves. Times are in ticks; only their ratios matter to the protocol."""

    node: NodeId
    configuration: Configuration
    """In force before the first entry. The same on all first members; empty for one that will be added later."""
    election_rule: ElectionRule = ElectionRule.RAFT
    election_ticks: int = 10
    """The first follower campaigns after this many ticks without a leader. A leader without a quorum resigns then."""
    rotation: int = 0
    """This rotates the order in which followers campaign, so that a dead node's groups get different leaders."""
    heartbeat_ticks: int = 1
    preferred: NodeId | None = None
    """The leader hands over to this node whenever it is caught up and has been stable for a while."""
    preferred_stable_ticks: int = 10
    quiesce_ticks: int = 0
    """Idle this long, an entirely caught-up group falls silent; 0: never."""
    lease_reads: bool = True
    """Answer reads from the leader lease. Needs clocks that run equally fast within 10 % over an election timeout."""
    limits: Limits = field(default_factory=Limits)


@record
class RoleChange:
    """The replica's new situation. A new term always shows up, also when the replica leads again."""

    role: Role
    term: Term
    leader: NodeId | None
    """None: unknown."""


@record
class ReadState:
    """A linearizable read with this context may be served once everything up to `index` is applied."""

    context: int
    index: Index


@record
class ChunkRequest:
    """The core wants bytes of a snapshot to send; answer with `supply_chunk`, now or later.

    The first request of a transfer (`metadata` is None) lets the driver choose the snapshot. One that ends before the
    log in memory needs `keeps_log`. All later chunks must come from that same snapshot, byte for byte.
    """

    transfer: int
    to: NodeId
    metadata: SnapshotMetadata | None
    offset: int
    bytes_max: int
    log_after: Index | None = None
    """Set once the snapshot is installed: the core wants the entries behind this index, by `supply_entries`."""


@record
class ChunkWrite:
    """Bytes of a snapshot that arrived. Keep them aside, at this offset, then call `chunk_stored`.

    Offset 0 begins a receipt: whatever was kept aside before is void. Nothing kept aside may become visible before
    `Ready.install` says so; what is found after a restart is void too.
    """

    receipt: int
    """Numbers what this replica receives; says which snapshot a `chunk_stored` is about."""
    metadata: SnapshotMetadata
    offset: int
    data: bytes
    is_last: bool


@record
class Quiesced:
    """How a group fell silent. Who says the same of it has everything, and knows of nothing newer."""

    leader: NodeId
    term: Term
    last_index: Index


@record
class PeerStatus:
    """What a leader knows of one other replica."""

    match_index: Index
    """Its log equals the leader's up to here, on its disk."""
    synced_index: Index
    """As far as that would survive a power cut."""
    next_index: Index
    state: str
    """probe, replicate or snapshot."""
    is_live: bool
    """Heard of within an election timeout."""
    is_caught_up: bool
    """Has everything that is committed: a learner like this may become a voter, a voter like this the leader."""


@record
class Status:
    """A look inside, for INFO, metrics and tests."""

    node: NodeId
    role: Role
    term: Term
    leader: NodeId | None
    vote: NodeId | None
    first_index: Index
    """Of the log in memory."""
    last_index: Index
    persisted_index: Index
    commit_index: Index
    applied_index: Index
    log_bytes: int
    configuration: Configuration
    configuration_index: Index
    """Where the configuration in force was appended; pending while this is above the commit index."""
    transferring_to: NodeId | None
    is_quiesced: bool
    peers: dict[NodeId, PeerStatus]
    """Empty except on a leader."""
