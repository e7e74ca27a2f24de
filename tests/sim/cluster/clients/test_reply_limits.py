"""A reply that would exceed its client's limit is refused before it is built, wherever its commands run."""

import tracemalloc
from itertools import chain, product

import pytest

from makoredis.server.crossshard import at_shards
from makoredis.server.state import reply_limit
from tests.sim.cluster.world import World, replies

VALUE = "v" * 20_000
LIMIT = 200_000
TIMES = 1000
"""The replies would have 20 MB."""
HYBRID = "FT.HYBRID documents SEARCH * VSIM @v $v PARAMS 2 v abcd LOAD"
ERROR = "the reply would be too long"


def repeat(*words):
    return list(words) * TIMES


def aliases(path):
    return [word for number in range(TIMES) for word in (path, "AS", f"a{number}")]


def aggregate(index, *steps):
    return [["FT.AGGREGATE", index, "*", *steps]]


def applied(expression):
    """Each step names its result after its number, and may use that of the step before."""
    steps = [("APPLY", expression.format(f"@a{number}"), "AS", f"a{number + 1}") for number in range(300)]
    return ["LOAD", "3", "f", "AS", "a0", *chain(*steps)]


def block(*commands):
    return [["MULTI"], *commands, ["EXEC"]]


TOO_LONG = {
    "mget": [["MGET", *repeat("a")]],
    "mget over shards": [["MGET", *repeat("a", "b")]],
    "mget of a changed string": [["MGET", *repeat("appended")]],
    "hmget": [["HMGET", "hash", *repeat("f")]],
    "hgetex": [["HGETEX", "hash", "EX", "1", "FIELDS", str(TIMES), *repeat("f")]],
    "sort": [["SORT", "list", "BY", "nosort", *repeat("GET", "*")]],
    "srandmember": [["SRANDMEMBER", "set", str(-TIMES)]],
    "hrandfield": [["HRANDFIELD", "hash", str(-TIMES), "WITHVALUES"]],
    "xread": [["XREAD", "STREAMS", *repeat("stream"), *repeat("0")]],
    "xreadgroup": [["XREADGROUP", "GROUP", "g", "c", "STREAMS", *repeat("stream"), *repeat("0")]],
    "xclaim": [["XCLAIM", "stream", "g", "d", "0", *repeat("1-0")]],
    "json.mget": [["JSON.MGET", *repeat("json"), "$"]],
    "json.get": [["JSON.GET", "json", "NEWLINE", VALUE, "$.numbers"]],
    "ft.search": [["FT.SEARCH", "hashes", "*", "RETURN", str(3 * TIMES), *aliases("f")]],
    "ft.search of json": [["FT.SEARCH", "documents", "*", "RETURN", str(3 * TIMES), *aliases("$.text")]],
    "ft.aggregate": aggregate("hashes", "LOAD", str(3 * TIMES), *aliases("f")),
    "ft.aggregate of json": aggregate("documents", "LOAD", str(3 * TIMES), *aliases("$.text")),
    "ft.aggregate with a cursor": aggregate("documents", "LOAD", str(3 * TIMES), *aliases("$.text"), "WITHCURSOR"),
    "ft.aggregate that copies": aggregate("hashes", *applied("upper({})")),
    "ft.aggregate that doubles": aggregate("hashes", *applied("format('%s%s',{0},{0})")),
    "ft.hybrid": [[*HYBRID.split(), str(3 * TIMES), *aliases("$.text")]],
    "command docs": [["COMMAND", "DOCS", *repeat("set")]],
    "script": [
        ["EVAL", "local v, t = redis.call('GET', KEYS[1]), {} for i = 1, 1000 do t[i] = v end return t", "1", "a"]
    ],
    "block": block(*[["GET", "a"]] * 250),
    "block over shards": block(*[["GET", "a"], ["GET", "b"]] * 120),
    "block that writes": block(["DEL", "{a}kept"], *[["GET", "a"]] * 250),
    "long block": block(["DEL", "{a}kept"], *[["GET", "a"]] * TIMES),
}


@pytest.fixture(params=[1, 3])
def world(request, monkeypatch):
    monkeypatch.setattr(reply_limit, "STEP_BYTES_MIN", LIMIT // 4)
    monkeypatch.setattr(at_shards, "STEP_BYTES_MIN", LIMIT // 4)
    world = World(shards=request.param)
    world.ask(
        1,
        *[f"SET {key} {VALUE}" for key in ("a", "b", "appended")],
        *("APPEND appended x", f"HSET hash f {VALUE}", "RPUSH list appended", f"SADD set {VALUE}"),
        *(f"XADD stream 1-0 f {VALUE}", "XGROUP CREATE stream g 0", "XREADGROUP GROUP g c STREAMS stream >"),
        *(f'JSON.SET json $ {{"text":"{VALUE}","numbers":[{",".join(repeat("1"))}]}}', "SET {a}kept 1"),
    )
    vector = "$.v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    world.ask(1, "FT.CREATE hashes SCHEMA t TAG", f"FT.CREATE documents ON JSON SCHEMA $.t AS t TAG {vector}")
    assert [world.ask(1, f"FT.SEARCH {index} * NOCONTENT")[0] for index in ("hashes", "documents")] == [1, 1]
    for node in world.members:
        assert world.ask(node, ["CONFIG", "SET", "client-output-buffer-limit", f"normal {LIMIT} 0 0"]) == "OK"
    return world


def last_reply(world, node, commands):
    client = world.send(node, *commands)
    world.until(lambda: client.session.closed_reason or len(replies(client)) == len(commands))
    return replies(client)[-1]


def test_a_long_reply_is_refused_before_it_is_built(world):
    leader = world.leader(world.node(1).node.shards.slots.shard_of(b"a")).id
    for name, node in product(TOO_LONG, (leader, leader % 3 + 1)):
        tracemalloc.start()
        reply = last_reply(world, node, TOO_LONG[name])
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
        assert ERROR in str(reply)[:100] and peak < 3_000_000, (name, node, peak)
    assert world.ask(1, "EXISTS {a}kept") == 1 and world.ask(1, "HTTL hash FIELDS 1 f") == [-1]


PICKS = ["SRANDMEMBER s {}", "HRANDFIELD h {}", "HRANDFIELD h {} WITHVALUES", "ZRANDMEMBER z {} WITHSCORES"]


@pytest.mark.parametrize("command", [*PICKS, "VRANDMEMBER v {}"])
def test_random_elements_with_repetitions_stop_at_the_limit(monkeypatch, command):
    world, word = limited_world(monkeypatch, size=1), "w" * 40
    world.ask(1, f"SADD s {word}", f"HSET h {word} {word}", f"ZADD z 1 {word}", f"VADD v VALUES 1 1 {word}")
    tracemalloc.start()
    reply = world.ask(1, command.format(-200_000))
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert ERROR in str(reply) and peak < 1_500_000, peak
    assert world.ask(1, command.format(-2100)) == world.ask(1, command.format(-1)) * 2100


def test_a_reply_within_the_limit_arrives_whole_even_if_one_shard_has_nearly_all_of_it(world):
    for node in world.members:
        assert last_reply(world, node, [["MGET", *["a"] * 8, "b"]]) == [VALUE] * 9


def test_a_late_page_of_a_search_is_within_the_limit_although_the_pages_before_it_are_not(world):
    world.ask(1, *[f"HSET {{a}}{number} t page f {VALUE}" for number in range(30)])
    for node in world.members:
        assert world.ask(node, "FT.SEARCH hashes @t:{page} RETURN 1 f LIMIT 25 5")[2::2] == [["f", VALUE]] * 5


def test_an_aggregation_may_read_more_than_it_may_return(world):
    world.ask(1, *[f"HSET {{a}}{number} t page f {number}{VALUE} g {VALUE}{number}" for number in range(30)])
    reducers = "REDUCE COUNT_DISTINCT 1 @f AS fs REDUCE COUNT_DISTINCT 1 @g AS gs"
    for node in world.members:
        assert (
            world.ask(node, f"FT.AGGREGATE hashes @t:{{page}} LOAD 2 f g GROUPBY 0 {reducers}")[1][1::2] == ["30"] * 2
        )
        assert ERROR in str(world.ask(node, "FT.AGGREGATE hashes @t:{page} LOAD 2 f g"))


def test_a_script_may_read_more_than_it_may_return(world):
    script = "return #redis.call('MGET', unpack(KEYS))"
    assert world.ask(2, ["EVAL", script, "50", *["a"] * 50]) == 50


def limited_world(monkeypatch, **settings):
    """The limit for one reply is low, but no client is closed for it."""
    monkeypatch.setattr(at_shards, "STEP_BYTES_MIN", LIMIT // 4)
    world = World(**settings)
    world.ask(1, f"MSET a {VALUE} b {VALUE}")
    for process in world.up():
        monkeypatch.setattr(process.server.conditions.reply_limit, "step_bytes_max", LIMIT)
    return world


def test_a_client_that_is_exempt_from_the_limit_gets_its_reply_through_any_node(monkeypatch):
    world = limited_world(monkeypatch, shards=3)
    for node in world.members:
        for keys in (["a"] * 20, ["a", "b"] * 20):
            assert world.ask(node, "CLIENT NO-EVICT ON", ["MGET", *keys]) == [VALUE] * len(keys)
            assert ERROR in str(world.ask(node, ["MGET", *keys]))


def test_a_block_that_writes_to_several_shards_commits_and_costs_its_neighbours_nothing(monkeypatch):
    world = limited_world(monkeypatch, shards=3)
    greedy = world.send(1, *block(*[["GET", "a"]] * 100, ["INCR", "{a}n"], ["INCR", "{b}n"]))
    modest = world.send(1, *block(["GET", "a"], ["INCR", "{b}m"]))
    world.run(1000)
    *values, first, second = replies(greedy)[-1]
    assert values[:10] == [VALUE] * 10 and all(ERROR in str(each) for each in values[10:]) and first == second == 1
    assert replies(modest)[-1] == [VALUE, 1]


def test_commands_on_the_server_share_the_limit_of_their_block(monkeypatch):
    world = limited_world(monkeypatch, size=1)
    *docs, last = world.ask(1, *block(*[["COMMAND", "DOCS", *["set"] * 10]] * 100, ["CLIENT", "ID"]))
    assert isinstance(docs[0], list) and ERROR in str(docs[-1]) and isinstance(last, int)
