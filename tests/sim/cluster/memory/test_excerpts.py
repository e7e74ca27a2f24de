"""Transactions over several shards on a list or stream that is too large to be sent, through a node that lacks it."""

import pytest

from makoredis.cluster.stored import page_store
from makoredis.commands import long_ranges
from makoredis.data import excerpts
from tests.sim.cluster.cold import everything_cold
from tests.sim.cluster.world import World, in_turn, replies

ELEMENTS = [f"{number:030}" for number in range(120)]
"""`b` and `{b}…` are in shard 1, and `a` is in shard 2."""
QUEUE_COMMANDS = [
    "LMOVE b a LEFT RIGHT",
    "BLMOVE a b LEFT RIGHT 1",
    "LMPOP 2 {a}none b RIGHT COUNT 3",
    "BRPOP {a}none b 1",
    ["EVAL", "redis.call('SET', KEYS[1], 1) return redis.call('LPUSH', KEYS[2], 'x')", "2", "{a}string", "b"],
    ["EVAL", "redis.call('SET', KEYS[1], 1) return redis.call('XADD', KEYS[2], 500, 'f', 1)", "2", "{a}string", "{b}s"],
    "XREAD STREAMS {a}s {b}s 0 118",
    "XREADGROUP GROUP group consumer COUNT 4 STREAMS {a}s {b}s > >",
    "XREADGROUP GROUP group consumer COUNT 4 STREAMS {a}s {b}s > >",
]
CONTENT = ["LRANGE b 0 -1", "LRANGE a 0 -1", "XRANGE {b}s - +", "XPENDING {b}s group"]


def replies_of(world, node, requests):
    return [world.ask(node, request) for request in requests]


def filled():
    world = World(size=4, shards=2, replication_factor=3, labels=in_turn(4))
    additions = [f"XADD {{b}}s {number + 1} f {each}" for number, each in enumerate(ELEMENTS)]
    groups = ["XGROUP CREATE {b}s group 60", "XGROUP CREATE {a}s group 0 MKSTREAM"]
    world.ask(1, "CONFIG SET stream-node-max-entries 4", ["RPUSH", "b", *ELEMENTS], *additions, *groups)
    world.run(1500)
    return world, world.stranger().id


@pytest.fixture
def small_memory(monkeypatch):
    monkeypatch.setattr(page_store._Content, "copy_bytes_max", lambda self: 3000)
    monkeypatch.setattr(excerpts, "LENGTH", 8)


def test_queue_commands_answer_as_on_whole_values_and_others_change_nothing(small_memory):
    expected = replies_of(*filled(), QUEUE_COMMANDS + CONTENT)
    with everything_cold():
        world, node = filled()
        changes = ("'LPOP', 'b'", "'LREM', 'b', 1, string.format('%030d', at)", "'XTRIM', '{b}s', 'MINID', at + 2")
        texts = [f"for at = 0, 50 do pcall(redis.pcall, {change}) end" for change in changes]
        scripts = [["EVAL", text, "3", "b", "{b}s", "a"] for text in texts]
        for request in ("RENAME b a", "COPY {b}s a", "XREAD COUNT 1 STREAMS {a}s {b}s 0 35", *scripts):
            assert excerpts.COPY_REFUSAL in str(world.ask(node, request)), request
        assert replies_of(world, node, QUEUE_COMMANDS + CONTENT) == expected


POP = "local got = redis.call('LPOP', KEYS[1], 50) redis.call('INCR', KEYS[2]) return got"


@pytest.mark.sample(3)
@pytest.mark.parametrize("is_stranger", [True, False])
@pytest.mark.parametrize(("clients", "pipeline"), [(16, 1), (1, 16), (4, 4)])
def test_sharing_an_excerpt_changes_no_reply(monkeypatch, clients, pipeline, is_stranger):
    monkeypatch.setattr(page_store._Content, "copy_bytes_max", lambda self: 3000)
    monkeypatch.setattr(excerpts, "LENGTH", 64)
    monkeypatch.setattr(long_ranges, "LONG_BYTES", excerpts.BYTES_MAX - 1)  # a real gap is longer than this limit
    elements = [f"{number:030}" for number in range(1200)]
    with everything_cold():
        world = World(size=4, shards=2, replication_factor=3, labels=in_turn(4))
        world.ask(1, ["RPUSH", "b", *elements])
        world.run(1500)
        node = world.stranger().id if is_stranger else world.leader(2).id
        workers = [world.send(node, *[["EVAL", POP, "2", "b", "a"]] * pipeline) for _ in range(clients)]
        world.run(3000)
        answers = [reply for each in workers for reply in replies(each)]
        assert [type(reply) for reply in answers] == [list] * 16, answers
        assert sorted(element for reply in answers for element in reply) == elements[:800]
        assert world.ask(node, "GET a") == "16"
