"""Time series as the module has them: what a real one wrote, and what a stranger may send."""

import math
from array import array
from struct import pack, unpack

import pytest
from hypothesis import given
from hypothesis import strategies as st

from makoredis.data.copying import copy_value
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.gorilla import decompress
from makoredis.data.rdb_io.module import ModuleWriter
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values import TimeSeries
from makoredis.data.values.time_series import Rule, Settings

FROM_REDIS = bytes.fromhex(
    "814d20c1f9360f1002050374733102000250000200024078040000000000001440020202000200020105037473320243e802040200040000"
    "00000000204004000000000000004002010250000202021b02814008000000000000024064024078021402814014000000000000020b0232"
    "05c339500004a378090700e0ff00e0ff00e0ff00e0ff00e0ff00e0ff00e0ff00e0ff00e0ff00e0ff00e0ff00e0ff00e0ff00e0ff00e0ff00"
    "e0780001000000"
)
"""A compressed series with a compaction, of RedisTimeSeries 1.4.9."""


def make(timestamps: list[int], values: list[float]) -> TimeSeries:
    series = TimeSeries(b"key", Settings(5, labels=[(b"a", b"b")]))
    series.timestamps, series.values = array("Q", timestamps), array("d", values)
    series.source = b"source"
    return series


def test_a_series_of_the_module_is_read() -> None:
    series = decode_value(b"m" + FROM_REDIS)
    assert isinstance(series, TimeSeries)
    assert (series.key, list(series.timestamps), list(series.values)) == (b"ts1", [100, 120], [3.0, 5.0])
    assert series.settings == Settings()
    assert series.rules == [Rule(b"ts2", 4, 1000, 0, 0, (8.0, 2.0, 0))]


@pytest.mark.parametrize("count", [0, 1, 256, 257, 1000])
def test_a_series_is_copied(count: int) -> None:
    series = make(list(range(count)), [float(at) for at in range(count)])
    assert copy_value(series) == series


@pytest.mark.parametrize("end", range(20, len(FROM_REDIS), 7))
def test_a_cut_series_is_refused(end: int) -> None:
    with pytest.raises(BadFormat):
        decode_value(b"m" + FROM_REDIS[:end])


def test_samples_out_of_order_are_refused() -> None:
    with pytest.raises(BadFormat, match="out of order"):
        decode_value(encode_value(make([2, 1], [0.0, 0.0])))


def test_a_compaction_of_an_unknown_kind_is_refused() -> None:
    series = make([], [])
    series.rules = [Rule(b"other", 4, 0)]
    with pytest.raises(BadFormat, match="unknown kind"):
        decode_value(encode_value(series))


def test_no_more_samples_than_bits_are_believed() -> None:
    with pytest.raises(BadFormat, match="more samples than"):
        decompress(bytes(8), 1 << 60, 0, 0)


def test_a_compressed_chunk_of_another_size_is_refused() -> None:
    writer = Writer()
    module = ModuleWriter(writer)
    for number in (9, 1, *[0] * 8):
        module.unsigned(number)
    module.string(bytes(8))
    cut = FROM_REDIS.index(b"\x02\x01\x02\x50\x00", 60) + 2
    with pytest.raises(BadFormat, match="another size"):
        decode_value(b"m" + FROM_REDIS[:cut] + writer.out + b"\0")


class Compressor:
    """The other side of `decompress`, bit by bit."""

    def __init__(self) -> None:
        self.bits = ""

    def put(self, number: int, size: int) -> None:
        if size:
            self.bits += f"{number % (1 << size):0{size}b}"[::-1]

    def timestamp(self, change: int) -> None:
        for ones, width in enumerate((0, 5, 8, 11, 15, 32)):
            if -(1 << width >> 1) <= change < max(1 << width >> 1, 1):
                self.bits += "1" * ones + "0"
                self.put(change, width)
                return
        self.bits += "1" * 6
        self.put(change, 64)

    def value(self, difference: int, last: tuple[int, int]) -> tuple[int, int]:
        """Returns the leading and trailing zeros that are written; `last`: those that can be used again."""
        if not difference:
            self.bits += "0"
            return last
        leading = min(64 - difference.bit_length(), 31)
        trailing = (difference & -difference).bit_length() - 1
        if leading >= last[0] and trailing >= last[1] and sum(last) < 64:
            self.bits += "10"
            leading, trailing = last
        else:
            self.bits += "11"
            self.put(leading, 5)
            self.put(63 - leading - trailing, 6)
        self.put(difference >> trailing, 64 - leading - trailing)
        return leading, trailing

    def data(self) -> bytes:
        size = -(-len(self.bits) // 64) * 8
        return int(self.bits[::-1] or "0", 2).to_bytes(size, "little")


GAPS = st.sampled_from([0, 1, 9, 10, 100, 1000, 10**4, 10**6, 2**40])
VALUES = st.sampled_from([0.0, 1.0, 1.5, 2.0, 0.1, -0.1, 1e300, math.inf]) | st.floats(allow_nan=False)


@given(st.lists(st.tuples(GAPS, VALUES), min_size=1, max_size=20))
def test_compressed_samples_are_read(steps: list[tuple[int, float]]) -> None:
    compressor = Compressor()
    timestamp = gap = last = 0
    zeros = (32, 32)
    timestamps, values = [], []
    for number, (distance, value) in enumerate(steps):
        bits = unpack("<Q", pack("<d", value))[0]
        if number:
            timestamp += distance
            compressor.timestamp(distance - gap)
            zeros = compressor.value(bits ^ last, zeros)
            gap = distance
        last = bits
        timestamps.append(timestamp)
        values.append(bits)
    found = decompress(compressor.data(), len(steps), 0, values[0])
    assert (list(found[0]), list(found[1])) == (timestamps, values)
