"""Messages for batches of client requests, and for clients that wait for keys (`makoredis.server.batching`).

They belong to `messages.PeerMessage`, and the same rule holds: append fields, never reuse a tag.
"""

from enum import IntEnum

from makoredis.base.record import Wire, field
from makoredis.fastpath.pool import Record
from makoredis.txn.commit.messages import WatchedKey


class BatchedRequest(Wire):
    """Consecutive commands of one client. Its id is the batch's incarnation, `session` and `sequence`."""

    session: int
    sequence: int
    database: int
    protocol: int
    commands: list[list[bytes]]
    watches: list[WatchedKey]
    """Keys that must be unchanged for its first EXEC to run."""
    no_touch: bool = False
    """CLIENT NO-TOUCH."""
    switches: dict[int, tuple[int, int]] | None = None
    """By position, the database and protocol from there on: SELECT and HELLO inside MULTI."""


class SubmitBatch(Wire, tag=28):
    """The first attempt of requests for one shard. A retry is a `Submit`."""

    shard: int
    term: int
    """The leadership that it is for; another one turns the requests away."""
    incarnation: int
    after_ts: int
    """The highest timestamp that any of the clients has seen."""
    requests: list[BatchedRequest]
    scripts: dict[bytes, bytes] = field(default_factory=dict)
    """Texts by the SHA1 that EVALSHA names; each node has its own script cache."""
    libraries: list[bytes] | None = None
    """If functions are called, the sorted SHA1 of the sender's libraries. The leader must have the same."""
    now_ms: int = 0
    """If the other voters get the requests too (`RecordBatch`), the time in their records."""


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
    """It can run in a batch, but not in one over several shards."""
    BLOCKED = 3
    """It has to wait for keys."""
    PARKED = 4
    """It waits for keys at the leader. The request is not over: another result follows."""
    FAILED = 5
    """Its step is answered with the error in `Result.replies`."""


class Result(Wire):
    """The replies to the first `count` commands of a request. The others had no effect."""

    replies: bytes
    count: int
    nanos: list[int]
    """The run time of each command; its complement (`~nanos`) where the reply is null. Empty if unknown."""
    stop: int = 0
    blocked: Blocked | None = None
    sizes: list[int] | None = None
    """Outside a batch, the lengths of the last replies: of each command, or of the elements of a lone MULTI block."""


class BatchAnswered(Wire, tag=29):
    """Final results of first attempts."""

    incarnation: int
    ts: int
    sessions: list[int]
    sequences: list[int]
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
    """See `makoredis.server.batching.waiters.queue_of`."""


class WakeWaiter(Wire, tag=31):
    """A waiting client's command is worth another try."""

    shard: int
    incarnation: int
    session: int


class ForgetWaiter(Wire, tag=32):
    """A client waits no longer with any request up to `sequence`."""

    shard: int
    incarnation: int
    session: int
    sequence: int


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
BatchMessage = SubmitBatch | BatchAnswered | AwaitKeys | WakeWaiter | ForgetWaiter | FastPathMessage
