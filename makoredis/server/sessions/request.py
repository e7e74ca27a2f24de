"""A request: consecutive commands of one client that take effect together, and their result.

A request may stop between two of its steps; the rest then becomes the client's next request.

A session has at most one request in flight, a `ClientRequest`. Other instances
are the requests of other nodes' clients, and copies for a stage that may keep one after its client has given up.
"""

from collections.abc import Callable
from typing import Final

from makoredis.base.record import wire_decoder, wire_encode
from makoredis.cluster.net.batch_messages import BatchedRequest, Blocked, Notes, Result, Stop, Submit
from makoredis.server.lookup.reach import SELECT
from makoredis.server.sessions.caller import Caller
from makoredis.server.sessions.steps import Steps
from makoredis.txn.messages import Part
from resp.encode import encode
from resp.replies import NULL_ARRAY, OK, QUEUED

BATCH: Final = 0
"""The paths of a request (`request.paths`); the numbers up to HOME are on the wire. This one is its leader's batch."""
SIGNED: Final = 1
"""In the batch too, but as a transaction whose record names the client. Tracking has to know who changed a key."""
ALONE: Final = 2
"""At its leader, as a transaction that locks its keys. A script may take long there."""
WHOLE: Final = 3
"""The same under a lock on a shard that has all slots, so it may touch any key."""
FETCH: Final = 4
"""On its client's node, with the values of its keys."""
HOME: Final = 5
"""At one leader, with the keys that the other shards lend it."""
AT_SHARDS: Final = 6
"""Each shard's leader runs its own commands."""
SNAPSHOT: Final = 7
"""Plain READONLY reads use this node's snapshot."""
METADATA: Final = 8
"""A request on only functions and index definitions goes to the leader of the metadata group."""
REFUSAL: Final = 9
"""A cluster client's command for another node gets MOVED, and a read of too old a snapshot gets STALE."""

NO_STOP: Final = 0
PARKED: Final = int(Stop.PARKED)
"""Members of `Stop` that every request is compared with; to look one up is slow."""
NO_NANOS: Final[list[int]] = []
"""This is shared, and never changed."""


class Request(Steps):
    """A request is the same on the client's node and at the leader.

    Invariant: `replies` has the replies of the first `count` commands, and `count` ends a step.
    """

    def __init__(self, id: int, database: int, protocol: int, caller: Caller) -> None:
        self.id = id
        """The session's."""
        self.incarnation = 0
        """That of the session's node, if the request has come in a message."""
        self.sequence = 0
        """Numbers the session's requests."""
        self.attempt = 0
        """Only the result of the latest attempt counts: that one may still run, and must not do so behind the client's
        next request."""
        self.seed = 0
        """A script at a position draws its random numbers from this plus the position, in every run; 0: no seed."""
        self.reply_bytes_max = 0
        """The client's node allows this length for each step's reply; 0: only the ceiling (`state.reply_limit`)."""
        super().__init__(database, protocol, caller)

    def clear(self) -> None:
        """Declares the fields that last for one request, and so forgets the commands and their result."""
        super().clear()
        self.path = BATCH
        """Where the present choice has sent it."""
        self.scripts: dict[bytes, bytes] | None = None
        """See `Submit.scripts`."""
        self.is_recorded = False
        """Whether it may be in the fast path's pools. Then every result is logged, so that no recovery repeats it."""
        self.part: Part | None = None
        """An operation that the leader runs in place of the commands."""
        self.before: Callable[[int, int], None] | None = None
        """Only on the client's node, for a MULTI block with commands on the connection or the server. It is called
        before each command of the block and before EXEC, with the position and the shard's last timestamp."""
        self.forwarded: BatchedRequest | None = None
        """The form in which it has come from another node."""
        self.batch: object = None
        """The batch on this node that holds the result of the present attempt."""
        self.replies = b""
        """This and the rest are the fields of `Result`."""
        self.count = 0
        self.nanos = NO_NANOS
        self.stop = NO_STOP
        self.blocked_on: Blocked | None = None
        self.sizes: list[int] | None = None
        self.notes: Notes | None = None

    # -- how it runs

    def withdraw(self, inquiry: Part) -> None:
        """Has further attempts only ask whether its commands have run. An operation stays what it is."""
        if self.part is None:
            self.part = inquiry

    def as_inquiry(self, inquiry: Part) -> "Request":
        """Returns a copy for one attempt that only asks whether its commands have run."""
        other = self.copy()
        other.withdraw(inquiry)
        return other

    def limit_replies(self, bytes_max: int) -> None:
        self.reply_bytes_max = bytes_max

    def set_batch(self, batch: object) -> None:
        self.batch = batch

    def receive(self, sent: BatchedRequest, message: Submit, is_forwarded: bool, caller: Caller) -> None:
        """Takes all but the commands from a message."""
        self.caller, self.reply_bytes_max = caller, sent.reply_bytes_max
        self.sequence, self.attempt, self.scripts, self.seed = sent.sequence, sent.attempt, message.scripts, sent.seed
        self.forwarded, self.incarnation = sent if is_forwarded else None, message.incarnation
        options = sent.options
        if options is not None:
            self.watches, self.switches, self.path = options.watches, options.switches, options.mode
            self.is_recorded, self.part = options.is_recorded, options.part
            self.is_write = self.is_write or self.is_recorded

    def copy(self) -> "Request":
        """Returns the same request without its result. tests/unit/server/test_session_parts.py finds a lost field."""
        other = Request(self.id, self.database, self.protocol, self.caller)
        other.sequence, other.attempt, other.seed = self.sequence, self.attempt, self.seed
        other.commands, other.routes, other.kinds, other._names = self.commands, self.routes, self.kinds, self._names
        other.is_write, other.path, other.watches = self.is_write, self.path, self.watches
        other.scripts, other.is_recorded, other.part = self.scripts, self.is_recorded, self.part
        other.before, other.switches, other.logins = self.before, self.switches, self.logins
        other.forwarded, other.incarnation = self.forwarded, self.incarnation
        other.reply_bytes_max = self.reply_bytes_max
        return other

    def size(self) -> int:
        """Bytes of all arguments, or of the operation."""
        if self.part is not None:
            return len(self.part.operation)
        size = 0
        for argv in self.commands:
            for word in argv:
                size += len(word)
        return size

    # -- the result

    def set_result(self, replies: bytes, count: int, nanos: list[int], stop: int) -> None:
        self.replies, self.count, self.nanos, self.stop = replies, count, nanos, stop
        self.blocked_on = self.sizes = self.notes = None

    def set_replies(self, replies: bytes, count: int) -> None:
        self.replies, self.count = replies, count

    def note_elements(self, elements: list[bytes]) -> None:
        """Notes the replies in the array of its EXEC, so that the client's node can put others between them."""
        self.sizes = [len(each) for each in elements]

    def set_notes(self, notes: Notes) -> None:
        self.notes = notes

    def decline(self, is_elsewhere: bool = False) -> None:
        """Notes that its next step has not run here. With `is_elsewhere`, that step needs keys of another shard."""
        self.stop = Stop.ELSEWHERE if is_elsewhere else Stop.DECLINED

    def note_parked(self) -> None:
        """Notes that its leader keeps it until one of its keys is ready."""
        self.stop = Stop.PARKED

    def block_on(self, blocked: Blocked) -> None:
        self.stop, self.blocked_on = Stop.BLOCKED, blocked

    def own_notes(self) -> Notes:
        """`notes`, which are made if there are none."""
        notes = self.notes
        if notes is None:
            notes = self.notes = Notes()
        return notes

    def result(self) -> Result:
        return Result(self.replies, self.count, self.nanos, self.stop, self.blocked_on, self.sizes, self.notes)

    def take(self, result: Result) -> None:
        """Takes over a result. One that says `Stop.FAILED` has the error of the first step."""
        self.replies, self.count, self.nanos, self.stop = result.replies, result.count, result.nanos, result.stop
        self.blocked_on, self.sizes, self.notes = result.blocked, result.sizes, result.notes
        if not self.count and self.stop == Stop.FAILED:
            self.replies, self.count = self.replies_of_step(0, self.replies), self.step_end(0)

    def take_from(self, other: "Request") -> None:
        """Takes over the result of a copy."""
        self.replies, self.count, self.nanos, self.stop = other.replies, other.count, other.nanos, other.stop
        self.blocked_on, self.sizes, self.notes = other.blocked_on, other.sizes, other.notes

    def replies_of_step(self, at: int, last: bytes) -> bytes:
        """The replies of a step, given that of its last command."""
        queued = self.step_end(at) - at - 2
        return last if queued < 0 else b"".join([OK.encoded, QUEUED.encoded * queued, last])

    def fail(self, error: bytes) -> None:
        """Answers every step with an error, but SELECT: the commands behind the request must not run in another
        database than their client thinks."""
        replies: list[bytes] = []
        at = 0
        while at < len(self.routes):
            replies.append(OK.encoded if self.routes[at].kind == SELECT else self.replies_of_step(at, error))
            at = self.step_end(at)
        self.set_result(b"".join(replies) if at else error, at, NO_NANOS, Stop.FAILED)

    def fail_watch(self) -> None:
        """Answers its first step, a block of which a watched key has changed."""
        replies = self.replies_of_step(0, encode(NULL_ARRAY, self.protocol))
        self.set_result(replies, self.step_end(0), NO_NANOS, NO_STOP)

    def logged(self) -> bytes:
        """The result as the deduplication table keeps it: an ordinary, complete one is just its replies."""
        if self.count == len(self.commands) and self.notes is None:
            return self.replies
        return wire_encode(self.result())

    def take_encoded(self, encoded: bytes) -> None:
        """The inverse of `logged` and of `wire_encode`; no reply begins like a record. Empty: nothing has run."""
        if encoded[:1] >= b"\x80":
            self.take(decode_result(encoded))
        else:
            self.set_result(encoded, len(self.commands) if encoded else 0, NO_NANOS, NO_STOP)


decode_result: Final[Callable[[bytes], Result]] = wire_decoder(Result)
