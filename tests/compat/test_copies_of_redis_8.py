"""Values mean the same after a copy from or to Redis 8.8."""

import struct
from random import Random

import pytest

from makoredis.admin.from_redis import export
from makoredis.data.rdb.payload import restore
from tests.compat import test_takeover
from tests.compat.test_takeover import address_of
from tests.compat.test_takeover_of_redis_8 import redis_8

target = test_takeover.target


def test_the_decimals_of_an_array_keep_their_digits(tmp_path):
    rng = Random(1)
    numbers = [rng.uniform(-1, 1) * 10 ** rng.randrange(-9, 16) for _ in range(10_000)]
    singles = struct.unpack("10000f", struct.pack("10000f", *numbers))
    elements = [b"%.*g" % (digits, each) for each in singles for digits in (16, 17)]
    elements += [b"-98889211955469920000000.0", b"8907445512555201000.0"]
    with redis_8(tmp_path) as real:
        real.execute_command("ARSET", "a", 0, *elements)
        copied = [element for _, element in restore(real.dump("a")).items()]
    assert [pair for pair in zip(elements, copied, strict=True) if pair[0] != pair[1]] == []


@pytest.mark.parametrize("is_key_by_key", [False, True])
def test_redis_can_search_an_exported_vector_set(monkeypatch, target, tmp_path, is_key_by_key):
    rng, writes, kinds = Random(1), target.client().pipeline(transaction=False), ("Q8", "NOQUANT", "BIN")
    centres = [[rng.gauss(0, 1) for _ in range(64)] for _ in range(5)]
    for number in range(300):
        vector = [rng.gauss(each, 0.5) for each in centres[number // 60]]
        for kind in kinds:
            writes.execute_command("VADD", kind, "VALUES", 64, *vector, number, kind)
    writes.execute()
    if is_key_by_key:
        monkeypatch.setattr(export, "_from_backup", lambda *_: None)
    export.export_file(address_of(target), tmp_path / "dump.rdb", pauses=False)
    with redis_8(tmp_path) as real:
        real.response_callbacks.clear()
        for kind in kinds:
            assert all(real.execute_command("VREM", kind, number) for number in range(0, 300, 2))
            for number in range(1, 300, 2):
                assert real.execute_command("VSIM", kind, "ELE", number, "COUNT", 1) == [b"%d" % number]
