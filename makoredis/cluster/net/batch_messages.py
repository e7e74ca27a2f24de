"""Messages for batches of client requests, and for clients that wait for keys (`makoredis.server.request`).

They belong to `messages.PeerMessage`, and the same rule holds: append fields, never reuse a tag.
"""

from enum import IntEnum

from makoredis.base.record import Wire, field
from makoredis.data.effects import Effect
from makoredis.fastpath.pool import Record
from makoredis.txn.messages import Part, WatchedKey


class BatchedRequest(Wire):
    """One client's request. Its id is the batch's incarnation, `session` and `sequence`: it is executed at most once,
    and answered as often as it is sent."""

    session: int
    sequence: int
    attempt: int
    """Counts how often it was sent, to any leader. The client accepts only the result of the last attempt."""
    database: int
    protocol: int
    commands: list[list[bytes]]
    options: "RequestOptions | None" = None
    address: str = ""
    name: bytes = b""
    """With `address`, the client for the slow log; from feature level 6 on."""
    seed: int = 0
    """See `Request.seed`; from feature level 9 on."""
    reply_bytes_max: int = 0
    """See `Request.reply_bytes_max`; from feature level 11 on."""


class RequestOptions(Wire):
    """What few requests have. The fields are those of `makoredis.server.sessions.request.Request`."""

    watches: list[WatchedKey]
    switches: dict[int, tuple[int, int]] | None
    mode: int
    no_touch: bool
    is_recorded: bool
    part: Part | None
    permissions: tuple[bytes, ...] = ()
    """The caller's permissions, where execution checks them (`server.execute.wire`); from feature level 4 on."""


class Submit(Wire, tag=28):
    """Requests of one node's clients for one group's leader."""

    shard: int
    term: int
    """The leadership that it is for; another one turns the requests away."""
    incarnation: int
    after_ts: int
    """The highest timestamp that any of the clients has seen."""
    requests: list[BatchedRequest]
    scripts: dict[bytes, bytes] | None = None
    """Texts by the SHA1 that EVALSHA names; each node has its own script cache."""
    libraries: list[bytes] | None = None
    """If functions are called, the sorted SHA1 of the sender's libraries; from feature level 9 on, the SHA1 of those.
    The leader must have the same."""
    now_ms: int = 0
    """If the other voters get the requests too (`RecordBatch`), the time in their records."""
    authority: int = 0
    """The sender has checked the requests under this version (`txn.authority`); from feature level 10 on."""


class Blocked(Wire):
    """What a blocking command that found nothing waits for."""

    keys: list[bytes]
    timeout_ms: int
    """0: for ever."""
    on_timeout: bytes
    words: list[bytes] | None
    """The command for the next try, if it differs (XREAD with `$` resolved)."""
    again_ms: int = 0
    """When it can be served though no key changes, Unix milliseconds; 0: never."""


class Stop(IntEnum):
    """What holds for the first command that a `Result` does not answer."""

    NONE = 0
    """There is none, or it begins the client's next request."""
    DECLINED = 1
    """It cannot run where it was sent."""
    SPLIT = 2
    """It can run in a request for one shard, but not in one over several."""
    BLOCKED = 3
    """It has to wait for keys."""
    PARKED = 4
    """It waits for keys at the leader. The request is not over: another result follows."""
    FAILED = 5
    """Its step is answered with the error in `Result.replies`."""
    ELSEWHERE = 6
    """Like DECLINED: its script has used a key of another shard. From feature level 4 on."""
    INDEXING = 7
    """It has to be sent again later, because a search index is behind. From feature level 6 on."""


class Notes(Wire):
    """What few results have."""

    errors: list[str] = field(default_factory=list)
    """The beginning of each error's text, also of errors inside scripts. The client's node counts them."""
    failed: list[int] = field(default_factory=list)
    """The positions of the commands that were answered with an error."""
    dirty: list[tuple[int, bytes]] = field(default_factory=list)
    """Keys that the same transaction has written behind the request's WATCH."""
    definitions: list[Effect] = field(default_factory=list)
    """Changes of libraries and index definitions, still to be made in the metadata group."""
    notices: list[tuple[int, bytes, bytes, int]] = field(default_factory=list)
    """Messages that no shard has logged, because the commands changed nothing."""
    awaited: list[tuple[int, bytes]] = field(default_factory=list)
    """It has changed these keys, and blocked clients that may wait for them were not served in its transaction."""
    long_ranges: list[tuple[int, bytes]] = field(default_factory=list)
    """The node that has each, and its placeholder in the replies."""
    definitions_ts: int = 0
    """The version that `definitions` were applied to; from feature level 8 on."""
    dictionaries: dict[bytes, bytes] = field(default_factory=dict)
    """`Log.dictionaries`, for `definitions`."""


class RangeRequest(Wire, tag=150):
    """Asks for a piece of a long range (`server.execute.range_views`); without a cursor, releases the range."""

    placeholder: bytes
    cursor: tuple[int, bytes] | None


class RangePiece(Wire, tag=151):
    """Encoded elements from the index `start` on, of `count` in all. Without the next cursor: the range is lost."""

    placeholder: bytes
    start: int
    data: bytes = b""
    cursor: tuple[int, bytes] | None = None
    count: int = 0
    is_string: bool = False
    """The elements are the bytes of one string."""
    is_pending: bool = False
    """The first piece is not ready. Each request for it does a step of the work."""


class Result(Wire):
    """The replies to the first `count` commands of a request. The others had no effect."""

    replies: bytes
    count: int
    nanos: list[int]
    """The run time of each command; it includes the lookups (`server.stats.lookups`). Empty if unknown."""
    stop: int = 0
    blocked: Blocked | None = None
    sizes: list[int] | None = None
    """Of a lone MULTI block outside a batch, the lengths of the elements of its reply."""
    notes: Notes | None = None


class BatchAnswered(Wire, tag=29):
    """The final results of requests that were one transaction."""

    incarnation: int
    ts: int
    sessions: list[int]
    sequences: list[int]
    attempts: list[int]
    results: list[Result]


class AwaitKeys(Wire, tag=30):
    """A client waits for keys of a shard; its node wants a `WakeWaiter`, and tries the command itself."""

    shard: int
    term: int
    incarnation: int
    session: int
    sequence: int
    database: int
    keys: list[bytes]
    queue: str
    """See `makoredis.server.execute.waiters.queue_of`."""


class WakeWaiter(Wire, tag=31):
    """A waiting client's command is worth another try."""

    shard: int
    incarnation: int
    session: int
    key: bytes | None = None
    """One that has an element for it. It is only a hint."""
    is_behind: bool = False
    """Whether earlier clients of that key still have to try. Then only that shard, as the home, may run the try, and
    another message follows when the client is the first. From feature level 10 on."""


class ForgetWaiter(Wire, tag=32):
    """A client waits no longer with any request up to `sequence`."""

    shard: int
    incarnation: int
    session: int
    sequence: int


class BackdateWaiter(Wire, tag=33):
    """A client that has just entered a leader's queues has waited for this long. From feature level 10 on."""

    shard: int
    incarnation: int
    session: int
    sequence: int
    waited_us: int


class RecordBatch(Wire, tag=110):
    """Fast path: requests for a voter's pool."""

    shard: int
    records: list[Record]


class BatchRecorded(Wire, tag=111):
    """A vote: these requests are in the sender's pool, on its disk. A refusal is not sent."""

    incarnation: int
    sessions: list[int]
    sequences: list[int]
    voters: list[int] = field(default_factory=list)
    """This and the rest only from the leader: whose votes count."""
    ts: int = 0
    results: list[Result] = field(default_factory=list)


class FreezePool(Wire, tag=112):
    """The prepare of a new leader's recovery."""

    shard: int
    term: int


class PoolFrozen(Wire, tag=113):
    """The response: the sender's records of earlier terms. It accepts no more of those."""

    shard: int
    term: int
    records: list[Record]


FastPathMessage = RecordBatch | BatchRecorded | FreezePool | PoolFrozen
RangeMessage = RangeRequest | RangePiece
WaiterMessage = AwaitKeys | WakeWaiter | ForgetWaiter | BackdateWaiter
BatchMessage = Submit | BatchAnswered | WaiterMessage | FastPathMessage | RangeMessage
