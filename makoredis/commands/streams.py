"""Streams: appending, reading ranges, deleting and trimming."""

from collections.abc import Sequence

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX, OTHER, REST, SYNTAX_ERROR, Counts, each_option, int64, wrong_arity
from makoredis.commands.keys import NO_SUCH_KEY
from makoredis.commands.long_ranges import check_stream
from makoredis.commands.registry import command
from makoredis.commands.stream_arguments import (
    INVALID_ID,
    entries_reply,
    parse_id,
    range_end,
    range_start,
    strict_id,
    strict_ids,
)
from makoredis.commands.streams_producers import automatic_id, duplicate_of, forget_expired, is_known, remember
from makoredis.commands.streams_references import POLICIES, trim_entries
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import StreamAdd, StreamDelete, StreamPutInfo
from makoredis.data.values import Stream
from makoredis.data.values.stream import (
    ID_MAX,
    NODE_BYTES_MAX,
    SEQUENCE_BITS,
    SEQUENCE_MAX,
    StreamId,
    id_text,
    pack_id,
    stream_id,
)
from resp.replies import NULL_ARRAY, OK, Reply

_TRIM_LIMIT_DEFAULT = 10_000
_TRIM_LIMIT_MAX = 1_000_000
_TRIM_NODES_MAX = 100
"""How many full nodes an approximate trim without LIMIT may remove, so that it ends soon."""


class TrimOptions:
    """What `MAXLEN|MINID [=|~] threshold [LIMIT count]` asks for."""

    def __init__(
        self, length_max: int | None, id_min: StreamId, is_approximate: bool, limit: int, policy: bytes
    ) -> None:
        self.length_max = length_max
        """None: trim by `id_min`."""
        self.id_min = id_min
        self.is_approximate = is_approximate
        self.limit = limit
        """How many entries may go; 0 = any number."""
        self.policy = policy
        """What becomes of references in consumer groups (`streams_references`)."""


class AddOptions:
    """What stands between the key and the fields of XADD. `milliseconds` and `sequence` None = to be chosen."""

    def __init__(self) -> None:
        self.trim: TrimOptions | None = None
        self.creates = True
        self.milliseconds: int | None = None
        self.sequence: int | None = None
        self.fields_at = 1
        self.producer = b""
        """The producer is named by IDMP or IDMPAUTO, and is empty without them."""
        self.idempotent_id = b""
        """Empty for IDMPAUTO."""
        self.is_replayed = False
        """REPLAYED, which Redis does not have: the entry comes from a Redis's log, so IDMP goes with a given id."""


@command("XADD", "Appends a new message to a stream. Creates the key if it doesn't exist.")
def xadd(access: Access, key: bytes, *rest: bytes) -> Reply:
    if rest[0] == b"*":
        options = _AUTOMATIC_ID
    else:
        options = _add_options(access, rest)
    fields = rest[options.fields_at :]
    if not fields or len(fields) % 2:
        raise wrong_arity("XADD")
    if options.milliseconds == 0 and options.sequence == 0:
        raise ClientError("ERR The ID specified in XADD must be greater than 0-0")
    stream = access.stream(key)
    if stream is None and not options.creates:
        return None
    idempotent_id = (options.idempotent_id or automatic_id(fields)) if options.producer else b""
    if idempotent_id and stream is not None and not options.is_replayed:
        earlier = duplicate_of(access, key, stream, options.producer, idempotent_id)
        if earlier is not None:
            return id_text(earlier)
    id = _next_id(access, stream, options)
    if sum(map(len, fields)) > NODE_BYTES_MAX:
        raise ClientError("ERR Elements are too large to be stored")
    if stream is not None and stream.entries_added >= INT64_MAX:  # XSETID has set it this high, and it stays there
        last_id, deleted_id = pack_id(stream.last_id), pack_id(stream.max_deleted_id)
        access.apply(StreamPutInfo(access.database.id, key, last_id, INT64_MAX - 1, deleted_id))
    access.apply(StreamAdd(access.database.id, key, pack_id(id), fields))
    if stream is not None and stream.producers is not None:
        forget_expired(access, key, stream)
    if idempotent_id and not (options.is_replayed and is_known(stream, options.producer, idempotent_id, id)):
        remember(access, key, options.producer, idempotent_id, id)
    access.notify(events.STREAM, b"xadd", key)
    if options.trim is not None:
        _trim(access, key, options.trim)
    return id_text(id)


_AUTOMATIC_ID = AddOptions()


def _next_id(access: Access, stream: Stream | None, options: AddOptions) -> StreamId:
    """The id of the entry to be added. Raises: ClientError when there is none left, or it is too low."""
    last = 0 if stream is None else stream.last_id
    if last == ID_MAX:
        raise ClientError("ERR The stream has exhausted the last possible ID, unable to add more items")
    if options.milliseconds is None:
        return max(access.now_ms << SEQUENCE_BITS, last + 1)
    if options.sequence is not None:
        id = stream_id(options.milliseconds, options.sequence)
    elif last >> SEQUENCE_BITS == options.milliseconds and last & SEQUENCE_MAX != SEQUENCE_MAX:
        id = last + 1
    else:
        id = stream_id(options.milliseconds, 0)
    if id <= last:
        raise ClientError("ERR The ID specified in XADD is equal or smaller than the target stream top item")
    return id


def _add_options(access: Access, rest: tuple[bytes, ...]) -> AddOptions:
    """Raises: ClientError when an option or the id is malformed."""
    trim, options = _TrimParser(access), AddOptions()
    options.fields_at = len(rest) + 1
    for option, values in each_option(rest, _ADD_OPTIONS):
        if option == OTHER:
            options.fields_at -= len(values)
            if values[0] != b"*":
                options.milliseconds, options.sequence = _partial_id(values[0])
                if options.producer and not options.is_replayed:
                    raise ClientError("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")
        elif option == b"NOMKSTREAM":
            options.creates = False
        elif option == b"REPLAYED":
            options.is_replayed = True
        elif option in (b"IDMP", b"IDMPAUTO"):
            _take_producer(options, option.decode(), values)
        else:
            trim.take(option, values, INVALID_ID)
    options.trim = trim.options(is_required=False)
    return options


def _take_producer(options: AddOptions, option: str, words: Sequence[bytes]) -> None:
    if options.producer:
        raise ClientError("ERR syntax error, IDMP/IDMPAUTO specified multiple times")
    if not all(words):
        empty = "idempotent" if words[0] else "producer"
        raise ClientError(f"ERR syntax error, {option} requires a non-empty {empty} ID")
    options.producer, options.idempotent_id = words[0], words[1] if len(words) > 1 else b""


def _partial_id(raw: bytes) -> tuple[int, int | None]:
    """`milliseconds-sequence`, or `milliseconds-*` with None for the sequence."""
    if raw.endswith(b"-*"):
        id = parse_id(raw[:-1] + b"0")
        if id is None:
            raise INVALID_ID
        return id >> SEQUENCE_BITS, None
    id = strict_id(raw)
    return id >> SEQUENCE_BITS, id & SEQUENCE_MAX


def _threshold_words(words: tuple[bytes, ...], at: int) -> int:
    return 2 if at + 1 < len(words) and words[at] in (b"~", b"=") else 1


_TRIM_OPTIONS: Counts = {b"MAXLEN": _threshold_words, b"MINID": _threshold_words, b"LIMIT": 1}
_TRIM_OPTIONS.update(dict.fromkeys(POLICIES, 0))
_ADD_OPTIONS: Counts = _TRIM_OPTIONS | {b"NOMKSTREAM": 0, b"REPLAYED": 0, b"IDMP": 2, b"IDMPAUTO": 1, OTHER: REST}


class _TrimParser:
    """Takes the trimming options out of a request's words, in whatever order they come."""

    def __init__(self, access: Access) -> None:
        self.config = access.space.config
        self.has_threshold = False
        self.length_max: int | None = None
        self.id_min: StreamId = 0
        self.is_approximate = False
        self.limit: int | None = None
        self.policy = b""

    def take(self, option: bytes, values: tuple[bytes, ...], second_policy: ClientError) -> None:
        """Reads one of `_TRIM_OPTIONS`. Raises: ClientError when it is malformed, or `second_policy`."""
        if option in POLICIES:
            if self.policy:
                raise second_policy
            self.policy = option
        elif option == b"LIMIT":
            self.limit = int64(values[0])
            if self.limit < 0:
                raise ClientError("ERR The LIMIT argument must be >= 0.")
        elif self.has_threshold:
            raise ClientError("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
        else:
            self.has_threshold, self.is_approximate = True, values[:-1] == (b"~",)
            if option == b"MINID":
                self.id_min = strict_id(values[-1])
            else:
                self.length_max = int64(values[-1])
                if self.length_max < 0:
                    raise ClientError("ERR The MAXLEN argument must be >= 0.")

    def options(self, is_required: bool) -> TrimOptions | None:
        """What was asked for, None if nothing was. Raises: ClientError when the options do not fit together."""
        if self.limit and not self.has_threshold:
            raise ClientError("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
        if is_required and not self.has_threshold:
            raise ClientError("ERR syntax error, XTRIM must be called with a trimming strategy")
        if self.limit is not None and not self.is_approximate:
            raise ClientError("ERR syntax error, LIMIT cannot be used without the special ~ option")
        if not self.has_threshold:
            return None
        limit = self.limit
        if limit is None:
            limit = min(_TRIM_NODES_MAX * self.config.stream_node_max_entries, _TRIM_LIMIT_MAX) or _TRIM_LIMIT_DEFAULT
        return TrimOptions(self.length_max, self.id_min, self.is_approximate, limit, self.policy)


def _trim(access: Access, key: bytes, options: TrimOptions) -> int:
    """Trims a stream, which exists. Returns how many entries went."""
    stream = access.stream(key)
    assert stream is not None
    count = _trim_count(stream, options)
    if not count:
        return 0
    is_to_length = options.length_max is not None and not options.is_approximate
    return trim_entries(access, key, stream, options.policy, count, stream.length if is_to_length else count)


def _trim_count(stream: Stream, options: TrimOptions) -> int:
    if options.length_max is None:
        if options.is_approximate:
            return stream.count_of_whole_nodes(below=options.id_min, limit=options.limit)
        return stream.count_below(options.id_min)
    excess = max(0, stream.length - options.length_max)
    if excess and options.is_approximate:
        return stream.count_of_whole_nodes(excess=excess, limit=options.limit)
    return excess


@command("XTRIM", "Deletes messages from the beginning of a stream.")
def xtrim(access: Access, key: bytes, *rest: bytes) -> int:
    parser = _TrimParser(access)
    for option, values in each_option(rest, _TRIM_OPTIONS):
        parser.take(option, values, SYNTAX_ERROR)
    options = parser.options(is_required=True)
    assert options is not None
    return 0 if access.stream(key) is None else _trim(access, key, options)


@command("XLEN", "Returns the number of messages in a stream.")
def xlen(access: Access, key: bytes) -> int:
    stream = access.stream(key)
    return 0 if stream is None else stream.length


@command("XRANGE", "Returns the messages from a stream within a range of IDs.")
def xrange(access: Access, key: bytes, start: bytes, end: bytes, *options: bytes) -> Reply:
    return _range(access, key, range_start(start), range_end(end), options, reverse=False)


@command("XREVRANGE", "Returns the messages from a stream within a range of IDs in reverse order.")
def xrevrange(access: Access, key: bytes, end: bytes, start: bytes, *options: bytes) -> Reply:
    return _range(access, key, range_start(start), range_end(end), options, reverse=True)


def _range(
    access: Access, key: bytes, first: StreamId, last: StreamId, options: tuple[bytes, ...], reverse: bool
) -> Reply:
    count = -1
    for at in range(0, len(options), 2):
        if options[at].upper() != b"COUNT" or at + 1 == len(options):
            raise SYNTAX_ERROR
        count = max(0, int64(options[at + 1]))
    stream = access.stream(key)
    if stream is None:
        return []
    if count == 0:
        return NULL_ARRAY
    if stream.is_paged:
        check_stream(access, stream, (first, last), max(0, count), reverse, is_reply=True)
    select = stream.reverse_range if reverse else stream.range
    return entries_reply(select(first, last, max(0, count)))


@command("XDEL", "Returns the number of messages after removing them from a stream.")
def xdel(access: Access, key: bytes, *raw_ids: bytes) -> int:
    stream = access.stream(key)
    if stream is None:
        return 0
    ids = [id for id in dict.fromkeys(strict_ids(raw_ids)) if stream.find(id) is not None]
    if ids:
        access.apply(StreamDelete(access.database.id, key, [pack_id(id) for id in ids]))
        access.notify(events.STREAM, b"xdel", key)
    return len(ids)


@command("XSETID", "An internal command for replicating stream values.")
def xsetid(access: Access, key: bytes, last: bytes, *options: bytes) -> Reply:
    last_id = strict_id(last)
    added, deleted_id = _setid_options(last_id, options)
    stream = access.stream(key)
    if stream is None:
        raise NO_SUCH_KEY
    if last_id < stream.max_deleted_id:
        raise ClientError("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    if stream.length:
        if last_id < stream.last_entry_id:
            raise ClientError("ERR The ID specified in XSETID is smaller than the target stream top item")
        if added is not None and added < stream.length:
            raise ClientError("ERR The entries_added specified in XSETID is smaller than the target stream length")
    added = stream.entries_added if added is None else added
    deleted_id = deleted_id or stream.max_deleted_id
    access.apply(StreamPutInfo(access.database.id, key, pack_id(last_id), added, pack_id(deleted_id)))
    access.notify(events.STREAM, b"xsetid", key)
    return OK


def _setid_options(last_id: StreamId, options: tuple[bytes, ...]) -> tuple[int | None, StreamId]:
    """ENTRIESADDED (None = not given) and MAXDELETEDID (0 = not given)."""
    added: int | None = None
    deleted_id = 0
    for at in range(0, len(options), 2):
        option = options[at].upper()
        if option not in (b"ENTRIESADDED", b"MAXDELETEDID") or at + 1 == len(options):
            raise SYNTAX_ERROR
        if option == b"ENTRIESADDED":
            added = int64(options[at + 1])
            if added < 0:
                raise ClientError("ERR entries_added must be positive")
        else:
            deleted_id = strict_id(options[at + 1])
            if last_id < deleted_id:
                raise ClientError("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
    return added, deleted_id
