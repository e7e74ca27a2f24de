"""Pages: the elements of large lists and streams, in a table of their own (docs/adr/0137).

A page has a number within its shard, and never changes. It belongs to no key and no generation: a row's *reference*
part lists page numbers in the place of so many parts of elements. So a checkpoint, a rename and a full checkpoint write
only the pages that are new. An empty row beside each page lets a start find all numbers without reading a page.
"""

import struct
from collections.abc import Iterable, Iterator

from makoredis.base.ids import ShardId
from makoredis.storage.engine import Getter, Ops, Reader
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import describe_key, seal, shard_range, unseal

REFERENCE = b"@"
"""The letter of such a part. A count, the numbers, and the data layer's description of the pages follow."""
_KEY = struct.Struct(">cIQ")
_HEAD = struct.Struct(">cI")
_NUMBER = struct.Struct(">Q")


def write_ops(shard: ShardId, number: int, content: bytes) -> Ops:
    key, note = _KEY.pack(b"q", shard, number), _KEY.pack(b"r", shard, number)
    return [(key, seal(key, content)), (note, seal(note, b""))]


def delete_ops(shard: ShardId, numbers: Iterable[int]) -> Ops:
    return [(_KEY.pack(table, shard, number), None) for number in numbers for table in (b"q", b"r")]


def read_page(reader: Getter, shard: ShardId, number: int) -> bytes:
    """Raises: Damaged."""
    key = _KEY.pack(b"q", shard, number)
    value = reader.get(key)
    if value is None:
        raise Damaged(f"{reader.place}, {describe_key(key)}", "it is missing")
    return unseal(key, value, reader.place)


def stored_numbers(reader: Reader, shard: ShardId) -> set[int]:
    return {_KEY.unpack(key)[2] for key, _ in reader.scan(*shard_range(b"r", shard))}


def reference(numbers: list[int], description: bytes) -> bytes:
    return b"".join([_HEAD.pack(REFERENCE, len(numbers)), *map(_NUMBER.pack, numbers), description])


def split(part: bytes) -> tuple[bytes, bytes]:
    """The packed page numbers of any part, and their description."""
    if not part.startswith(REFERENCE):
        return b"", b""
    end = _HEAD.size + _NUMBER.size * _HEAD.unpack_from(part)[1]
    return part[_HEAD.size : end], part[end:]


def numbers_in(packed: bytes) -> tuple[int, ...]:
    return struct.unpack(f">{len(packed) // _NUMBER.size}Q", packed)


def expanded(reader: Getter, shard: ShardId, parts: Iterable[bytes]) -> Iterator[bytes]:
    """The parts, with each reference replaced by its pages. Raises: Damaged."""
    for part in parts:
        if part.startswith(REFERENCE):
            yield from (read_page(reader, shard, number) for number in numbers_in(split(part)[0]))
        else:
            yield part
