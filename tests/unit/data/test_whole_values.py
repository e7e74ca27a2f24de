"""RENAME, COPY and RESTORE spare the leader the decoding, and a follower still gets an equal value."""

from random import Random

import pytest

from makoredis.base.record import wire_encode
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import PutValue, decode_effects
from makoredis.data.effects.bodies import keys
from makoredis.data.encoding import encode_moved
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.payload import dump
from makoredis.data.rdb_io import lzf
from makoredis.data.rdb_io.errors import BadFormat
from tests.recount import check_counts
from tests.unit.data.test_packed_index import run

FILLS = {"RPUSH": (b"m%d",), "SADD": (b"m%d",), "HSET": (b"m%d", b"%d"), "ZADD": (b"%d", b"m%d")}


def words(fill, numbers):
    return [form % number for number in numbers for form in FILLS[fill]]


def state(space):
    return {key: encode_moved(space.by_id[0].get(key)) for key in space.by_id[0].keys()}, space.counts()  # noqa: SIM118


@pytest.mark.parametrize("size", [3, 200])
@pytest.mark.parametrize("fill", FILLS)
def test_a_follower_has_the_values_of_its_leader(fill, size, monkeypatch):
    config = DataConfig()
    access, follower = Access(Keyspace(1, config), Random(0)), Keyspace(1, config)
    run(access, fill, b"first", *words(fill, range(size)))
    before, count = state(access.space), len(access.effects)
    with monkeypatch.context() as patch:
        patch.delattr(keys, "decode_value")
        run(access, "RESTORE", b"restored", b"0", dump(access.get(b"first"), config))
        run(access, "COPY", b"first", b"copied")
        run(access, "RENAME", b"first", b"renamed")
    puts = [effect.encoded for effect in access.effects if isinstance(effect, PutValue)]
    assert [encoded[2 if encoded[0] == ord("f") else 0] in b"1234" for encoded in puts] == [True] * 3
    for number, key in enumerate([b"restored", b"copied", b"renamed"]):
        run(access, fill, key, *words(fill, [size + number]))
    for effect in decode_effects(wire_encode(access.effects)):
        effect.apply(follower)
    assert state(follower) == state(access.space)
    access.rollback_to(count, count)
    assert state(access.space) == before
    check_counts(access.space)


@pytest.mark.parametrize(
    ("data", "size"),
    [(b"\x1fab", 32), (b"\0a\xe0", 20), (b"\0a\x20", 4), (b"\0a\x20\5", 4), (b"\1ab", 1), (b"\0a", 0), (b"\0a", 5),
     (b"", 3), (b"\0a", 1 << 32)],
)  # fmt: skip
def test_a_damaged_compressed_string_is_refused(data, size):
    with pytest.raises(BadFormat):
        lzf.decompress(data, size)


def test_the_densest_compressed_string_is_read():
    assert lzf.decompress(b"\0a" + b"\xe0\xff\0" * 1000, 264_001) == b"a" * 264_001
