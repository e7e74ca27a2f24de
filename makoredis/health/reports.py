"""What a node tells the console about itself. No record has a key or a value.

Reports travel between nodes, so their fields are a wire format: append, never reorder.
"""

from collections.abc import Callable

from makoredis.base.record import Wire, wire_decoder

SAMPLE_SECONDS = 5
HISTORY_SECONDS = 3600
EVENTS_MAX = 50
"""Per node and kind, so that many elections do not push out a FLUSHALL."""


class Sample(Wire):
    """One interval of one node."""

    at: int
    """Its end in Unix seconds, a multiple of `SAMPLE_SECONDS`, so that the samples of all nodes line up."""
    commands_per_second: float
    retries_per_second: float
    latencies: dict[int, int]
    """The buckets of `base.latencies` that are not empty."""
    memory_bytes: int
    watermark_lag_us: int
    """The highest that was seen."""
    peers: tuple[int, ...] = ()
    """These members were connected in the interval, so a sum without their samples would be too low."""


class Event(Wire):
    """Something that a node has observed. Nodes that observe the same thing use the same text."""

    at: float
    kind: str
    text: str


class ReplicaState(Wire):
    """One member of a shard's group. Only the leader knows more than the role."""

    node: int
    role: str
    is_live: bool | None = None
    is_copying: bool = False
    """Whether it is receiving a snapshot."""
    lag: int | None = None
    """In log entries."""
    percent_copied: int | None = None
    """Of a learner."""


class SlotMove(Wire):
    """Slots that a shard is giving away."""

    first: int
    last: int
    target: int
    slots_left: int


class ShardState(Wire):
    """A shard, or the metadata group (0), as one of its replicas sees it."""

    shard: int
    leader: int
    """0: unknown."""
    term: int
    replicas: list[ReplicaState]
    keys: int
    disk_bytes: int
    moves: list[SlotMove]


class ColdState(Wire):
    """The fields of INFO with these names."""

    values_in_memory: int
    values_on_disk: int
    values_on_disk_bytes: int
    cold_reads: int
    cold_read_seconds: float


class SlowCommand(Wire):
    """An entry of the slow log, without its arguments."""

    at: int
    name: str
    duration_us: int
    is_forwarded: bool = False
    """Whether it ran for a client of another node, which may report it too."""


class Vitals(Wire):
    """What explains a node's latency and errors. Rates and times are those of its last sample."""

    counted_bytes: int
    """What counts against `maxmemory`."""
    maxmemory_bytes: int
    sync_p99_us: int | None
    """None if nothing was synced."""
    errors_per_second: float
    last_backup_ms: int
    slow_commands: list[SlowCommand]


class NodeState(Wire):
    """A node at present."""

    node: int
    version: str
    uptime_seconds: int
    clients: int
    memory_bytes: int
    disk_free_bytes: int
    is_disk_full: bool
    watermark_lag_us: int
    connected: list[int]
    refused_clocks: list[int]
    shards: list[ShardState]
    """Those that it has a replica of."""
    cold: ColdState | None = None
    """None while `cold-values` is off and all values are in memory."""
    accounts: dict[str, int] | None = None
    """Bytes of memory."""
    snapshot_lag_us: int | None = None
    vitals: Vitals | None = None
    problems: list[str] | None = None
    """Sentences for health that only this node knows."""
    is_slow: bool = False
    causes: list[str] | None = None
    """Each of `problems` has the name of its `Cause` here."""
    http_port: int = 0


class Report(Wire):
    """The state, and the history since the time that was requested."""

    state: NodeState
    samples: list[Sample]
    events: list[Event]


decode_report: Callable[[bytes], Report] = wire_decoder(Report)
