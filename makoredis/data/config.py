"""The parameters that the data layer looks at; the server's CONFIG SET changes them in place."""

from dataclasses import dataclass, field

from makoredis.base.record import record


@dataclass(slots=True)
class FilterConfig:
    """How filters are made by who does not say it (BF.ADD, CF.ADD). `bf_…` is about Bloom filters, `cf_…` about cuckoo
    filters."""

    bf_error_rate: float = 0.01
    bf_initial_size: int = 100
    bf_expansion_factor: int = 2
    """0 = they do not grow."""
    cf_bucket_size: int = 2
    cf_initial_size: int = 1024
    cf_max_iterations: int = 20
    cf_expansion_factor: int = 1
    cf_max_expansions: int = 32
    """With so many sub-filters a cuckoo filter takes no more items."""


@record
class Compaction:
    """One that a new time series gets by itself."""

    aggregation: int
    """A key of `makoredis.data.aggregation.AGGREGATIONS`."""
    bucket_ms: int
    retention_ms: int
    alignment_ms: int


@dataclass(slots=True)
class DataConfig:
    """Thresholds for what OBJECT ENCODING reports, and limits that commands enforce. Sizes in bytes."""

    hash_max_listpack_entries: int = 512
    hash_max_listpack_value: int = 64
    list_max_listpack_size: int = -2
    set_max_intset_entries: int = 512
    set_max_listpack_entries: int = 128
    set_max_listpack_value: int = 64
    zset_max_listpack_entries: int = 128
    zset_max_listpack_value: int = 64
    hll_sparse_max_bytes: int = 3000
    stream_node_max_bytes: int = 4096
    stream_node_max_entries: int = 100
    stream_idmp_duration_seconds: int = 100
    stream_idmp_size_max: int = 100
    proto_max_bulk_len: int = 512 * 1024 * 1024
    counts_uses: bool = False
    """Whether OBJECT FREQ has an answer: an LFU policy is set."""
    uses_are_changes: bool = False
    """Whether only a change of a key counts as its use: an LRM policy is set."""
    shares_integers: bool = True
    """Whether OBJECT REFCOUNT shows small integers as shared: not while keys are evicted by their last use."""
    cold_values: bool = False
    """Whether values that a checkpoint holds may be dropped from memory, and are not loaded at a start."""
    drops_values: bool = False
    """Whether they are dropped now, so that they cost no key."""
    unpacked_keys: int = 1 << 40
    """How many small keys of a node stay awake (`makoredis.data.resting`)."""
    maxmemory_bytes: int = 0
    """No command allocates a larger filter or sketch; 0: no limit."""
    value_bytes_max: int = 0
    """With such values, a command may not grow one beyond this unless it is a list or a stream; 0: no limit."""
    query_bytes_max: int = 0
    """How much of such values a search query may hold; 0: all."""
    series_retention_ms: int = 0
    series_chunk_bytes: int = 4096
    series_is_compressed: bool = True
    series_duplicate_policy: int = 1
    """A place in `makoredis.commands.time_series.options.POLICIES`."""
    series_ignore_ms: int = 0
    series_ignore_difference: float = 0.0
    series_compactions: tuple[Compaction, ...] = ()
    """What new time series get, unless they are told otherwise."""
    search_dialect: int = 1
    """Which one a query is in that does not say it."""
    search_affix_min: int = 2
    search_expansions_max: int = 200
    """How long an affix has to be, and how many words may stand for it."""
    notify_events: int = 0
    """Which keyspace notifications are on: a mask of `makoredis.data.events` classes."""
    is_followed: bool = False
    """Whether the change feed has a consumer."""
    is_followed_in_part: bool = False
    """Whether a consumer takes only some keys, so that no effect may refer to another key's value."""
    has_peers: bool = False
    """Whether other nodes may answer the same queries, so that no reply may depend on this node's history."""
    is_standby: bool = False
    """Whether the cluster follows another one. Then nothing expires: the source's deletions arrive as commands."""
    databases: int = 1 << 31
    """Clients may not use the databases from this number on, because another member may lack them."""
    filters: FilterConfig = field(default_factory=FilterConfig)
