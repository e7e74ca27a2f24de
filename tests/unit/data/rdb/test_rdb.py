"""RDB: checksums, compression, the old encodings, and that damage is refused and nothing worse.

That Redis reads what is written here, and the other way round, is in tests/compat/test_dump.py.
"""

import io
import sys
from random import Random
from types import FrameType

import pytest

from makoredis.data.config import DataConfig
from makoredis.data.deadlines import FIELD_DEADLINE_MAX
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.excerpts import encode_excerpt
from makoredis.data.rdb import listpack, types
from makoredis.data.rdb.file import Entry, FileWriter, read_file
from makoredis.data.rdb.payload import dump, is_intact, restore
from makoredis.data.rdb_io import lzf
from makoredis.data.rdb_io.crc64 import crc64
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values import Hash, List, Set, SortedSet, Stream, Value
from makoredis.data.values.array import array_of
from makoredis.data.values.stream_group import Consumer, Group, Pending


def a_stream() -> Stream:
    stream = Stream()
    for at in range(1, 250):
        stream.append(at << 64 | at % 3, (b"f", b"%d" % at, b"g", b"x" * (at % 9)), 4096, 100)
    stream.append(300 << 64, (b"other", b"v"), 4096, 100)
    stream.max_deleted_id = 7 << 64
    group = stream.groups[b"g"] = Group(40 << 64, 40)
    group.consumers[b"c"] = Consumer(1000, 1000)
    group.consumers[b"idle"] = Consumer(5, 5)
    for at in (1, 2, 30):
        group.put(at << 64, Pending(b"c", 900 + at, at))
    return stream


def some_values() -> list[Value]:
    expiring = Hash({b"a": b"1", b"b": b"2", b"c": b"3"})
    expiring.set_deadline(b"b", 2_000_000_000_000)
    expiring.set_deadline(b"c", 1_900_000_000_000)
    return [
        b"",
        b"12345",
        b"-70000",
        b"9" * 30,
        b"ab" * 500,
        bytearray(b"changed in place"),
        List([b"a", b"1", b"-5000", b"x" * 70, b"y" * 5000, b"z" * 9000, b"70000", b"9999999", b"9" * 18]),
        Set([b"-70000", b"1", b"5000000000"]),
        Set([b"a", b"b", b"1"]),
        Hash({b"f": b"v", b"g": b"12"}),
        Hash({b"%d" % at: b"v" * at for at in range(200)}),
        expiring,
        SortedSet({b"a": 1.0, b"b": -0.5, b"c": float("inf"), b"d": 1e300}),
        SortedSet({b"%d" % at: at / 7 for at in range(300)}),
        a_stream(),
    ]


def same(value: Value) -> bytes:
    """What is equal for equal values, whether a string can be changed in place or not."""
    return encode_value(bytes(value) if isinstance(value, bytearray) else value)


@pytest.mark.parametrize("size", [0, 1, 9, 2047, 2048, 5000, 262_143, 300_001])
def test_checksum_in_pieces_is_that_of_the_whole(size: int) -> None:
    data = Random(size).randbytes(size)
    assert crc64(b"123456789") == 0xE9C6D914C4B8D9CA
    byte_by_byte = 0
    for at in range(0, size, 1000):
        byte_by_byte = crc64(data[at : at + 1000], byte_by_byte)
    assert crc64(data) == byte_by_byte


@pytest.mark.parametrize("seed", range(50))
def test_compressing_and_back(seed: int) -> None:
    random = Random(seed)
    data = b"".join(random.choice([b"abc", b"a" * 50, random.randbytes(5), b"abcabc"]) for _ in range(seed * 3))
    compressed = lzf.compress(data)
    if compressed is not None:
        assert len(compressed) <= len(data) - 4
        assert lzf.decompress(compressed, len(data)) == data


@pytest.mark.parametrize("value", some_values(), ids=lambda value: type(value).__name__)
def test_a_dump_restores_the_same(value: Value) -> None:
    payload = dump(value, DataConfig())
    assert is_intact(payload)
    assert same(restore(payload)) == same(value)


def payload_of(type: int, *parts: bytes | int) -> bytes:
    """A payload of strings and lengths."""
    writer = Writer()
    writer.byte(type)
    for part in parts:
        if isinstance(part, int):
            writer.length(part)
        else:
            writer.string(part)
    return bytes(writer.out) + b"\x0a\x00" + bytes(8)


ZIPLIST = (
    b"\x2b\x00\x00\x00" b"\x25\x00\x00\x00" b"\x08\x00"
    b"\x00\x03abc" b"\x05\xfe\x9c" b"\x03\xc0\x39\x30" b"\x04\xf0\x40\x42\x0f"
    b"\x05\xd0\x15\xcd\x5b\x07" b"\x06\xf5" b"\x02\x40\x01q" b"\x04\xf1" b"\xff"
)  # fmt: skip
ZIPLIST_ELEMENTS = [b"abc", b"-100", b"12345", b"1000000", b"123456789", b"4", b"q", b"0"]


def test_ziplists_and_what_was_made_of_them() -> None:
    pack = bytearray(ZIPLIST)
    pack[0:4] = len(pack).to_bytes(4, "little")
    pack[4:8] = (len(pack) - 3).to_bytes(4, "little")
    data = bytes(pack)
    a_list = restore(payload_of(types.LIST_ZIPLIST, data))
    assert isinstance(a_list, List) and list(a_list) == ZIPLIST_ELEMENTS
    quick = restore(payload_of(types.LIST_QUICKLIST, 2, data, data))
    assert isinstance(quick, List) and list(quick) == ZIPLIST_ELEMENTS * 2
    hash = restore(payload_of(types.HASH_ZIPLIST, data))
    assert isinstance(hash, Hash) and hash.fields == dict(zip(ZIPLIST_ELEMENTS[::2], ZIPLIST_ELEMENTS[1::2]))
    ranking = restore(payload_of(types.SORTED_SET_ZIPLIST, data))
    assert isinstance(ranking, SortedSet) and ranking.get(b"abc") == -100.0
    with pytest.raises(BadFormat, match="not a number"):
        restore(payload_of(types.SORTED_SET_ZIPLIST, _with_text_for_score(data)))


def _with_text_for_score(pack: bytes) -> bytes:
    """The list with its first two elements exchanged, so that `abc` is a score."""
    changed = bytearray(pack)
    changed[10:19] = b"\x00\xfe\x9c\x03\x03abc\x05"
    return bytes(changed)


def test_a_zipmap() -> None:
    zipmap = b"\x02\x03foo\x03\x00bar\x05hello\x05\x02world??\xff"
    value = restore(payload_of(types.HASH_ZIPMAP, zipmap))
    assert isinstance(value, Hash) and value.fields == {b"foo": b"bar", b"hello": b"world"}


def test_printed_scores() -> None:
    body = b"\x03\x03" + b"\x01a" + b"\x031.5" + b"\x01b" + b"\xfe" + b"\x01c" + b"\xff"
    value = restore(body + b"\x0a\x00" + bytes(8))
    assert isinstance(value, SortedSet)
    assert value.to_dict() == {b"c": float("-inf"), b"a": 1.5, b"b": float("inf")}


def test_plain_nodes_and_set_listpacks() -> None:
    pack = listpack.encode([b"a", 5, b"77"])
    a_list = restore(payload_of(types.LIST_QUICKLIST_2, 2, 1, b"one big element", 2, pack))
    assert isinstance(a_list, List) and list(a_list) == [b"one big element", b"a", b"5", b"77"]
    a_set = restore(payload_of(types.SET_LISTPACK, pack))
    assert isinstance(a_set, Set) and a_set.members == [b"a", b"5", b"77"]


def test_field_deadlines_in_a_listpack() -> None:
    pack = listpack.encode([b"f", b"v", 0, b"g", b"w", 1_900_000_000_000])
    head = bytes((types.HASH_LISTPACK_DEADLINES,)) + (1_900_000_000_000).to_bytes(8, "little")
    value = restore(head + bytes((len(pack),)) + pack + b"\x0c\x00" + bytes(8))
    assert isinstance(value, Hash) and value.deadlines is not None
    assert value.fields == {b"f": b"v", b"g": b"w"}
    assert value.deadlines.by_name == {b"g": 1_900_000_000_000}


@pytest.mark.parametrize(
    "elements",
    [[], [b""], [0, 127, 128, -1, -4096, 4095, 4096, 2**15, -(2**23), 2**23, 2**31, 2**63 - 1, -(2**63)],
     [b"x" * size for size in (63, 64, 126, 127, 4095, 4096, 20000)]],
    ids=["none", "empty", "integers", "strings"],
)  # fmt: skip
def test_listpacks(elements: list[bytes | int]) -> None:
    assert listpack.decode(listpack.encode(elements)) == elements


@pytest.mark.parametrize("seed", range(40))
def test_damaged_payloads_are_refused_or_still_make_sense(seed: int) -> None:
    """Whatever a payload says, with a right checksum: either BadFormat, or a value like any other."""
    random = Random(seed)
    values = some_values()
    refused = 0
    for _ in range(60):
        body = bytearray(dump(random.choice(values), DataConfig())[:-10])
        for _ in range(random.randrange(1, 4)):
            at = random.randrange(len(body))
            change = random.randrange(4)
            if change == 0:
                body[at] = random.randrange(256)
            elif change == 1:
                body[at] ^= 1 << random.randrange(8)
            elif change == 2:
                del body[at : at + random.randrange(1, 5)]
            else:
                body[at:at] = random.choice([b"\xff", b"\x00", b"\x80\xff\xff\xff\xff", b"\x81" + b"\xff" * 8])
            if not body:
                body.append(0)
        try:
            value = restore(bytes(body) + b"\x0a\x00" + bytes(8))
        except BadFormat:
            refused += 1
            continue
        assert encode_value(decode_value(encode_value(value))) == encode_value(value)
        restore(dump(value, DataConfig()))
    assert refused > 10


def test_field_deadlines_that_no_command_sets() -> None:
    def packed(deadline_ms: int) -> bytes:
        pack = listpack.encode([b"f", b"v", deadline_ms])
        return bytes((types.HASH_LISTPACK_DEADLINES, *bytes(8), len(pack))) + pack + bytes(10)

    def relative(deadline_ms: int) -> bytes:
        head = bytes((types.HASH_DEADLINES,)) + deadline_ms.to_bytes(8, "little")
        return head + payload_of(1, 1, b"f", b"v")

    for payload_with in (packed, relative):
        value = restore(payload_with(FIELD_DEADLINE_MAX))
        assert isinstance(value, Hash) and value.deadlines is not None
        assert value.deadlines.by_name == {b"f": FIELD_DEADLINE_MAX}
        with pytest.raises(BadFormat, match="impossible deadline"):
            restore(payload_with(FIELD_DEADLINE_MAX + 1))


@pytest.mark.parametrize("place", ["added", "delivered"])
def test_counts_of_a_stream_that_could_not_go_on(place: str) -> None:
    """XADD and XCLAIM add one, which must still fit into 64 bits."""

    def stream_with(count: int) -> bytes:
        added, delivered = (count, 1) if place == "added" else (1, count)
        head = payload_of(types.STREAM_2, 0, 0, 6, 0, 0, 0, 0, 0, added, 1, b"g", 0, 0, 0, 1)[:-10]
        id, time = bytes(15) + b"\x05", bytes(8)
        consumer = payload_of(1, b"c")[1:-10] + time + b"\x01" + id
        return head + id + time + payload_of(1, delivered)[1:-10] + b"\x01" + consumer + bytes(10)

    assert isinstance(restore(stream_with(2**63 - 1)), Stream)
    with pytest.raises(BadFormat, match="impossible count"):
        restore(stream_with(2**63))


def stream_of_nodes(*nodes: list[int]) -> bytes:
    """Returns a payload whose entries have these milliseconds. Negative ones stand for deleted entries."""
    parts: list[bytes | int] = []
    for ids in nodes:
        key, deleted = abs(ids[0]), sum(id < 0 for id in ids)
        elements: list[bytes | int] = [len(ids) - deleted, deleted, 1, b"f", 0]
        for id in ids:
            elements += (types.STREAM_SAME_FIELDS | (id < 0), abs(id) - key, 0, b"v", 4)
        parts += ((key << 64).to_bytes(16), listpack.encode(elements))
    live = [id for ids in nodes for id in ids if id > 0]
    return payload_of(types.STREAM_2, len(nodes), *parts, len(live), max(live), 0, live[0], 0, 100, 0, 9, 0)


@pytest.mark.parametrize("nodes", [[[1, -100, 2]], [[1, -100], [2, 3]], [[-1, -100, 2, -50], [3]], [[1, -2, 2]]])
def test_a_stream_whose_last_id_was_set_below_a_deleted_entry(nodes: list[list[int]]) -> None:
    value = restore(stream_of_nodes(*nodes))
    live = [id << 64 for ids in nodes for id in ids if id > 0]
    for stream in (value, decode_value(encode_value(value)), restore(dump(value, DataConfig()))):
        assert [id for id, _ in stream.range(0, 1 << 127)] == live and all(map(stream.get, live))
        assert [id for id, _ in stream.reverse_range(live[-1], 1 << 127)] == live[-1:]
        assert stream.max_deleted_id == stream.last_id == live[-1]  # an import's XSETID would refuse a higher one


@pytest.mark.parametrize("nodes", [[[1, 3, -100, 2]], [[1, 3, -100, 3]], [[1, 3, -2]], [[1, 3, -100], [3]], [[-5, 2]]])
def test_live_entries_of_a_stream_have_to_ascend(nodes: list[list[int]]) -> None:
    with pytest.raises(BadFormat, match="out of order"):
        restore(stream_of_nodes(*nodes))


def test_an_excerpt_of_a_stream_whose_deleted_entries_overlap_later_nodes() -> None:
    excerpt = decode_value(encode_excerpt(restore(stream_of_nodes(*([id, -1000] for id in range(1, 601))))))
    assert (len(excerpt), excerpt.last_entry_id) == (600, 600 << 64)


def test_a_stream_of_redis_8_8() -> None:
    """Behind a group's consumers is what they gave back, and behind the groups what producers have said."""
    writer, time = Writer(), bytes(8)
    writer.byte(types.STREAM_5)
    for number in (0, 0, 7, 0, 0, 0, 0, 0, 7, 1):  # nodes, length, three ids, entries added, groups
        writer.length(number)
    writer.string(b"g")
    for number in (7, 0, 7, 2):  # the last id, how many were read, how many are pending
        writer.length(number)
    kept, released = (bytes(7) + bytes([each]) + bytes(8) for each in (5, 6))
    for id in (kept, released):
        writer.raw(id + time + b"\x03")
    writer.length(1)
    writer.string(b"c")
    writer.raw(time + time + b"\x01" + kept)
    writer.raw(b"\x01" + released)
    for number in (100, 100, 1):  # seconds, entries, producers
        writer.length(number)
    writer.string(b"producer")
    writer.length(1)
    writer.string(b"message")
    for number in (7, 0, 1, 0):  # its id; how many were added, and were not
        writer.length(number)
    value = restore(bytes(writer.out) + bytes(10))
    assert isinstance(value, Stream)
    group = value.groups[b"g"]
    assert {id >> 64: (each.consumer, each.delivery_count) for id, each in group.pending.entries.items()} == {
        5: (b"c", 3),
        6: (b"", 3),
    }
    assert list(group.consumers) == [b"c"] and group.released_ids() == [6 << 64]
    assert list(value.producers.records()) == [(b"producer", b"message", 7 << 64)]


def test_a_damaged_payload_is_noticed() -> None:
    payload = bytearray(dump(b"some text", DataConfig()))
    assert is_intact(bytes(payload))
    payload[3] ^= 1
    assert not is_intact(bytes(payload))
    assert not is_intact(b"")
    newer = dump(b"x", DataConfig())[:-10] + b"\x12\x00"
    assert not is_intact(newer + crc64(newer).to_bytes(8, "little"))


def a_long_stream() -> Stream:
    stream = Stream()
    for at in range(1, 1001):
        stream.append(at << 64, (b"field", b"value %d" % at), 4096, 100)
    return stream


@pytest.mark.parametrize(
    ("value", "calls_max"),
    [
        (List([b"element %d" % at for at in range(1000)]), 0.1),
        (Set([b"member %d" % at for at in range(1000)]), 1.1),
        (Hash({b"field %d" % at: b"value" for at in range(1000)}), 2.1),
        (SortedSet({b"member %d" % at: at / 7 for at in range(1000)}), 3.5),
        (a_long_stream(), 7.5),
    ],
    ids=lambda value: type(value).__name__,
)
def test_calls_that_each_element_of_a_payload_takes(value: Value, calls_max: float) -> None:
    """RESTORE of a long value holds up everybody, and most of it was calls for single bytes."""
    payload = dump(value, DataConfig())
    calls = 0
    packing = ("makoredis.data.values.packed", "makoredis.data.values.packed_index")  # compiled to direct calls

    def count(frame: FrameType, event: str, argument: object) -> None:
        nonlocal calls
        calls += event == "call" and frame.f_globals["__name__"] not in packing

    before = sys.getprofile()
    sys.setprofile(count)
    try:
        restore(payload)
    finally:
        sys.setprofile(before)
    assert calls / 1000 <= calls_max


# -- files


def a_file() -> bytes:
    out = io.BytesIO()
    writer = FileWriter(out, DataConfig())
    writer.aux(b"redis-ver", b"7.0.0")
    writer.library(b"#!lua name=lib\n")
    for at, value in enumerate(some_values()):
        writer.put(at % 2, b"key %d" % at, value, 1000 * at)
    writer.finish()
    return out.getvalue()


def test_a_file_comes_back() -> None:
    data = a_file()
    entries = [item for item in read_file(io.BytesIO(data)) if isinstance(item, Entry)]
    for at, (entry, value) in enumerate(zip(entries, some_values(), strict=True)):
        assert (entry.db, entry.key, entry.deadline_ms) == (at % 2, b"key %d" % at, 1000 * at)
        assert same(entry.value) == same(value)
    assert [entry.position for entry in entries] == sorted(entry.position for entry in entries)


class Trickle(io.BytesIO):
    """A file that gives a few bytes at a time, as a pipe may."""

    def read(self, size: int | None = -1, /) -> bytes:
        return super().read(min(size or 0, 1 + self.tell() % 7))


def test_a_file_that_comes_in_pieces() -> None:
    data = a_file()
    whole, trickled = (
        [(item.position, same(item.value)) for item in read_file(source) if isinstance(item, Entry)]
        for source in (io.BytesIO(data), Trickle(data))
    )
    assert trickled == whole


def test_a_file_has_the_lowest_version_that_holds_its_values() -> None:
    expiring = Hash({b"f": b"v"})
    expiring.set_deadline(b"f", 5)
    values = [b"plain", expiring, array_of([7], [b"x"], 0), expiring]
    for count, head in enumerate([b"REDIS0010", b"REDIS0012", b"REDIS0014", b"REDIS0014"], 1):
        out = io.BytesIO()
        writer = FileWriter(out, DataConfig())
        for number, value in enumerate(values[:count]):
            writer.put(0, b"%d" % number, value, 0)
        writer.finish()
        assert out.getvalue().startswith(head)
        assert len(list(read_file(io.BytesIO(out.getvalue())))) == count


@pytest.mark.parametrize("cut", [0, 5, 9, 30, 200, -9, -8, -1])
def test_a_file_that_is_cut_off(cut: int) -> None:
    data = a_file()[:cut]
    with pytest.raises(BadFormat) as caught:
        list(read_file(io.BytesIO(data)))
    assert caught.value.position is not None and caught.value.position <= len(data)


def test_any_flipped_bit_in_a_file_is_noticed() -> None:
    data = a_file()
    random = Random(5)
    for _ in range(150):
        damaged = bytearray(data)
        damaged[random.randrange(9, len(data))] ^= 1 << random.randrange(8)
        with pytest.raises(BadFormat, match="at byte"):
            list(read_file(io.BytesIO(bytes(damaged))))


def test_other_files() -> None:
    with pytest.raises(BadFormat, match="not an RDB file"):
        list(read_file(io.BytesIO(b"SQLite format 3")))
    with pytest.raises(BadFormat, match="RDB version 18"):
        list(read_file(io.BytesIO(b"REDIS0018\xff")))


def test_hints_modules_and_empty_collections_are_passed_over() -> None:
    body = (
        b"REDIS0009"
        b"\xfa\x03ver\x01x" b"\xfb\x01\x00" b"\xf8\x05" b"\xf9\x07"
        b"\xf7\x01\x02\x05\x05\x03abc\x01\x07\x03\x00\x00\x00\x00\x00"
        b"\xfc" + (77).to_bytes(8, "little") + b"\x02\x05empty\x00"
        b"\xfd" + (9).to_bytes(4, "little") + b"\xf3\x01name\x02\x05\x00" + b"\x00\x01k\x01v"
        b"\xff" + bytes(8)
    )  # fmt: skip
    items = [item for item in read_file(io.BytesIO(body)) if isinstance(item, Entry)]
    assert [(item.key, item.value, item.deadline_ms) for item in items] == [(b"k", b"v", 9000)]
