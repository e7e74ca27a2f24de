"""A stream's count is kept without a walk over its groups, and is true after most of its content has gone."""

import gc
import tracemalloc

import pytest

from makoredis.data.encoding import decode_value, encode_value, weight
from makoredis.data.sizes import is_large, memory_bytes
from makoredis.server.execute.values import WEIGHT_MIN
from tests.recount import check_value
from tests.unit.commands.test_hash_field_expiry import Client

COUNT = 3000


def ids(first, stop):
    return " ".join(f"{number}-1" for number in range(first, stop))


def delivered():
    client = Client()
    for number in range(1, COUNT):
        client(f"XADD s {number}-1 field value{number}")
    client("XGROUP|CREATE s group 0")
    client("XREADGROUP GROUP group worker STREAMS s >")
    return client


def stream_of(client):
    return client.space.databases[0].get(b"s")


class Unwalkable(dict):
    values = items = __iter__ = None


def test_everyday_commands_do_not_walk_the_groups():
    client = delivered()
    stream = stream_of(client)
    stream.groups = Unwalkable(stream.groups)
    for line in ("XADD s * f v", "XREADGROUP GROUP group other STREAMS s >", "XACK s group 1-1", "XTRIM s MAXLEN 9"):
        assert client(line) and client.space.counts() and weight(stream) and is_large(stream)


def test_a_short_stream_with_many_consumers_is_borrowed_and_not_copied():
    client = Client()
    client("XGROUP|CREATE s group 0 MKSTREAM")
    for number in range(WEIGHT_MIN):
        client(f"XGROUP|CREATECONSUMER s group pod{number}")
    assert weight(stream_of(client)) >= WEIGHT_MIN


@pytest.mark.parametrize(
    "line",
    ["XGROUP|DESTROY s group", "XGROUP|DELCONSUMER s group worker", "XCLAIM s group other 0 1-1", "XACK s group 2-1"],
)
def test_the_sums_follow_a_change_its_undo_and_a_copy(line):
    client = delivered()
    stream = stream_of(client)
    before = memory_bytes(stream)
    client(line)
    check_value(stream)
    check_value(decode_value(encode_value(stream)))
    client.last.rollback()
    check_value(stream)
    assert memory_bytes(stream) == before


HISTORIES = {
    "pending": [],
    "mostly acknowledged": [f"XACK s group {ids(1, COUNT - 40)}"],
    "acknowledged and trimmed": [f"XACK s group {ids(1, COUNT - 40)}", "XTRIM s MAXLEN 40"],
    "all acknowledged": [f"XACK s group {ids(1, COUNT)}", "XTRIM s MAXLEN 150"],
    "one left": [f"XACK s group {ids(2, COUNT)}", "XTRIM s MAXLEN 1"],
    "claimed": [f"XCLAIM s group other 0 {ids(10, COUNT)}", f"XACK s group {ids(99, COUNT)}", "XTRIM s MAXLEN 99"],
    "mostly deleted": ["XGROUP|DESTROY s group", "XDEL s " + " ".join(f"{n}-1" for n in range(1, COUNT) if n % 20)],
    "idle consumers": ["XTRIM s MAXLEN 0", *(f"XGROUP|CREATECONSUMER s group pod{n}" for n in range(COUNT))],
    "former consumers": [
        "XTRIM s MAXLEN 0",
        "XGROUP|DELCONSUMER s group worker",
        *(f"XGROUP|CREATECONSUMER s group pod{n}" for n in range(COUNT)),
        *(f"XGROUP|DELCONSUMER s group pod{n}" for n in range(20, COUNT)),
    ],
    "idle groups": ["XGROUP|DESTROY s group", "XTRIM s MAXLEN 0", *(f"XGROUP|CREATE s group{n} 0" for n in range(300))],
}


@pytest.mark.sample(2)
@pytest.mark.parametrize("history", HISTORIES)
def test_the_count_is_within_a_quarter_of_the_allocator(history):
    tracemalloc.start()
    try:
        client = delivered()
        for line in HISTORIES[history]:
            client(line)
        counted = memory_bytes(stream_of(client))
        client("EXISTS none")
        gc.collect()
        before = tracemalloc.get_traced_memory()[0]
        client.space.databases[0].remove(b"s")
        gc.collect()
        freed = before - tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert 0.75 * freed <= counted <= 1.25 * freed + 1000  # the size of a node is an average
