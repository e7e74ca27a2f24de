"""A list and a stream in pages fill the disk: they stay whole and readable, and trimming gives the space back."""

from contextlib import suppress

import pytest
import redis

from makoredis.cluster.group.full_disk import DISK_LOW_TEXT, refusal_for
from makoredis.commands.table import TABLE
from tests.cluster.processes import wait_for
from tests.crash.test_full_disk import MIB, accepts, fill, pytestmark, small_disk  # noqa: F401 - a fixture and a mark


def value_of(number: int) -> bytes:
    return b"%09d " % number * 5000


def check(client, first: int, count: int) -> None:
    assert client.lrange("list", 0, -1) == [*map(value_of, range(first, count))]
    assert [fields[b"f"] for _, fields in client.xrange("stream")] == [*map(value_of, range(first, count))]


def overfill(disk, new_server, free_bytes_min: int):
    """Returns the server, and how many elements it has acknowledged."""
    settings = {"disk_ballast_bytes": 72 * MIB, "disk_free_bytes_min": free_bytes_min}
    parameters = {"maxmemory": "16mb", "cold-values": "yes"}
    server = new_server(data=disk / "data", parameters=parameters, settings=settings).start()
    client, count = server.client(), 0
    with suppress(redis.ResponseError, redis.TimeoutError):
        while True:
            client.pipeline().rpush("list", value_of(count)).xadd("stream", {"f": value_of(count)}).execute()
            count += 1
            if count == 200:
                client.save()
                fill(disk, free_bytes_min + 10 * MIB)
    assert count > 200
    return server, count


def test_trimming_is_the_way_out(small_disk, new_server) -> None:  # noqa: F811
    server, count = overfill(small_disk, new_server, 16 * MIB)
    client = server.client()
    check(client, 0, count)
    assert [client.lpop("list"), client.blpop("list")[1]] == [value_of(0), value_of(1)]
    assert client.blpop("empty", 0.05) is None and client.xack("stream", "group", "1-1") == 0
    assert client.pipeline().ltrim("list", -50, -1).xtrim("stream", 50, approximate=False).execute()
    wait_for(lambda: accepts(client, "z"), "the space is given back")
    server.kill()
    check(server.start().client(), count - 50, count)


@pytest.mark.long
def test_a_write_that_meets_the_end_of_the_disk_loses_nothing(small_disk, new_server) -> None:  # noqa: F811
    server, count = overfill(small_disk, new_server, 0)
    client = server.client()
    (small_disk / "filler").unlink()
    wait_for(lambda: accepts(client, "z"), "writes are accepted")
    length = client.llen("list")
    assert length in (count, count + 1)  # the last one may have waited for space
    check(client, 0, length)
    client.save()
    server.kill()
    check(server.start().client(), 0, length)


def test_consumers_go_on_while_producers_are_refused() -> None:
    assert refusal_for(DISK_LOW_TEXT, [TABLE[name] for name in ("LPOP", "BRPOP", "ZPOPMIN", "XACK")]) is None
    assert refusal_for(DISK_LOW_TEXT, [TABLE["LPOP"], TABLE["LMOVE"]]) == DISK_LOW_TEXT
