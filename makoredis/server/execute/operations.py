"""What a shard's leader is asked to do for a transaction: `Part.operation`, and what it answers.

How it does that is in `makoredis.server.execute.performing`.
"""

from collections.abc import Callable
from typing import Any

from makoredis.base.record import Wire, field, wire_decoder, wire_encode
from makoredis.cluster.net.batch_messages import Submit
from makoredis.commands.time_series.selections import Found
from makoredis.data.effects import Effect
from makoredis.data.values.stream_group import Reader
from makoredis.search.definition import Definition
from makoredis.server.execute.ranges import Rows
from makoredis.server.lookup.keys import Wanted
from makoredis.txn.messages import Part, WatchedKey
from makoredis.txn.shard.history import Change

Notice = tuple[int, bytes, bytes, int]
"""See `Access.notices`."""


class RunPart(Wire, tag=1):
    """A shard's commands of a transaction over several, as one request. Results: `Voted`."""

    batch: Submit
    now_ms: int
    """The coordinator's time. Only leaders before version 0.4 use it."""
    least: int
    """Behind so many commands it stops when its replies are long. No shard may if any of them writes."""
    is_on_all_keys: bool = False
    """Every shard does this to its part of whole databases, all of them or none."""
    positions: list[int] = field(default_factory=list)
    """If given, where each command stands among those of all shards. Its notices say so (`events.POSITION_SHIFT`)."""
    clients: dict[int, tuple[str, bytes]] | None = None
    """By position, the address and name of the client of each command that is not `fast`."""
    watches: list[WatchedKey] = field(default_factory=list)
    """The watched keys of a group commit; from feature level 10 on. Nothing runs unless all of them are unchanged."""
    reply_limits: dict[int, int] | None = None
    """By the position of each client's first command, how long its replies here may be together, where 0 is the
    ceiling; from feature level 11 on."""


class RunOnDefinitions(Wire, tag=21):
    """For the metadata group: a request on libraries and index definitions. Results: `Result`."""

    batch: Submit
    node: int
    """The client's."""
    token: bytes = b""
    """This field is unused, because the authority floor covers a standby's token."""


class Log(Wire, tag=22):
    """Logs what a request's own transaction could not. Results: nothing, or an encoded error."""

    changes: list[Effect]
    """`Notes.definitions`, for the metadata group."""
    notices: list[Notice]
    """`Notes.notices`, for a shard."""
    seen_ts: int = 0
    """Unless it is 0, definitions that were changed after it stay as they are."""
    dictionaries: dict[bytes, bytes] = field(default_factory=dict)
    """The dictionaries that `changes` delete, as they were at `seen_ts`."""


class Administer(Wire, tag=23):
    """A MAKO subcommand that needs the leader of a group. Results: its encoded reply."""

    protocol: int
    words: list[bytes]


class Fetch(Wire, tag=2):
    """Values, and what commands on all keys need. Results: `Surveyed`; nothing at all after a fault."""

    keys: list[tuple[int, bytes]]
    no_touch: bool = False
    """Whether that is no use of the keys."""
    to_write: bool = False
    """Whether they may be changed: a leader with a full disk says among the results that it takes no writes."""
    known_ts: int = 0
    """Who asks has the shard up to here, and takes a `Difference` for a large value; 0: it does not."""
    walks: list[int] | None = None
    """If given: whole values, how many keys each database has, and the names of all keys of these."""
    ranges: list[Wanted] = field(default_factory=list)
    """Only with `walks`."""
    wants_delta: bool = False
    """Whether a `Delta` is wanted too, for a replica at `known_ts`."""
    watches: list[WatchedKey] = field(default_factory=list)
    """The watched keys of a loan or a group commit. Those that have changed are among the results."""
    refuses_large: bool = False
    """Of a loan: whether the results are a refusal, in place of a large value that would have to be sent whole."""
    readers: list[Reader] | None = None
    """If given, a stream that is sent needs no other groups and consumers."""
    looks: "list[Asked]" = field(default_factory=list)
    """Only with `walks`."""


class Look(Wire, tag=3):
    """A command on all keys of the shard. Results: its reply, encoded as a `Looked`.

    `owner` given: the keys from `first` to `last` have to be this shard's."""

    database: int
    words: list[bytes]
    owner: int = 0
    first: int = 0
    last: int = 0
    definition: Definition | None = None
    """The index that a question is about (`makoredis.commands.search.questions`)."""
    client: tuple[int, str, bytes] | None = None
    """Its node's incarnation, its address and its name, for the slow log."""
    reply_bytes_max: int = 0
    """See `Request.reply_bytes_max`; from feature level 11 on."""


class Expire(Wire, tag=4):
    """Deletes those of the keys that are past their deadline. Results: nothing."""

    keys: list[tuple[int, bytes]]


class Nothing(Wire, tag=5):
    """Takes the place of a request (`WAS_IT_EXECUTED`). Results: nothing."""


class AwaitTries(Wire, tag=24):
    """Is answered when the clients that were woken for `Part.names` have tried their commands. Results: nothing."""


class Voted(Wire):
    """What a shard's commands have answered."""

    replies: list[bytes]
    nanos: list[int]
    awaited: list[tuple[int, bytes]] = field(default_factory=list)
    """Those of the keys that clients wait for, if anything was changed."""
    is_refused: bool = False
    """A vote of no: the shard takes no writes, or a command has run into a defect. `replies` may have the error."""
    changed: list[WatchedKey] = field(default_factory=list)
    """These keys of `RunPart.watches` have changed. If there are any, the vote is no."""


class Difference(Wire):
    """What the leader of an epoch has done to a key above `base_ts` (`delta_fetch`)."""

    epoch: int
    base_ts: int
    changes: list[Change]


class Fetched(Wire):
    """A key that exists; `deadline_ms` 0: never expires."""

    database: int
    key: bytes
    encoded: bytes
    deadline_ms: int
    difference: Difference | None = None
    """In place of value and deadline."""
    use_count: int | None = None
    """The key's counter under an LFU policy."""


class Asked(Wire):
    """A look within a transaction (`looks`). Its first word is the command's own name."""

    look: Look
    own: list[Fetched]
    """The keys that the transaction sees otherwise; one without a value does not exist."""
    seed: int


class Looked(Wire):
    """Keys, a number (a size, a cursor), or the error text of a look at a whole shard."""

    keys: list[bytes]
    number: int
    error: str = ""
    """One character per byte (`to_wire_text`)."""
    micros: int = 0
    """How long it took."""
    series: list[Found] = field(default_factory=list)
    """Time series that were selected."""
    is_partial: bool = False
    """Whether something was looked for that other shards may have."""
    found: bytes = b""
    """What an index has answered, encoded."""


class Names(Wire):
    """All keys of a database in one shard, past their deadline or not."""

    database: int
    keys: list[bytes]
    kinds: bytes
    """By key, the place of its type in `NAMED_VALUES`."""
    deadlines: list[tuple[bytes, int]]


class Delta(Wire):
    """How the shard of an epoch's leader differs from a replica at `base_ts` or later (`escalation`)."""

    epoch: int
    base_ts: int
    """0: it builds on no replica, and `values` are all keys."""
    written: list[tuple[int, bytes]]
    """The keys that were written since."""
    values: list[Fetched]
    """Those of them that exist."""


class Surveyed(Wire):
    """What a shard has."""

    values: list[Fetched]
    refusal: str | None = None
    """Why nothing may be written, if `Fetch.to_write`."""
    awaited: list[tuple[int, bytes]] = field(default_factory=list)
    """Those of the keys that clients wait for."""
    sizes: list[int] = field(default_factory=list)
    """By database."""
    names: list[Names] = field(default_factory=list)
    table: bytes = b""
    """Whose slots are whose, as far as the shard itself is concerned."""
    delta: Delta | None = None
    ranges: list[Rows] = field(default_factory=list)
    """For each of `Fetch.ranges`."""
    error: str = ""
    """In place of all that: why a value on disk cannot be read."""
    shown_us: int = 0
    """The last time that TIME has given a script on this shard's keys."""
    changed: list[WatchedKey] = field(default_factory=list)
    """Of `Fetch.watches`."""
    looked: list[Looked] = field(default_factory=list)
    """For each of `Fetch.looks`."""


Operation = RunPart | RunOnDefinitions | Fetch | Look | Expire | Nothing | Log | Administer

WAS_IT_EXECUTED = Part(wire_encode(Nothing()), [])
"""Asked under the name of a request, in its place. The answer is that of the log, or nothing: then it never will be."""

AWAIT_TRIES = wire_encode(AwaitTries())
"""The leader answers it without its participant."""

decode_operation: Callable[[bytes], Any] = wire_decoder(Operation)
decode_voted: Callable[[bytes], Voted] = wire_decoder(Voted)
decode_looked: Callable[[bytes], Looked] = wire_decoder(Looked)
decode_surveyed: Callable[[bytes], Surveyed] = wire_decoder(Surveyed)
