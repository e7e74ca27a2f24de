"""Streams ⇄ bytes, node by node, so that a stream read back is trimmed at the same node boundaries.

Ids are 16 bytes each, big-endian; those of a node or a consumer stand in one string. Groups and consumers are sorted by
name, so that equal streams have equal bytes.
"""

from collections.abc import Iterable
from typing import Any

from makoredis.base.record import Wire, field, wire_decoder, wire_encode
from makoredis.data.values.stream import Stream, StreamId
from makoredis.data.values.stream_group import Consumer, Group, Pending, released
from makoredis.data.values.stream_node import Index, Node
from makoredis.data.values.stream_producers import Producers, Record

_ID_BYTES = 16


class _NodeImage(Wire):
    key: bytes
    names: tuple[bytes, ...]
    ids: bytes
    entries: list[tuple[bytes, ...]]
    deleted: int
    last_id: bytes
    body_bytes: int


class _ConsumerImage(Wire):
    name: bytes
    seen_ms: int
    active_ms: int
    ids: bytes
    deliveries: list[tuple[int, int]]
    """Time and count, one for each id."""


class _GroupImage(Wire):
    name: bytes
    last_id: bytes
    entries_read: int
    consumers: list[_ConsumerImage]


class _ProducersImage(Wire):
    duration_seconds: int
    size_max: int
    added: int
    duplicates: int
    records: list[tuple[bytes, bytes, bytes]]


class _StreamImage(Wire):
    last_id: bytes
    entries_added: int
    max_deleted_id: bytes
    nodes: list[_NodeImage]
    groups: list[_GroupImage]


class _ExtendedImage(_StreamImage):
    """Only a stream that has one of these is written so, which needs feature level 9."""

    producers: _ProducersImage | None = None
    released: list[tuple[bytes, bytes, int, int]] = field(default_factory=list)
    """The group, id, delivery count and `Pending.release` of each entry that belongs to no consumer."""


class _PackedNode(Wire):
    """A node of a large stream (`makoredis.data.parts`), as it is in memory."""

    key: bytes
    names: tuple[bytes, ...]
    index: Index
    data: bytes
    deleted: int
    last_id: bytes
    body_bytes: int


class _PendingImage(Wire):
    """Some pending entries of a large stream."""

    group: bytes
    ids: bytes
    entries: list[tuple[bytes, int, int]]
    """Consumer, time and count, one for each id."""


class _ExtendedPendingImage(_PendingImage):
    """Only entries of which one is released are written so, which needs feature level 9."""

    releases: list[int] = field(default_factory=list)


_decode_image = wire_decoder(_ExtendedImage)
_decode_packed = wire_decoder(_PackedNode)
_decode_pending = wire_decoder(_ExtendedPendingImage)
_decode_records = wire_decoder(list[tuple[bytes, bytes, bytes]])
_decode_nodes = wire_decoder(list[bytes])
_decode_elements = wire_decoder(tuple[list[bytes]])


def _pack(id: StreamId) -> bytes:
    return id.to_bytes(_ID_BYTES, "big")


def _unpack(packed: bytes) -> StreamId:
    return int.from_bytes(packed, "big")


def _pack_all(ids: Iterable[StreamId]) -> bytes:
    return b"".join([id.to_bytes(_ID_BYTES, "big") for id in ids])  # `_pack`, without a call for each


def _unpack_all(packed: bytes) -> list[StreamId]:
    return [int.from_bytes(packed[at : at + _ID_BYTES], "big") for at in range(0, len(packed), _ID_BYTES)]


def encode_stream(stream: Stream) -> bytes:
    """The bytes of a stream with all its groups."""
    nodes, groups = [_node_image(node) for node in stream.all_nodes()], sorted(stream.groups.items())
    unowned = [
        (name, _pack(id), group.pending.entries[id].delivery_count, group.pending.entries[id].release)
        for name, group in groups
        for id in group.released_ids()
    ]
    images = [_group_image(name, group) for name, group in groups]
    return _encoded(stream, nodes, images, _producers_image(stream.producers, has_records=True), unowned)


def _encoded(
    stream: Stream,
    nodes: list[_NodeImage],
    groups: list[_GroupImage],
    producers: _ProducersImage | None,
    unowned: list[tuple[bytes, bytes, int, int]],
) -> bytes:
    fields = _pack(stream.last_id), stream.entries_added, _pack(stream.max_deleted_id), nodes, groups
    return wire_encode(_ExtendedImage(*fields, producers, unowned) if producers or unowned else _StreamImage(*fields))


def encode_outline(stream: Stream) -> bytes:
    """Encodes a stream without its entries, pending or not, and without its producers' records."""
    groups = [
        _GroupImage(
            name,
            _pack(group.last_id),
            group.entries_read,
            [_ConsumerImage(name, each.seen_ms, each.active_ms, b"", []) for name, each in group.consumers.items()],
        )
        for name, group in stream.groups.items()
    ]
    return _encoded(stream, [], groups, _producers_image(stream.producers, has_records=False), [])


def _producers_image(producers: Producers | None, *, has_records: bool) -> _ProducersImage | None:
    if producers is None:
        return None
    records = _packed_records(producers.records()) if has_records else []
    counters = producers.added, producers.duplicates
    return _ProducersImage(producers.duration_seconds, producers.size_max, *counters, records)


def _packed_records(records: Iterable[Record]) -> list[tuple[bytes, bytes, bytes]]:
    return [(name, idempotent_id, _pack(id)) for name, idempotent_id, id in records]


def encode_records(records: Iterable[Record]) -> bytes:
    """Returns some records of a large stream's producers."""
    return wire_encode(_packed_records(records))


def decode_records(stream: Stream, encoded: bytes) -> None:
    """Adds them to a stream that has the outline."""
    _put_records(stream, _decode_records(encoded))


def _put_records(stream: Stream, records: list[tuple[bytes, bytes, bytes]]) -> None:
    assert stream.producers is not None
    for name, idempotent_id, id in records:
        stream.producers.put(name, idempotent_id, _unpack(id))


def encode_node(node: Node) -> bytes:
    key, last_id = _pack(node.key), _pack(node.last_id)
    data = bytes(node.data)
    return wire_encode(_PackedNode(key, node.names, node.index(), data, node.deleted, last_id, node.body_bytes))


def decode_node(encoded: bytes) -> Node:
    image: _PackedNode = _decode_packed(encoded)
    node = Node(_unpack(image.key), image.names)
    node.fill(image.index, image.data)
    node.deleted, node.last_id, node.body_bytes = image.deleted, _unpack(image.last_id), image.body_bytes
    return node


def decode_items(part: bytes, *, is_stream: bool) -> list[Any]:
    """The nodes or elements in a part of a stream or list (`makoredis.data.parts`)."""
    body: Any = memoryview(part)[1:]
    return [decode_node(node) for node in _decode_nodes(body)] if is_stream else _decode_elements(body)[0]


def encode_pending(group: bytes, ids: list[StreamId], entries: list[Pending]) -> bytes:
    deliveries = [(each.consumer, each.delivered_ms, each.delivery_count) for each in entries]
    fields, releases = (group, _pack_all(ids), deliveries), [each.release for each in entries]
    return wire_encode(_ExtendedPendingImage(*fields, releases) if any(releases) else _PendingImage(*fields))


def decode_pending(stream: Stream, encoded: bytes) -> None:
    """Adds them to their group, which has their consumers."""
    image: _ExtendedPendingImage = _decode_pending(encoded)
    group = stream.groups[image.group]
    names: dict[bytes, bytes] = {}  # so that the entries of a consumer share its name
    releases = image.releases or [0] * len(image.entries)
    for id, (consumer, delivered_ms, count), release in zip(_unpack_all(image.ids), image.entries, releases):
        group.put(id, Pending(names.setdefault(consumer, consumer), delivered_ms, count, release))


def _node_image(node: Node) -> _NodeImage:
    read = node.read(0, node.count)
    ids, entries = _pack_all([id for id, _ in read]), [fields for _, fields in read]
    return _NodeImage(_pack(node.key), node.names, ids, entries, node.deleted, _pack(node.last_id), node.body_bytes)


def _group_image(name: bytes, group: Group) -> _GroupImage:
    consumers = [_consumer_image(name, consumer) for name, consumer in sorted(group.consumers.items())]
    return _GroupImage(name, _pack(group.last_id), group.entries_read, consumers)


def _consumer_image(name: bytes, consumer: Consumer) -> _ConsumerImage:
    ids = list(consumer.pending.ids_from())
    pending = map(consumer.pending.entries.__getitem__, ids)
    deliveries = [(each.delivered_ms, each.delivery_count) for each in pending]
    return _ConsumerImage(name, consumer.seen_ms, consumer.active_ms, _pack_all(ids), deliveries)


def decode_stream(encoded: bytes) -> Stream:
    """Raises: msgspec.DecodeError when the bytes are not `encode_stream`'s."""
    image: _ExtendedImage = _decode_image(encoded)
    stream = Stream()
    stream.last_id = _unpack(image.last_id)
    stream.entries_added = image.entries_added
    stream.max_deleted_id = _unpack(image.max_deleted_id)
    for node_image in image.nodes:
        stream.add_node(_node(node_image))
    for group_image in image.groups:
        stream.add_group(group_image.name, _group(group_image))
    for name, packed, count, release in image.released:
        stream.groups[name].put(_unpack(packed), released(count, release))
    if (kept := image.producers) is not None:
        stream.producers = Producers(kept.duration_seconds, kept.size_max, kept.added, kept.duplicates)
        _put_records(stream, kept.records)
    return stream


def _node(image: _NodeImage) -> Node:
    node = Node(_unpack(image.key), image.names)
    for id, fields in zip(_unpack_all(image.ids), image.entries):
        node.store(id, fields)
    node.seal()
    node.deleted = image.deleted
    node.last_id = _unpack(image.last_id)
    node.body_bytes = image.body_bytes
    return node


def _group(image: _GroupImage) -> Group:
    group = Group(_unpack(image.last_id), image.entries_read)
    for consumer in image.consumers:
        group.add_consumer(consumer.name, Consumer(consumer.seen_ms, consumer.active_ms))
        for id, (delivered_ms, count) in zip(_unpack_all(consumer.ids), consumer.deliveries):
            group.put(id, Pending(consumer.name, delivered_ms, count))
    return group
