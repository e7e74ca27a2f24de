"""XREAD and XREADGROUP: what came into streams after an id, for one reader or shared among a group's consumers.

Both may wait. A request that waits is run again from the start; `$` has been replaced by the id that it stood for, else
it would never see anything. XREADGROUP is also woken when a key goes or a group is destroyed, and then answers with the
error that running it gives.
"""

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX, REST, SYNTAX_ERROR, each_option, int64, timeout_in_ms
from makoredis.commands.long_ranges import check_stream, delivered_bytes_max, delivered_count
from makoredis.commands.registry import WouldBlock, command
from makoredis.commands.stream_arguments import entries_reply, entry_reply, no_group, strict_id
from makoredis.commands.stream_lag import entries_read_after
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import StreamPutConsumer, StreamPutGroup, StreamPutPending
from makoredis.data.values import Stream
from makoredis.data.values.stream import ID_MAX, StreamId, id_text, pack_id
from makoredis.data.values.stream_group import NEVER_ACTIVE, Group, Reader, incremented
from resp.encode import estimated_size
from resp.replies import NULL_ARRAY, Map, Reply

NEW_ENTRIES = b">"
DOLLAR_IN_GROUP = ClientError(
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by "
    "specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set."
)
NEW_WITHOUT_GROUP = ClientError(
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
)
_OPTIONS = {b"BLOCK": 1, b"COUNT": 1, b"CLAIM": 1, b"GROUP": 2, b"NOACK": 0, b"STREAMS": REST}


class _Request:
    """What XREAD or XREADGROUP was asked."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.group = b""
        self.consumer = b""
        self.has_group = False
        self.needs_no_ack = False
        """NOACK: what is delivered does not become pending."""
        self.count = 0
        self.idle_ms_min: int | None = None
        """CLAIM: takes over first what has been pending for so long; None: does not."""
        self.timeout_ms: int | None = None
        """None: does not wait."""
        self.streams_at = 0
        """Where the keys begin among the words."""
        self.keys: tuple[bytes, ...] = ()
        self.ids: tuple[bytes, ...] = ()


@command("XREAD", "Returns messages from multiple streams with IDs greater than the ones requested. Blocks until a "
         "message is available otherwise.")  # fmt: skip
def xread(access: Access, *words: bytes) -> Reply | WouldBlock:
    request = _parse("xread", words)
    starts = [_start(access, key, id) for key, id in zip(request.keys, request.ids)]
    found: list[tuple[Reply, Reply]] = []
    size = 0
    for key, start in zip(request.keys, starts):
        stream = access.stream(key)
        if stream is not None and stream.last_entry_id > start:
            count = request.count
            if stream.is_paged and request.timeout_ms is not None:
                count = delivered_count(stream, start + 1, count)
            elif stream.is_paged:
                check_stream(access, stream, (start + 1, ID_MAX), count, False, is_reply=False)
            size = _checked_size(access, size, found)
            entries = stream.range(start + 1, ID_MAX, count)
            found.append((key, entries_reply(entries)))
    if found:
        return _per_stream(access, found)
    if request.timeout_ms is None or not access.may_block:
        return NULL_ARRAY
    resolved = [id_text(start) for start in starts]
    argv = [b"XREAD", *words[: request.streams_at], *request.keys, *resolved]
    return WouldBlock(request.keys, request.timeout_ms, NULL_ARRAY, argv)


def _checked_size(access: Access, size: int, found: list[tuple[Reply, Reply]]) -> int:
    """Adds the last stream's part to a reply's size before another follows. Raises: ReplyTooLong."""
    if len(found) > 0:
        size += estimated_size(found[-1][1])
        access.check_reply(size)
    return size


def _start(access: Access, key: bytes, id: bytes) -> StreamId:
    """The id after which a reader wants entries. `$`: the last one; `+`: the one before the last entry."""
    stream = access.stream(key)
    if id == b"$":
        return 0 if stream is None else stream.last_id
    if id == b"+":
        if stream is None:
            return 0
        return stream.last_entry_id - 1 if stream.length else stream.last_id
    if id == NEW_ENTRIES:
        raise NEW_WITHOUT_GROUP
    return strict_id(id)


@command("XREADGROUP", "Returns new or historical messages from a stream for a consumer in a group. Blocks until a "
         "message is available otherwise.")  # fmt: skip
def xreadgroup(access: Access, *words: bytes) -> Reply | WouldBlock:
    request = _parse("xreadgroup", words)
    after = [_history_start(access, key, request.group, id) for key, id in zip(request.keys, request.ids)]
    found: list[tuple[Reply, Reply]] = []
    size = 0
    for key, start in zip(request.keys, after):
        stream = access.stream(key)
        assert stream is not None
        group = stream.groups[request.group]
        if start is not None:
            size = _checked_size(access, size, found)
            _touch_consumer(access, key, group, request, is_served=False)
            found.append((key, _deliver_again(access, key, stream, group, request, start)))
            continue
        idle = _idle(access, stream, group, request)
        has_new = stream.last_entry_id > group.last_id and not (idle and len(idle) == request.count)
        _touch_consumer(access, key, group, request, is_served=bool(idle) or (has_new and not request.needs_no_ack))
        entries = _claim(access, key, stream, group, request, idle) if idle else []
        if has_new:
            entries += _deliver(access, key, stream, group, request, max(0, request.count - len(idle)))
        if entries:
            size = _checked_size(access, size, found)
            found.append((key, entries))
    if found:
        return _per_stream(access, found)
    if request.timeout_ms is None or not access.may_block:
        return NULL_ARRAY
    return WouldBlock(request.keys, request.timeout_ms, NULL_ARRAY, again_ms=_next_idle_ms(access, request))


def _idle(access: Access, stream: Stream, group: Group, request: _Request) -> list[StreamId]:
    """What CLAIM takes over: entries that nobody has acknowledged for long enough, released and older ones first."""
    if request.idle_ms_min is None:
        return []
    return _oldest(stream, group, request.count, access.now_ms - request.idle_ms_min)


def _oldest(stream: Stream, group: Group, count: int, latest_ms: int) -> list[StreamId]:
    """Returns the oldest pending entries that still exist and were delivered by a time; all if `count` is 0."""
    found: list[StreamId] = []
    rank = 0
    while ids := group.oldest_ids(rank):
        rank += len(ids)
        for id in ids:
            if group.pending.entries[id].delivered_ms > latest_ms:
                return found
            if stream.find(id) is not None:
                found.append(id)
                if len(found) == count:
                    return found
    return found


def _next_idle_ms(access: Access, request: _Request) -> int:
    """When an entry will have been pending for long enough; 0 if there is none."""
    if request.idle_ms_min is None:
        return 0
    times = []
    for key in request.keys:
        stream = access.stream(key)
        assert stream is not None
        group = stream.groups[request.group]
        times += [group.pending.entries[id].delivered_ms for id in _oldest(stream, group, 1, INT64_MAX)]
    return min(times) + request.idle_ms_min if times else 0


def _claim(
    access: Access, key: bytes, stream: Stream, group: Group, request: _Request, ids: list[StreamId]
) -> list[Reply]:
    """Makes entries the consumer's, and shows how long and how often they had been delivered."""
    reply: list[Reply] = []
    counts: list[int] = []
    for id in ids:
        fields, pending = stream.get(id), group.pending.entries[id]
        assert fields is not None
        reply.append([id_text(id), list(fields), access.now_ms - pending.delivered_ms, pending.delivery_count])
        counts.append(incremented(pending.delivery_count))
    db, packed = access.database.id, [pack_id(id) for id in ids]
    access.apply(StreamPutPending(db, key, request.group, request.consumer, packed, access.now_ms, counts))
    return reply


def _history_start(access: Access, key: bytes, group: bytes, id: bytes) -> StreamId | None:
    """The id after which a consumer wants its history; None when it wants new entries.

    Raises: ClientError when there is no such stream or group.
    """
    stream = access.stream(key)
    if stream is None or group not in stream.groups:
        raise no_group(key, group, " in XREADGROUP with GROUP option")
    if id == b"$":
        raise DOLLAR_IN_GROUP
    if id == NEW_ENTRIES:
        return None
    start = strict_id(id)
    return None if start == ID_MAX else start  # as in Redis, where the highest id stands for `>`


def _touch_consumer(access: Access, key: bytes, group: Group, request: _Request, is_served: bool) -> None:
    """Notes that the consumer asked for something; creates it."""
    name = request.consumer
    consumer = group.consumers.get(name)
    active_ms = access.now_ms if is_served else NEVER_ACTIVE if consumer is None else consumer.active_ms
    if consumer is not None and (consumer.seen_ms, consumer.active_ms) == (access.now_ms, active_ms):
        return
    access.apply(StreamPutConsumer(access.database.id, key, request.group, name, access.now_ms, active_ms))
    if consumer is None:
        access.notify(events.STREAM, b"xgroup-createconsumer", key)


def _deliver(access: Access, key: bytes, stream: Stream, group: Group, request: _Request, count: int) -> list[Reply]:
    """Hands out entries that nobody in the group has seen, at most `count` unless that is 0; there is one."""
    if stream.is_paged:
        count = delivered_count(stream, group.last_id + 1, count)
    entries = stream.range(group.last_id + 1, ID_MAX, count)
    read = entries_read_after(stream, group, [id for id, _ in entries])
    db = access.database.id
    access.apply(StreamPutGroup(db, key, request.group, pack_id(entries[-1][0]), read))
    if not request.needs_no_ack:
        ids = [pack_id(id) for id, _ in entries]
        access.apply(StreamPutPending(db, key, request.group, request.consumer, ids, access.now_ms, [1]))
    if request.idle_ms_min is not None:
        return [[id_text(id), list(fields), 0, 0] for id, fields in entries]
    return entries_reply(entries)


def _deliver_again(
    access: Access, key: bytes, stream: Stream, group: Group, request: _Request, start: StreamId
) -> Reply:
    """What is pending for the consumer after an id. Entries that were deleted have null for their fields."""
    pending = group.consumers[request.consumer].pending
    reply: list[Reply] = []
    ids: list[bytes] = []
    counts: list[int] = []
    room = delivered_bytes_max(stream) if stream.is_paged else 1
    for id in pending.ids_from(start + 1):
        if room <= 0:
            break
        fields = stream.get(id)
        if stream.is_paged and fields is not None:
            room -= sum(map(len, fields))
        if fields is None:
            reply.append([id_text(id), NULL_ARRAY])
        else:
            reply.append(entry_reply((id, fields)))
            ids.append(pack_id(id))
            counts.append(incremented(pending.entries[id].delivery_count))
        if len(reply) == request.count:
            break
    if ids:
        db = access.database.id
        access.apply(StreamPutPending(db, key, request.group, request.consumer, ids, access.now_ms, counts))
    return reply


def _per_stream(access: Access, found: list[tuple[Reply, Reply]]) -> Reply:
    return Map(found) if access.protocol == 3 else [list(pair) for pair in found]


def readers_in(name: str, argv: list[bytes]) -> list[Reader] | None:
    """Returns what a command uses of its streams' groups; None: it may be anything."""
    if name != "XREADGROUP":
        return [] if name == "XREAD" else None
    try:
        request = _parse("xreadgroup", tuple(argv[1:]))
    except ClientError as error:
        error.__traceback__ = None  # a constant would keep the frames of every call
        return []
    if request.idle_ms_min is not None:
        return None
    return [(request.group, request.consumer, request.ids.count(NEW_ENTRIES) < len(request.ids))]


def _parse(name: str, words: tuple[bytes, ...]) -> _Request:
    """Raises: ClientError when an option is malformed."""
    request = _Request(name)
    is_group = name == "xreadgroup"
    for option, values in each_option(words, _OPTIONS):
        if option in (b"CLAIM", b"GROUP", b"NOACK") and not is_group:
            raise _only_for_groups(option.decode())
        if option == b"BLOCK":
            request.timeout_ms = timeout_in_ms(values[0])
        elif option == b"COUNT":
            request.count = max(0, int64(values[0]))
        elif option == b"CLAIM":
            request.idle_ms_min = int64(values[0], ClientError("ERR min-idle-time is not an integer"))
            if request.idle_ms_min < 0:
                raise ClientError("ERR min-idle-time must be a positive integer")
        elif option == b"GROUP":
            request.group, request.consumer, request.has_group = values[0], values[1], True
        elif option == b"NOACK":
            request.needs_no_ack = True
        elif len(values) % 2:
            ids = "an ID or '>'" if is_group else "an ID, '+', or '$'"
            raise ClientError(f"ERR Unbalanced '{name}' list of streams: for each stream key {ids} must be specified.")
        elif values:
            request.streams_at = len(words) - len(values)
            request.keys, request.ids = values[: len(values) // 2], values[len(values) // 2 :]
    if not request.streams_at:
        raise SYNTAX_ERROR
    if is_group and not request.has_group:
        raise ClientError("ERR Missing GROUP option for XREADGROUP")
    return request


def _only_for_groups(option: str) -> ClientError:
    return ClientError(f"ERR The {option} option is only supported by XREADGROUP. You called XREAD instead.")
