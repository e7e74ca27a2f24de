"""A run of a stream's entries, packed.

An entry is a MessagePack array in one buffer: only its values if it has the node's field names, as most have. Three
arrays hold its id and its place in the buffer, so it takes 25 bytes plus 2 per value beside the values themselves. As
in Redis, the bytes of a deleted entry stay until the node goes.
"""

from array import array
from bisect import bisect_left, bisect_right
from typing import Final

import msgspec

from makoredis.data.listpack import HEADER_BYTES, entries_bytes, entry_bytes, integer_bytes

StreamId = int
Entry = tuple[StreamId, tuple[bytes, ...]]
"""An id, and field, value, field, value …"""
Index = tuple[list[int], list[int], list[int]]
"""Milliseconds, sequence numbers and spans of some entries."""
Cut = tuple[Index, bytes, int]
"""Entries that were removed from a node, their bytes, and the length that the node's buffer had."""

SEQUENCE_BITS: Final = 64
SEQUENCE_MAX = 2**64 - 1

_NODE_BYTES: Final = 700
_ENTRY_BYTES: Final = 25
"""What a node and an entry take in memory beside `Node.data`."""
_TRAILER_BYTES: Final = 2
"""The small integer that ends the master entry, and each entry of up to 127 elements."""
_SIZE_BITS: Final = 31
"""An entry has at most 1 GB."""
_SIZE_MASK: Final = (1 << _SIZE_BITS) - 1

_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder(list[tuple[bytes, ...]]).decode


class Node:
    """Entries in the order of their ids. Places count those that are there, from 0.

    Attributes:
        key: the id it was begun with; it stays when that entry goes.
        names: the fields of the entry it was begun with.
        count: how many entries are there.
        deleted: how many entries are gone from it. They count for its being full, as in a listpack.
        last_id: the highest id that was ever in it.
        body_bytes: the listpack's size without the two counters at its front.
        data: the packed entries.
    """

    __slots__ = (
        "_milliseconds", "_sequences", "_spans", "body_bytes", "count", "data", "deleted", "key", "last_id", "names",
    )  # fmt: skip

    def __init__(self, key: StreamId, names: tuple[bytes, ...]) -> None:
        self.key = key
        self.names = names
        self.count = 0
        self.deleted = 0
        self.last_id = key
        self.body_bytes = HEADER_BYTES + integer_bytes(len(names)) + entries_bytes(names) + _TRAILER_BYTES
        self.data = bytearray()
        self._milliseconds = array("Q")
        self._sequences = array("Q")
        self._spans = array("Q")
        """Offset in `data`, and size in the low `_SIZE_BITS`."""

    def copy(self) -> "Node":
        other = Node(self.key, self.names)
        other.deleted, other.last_id, other.body_bytes = self.deleted, self.last_id, self.body_bytes
        other.fill(self.index(), bytes(self.data))
        return other

    def listpack_bytes(self) -> int:
        """The size of the listpack that Redis would have."""
        return self.body_bytes + integer_bytes(self.count) + integer_bytes(self.deleted)

    def memory_bytes(self) -> int:
        """Removing entries does not change this figure."""
        return _NODE_BYTES + len(self.data) + _ENTRY_BYTES * (self.count + self.deleted)

    # -- reading

    def id_at(self, at: int) -> StreamId:
        return self._milliseconds[at] << SEQUENCE_BITS | self._sequences[at]

    def count_below(self, id: StreamId) -> int:
        """How many entries have a lower id, which is the place of the one with this id."""
        milliseconds = id >> SEQUENCE_BITS
        start = bisect_left(self._milliseconds, milliseconds)
        stop = bisect_right(self._milliseconds, milliseconds, start)
        return bisect_left(self._sequences, id & SEQUENCE_MAX, start, stop)

    def ids(self) -> list[StreamId]:
        return [self.id_at(at) for at in range(self.count)]

    def read(self, start: int, stop: int) -> list[Entry]:
        """The entries at the places `start` ≤ place < `stop`."""
        if start >= stop:
            return []
        count = len(self.names)
        template = list(self.names) * 2
        template[::2] = self.names
        milliseconds: list[int] = self._milliseconds[start:stop].tolist()
        sequences: list[int] = self._sequences[start:stop].tolist()
        header = b"\xdd" + (stop - start).to_bytes(4, "big")  # of a MessagePack array
        stored: list[tuple[bytes, ...]] = _unpack(header + self._packed(start, stop))
        entries: list[Entry] = []
        for at, fields in enumerate(stored):
            if len(fields) == count:
                for place in range(count):
                    template[2 * place + 1] = fields[place]
                fields = tuple(template)
            elif len(fields) & 1:
                fields = fields[:-1]
            entries.append((milliseconds[at] << SEQUENCE_BITS | sequences[at], fields))
        return entries

    def _packed(self, start: int, stop: int) -> bytes:
        if not self.deleted:
            return bytes(self.data[self._spans[start] >> _SIZE_BITS : _end_of(self._spans[stop - 1])])
        return b"".join([self.data[span >> _SIZE_BITS : _end_of(span)] for span in self._spans[start:stop]])

    def index(self) -> Index:
        """Of all entries; with `data`, what `fill` takes."""
        return self._milliseconds.tolist(), self._sequences.tolist(), self._spans.tolist()

    # -- changing

    def fill(self, index: Index, data: bytes) -> None:
        """Takes over the entries of another node."""
        self._milliseconds, self._sequences = array("Q", index[0]), array("Q", index[1])
        self._spans = array("Q", index[2])
        self.data = bytearray(data)
        self.count = len(index[0])

    def seal(self) -> None:
        """Frees the room that was reserved for more entries."""
        self._milliseconds, self._sequences, self._spans = self._milliseconds[:], self._sequences[:], self._spans[:]
        self.data = self.data[:]

    def append(self, id: StreamId, fields: tuple[bytes, ...]) -> None:
        """Adds an entry behind the last one."""
        key = self.key
        size = 2 + integer_bytes((id >> SEQUENCE_BITS) - (key >> SEQUENCE_BITS))
        size += integer_bytes(_as_int64((id & SEQUENCE_MAX) - (key & SEQUENCE_MAX)))
        count = len(fields) // 2
        if self.store(id, fields):
            size += integer_bytes(count + 3)
        else:
            size += integer_bytes(count) + integer_bytes(2 * count + 4) + entries_bytes(fields[::2])
        for at in range(1, len(fields), 2):
            size += entry_bytes(fields[at])
        self.last_id = id
        self.body_bytes += size

    def store(self, id: StreamId, fields: tuple[bytes, ...]) -> bool:
        """`append` without `last_id` and `body_bytes`. Returns whether the entry has the node's names."""
        has_names = fields[::2] == self.names
        packed: bytes
        if has_names:
            packed = _pack(fields[1::2])
        else:  # its length tells it from the other kind, with a filler if need be
            packed = _pack((*fields, b"") if len(fields) == len(self.names) else fields)
        self._milliseconds.append(id >> SEQUENCE_BITS)
        self._sequences.append(id & SEQUENCE_MAX)
        self._spans.append(len(self.data) << _SIZE_BITS | len(packed))
        self.data += packed
        self.count += 1
        return has_names

    def unappend(self, last_id: StreamId, body_bytes: int) -> None:
        """Undoes `append`, before which the node had these."""
        self._milliseconds.pop()
        self._sequences.pop()
        del self.data[self._spans.pop() >> _SIZE_BITS :]
        self.count -= 1
        self.last_id, self.body_bytes = last_id, body_bytes

    def remove(self, start: int, stop: int) -> Cut:
        """Removes the entries at the places `start` ≤ place < `stop`. Returns what `put_back` needs."""
        milliseconds, sequences, spans = self._milliseconds, self._sequences, self._spans
        removed = milliseconds[start:stop].tolist(), sequences[start:stop].tolist(), spans[start:stop].tolist()
        packed = self._packed(start, stop)
        del milliseconds[start:stop]
        del sequences[start:stop]
        del spans[start:stop]
        self.count -= stop - start
        self.deleted += stop - start
        return removed, packed, len(self.data)

    def put_back(self, at: int, cut: Cut) -> int:
        """Undoes `remove`. Returns by how much the buffer has grown: a node that was cold lacks deleted entries."""
        removed, packed, data_bytes = cut
        is_compacted = len(self.data) < data_bytes
        if is_compacted:
            offset = _end_of(self._spans[at - 1]) if at > 0 else 0
            self.data[offset:offset] = packed
        self._milliseconds[at:at] = array("Q", removed[0])
        self._sequences[at:at] = array("Q", removed[1])
        self._spans[at:at] = array("Q", removed[2])
        self.count += len(removed[0])
        self.deleted -= len(removed[0])
        offset = 0
        for place in range(self.count if is_compacted else 0):
            size = self._spans[place] & _SIZE_MASK
            self._spans[place] = offset << _SIZE_BITS | size
            offset += size
        return len(packed) if is_compacted else 0


def _end_of(span: int) -> int:
    return (span >> _SIZE_BITS) + (span & _SIZE_MASK)


def _as_int64(value: int) -> int:
    value &= SEQUENCE_MAX
    return value - (1 << 64) if value >= 1 << 63 else value
