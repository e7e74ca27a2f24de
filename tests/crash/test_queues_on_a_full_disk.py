"""A list and a stream in pages fill the disk: they stay whole and readable, and trimming gives the space back."""

from contextlib import suppress

import pytest
import redis

from tests.cluster.processes import wait_for
from tests.crash.test_full_disk import MIB, accepts, fill, pytestmark, small_disk  # noqa: F401 - a fixture and a mark


def value_of(number: int) -> bytes:
    return b"%09d " % number * 5000


def check(client, first: int, count: int) -> None:
    assert client.lrange("list", 0, -1) == [*map(value_of, range(first, count))]
    assert [fields[b"f"] for _, fields in client.xrange("stream")] == [*map(value_of, range(first, count))]


@pytest.mark.parametrize("free_bytes_min", [16 * MIB, pytest.param(1, marks=pytest.mark.long)])
def test_trimming_is_the_way_out(small_disk, new_server, free_bytes_min) -> None:  # noqa: F811
    """Without a reserve, a write of pages or of the log meets the disk's end."""
    settings = {"disk_ballast_bytes": 72 * MIB, "disk_free_bytes_min": free_bytes_min}
    parameters = {"maxmemory": "16mb", "cold-values": "yes"}
    server = new_server(data=small_disk / "data", parameters=parameters, settings=settings).start()
    client, count = server.client(), 0
    with suppress(redis.ResponseError):
        while True:
            client.pipeline().rpush("list", value_of(count)).xadd("stream", {"f": value_of(count)}).execute()
            count += 1
            if count == 200:
                client.save()
                fill(small_disk, 30 * MIB)
    assert count > 200
    wait_for(lambda: check(client, 0, count) is None, "they are readable")
    first = count - 50
    wait_for(lambda: client.pipeline().ltrim("list", -50, -1).xtrim("stream", 50, False).execute(), "trimming works")
    wait_for(lambda: accepts(client, "z"), "the space is given back")
    check(client, first, count)
    server.kill()
    check(server.start().client(), first, count)
