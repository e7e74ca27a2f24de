"""Commands that store a result treat their options and their destination as redis-server does."""

from random import Random

import pytest

from makoredis.commands.registry import load
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from resp.replies import Reply


def run(access: Access, *lines: str) -> Reply:
    commands = load()
    return [commands[line.split()[0]].handler(access, *line.encode().split()[1:]) for line in lines][-1]


@pytest.mark.parametrize(
    "line", ["ZUNIONSTORE d 1 z", "ZRANGESTORE d z 0 -1", "GEORADIUS z 1 1 9 km STORE d", "SORT z ALPHA STORE d"]
)
def test_an_expired_destination_expires_first(line: str) -> None:
    access = Access(Keyspace(), Random(1), now_ms=1000)
    run(access, "GEOADD z 1 1 a", "SET d v PXAT 1")
    access.space.config.notify_events = events.ALL
    assert run(access, line) == 1
    assert access.notices[0][1:3] == (b"expired", b"d")


@pytest.mark.parametrize("options", ["BY nosort BY w*", "BY w* BY nosort"])
def test_any_constant_pattern_keeps_the_order(options: str) -> None:
    access = Access(Keyspace(), Random(1), now_ms=1000)
    assert run(access, "RPUSH l 2 1", f"SORT l {options} STORE d", "LRANGE d 0 -1") == [b"2", b"1"]
