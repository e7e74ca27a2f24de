"""The shards answer a transaction's commands on all keys, with what the transaction has changed before."""

import time
from random import Random

import pytest

from makoredis.server.crossshard import fetching, workspace
from makoredis.server.execute import performing, values
from makoredis.server.scripts.scripting import Scripting
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World

INDEX = "FT.CREATE i PREFIX 1 d SCHEMA n NUMERIC SORTABLE"
SEARCH = "FT.SEARCH i * SORTBY n"
CHANGES = [
    "HSET d{k} n {n}", "HSET d{k} n {n}", "HINCRBY d{k} other 1", "DEL d{k}", "SET d{k} 1", "EXPIRE d{k} 1000",
    "HEXPIRE d{k} 1000 FIELDS 1 n", "RENAME d{k} e{k}", "MOVE d{k} 1", "TS.ADD t{k} {n} 1 LABELS of all", "DEL t{k}",
]  # fmt: skip
LOOKS = [SEARCH, "SCAN 0 COUNT 100", "SCAN 0 COUNT 100 TYPE hash", "TS.MGET FILTER of=all"]


@pytest.fixture
def world(monkeypatch):
    """No shard can send the names of its keys."""
    monkeypatch.setattr(values, "_names", None)
    return SpreadWorld()


def block(world, *lines, before=()):
    return world.ask(1, *before, "MULTI", *lines, "EXEC")


def script(text):
    return ["EVAL", text, "0"]


def test_a_look_in_a_block_equals_one_behind_it(world):
    rng = Random(1)
    world.ask(1, INDEX)
    for round in range(60):
        changes = [rng.choice(CHANGES).format(k=rng.randrange(6), n=10 * round + at) for at in range(round % 4)]
        look = rng.choice(LOOKS)
        before = world.ask(1, look)
        first, *_, last = block(world, look, *changes, look, before=["READONLY"] * (round % 8 == 0))
        pairs = [(first, before), (last, world.ask(1, look))]
        for inside, outside in pairs:
            assert sorted(inside[1]) == sorted(outside[1]) if "SCAN" in look else inside == outside, (look, changes)


def test_the_shards_keep_nothing_of_a_block_that_is_rolled_back(world):
    world.ask(1, INDEX, "HSET d1 n 1", "HSET d2 n 2", "EXPIRE d1 1000")
    before = world.ask(1, SEARCH)
    block(world, "MAKO ATOMIC", "HSET d3 n 3", "HSET d1 n 4", "DEL d2", SEARCH, "INCR d1")
    assert world.ask(1, SEARCH) == before and world.ask(1, "TTL d1") > 0 and world.ask(1, "DBSIZE") == 2


def test_the_pages_of_a_scan_have_each_key_once(world):
    keys = [f"k{number}" for number in range(200)]
    world.ask(1, *[f"SET {key} 1" for key in keys])
    cursor, found = "0", []
    while cursor != "0" or not found:
        [(cursor, page)] = block(world, f"SCAN {cursor} COUNT 7")
        assert len(page) < 30
        found += page
    assert sorted(found) == sorted(keys)


def test_a_script_uses_the_random_keys_of_all_shards(world):
    world.ask(1, "MSET a a b b c c")
    text = "return {redis.call('GET', redis.call('RANDOMKEY')), redis.call('RANDOMKEY')}"
    drawn = {tuple(world.ask(1, script(text))) for _ in range(40)}
    assert {first for first, _ in drawn} == {"a", "b", "c"} and len(drawn) > 6
    assert block(world, "DEL a b", "RANDOMKEY", "DEL c", "RANDOMKEY")[1::2] == ["c", None]


def test_a_block_can_draw_every_key(world):
    world.ask(1, *[f"SET k{number} 1" for number in range(18)])
    assert len({block(world, "RANDOMKEY")[0] for _ in range(120)}) > 15


def test_a_script_that_loops_on_a_missing_answer_is_ended(world, monkeypatch):
    began = time.perf_counter()
    monkeypatch.setattr(Scripting, "running_seconds", lambda scripting: time.perf_counter() - began)
    monkeypatch.setattr(Scripting, "_become_busy", lambda *_: pytest.fail("the script is still running"))
    world.ask(1, INDEX, "HSET d1 n 1", "HSET d2 n 2")
    began = time.perf_counter()
    count = "local total, n = redis.call('FT.SEARCH', 'i', '*', 'LIMIT', 0, 0)[1], 0"
    assert world.ask(1, script(f"{count} while n ~= total do n = n + 1 end return n")) == 2


def sent_bytes(monkeypatch, encode=fetching.wire_encode):
    sizes = []
    monkeypatch.setattr(fetching, "wire_encode", lambda fetch: sizes.append(len(data := encode(fetch))) or data)
    return sizes


@pytest.mark.parametrize(
    ("kind", "write"), [("list", "RPUSH a"), ("set", "SADD a"), ("zset", "ZADD a 1"), ("hash", "HSET a f")]
)
def test_a_scan_for_a_type_sends_no_value(world, monkeypatch, kind, write):
    sizes = sent_bytes(monkeypatch)
    replies = block(world, f"{write} {'x' * 10_000}", "XADD c * f v", f"SCAN 0 TYPE {kind}", "SCAN 0 TYPE stream")
    assert replies[2:] == [["0", ["a"]], ["0", ["c"]]] and sum(sizes) < 2000


def test_a_block_does_not_send_its_documents_with_each_of_many_searches(monkeypatch):
    world, sizes = SpreadWorld(), sent_bytes(monkeypatch)
    world.ask(1, INDEX)
    lines = [line for n in range(50) for line in (f"HSET d{n} n 1 body {'x' * 10_000}", "FT.SEARCH i * LIMIT 0 0")]
    assert block(world, *lines)[-1] == [50] and sum(sizes) < 2_000_000


def test_a_script_that_scans_to_the_end_gets_all_names():
    world = SpreadWorld()
    world.ask(1, *[f"SET k{number} 1" for number in range(200)])
    step = "local page = redis.call('SCAN', cursor, 'COUNT', 2) cursor, count = page[1], count + #page[2]"
    assert world.ask(1, script(f"local cursor, count = '0', 0 repeat {step} until cursor == '0' return count")) == 200


def test_a_script_that_writes_something_else_in_each_run_finds_it():
    world = SpreadWorld()
    world.ask(1, INDEX)
    write = "local time = redis.call('TIME') redis.call('HSET', 'd1', 'n', time[1] .. time[2])"
    assert world.ask(1, script(f"{write} return redis.call('FT.SEARCH', 'i', '*', 'NOCONTENT')")) == [1, "d1"]


def test_many_searches_between_writes_send_a_bounded_number_of_keys(monkeypatch, apply=performing.answer):
    world, sent = SpreadWorld(), []
    monkeypatch.setattr(workspace, "ASKED_BYTES_MAX", 1000)
    monkeypatch.setattr(performing, "answer", lambda *words: sent.extend(words[-1].own) or apply(*words))
    world.ask(1, INDEX)
    lines = [line for number in range(30) for line in (f"HSET d{number} n 1", "FT.SEARCH i * LIMIT 0 0")]
    assert block(world, *lines)[1::2] == [[count] for count in range(1, 31)] and len(sent) <= 100


def test_a_block_waits_for_an_index_that_is_being_built(world):
    world.ask(1, script("for n = 1, 3000 do redis.call('HSET', 'd{a}' .. n, 'n', n) end return 1"))
    assert world.ask(1, INDEX, "MULTI", "HSET d0 n 0", "FT.SEARCH i * LIMIT 0 0", "EXEC") == [1, [3001]]


@pytest.mark.parametrize("shards", [1, 3])
def test_a_spell_check_finds_its_dictionary(shards):
    world, check = World(1, 3, shards=shards), "FT.SPELLCHECK i rewd TERMS INCLUDE words"
    world.until(world.is_led)
    world.ask(1, "FT.CREATE i SCHEMA t TEXT", "FT.DICTADD words reed")
    assert [world.ask(1, check)] == block(world, check) == [[["TERM", "rewd", [["0", "reed"]]]]]
