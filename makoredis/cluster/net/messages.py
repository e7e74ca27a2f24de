"""What nodes say to each other, beside the consensus messages.

A frame is one RESP array of bulk strings, each of them one encoded message. A connection begins with a `Hello`
alone, or with a `Challenge` before that. Tags and field order are a wire format: append, never reorder, never reuse a
tag.
"""

from enum import IntEnum

from makoredis.base.ids import Index, Term
from makoredis.base.record import Wire, field, wire_decoder, wire_encode
from makoredis.cluster.log.hold import Hold
from makoredis.cluster.net.batch_messages import BatchMessage
from makoredis.cluster.net.chunked_stream import LONG_BEGINS
from makoredis.cluster.net.feed_messages import FeedMessage
from makoredis.cluster.net.verify_messages import VerifyMessage
from makoredis.cluster.topology.members import Directory
from makoredis.cluster.topology.shard_set import ShardSet
from makoredis.consensus.messages import AppendRequest, encode_message
from makoredis.consensus.types import Entry
from makoredis.placement.reports import NodeReport
from makoredis.txn.watermark.messages import Watermark

PROTOCOL_VERSION = 10
"""Nodes with another one refuse each other. `tests/golden/formats` knows what it stands for."""


class Standing(IntEnum):
    """How far a data directory is on its way into a cluster (`identity.driver`). The values are a file format."""

    EMPTY = 0
    REPLACING = 1
    FOUNDING = 2
    MEMBER = 3


class Credentials(Wire, tag=90):
    """Who the sender is, and what it knows of the receiver. Part of the hello, and sent again when it changes."""

    cluster_id: str = ""
    """Empty: not known yet."""
    directory: str = ""
    standing: Standing = Standing.EMPTY
    admitted: tuple[int, int] = (0, 0)
    """See `Directory.admitted`."""
    former_cluster_id: str = ""
    """From before `--alone`."""
    known: Directory | None = None
    """The record of the receiver. It is committed if it has the receiver's present directory."""
    echo: int = 0
    """The receiver's incarnation, if the sender has taken its call."""
    moved: dict[int, tuple[str, int]] = field(default_factory=dict)
    """The sender's callers whose new peer addresses are not recorded yet."""
    level: int = 1
    """The active feature level. It is sent before anything of that level (`identity.levels`)."""


class Refusal(Wire):
    """Why a call is not taken. It is sent back just before the connection is closed."""

    reason: str
    """Empty: the next call may be taken."""
    is_lost: bool = False
    """Whether the caller must stop."""


decode_refusal = wire_decoder(Refusal)


class Challenge(Wire, tag=91):
    """The caller wants to prove the secret without sending it (`proof`)."""

    nonce: bytes


class Hello(Wire, tag=1):
    """Who is calling. A connection whose hello does not fit is closed."""

    version: int
    cluster: str
    node: int
    incarnation: int
    """Random per start of a process: requests of an earlier one are somebody else's."""
    clock_us: int
    """The caller's wall clock."""
    host: str = ""
    peer_port: int = 0
    """Where the caller listens for its peers, so that one that is not in any book can be answered; 0: nowhere."""
    client_host: str = ""
    client_port: int = 0
    """Where it listens for clients."""
    client_tls_port: int = 0
    """The same for those who speak TLS."""
    secret: bytes = b""
    """The caller's proof of the nodes' shared secret, if they have one (`proof`)."""
    format: int = 1
    """The latest format of data that the caller reads (`storage.layout`)."""
    unused_0: bool = False
    unused_1: bool = False
    unused_2: bool = False
    """Protocol 6 has flags here. Either version must decode the other's hello, to say why it refuses it."""
    cluster_client_ports: tuple[int, int] = (0, 0)
    """Where cluster clients reach it, without and with TLS; 0: at the ordinary port."""
    zone: str = ""
    called: int = 0
    """The node that the caller expects at this address; 0: any."""
    founding: int = 0
    """See `Notes.founding`."""
    credentials: Credentials = field(default_factory=Credentials)
    level_max: int = 1
    """The caller supports the feature levels up to this one."""
    software: str = ""
    """Its version."""
    cluster_replica_ports: tuple[int, int] = (0, 0)
    """Where cluster clients reach it as a replica while it is a master, without and with TLS; 0: nowhere."""
    promise_us: int = 0
    """The caller refuses to vote for so long after a heartbeat (`consensus.reads`)."""
    databases: int = 0
    """The number of the caller's databases."""
    sentinel_ports: tuple[int, int] = (0, 0)
    """Where clients reach its Sentinel, without and with TLS; 0: nowhere."""
    states_settings: bool = False
    """Whether its files state users or shared parameters, so that `StatedSettings` follow."""
    log_starts: dict[int, int] = field(default_factory=dict)
    """By shard that the caller leads, an index. A follower whose log ends before it gets a snapshot."""


class Consensus(Wire, tag=2):
    """One message between two replicas of a shard."""

    shard: int
    encoded: bytes


class RaiseFloor(Wire, tag=190):
    """Asks the leaders to log an authority floor (`server.settings.floors`). From feature level 10 on."""

    version: int


class FloorsLogged(Wire, tag=191):
    """Reports the floors that are committed in the logs of some groups."""

    floors: dict[int, int]


class FetchMetadata(Wire, tag=192):
    """Asks for `Definitions` and settings that are newer than the sender's. From feature level 10 on."""

    ts: int
    settings_version: int


class Listeners(Wire, tag=11):
    """How many of the sender's clients listen to what (`server.notify.interests`)."""

    is_all: bool
    """Whether what was said before is void."""
    counts: list[tuple[int, bytes, int]]
    """Kind, name of the channel or pattern, clients."""


class QuiescedGroup(Wire):
    """A group that is quiesced at the sender (`quiescence`)."""

    shard: int
    leader: int
    term: int
    last_index: int
    age_ms: int
    """From the leader: how long ago a quorum was known to agree with it."""


class Clock(Wire, tag=10):
    """Said now and then on a connection that lasts: what the caller's wall clock is now."""

    clock_us: int
    quiesced: list[QuiescedGroup] = field(default_factory=list)
    """All of the sender's."""


class Delay(Wire):
    """How quick a node is (`membership.slowness`)."""

    milliseconds: int
    is_suspect: bool
    """Whether it lags. Its peers then measure their disks, even if they have nothing to write."""
    is_slow: bool
    is_hung: bool


class StopState(IntEnum):
    """Says how far a node's stop is."""

    NONE = 0
    FINISHING = 1
    """Its clients have requests, for which it may need its peers' votes."""
    FINISHED = 2


class Links(Wire, tag=50):
    """The sender's report on its links with the other members (`connectivity`)."""

    heard: list[int]
    """The members whose reports have arrived lately."""
    linked: list[int]
    """Those of them that also hear the sender."""
    can_lead: bool
    """False while the sender's disk is full, or it stops."""
    report: NodeReport | None = None
    """For the metadata leader only (`balancer`)."""
    delay: Delay | None = None
    shortage: int = 0
    """What the sender's disk refuses (`FullDisk.shortage`)."""
    stop: StopState = StopState.NONE


class DamageReport(Wire, tag=155):
    """The sender's data is damaged. It repeats this to all peers until it is repaired (`balancer.repairs`)."""

    reason: str
    has_room: bool
    """Whether its disk can take a new copy beside the damaged one."""
    obstacle: str
    """That of the last verdict, for the health check."""
    is_withdrawn: bool = False
    """Whether a comparison has found the data equal again."""


class RepairVerdict(Wire, tag=156):
    """The response."""

    obstacle: str = ""
    """What the repair waits for; empty once it has begun."""
    is_final: bool = False
    """Whether waiting is futile, because a group has no other replica."""
    is_removed: bool = False
    """Whether the node's removal from every group is committed, so that it may discard its store."""
    is_withdrawn: bool = False
    """Confirms a withdrawal: the repair has not begun, and will not."""


class Ping(Wire, tag=72):
    """Requests a `Pong` with the same fields, to measure the round trip."""

    incarnation: int
    sent_us: int
    """On the monotonic clock of that process."""


class Pong(Wire, tag=73):
    """The response to a `Ping`."""

    incarnation: int
    sent_us: int


class ReportRequest(Wire, tag=70):
    """Somebody has the console of the sender open (`health.survey`)."""

    since: int
    """Unix seconds; the sender has the receiver's history before that."""


class ReportResponse(Wire, tag=71):
    """The response."""

    encoded: bytes
    """An `health.reports.Report`."""


class RunsScript(Wire, tag=201):
    """A script has kept the sender busy for longer than `busy-reply-threshold`; from feature level 11 on.

    The sender repeats this while the script runs, since it cannot respond to a `ReportRequest`.
    """

    name: str
    """This is the script's SHA1, or the function's name."""
    is_function: bool
    has_written: bool
    seconds: int


class ToShard(Wire, tag=20):
    """For the leader of a shard: an encoded `txn.messages.ShardMessage`."""

    shard: int
    encoded: bytes


class ToCoordinator(Wire, tag=21):
    """For the coordinator on this node: an encoded answer of a participant."""

    encoded: bytes


class Announced(Wire, tag=22):
    """The watermarks of groups that the sender leads."""

    watermarks: list[Watermark]
    set_version: int
    """Of the newest shard set that the sender knows to exist."""
    quiesced: list[int] = field(default_factory=list)
    """Those of the groups that are quiesced. Only statements say as of when their watermarks hold."""
    authority_floor: int = 0
    """The sender's. So a node hears of a change before it shows what followed it. From feature level 10 on."""


class Submitted(Wire, tag=24):
    """The final results of a request that was a transaction of its own."""

    incarnation: int
    session: int
    sequence: int
    results: bytes
    ts: int
    attempt: int


class TurnedAway(Wire, tag=25):
    """A request was not executed here, or it is not known to be: ask again, there or elsewhere."""

    incarnation: int
    session: int
    sequence: int
    attempt: int


class Followed(Wire, tag=40):
    """From a shard's leader: its group has reached the goal of this configuration (`cluster.membership.driver`)."""

    shard: int
    number: int
    """0: it has not."""
    set_version: int = 0
    """Of the shard set that is committed in its log."""


class Advance(Wire, tag=41):
    """For the leader of some shards: the sender waits for their watermarks."""

    wanted: dict[int, int]
    """By shard, a timestamp."""


class Interest(Wire, tag=140):
    """The sender has clients that wait for what is committed (`cluster.transactions.freshness`)."""

    milliseconds: int
    """For so long, unless it says so again."""


class LastPromise(Wire, tag=130):
    """For a group's next leader: what earlier ones may have promised with the sender's help (`group.succession`)."""

    shard: int
    term: int
    """The sender supports no leader below this one any more."""
    epoch: int
    """The last that the sender has led since its start; 0: none."""
    clock_ts: int
    """At the end of that epoch."""
    wait_us: int
    """After so long, every wall clock is above the promises of the other leaders that the sender has supported."""


class Holds(Wire, tag=131):
    """The archives that the sender knows of, by their locations (`server.transfer.archives`)."""

    holds: dict[str, Hold]
    forgotten_us: dict[str, int]


class AskReplicas(Wire, tag=42):
    """For a shard's leader: how many replicas beside it have its log up to here (`cluster.transactions.replicated`)?"""

    shard: int
    number: int
    """Of the question."""
    term: int
    """The leadership that has said up to where; 0: none has yet."""
    index: int
    are_synced: bool = False
    """Whether only what would survive a power cut counts."""


class ReplicaCount(Wire, tag=43):
    """The answer."""

    shard: int
    number: int
    term: int
    index: int
    count: int
    is_synced: bool = False
    """Whether the leader's own disk has it, whatever happens."""


class ReadFloor(Wire, tag=173):
    """Asks a node to show its READONLY clients nothing older than a timestamp; or confirms that it does so."""

    ts: int
    is_confirmed: bool = False


class ShardSummary(Wire):
    """A shard as its leader has it (`cluster.hosting.summaries`)."""

    shard: int
    term: int
    applied_index: int
    voters: int
    databases: dict[int, tuple[int, int, int]]
    """By number, of those with keys: the keys, those with a deadline, and an estimate of the mean deadline."""
    expired_count: int = 0
    """The leader's counter of expired keys. It is comparable only within a term."""
    expired_field_count: int = 0
    volatile_hashes: dict[int, int] = field(default_factory=dict)
    """By database, the hashes with deadlines of fields."""
    awaits_voters: bool = False
    """See `ShardNotes.awaited_voters`."""


class Summaries(Wire, tag=64):
    """Of shards that the sender leads."""

    shards: list[ShardSummary]


class CloseSessions(Wire, tag=44):
    """For a shard's leader: sessions of the sender, or of an earlier process of it, are gone."""

    shard: int
    term: int
    """The leadership that is told."""
    incarnation: int
    sessions: list[tuple[int, int]]
    """Intervals of numbers that have not been confirmed."""
    around: list[tuple[int, int]]
    """For each of them, all that is gone next to it."""


class SessionsClosed(Wire, tag=45):
    """The answer: nothing is kept of these."""

    shard: int
    incarnation: int
    sessions: list[tuple[int, int]]


class ShardSetNews(Wire, tag=60):
    """The sender's shard set. A node that has a newer one answers with that (`cluster.membership.resizing`)."""

    known: ShardSet
    proposed: ShardSet | None = None
    """For the metadata leader: the next step of a removal."""


class ReleaseRequest(Wire, tag=61):
    """For a shard's leader: the sender wants to destroy its replica (`cluster.hosting.driver`)."""

    shard: int


class Released(Wire, tag=62):
    """The response, if the last configuration in the leader's log is committed and does not have that node."""

    shard: int
    term: Term
    commit_index: Index
    last_index: Index


class OwnedSlots(Wire, tag=63):
    """From a shard's leader: its slots (`cluster.hosting.slot_gossip`)."""

    runs: list[tuple[int, int, int]]


class SettingsRequest(Wire, tag=100):
    """For the metadata leader: commit these edits, and send the users and parameters (`server.settings`)."""

    incarnation: int
    number: int
    version: int
    """Of those that the sender has."""
    edits: bytes
    has_joined: bool
    """Whether the sender needs the members' files in the log: it has come by `--join`, or still follows its own."""


class SettingsNews(Wire, tag=101):
    """Committed users and parameters."""

    encoded: bytes
    """Empty if the receiver has them."""
    incarnation: int = 0
    number: int = 0
    """Of the request that it answers, if any."""


class StatedSettings(Wire, tag=102):
    """The digests of the users and shared parameters in the sender's files (`identity.agreement`)."""

    incarnation: int
    digests: dict[bytes, bytes]


class BackupRequest(Wire, tag=103):
    """For a node with replicas that a backup needs (`server.transfer.backups`)."""

    backup: int
    encoded: bytes


class BackupResponse(Wire, tag=104):
    """The response."""

    backup: int
    encoded: bytes


class EvictRequest(Wire, tag=105):
    """For a shard's leader, from a follower above `maxmemory` (`server.memory.pressure`)."""

    shard: int
    bytes_wanted: int
    ts: int
    """The sender has counted the evictions up to here."""
    is_for_disk: bool = False
    """Whether the bytes are those of rows, for a follower whose disk is filling."""
    rank_max: int = 0
    """Keys of a higher rank stay, because another shard has colder ones; 0: none."""


class FullShards(Wire, tag=106):
    """The shards of the sender while it is above `maxmemory` and cannot evict; none when that is over."""

    shards: list[int]
    ranks: list[tuple[int, int]] = []  # noqa: RUF012
    """The shards that it leads, each with the rank of its coldest keys."""


ShardPeerMessage = (
    ToShard
    | ToCoordinator
    | Announced
    | Submitted
    | TurnedAway
    | Advance
    | Interest
    | LastPromise
    | AskReplicas
    | ReplicaCount
    | ReadFloor
    | CloseSessions
    | SessionsClosed
    | ShardSetNews
)
PeerMessage = (
    Hello
    | Challenge
    | Credentials
    | Consensus
    | RaiseFloor
    | FloorsLogged
    | FetchMetadata
    | SettingsRequest
    | SettingsNews
    | StatedSettings
    | BackupRequest
    | BackupResponse
    | Holds
    | EvictRequest
    | FullShards
    | Listeners
    | Clock
    | Links
    | DamageReport
    | RepairVerdict
    | Ping
    | Pong
    | ReportRequest
    | ReportResponse
    | RunsScript
    | BatchMessage
    | FeedMessage
    | VerifyMessage
    | Followed
    | ReleaseRequest
    | Released
    | OwnedSlots
    | Summaries
    | ShardPeerMessage
)

encode_peer_message = wire_encode
_EMPTY_BYTES = b"\xc4\x00"


def encode_long(shard: int, request: AppendRequest) -> tuple[bytes, bytes]:
    """A `Consensus` whose last entry is long, in two parts: the second is that entry's payload itself, not a copy."""
    *others, last = request.entries
    shown = Entry(last.term, last.index, last.kind, b"")
    shortened = AppendRequest(
        request.term, request.previous_index, request.previous_term, request.commit, [*others, shown]
    )
    inner = _begin(encode_message(shortened), len(last.payload))
    return _begin(wire_encode(Consensus(shard, b"")), len(inner) + len(last.payload)) + inner, last.payload


def _begin(encoded: bytes, size: int) -> bytes:
    """What ends with empty bytes, as it begins if there are so many."""
    assert encoded.endswith(_EMPTY_BYTES)
    return encoded[: -len(_EMPTY_BYTES)] + LONG_BEGINS + size.to_bytes(4, "big")


decode_peer_message = wire_decoder(PeerMessage)
"""Raises msgspec.ValidationError or msgspec.DecodeError on bytes that are no message."""
