"""What consumers were handed and have not acknowledged: XACK, XPENDING, XCLAIM and XAUTOCLAIM."""

from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import SYNTAX_ERROR, each_option, int64, ranged
from makoredis.commands.registry import command
from makoredis.commands.stream_arguments import (
    entry_reply,
    group_of,
    parse_id,
    range_end,
    range_start,
    sorted_consumers,
    strict_id,
    strict_ids,
)
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import StreamDeletePending, StreamPutConsumer, StreamPutGroup, StreamPutPending
from makoredis.data.values import Stream
from makoredis.data.values.stream import StreamId, id_text, pack_id
from makoredis.data.values.stream_group import NEVER_ACTIVE, UNKNOWN_READ, Group, incremented
from resp.encode import estimated_size
from resp.numbers import parse_integer
from resp.replies import NULL_ARRAY, Reply

_LOOKED_AT_PER_CLAIMED = 10
"""XAUTOCLAIM looks at no more than so many pending entries for each one that it may claim."""
_CLAIM_COUNT_DEFAULT = 100
_CLAIM_COUNT_MAX = (2**63 - 1) // 16
_COUNT_NOT_POSITIVE = ClientError("ERR COUNT must be > 0")


@command("XACK", "Returns the number of messages that were successfully acknowledged by the consumer group member of a "
         "stream.")  # fmt: skip
def xack(access: Access, key: bytes, name: bytes, *raw_ids: bytes) -> int:
    stream = access.stream(key)
    group = None if stream is None else stream.groups.get(name)
    if group is None:
        return 0
    ids = [id for id in dict.fromkeys(strict_ids(raw_ids)) if id in group.pending]
    if ids:
        access.apply(StreamDeletePending(access.database.id, key, name, [pack_id(id) for id in ids]))
    return len(ids)


# -- looking


@command("XPENDING", "Returns the information and entries from a stream consumer group's pending entries list.")
def xpending(access: Access, key: bytes, name: bytes, *filters: bytes) -> Reply:
    if not filters:
        return _summary(group_of(access, key, name)[1])
    if not 3 <= len(filters) <= 6:
        raise SYNTAX_ERROR
    idle_ms_min = 0
    if filters[0].upper() == b"IDLE":
        idle_ms_min = int64(filters[1])
        if len(filters) < 5:
            raise SYNTAX_ERROR
        filters = filters[2:]
    count = max(0, int64(filters[2]))
    first, last = range_start(filters[0]), range_end(filters[1])
    _, group = group_of(access, key, name)
    pending = group.pending
    if len(filters) > 3:
        consumer = group.consumers.get(filters[3])
        if consumer is None:
            return []
        pending = consumer.pending
    reply: list[Reply] = []
    for id in pending.ids_from(first):
        if id > last or len(reply) == count:
            break
        entry = pending.entries[id]
        idle_ms = access.now_ms - entry.delivered_ms
        if not idle_ms_min or idle_ms >= idle_ms_min or entry.release:
            reply.append([id_text(id), entry.consumer, -1 if entry.release else max(0, idle_ms), entry.delivery_count])
    return reply


def _summary(group: Group) -> Reply:
    pending = group.pending
    if not pending:
        return [0, None, None, NULL_ARRAY]
    consumers: list[Reply] = [
        [name, b"%d" % len(consumer.pending)] for name, consumer in sorted_consumers(group) if consumer.pending
    ]
    return [len(pending), id_text(pending.first()), id_text(pending.last()), consumers]


# -- claiming


class _Claim:
    """What XCLAIM and XAUTOCLAIM do to a group, gathered before it is applied.

    An id may be named twice; the second time it is seen as the first has left it.
    """

    def __init__(
        self,
        access: Access,
        key: bytes,
        stream: Stream,
        name: bytes,
        group: Group,
        consumer: bytes,
        idle_ms_min: int,
        delivered_ms: int,
        retry_count: int | None,
        just_ids: bool,
        counts: dict[StreamId, int],
        gone: dict[StreamId, None],
        reply: list[Reply],
    ) -> None:
        self.access = access
        self.key = key
        self.stream = stream
        self.name = name
        self.group = group
        self.consumer = consumer
        self.idle_ms_min = idle_ms_min
        self.delivered_ms = delivered_ms
        self.retry_count = retry_count
        self.just_ids = just_ids
        self.counts = counts
        """What was claimed: its new delivery count."""
        self.gone = gone
        """Pending entries that are no longer in the stream."""
        self.reply = reply

    def take(self, id: StreamId, force: bool) -> None:
        """Claims one entry, if it is there and may be claimed."""
        fields = self.stream.get(id)
        pending = self.group.pending.get(id)
        if fields is None:
            if pending is not None:
                self.gone[id] = None
            return
        claimed = self.counts.get(id)
        if pending is None and claimed is None and not force:
            return
        delivered_ms = pending.delivered_ms if pending is not None and not pending.release else None
        count = pending.delivery_count if pending is not None else 1
        if claimed is not None:
            delivered_ms, count = self.delivered_ms, claimed
        if self.idle_ms_min and delivered_ms is not None and self.access.now_ms - delivered_ms < self.idle_ms_min:
            return
        if self.retry_count is not None:
            count = self.retry_count
        elif not self.just_ids:
            count = incremented(count)
        self.counts[id] = count
        self.reply.append(id_text(id) if self.just_ids else entry_reply((id, fields)))

    def apply(self) -> None:
        """Makes the claimed entries the consumer's, which is created, and forgets those that are gone."""
        access, key, name = self.access, self.key, self.name
        db = access.database.id
        consumer = self.group.consumers.get(self.consumer)
        active_ms = NEVER_ACTIVE if consumer is None else consumer.active_ms
        if self.counts:
            active_ms = access.now_ms
        access.apply(StreamPutConsumer(db, key, name, self.consumer, access.now_ms, active_ms))
        if consumer is None:
            access.notify(events.STREAM, b"xgroup-createconsumer", key)
        if self.gone:
            access.apply(StreamDeletePending(db, key, name, [pack_id(id) for id in self.gone]))
        if self.counts:
            ids, counts = [pack_id(id) for id in self.counts], list(self.counts.values())
            access.apply(StreamPutPending(db, key, name, self.consumer, ids, self.delivered_ms, counts))


class _ClaimOptions:
    def __init__(self) -> None:
        self.delivered_ms: int | None = None
        self.retry_count: int | None = None
        self.force = False
        self.just_ids = False
        self.last_id: StreamId = 0
        self.counts_read = False
        """COUNTREAD, which Redis does not have: a LASTID that advances the group counts as one entry read. Redis 7.0
        replicates XREADGROUP as XCLAIM alone, which would lose `entries-read`."""


@command("XCLAIM", "Changes, or acquires, ownership of a message in a consumer group, as if the message was delivered "
         "a consumer group member.")  # fmt: skip
def xclaim(access: Access, key: bytes, name: bytes, consumer: bytes, idle_min: bytes, *rest: bytes) -> Reply:
    stream, group = group_of(access, key, name)
    idle_ms_min = max(0, _claim_int64(idle_min, "min-idle-time"))
    ids: list[StreamId] = []
    for word in rest:
        id = parse_id(word)
        if id is None:
            break
        ids.append(id)
    options = _claim_options(access, rest[len(ids) :])
    if options.last_id > group.last_id:
        read = _read_as_redis_7(stream, group, options.last_id) if options.counts_read else group.entries_read
        access.apply(StreamPutGroup(access.database.id, key, name, pack_id(options.last_id), read))
    delivered_ms = access.now_ms
    if options.delivered_ms is not None and 0 <= options.delivered_ms <= access.now_ms:
        delivered_ms = options.delivered_ms
    claim = _Claim(access, key, stream, name, group, consumer, idle_ms_min, delivered_ms, options.retry_count,
                   options.just_ids, {}, {}, [])  # fmt: skip
    size = 0
    for id in ids:
        count = len(claim.reply)
        claim.take(id, options.force)
        if len(claim.reply) > count:
            size += estimated_size(claim.reply[-1])
            access.check_reply(size)
    claim.apply()
    return claim.reply


def _read_as_redis_7(stream: Stream, group: Group, id: StreamId) -> int:
    """Returns the counter that the group has in Redis 7.0 after it has read one more entry."""
    if group.entries_read != UNKNOWN_READ and not stream.has_tombstone_from(id):
        return incremented(group.entries_read)
    return stream.entries_before(id) if stream.entries_added else group.entries_read


def _claim_int64(raw: bytes, what: str, name: str = "XCLAIM") -> int:
    value = parse_integer(raw)
    if value is None:
        kind = "" if what == "min-idle-time" else " option"
        raise ClientError(f"ERR Invalid {what}{kind} argument for {name}")
    return value


def _unknown_claim_option(word: bytes) -> ClientError:
    return ClientError(f"ERR Unrecognized XCLAIM option '{printable(word)}'")


def _claim_options(access: Access, words: tuple[bytes, ...]) -> _ClaimOptions:
    """Raises: ClientError when one is malformed or unknown."""
    options = _ClaimOptions()
    counts = {b"FORCE": 0, b"JUSTID": 0, b"COUNTREAD": 0, b"IDLE": 1, b"TIME": 1, b"RETRYCOUNT": 1, b"LASTID": 1}
    for option, values in each_option(words, counts, _unknown_claim_option):
        if option == b"FORCE":
            options.force = True
        elif option == b"JUSTID":
            options.just_ids = True
        elif option == b"COUNTREAD":
            options.counts_read = True
        else:
            _claim_value(access, options, option.decode(), values[0])
    return options


def _claim_value(access: Access, options: _ClaimOptions, option: str, raw: bytes) -> None:
    if option == "LASTID":
        options.last_id = strict_id(raw)
        return
    value = _claim_int64(raw, option)
    if option == "IDLE":
        options.delivered_ms = access.now_ms - value
    elif option == "TIME":
        options.delivered_ms = value
    else:
        options.retry_count = value if value >= 0 else None


@command("XAUTOCLAIM", "Changes, or acquires, ownership of messages in a consumer group, as if the messages were "
         "delivered to as consumer group member.")  # fmt: skip
def xautoclaim(
    access: Access, key: bytes, name: bytes, consumer: bytes, idle_min: bytes, start: bytes, *words: bytes
) -> Reply:
    idle_ms_min = max(0, _claim_int64(idle_min, "min-idle-time", "XAUTOCLAIM"))
    first = range_start(start)
    count, just_ids = _autoclaim_options(words)
    stream, group = group_of(access, key, name)
    claim = _Claim(access, key, stream, name, group, consumer, idle_ms_min, access.now_ms, None, just_ids, {}, {}, [])
    attempts = count * _LOOKED_AT_PER_CLAIMED
    next_id = 0
    for id in group.pending.ids_from(first):
        if not attempts or len(claim.reply) + len(claim.gone) == count:
            next_id = id
            break
        attempts -= 1
        claim.take(id, force=False)
    claim.apply()
    return [id_text(next_id), claim.reply, [id_text(id) for id in claim.gone]]


def _autoclaim_options(words: tuple[bytes, ...]) -> tuple[int, bool]:
    count, just_ids = _CLAIM_COUNT_DEFAULT, False
    for option, values in each_option(words, {b"COUNT": 1, b"JUSTID": 0}):
        if option == b"COUNT":
            count = ranged(values[0], 1, _CLAIM_COUNT_MAX, _COUNT_NOT_POSITIVE)
        else:
            just_ids = True
    return count, just_ids
