"""What the effects on streams do, and their inverses."""

from collections.abc import Iterable

from makoredis.data.effects.base import NOTHING, Forget, Undo
from makoredis.data.effects.declaring import applies
from makoredis.data.effects.streams import (
    StreamAdd,
    StreamDelete,
    StreamDeleteConsumer,
    StreamDeleteGroup,
    StreamDeletePending,
    StreamPutConsumer,
    StreamPutGroup,
    StreamPutInfo,
    StreamPutPending,
    StreamRelease,
    StreamTrim,
)
from makoredis.data.keyspace import Keyspace
from makoredis.data.values.stream import Run, Stream, StreamId, pack_id, unpack_id
from makoredis.data.values.stream_group import Consumer, Group, Pending, released
from makoredis.data.values.stream_node import Cut, Node

_Removed = tuple[StreamId, Node | None, int, Cut]
"""A deleted entry: its node's key, that node if it has left the stream, the entry's place in it, and the entry."""


def _stream_at(space: Keyspace, db: int, key: bytes) -> Stream:
    value = space.by_id[db].edit(key)
    assert isinstance(value, Stream)
    return value


def _group_at(space: Keyspace, db: int, key: bytes, group: bytes) -> Group:
    return _stream_at(space, db, key).groups[group]


@applies(StreamAdd)
def stream_add(effect: StreamAdd, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    stream = database.edit(effect.key)
    config = space.config
    if stream is None:
        stream = Stream()
        database.put(effect.key, stream)
        database.will_change(stream)
        undo: Undo = Forget(effect.db, effect.key)
    else:
        assert isinstance(stream, Stream)
        tail = stream.tail
        if tail is None:
            undo = _Unappend(effect.db, effect.key, stream.last_id, 0, 0)
        else:
            undo = _Unappend(effect.db, effect.key, stream.last_id, tail.last_id, tail.body_bytes)
    id = int.from_bytes(effect.id, "big")
    stream.append(id, effect.fields, config.stream_node_max_bytes, config.stream_node_max_entries)
    return undo


class _Unappend:
    """Inverse of StreamAdd: what the stream and its last node said of themselves before."""

    def __init__(self, db: int, key: bytes, last_id: StreamId, node_last_id: StreamId, node_body_bytes: int) -> None:
        self.db = db
        self.key = key
        self.last_id = last_id
        self.node_last_id = node_last_id
        self.node_body_bytes = node_body_bytes

    def apply(self, space: Keyspace) -> None:
        stream = _stream_at(space, self.db, self.key)
        node = stream.tail
        assert node is not None
        if node.count == 1 and not node.deleted:
            stream.drop_node(node)
        else:
            before = node.memory_bytes()
            stream.edit(node).unappend(self.node_last_id, self.node_body_bytes)
            stream.resident_bytes += node.memory_bytes() - before
            stream.length -= 1
        stream.last_id = self.last_id
        stream.entries_added -= 1


@applies(StreamTrim)
def stream_trim(effect: StreamTrim, space: Keyspace) -> Undo:
    stream = _stream_at(space, effect.db, effect.key)
    nodes, left, whole = stream.nodes, effect.count, 0
    while left:
        run = nodes[whole]
        if run.count <= left:
            left -= run.count
            whole += 1
        elif isinstance(run, Node):
            break
        else:
            stream.open(run.key)
    dropped = stream.replace(0, whole, []) if whole else []
    stream.length -= effect.count
    cut = stream.edit(stream.open(nodes[0].key)).remove(0, left) if left else None
    return _PutBackOldest(effect.db, effect.key, dropped, cut)


def _put_back(stream: Stream, node_key: StreamId, at: int, cut: Cut) -> None:
    grown_bytes = stream.edit(stream.open(node_key)).put_back(at, cut)
    stream.resident_bytes += grown_bytes
    stream.length += len(cut[0][0])


class _PutBackOldest:
    """Inverse of StreamTrim: whole nodes, and what was cut from the node behind them."""

    def __init__(self, db: int, key: bytes, nodes: list[Run], cut: Cut | None) -> None:
        self.db = db
        self.key = key
        self.nodes = nodes
        self.cut = cut

    def apply(self, space: Keyspace) -> None:
        stream = _stream_at(space, self.db, self.key)
        if self.cut is not None:
            _put_back(stream, stream.nodes[0].key, 0, self.cut)
        stream.replace(0, 0, self.nodes)
        stream.length += sum([node.count for node in self.nodes])


@applies(StreamDelete)
def stream_delete(effect: StreamDelete, space: Keyspace) -> Undo:
    stream = _stream_at(space, effect.db, effect.key)
    undo = _PutBackEntries(effect.db, effect.key, stream.max_deleted_id, [])
    if stream.is_paged:  # before any change, because a read may fail
        for packed in effect.ids:
            stream.open(unpack_id(packed))
    for packed in effect.ids:
        id = unpack_id(packed)
        found = stream.find(id)
        assert found is not None
        node, at = found
        entry = stream.edit(node).remove(at, at + 1)
        undo.removed.append((node.key, None if node.count else node, at, entry))
        stream.length -= 1
        if not node.count:
            stream.drop_node(node)
        stream.max_deleted_id = max(stream.max_deleted_id, id)
    return undo


class _PutBackEntries:
    """Inverse of StreamDelete, with the entries in the order of their removal."""

    def __init__(self, db: int, key: bytes, max_deleted_id: StreamId, removed: list[_Removed]) -> None:
        self.db = db
        self.key = key
        self.max_deleted_id = max_deleted_id
        self.removed = removed

    def apply(self, space: Keyspace) -> None:
        stream = _stream_at(space, self.db, self.key)
        for node_key, node, at, entry in reversed(self.removed):
            if node is not None:
                stream.edit(node).put_back(at, entry)
                stream.add_node(node)
            else:
                _put_back(stream, node_key, at, entry)
        stream.max_deleted_id = self.max_deleted_id


@applies(StreamPutInfo)
def stream_put_info(effect: StreamPutInfo, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    stream = database.edit(effect.key)
    if stream is None:
        stream = Stream()
        database.put(effect.key, stream)
        undo: Undo = Forget(effect.db, effect.key)
    else:
        assert isinstance(stream, Stream)
        last_id, max_deleted_id = pack_id(stream.last_id), pack_id(stream.max_deleted_id)
        undo = StreamPutInfo(effect.db, effect.key, last_id, stream.entries_added, max_deleted_id)
    stream.last_id = unpack_id(effect.last_id)
    stream.entries_added = effect.entries_added
    stream.max_deleted_id = unpack_id(effect.max_deleted_id)
    return undo


@applies(StreamPutGroup)
def stream_put_group(effect: StreamPutGroup, space: Keyspace) -> Undo:
    stream = _stream_at(space, effect.db, effect.key)
    group = stream.groups.get(effect.group)
    if group is None:
        stream.add_group(effect.group, Group(unpack_id(effect.last_id), effect.entries_read))
        return StreamDeleteGroup(effect.db, effect.key, effect.group)
    undo = StreamPutGroup(effect.db, effect.key, effect.group, pack_id(group.last_id), group.entries_read)
    group.last_id = unpack_id(effect.last_id)
    group.entries_read = effect.entries_read
    return undo


@applies(StreamDeleteGroup)
def stream_delete_group(effect: StreamDeleteGroup, space: Keyspace) -> Undo:
    group = _stream_at(space, effect.db, effect.key).drop_group(effect.group)
    return _PutBackGroup(effect.db, effect.key, effect.group, group)


class _PutBackGroup:
    """Inverse of StreamDeleteGroup."""

    def __init__(self, db: int, key: bytes, name: bytes, group: Group) -> None:
        self.db = db
        self.key = key
        self.name = name
        self.group = group

    def apply(self, space: Keyspace) -> None:
        _stream_at(space, self.db, self.key).add_group(self.name, self.group)


@applies(StreamPutConsumer)
def stream_put_consumer(effect: StreamPutConsumer, space: Keyspace) -> Undo:
    group = _group_at(space, effect.db, effect.key, effect.group)
    consumer = group.consumers.get(effect.consumer)
    if consumer is None:
        group.add_consumer(effect.consumer, Consumer(effect.seen_ms, effect.active_ms))
        return StreamDeleteConsumer(effect.db, effect.key, effect.group, effect.consumer)
    undo = StreamPutConsumer(effect.db, effect.key, effect.group, effect.consumer, consumer.seen_ms, consumer.active_ms)
    consumer.seen_ms = effect.seen_ms
    consumer.active_ms = effect.active_ms
    return undo


@applies(StreamDeleteConsumer)
def stream_delete_consumer(effect: StreamDeleteConsumer, space: Keyspace) -> Undo:
    group = _group_at(space, effect.db, effect.key, effect.group)
    consumer = group.drop_consumer(effect.consumer)
    return _PutBackConsumer(effect.db, effect.key, effect.group, effect.consumer, consumer)


class _PutBackConsumer:
    """Inverse of StreamDeleteConsumer."""

    def __init__(self, db: int, key: bytes, group: bytes, name: bytes, consumer: Consumer) -> None:
        self.db = db
        self.key = key
        self.group = group
        self.name = name
        self.consumer = consumer

    def apply(self, space: Keyspace) -> None:
        _group_at(space, self.db, self.key, self.group).add_consumer(self.name, self.consumer)


@applies(StreamPutPending)
def stream_put_pending(effect: StreamPutPending, space: Keyspace) -> Undo:
    group = _group_at(space, effect.db, effect.key, effect.group)
    counts: Iterable[int] = effect.delivery_counts
    if len(effect.delivery_counts) == 1:
        counts = effect.delivery_counts * len(effect.ids)
    old: list[tuple[StreamId, Pending | None]] = []
    for packed, count in zip(effect.ids, counts, strict=True):
        id = unpack_id(packed)
        old.append((id, group.put(id, Pending(effect.consumer, effect.delivered_ms, count))))
    return _RestorePending(effect.db, effect.key, effect.group, old)


@applies(StreamRelease)
def stream_release(effect: StreamRelease, space: Keyspace) -> Undo:
    group = _group_at(space, effect.db, effect.key, effect.group)
    old: list[tuple[StreamId, Pending | None]] = []
    for at, packed in enumerate(effect.ids):
        id = unpack_id(packed)
        old.append((id, group.put(id, released(effect.delivery_counts[at], effect.first_release + at))))
    return _RestorePending(effect.db, effect.key, effect.group, old)


@applies(StreamDeletePending)
def stream_delete_pending(effect: StreamDeletePending, space: Keyspace) -> Undo:
    group = _group_at(space, effect.db, effect.key, effect.group)
    old: list[tuple[StreamId, Pending | None]] = []
    for packed in effect.ids:
        id = unpack_id(packed)
        removed = group.remove(id)
        if removed is not None:
            old.append((id, removed))
    return _RestorePending(effect.db, effect.key, effect.group, old) if old else NOTHING


class _RestorePending:
    """Inverse of a change of what is pending: what was there before, None for nothing."""

    def __init__(self, db: int, key: bytes, group: bytes, old: list[tuple[StreamId, Pending | None]]) -> None:
        self.db = db
        self.key = key
        self.group = group
        self.old = old

    def apply(self, space: Keyspace) -> None:
        group = _group_at(space, self.db, self.key, self.group)
        for id, pending in reversed(self.old):
            if pending is None:
                group.remove(id)
            else:
                group.put(id, pending)
