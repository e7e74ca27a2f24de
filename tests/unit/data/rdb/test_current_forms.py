"""The forms that Redis 8.10 and 8.12 and Valkey 9.2 have added are read, or refused with their key."""

from io import BytesIO
from struct import pack

import pytest

from makoredis.data.rdb import listpack, types
from makoredis.data.rdb.file import read_file
from makoredis.data.rdb.payload import is_intact, restore
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.module import write_content
from makoredis.data.rdb_io.writer import Writer


def written(*parts):
    """Writes each number as a length, each text as a string, and each list as a listpack."""
    writer = Writer()
    for part in parts:
        if isinstance(part, int):
            writer.length(part)
        else:
            writer.string(listpack.encode(part) if isinstance(part, list) else part)
    return bytes(writer.out)


def payload(type, content, version=17):
    return bytes([type]) + content + pack("<HQ", version, 0)


def value_in_file(type, content, head=b"REDIS0017", before=b""):
    data = head + before + bytes([type]) + written(b"job") + content + b"\xff" + bytes(8)
    [entry] = read_file(BytesIO(data))
    return entry.value


def bitmap(size, *offsets, container=0):
    head = pack("<QIIIHHI", 1, 0, 12346, 1, container, len(offsets) - 1, 16)
    return written(size, head + pack(f"<{len(offsets)}H", *offsets))


def sketch(cell_bytes):
    def write(module):
        for number in (2, 1, 7, cell_bytes):
            module.unsigned(number)
        module.string((7).to_bytes(cell_bytes, "little") * 2)

    write_content(writer := Writer(), b"CMSk-TYPE", 1, write)
    return bytes(writer.out)


@pytest.mark.parametrize(("version", "is_taken"), [(10, False), (15, True), (17, True), (18, False), (81, False)])
def test_only_the_versions_that_write_payloads_without_a_checksum_may_lack_it(version, is_taken):
    assert is_intact(payload(types.STRING, written(b"v"), version)) is is_taken


def test_a_payload_may_begin_with_the_notes_of_modules():
    assert restore(payload(types.OPCODE_KEY_NOTES, b"\x01name\x02\x09\x00" + b"\x00" + written(b"v"))) == b"v"


def test_a_set_whose_members_no_longer_expire():
    value = value_in_file(types.SET_LISTPACK_DEADLINES, bytes(8) + written([b"a", 0, 5, 0]))
    assert sorted(value) == [b"5", b"a"]


def test_a_sketch_with_the_usual_cells():
    assert value_in_file(types.MODULE, sketch(4)).count(b"any") == 7


@pytest.mark.parametrize(
    ("type", "content", "more", "reason"),
    [
        (types.SET_LISTPACK_DEADLINES, bytes(8) + written([b"a", 9]), {}, "members that expire"),
        (types.SET_DEADLINES, bytes(8) + written(1, 1, b"a"), {}, "members that expire"),
        (types.STRING, written(b"v"), {"before": b"\xf1"}, "BLESS CLEAR"),
        (types.VALKEY_PATH_HASH, written(0), {"head": b"VALKEY081"}, "a path hash"),
        (types.BITMAP, bitmap(1, 7), {"head": b"VALKEY081"}, "unknown type"),
        (36, written(0), {}, "unknown type"),
        (types.MODULE, sketch(2), {}, "CELL_SIZE 2"),
        (types.BITMAP, bitmap(1 << 30, 7), {}, "too long for a string"),
        (types.BITMAP, bitmap(1, 8), {}, "beyond its end"),
        (types.BITMAP, bitmap(1, 7, container=1), {}, "beyond its end"),
        (types.BITMAP, bitmap(1, 7, 7), {}, "makes no sense"),
        (types.HASH_TEMPLATE_ID, written(3, b"v"), {}, "template is missing"),
        (types.HASH_TEMPLATE_ID_LISTPACK, written([3, b"v"]), {"before": b"\xf2" + written(3, 2, b"f", b"g")}, "fit"),
        (types.HASH_TEMPLATE, written(1, 2, b"f", b"f", b"v", b"w"), {}, "repeats a field"),
    ],
)
def test_a_refusal_names_the_key(type, content, more, reason):
    with pytest.raises(BadFormat, match=f"the key 'job' in database 0: .*{reason}"):
        value_in_file(type, content, **more)


@pytest.mark.parametrize(
    ("data", "reason"), [(b"VCS\x01\x01\x00\x01\x04\x22", "rdbcompression yes"), (b"VALKEY081\xf2*1", "save again")]
)
def test_a_file_of_valkey_that_cannot_be_read_says_what_to_do(data, reason):
    with pytest.raises(BadFormat, match=reason):
        list(read_file(BytesIO(data)))


@pytest.mark.parametrize(
    ("type", "content"),
    [
        (types.BITMAP, bitmap(3, 7, 9)),
        (types.BITMAP, written(3, pack("<QIIBHHHHH", 1, 0, 12347, 1, 0, 4, 1, 2, 4))),
        (types.HASH_TEMPLATE_LISTPACK, written(0, [b"f", b"g"], [0, b"v", 1])),
        (types.HASH_TEMPLATE, written(1, 2, b"f", b"g", b"v", b"w")),
    ],
)
def test_damage_is_refused_or_gives_a_value(type, content):
    assert len(restore(payload(type, content))) in (2, 3)
    for at in range(len(content)):
        with pytest.raises(BadFormat):
            restore(payload(type, content[:at]))
        for byte in (0, 1, 0x3F, 0x7F, 0xFF):
            try:
                value = restore(payload(type, content[:at] + bytes([byte]) + content[at + 1 :]))
            except BadFormat:
                continue
            assert len(value) > 0
