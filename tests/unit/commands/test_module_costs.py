"""A command on a module's type costs what it reads and changes."""

import tracemalloc
from array import array
from random import Random
from time import process_time

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.json import selectors
from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.json_text import encode
from makoredis.data.keyspace import Keyspace

COMMANDS = load()


@pytest.fixture
def access():
    return Access(Keyspace(), Random(1))


def run(access, *lines):
    for line in lines:
        name, *words = line.encode().split()
        reply = COMMANDS[name.decode()].handler(access, *words)
    return reply


def seconds(access, *lines):
    began = process_time()
    run(access, *lines)
    return process_time() - began


def members(count):
    return encode({f"m{at}": at for at in range(count)}).decode()


@pytest.mark.parametrize("line", ["JSON.DEL j $.{}.m{}", 'JSON.MERGE j $.{} {{"m{}":null}}'])
def test_removing_a_member_does_not_scan_its_object(access, line):
    def cost(size):
        run(access, f'JSON.SET j $ {{"a":{members(size)},"b":{members(size)}}}', "JSON.DEL j $.*.m0")
        return min(seconds(access, *[line.format(name, size - at) for name in "ab"]) for at in range(1, 20))

    assert cost(20_000) < 3 * cost(1000)


@pytest.mark.parametrize("line", ["JSON.SET j $ 1", "JSON.SET j $.a 1", "JSON.ARRPOP j $.a", "JSON.DEL j $.a[0].*"])
def test_the_names_of_removed_members_are_freed(access, line):
    run(access, f'JSON.SET j $ {{"a":[{members(300)}]}}', "JSON.DEL j $.a[0].m0")
    assert access.get(b"j")._extras.orders
    run(access, line)
    assert not access.get(b"j")._extras.orders


@pytest.mark.parametrize(
    "condition",
    [
        "||".join(["@.*.*"] * 100),
        "concat(" + "1," * 500 + "1)",
        "||".join(["(" + "||".join(["(@.a||@.a||@.a)"] * 7) + ")"] * 7),
    ],
    ids=["selectors", "arguments", "brackets"],
)
def test_a_long_filter_counts_as_steps(access, monkeypatch, condition):
    monkeypatch.setattr(selectors, "STEPS_MIN", 1000)
    with pytest.raises(ClientError, match="too many steps"):
        run(access, f"JSON.SET j $ [{'1,' * 200}1]", f"JSON.GET j $[?({condition})]")


@pytest.mark.parametrize(
    "line",
    [
        "TS.RANGE t 5 + COUNT 2",
        "TS.REVRANGE t - + COUNT 2",
        "TS.REVRANGE t - + AGGREGATION avg 10 COUNT 2",
        "TS.RANGE t 50 70 AGGREGATION twa 10 EMPTY",
    ],
)
def test_a_short_range_does_not_copy_its_series(access, line):
    run(access, "TS.CREATE t RETENTION 99990")
    series = access.get(b"t")
    series.timestamps, series.values = array("Q", range(100_000)), array("d", bytes(800_000))
    tracemalloc.start()
    try:
        run(access, line)
        assert tracemalloc.get_traced_memory()[1] < 100_000
    finally:
        tracemalloc.stop()


def test_a_range_of_many_series_takes_linear_time(access):
    def cost(count):
        return min(seconds(access, f"TS.NRANGE {count} {'t ' * count} - +") for _ in range(2)) / count

    run(access, *[f"TS.ADD t {at} 1" for at in range(10)])
    assert cost(2000) < 3 * cost(50)


def test_a_rollback_of_many_removals_rebuilds_the_object_once():
    def cost(count):
        access = Access(space, Random(1))
        run(access, *[f"JSON.DEL j $.m{at}" for at in range(count)])
        began = process_time()
        access.rollback()
        assert run(access, "JSON.GET j") == text.encode()
        return process_time() - began

    space, text = Keyspace(), members(10_000)
    run(Access(space, Random(1)), f"JSON.SET j $ {text}")
    assert cost(50) < 10 * cost(1)
