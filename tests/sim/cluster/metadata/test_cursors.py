"""A client finds its search cursor inside a block as well as outside."""

import pytest

from makoredis.commands.search import engine
from tests.sim.cluster.world import World, replies

OPEN = "FT.AGGREGATE i * SORTBY 2 @n ASC MAX 100 withcursor COUNT 1"
CALL = "redis.call('FT.AGGREGATE', 'i', '*', 'SORTBY', 2, '@n', 'ASC', 'WITHCURSOR', 'COUNT', 1)[2]"


def indexed(shards, size=3):
    world = World(size=size, shards=shards)
    world.ask(1, "FT.CREATE i PREFIX 1 d SCHEMA n NUMERIC SORTABLE", *[f"HSET d{n} n {n}" for n in range(20)])
    return world


def block(world, node, *lines):
    return world.ask(node, "MULTI", *lines, "EXEC")


def number(page):
    return int(page[0][1][1])


def open_count(world, node):
    facts = world.ask(node, "FT.INFO i")
    return facts[facts.index("cursor_stats") + 1][-1]


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("leads", [False, True])
@pytest.mark.parametrize("is_opened_in_block", [False, True])
def test_each_row_is_read_once(shards, leads, is_opened_in_block):
    world = indexed(shards)
    node = world.member(leads=leads).id
    unnamed = ["EVAL", "return redis.call('GET', 'unnamed')", "0"]  # it makes a block run again
    first = block(world, node, OPEN, unnamed)[0] if is_opened_in_block else world.ask(node, OPEN)
    read = f"FT.CURSOR READ i {first[1]}"
    pages = [first, world.ask(node, read)]
    for others in ([], ["GET a"], ["SCAN 0"], ["SET a 1", "SET b 1", unnamed], ["FT.DICTADD words one"]):
        pages += [block(world, node, read, *others)[0], block(world, node, *others, read)[-1]]
    holder = world.leader().id if is_opened_in_block and shards == 1 else node
    assert list(map(number, pages)) == list(range(12)) and open_count(world, holder) == 1
    assert block(world, node, f"FT.CURSOR DEL i {first[1]}") == ["OK"] and open_count(world, holder) == 0


def test_blocks_and_scripts_share_their_cursors_through_a_follower_of_one_shard():
    world = indexed(1)
    node, script = world.follower().id, ["EVAL", "return redis.call('FT.CURSOR', 'READ', 'i', ARGV[1])", "0"]
    for id in (block(world, node, OPEN)[0][1], world.ask(node, ["EVAL", f"return {CALL}", "0"])):
        read = f"FT.CURSOR READ i {id}"
        pages = [world.ask(node, [*script, str(id)]), block(world, node, read)[0], world.ask(node, read)]
        assert list(map(number, pages)) == [1, 2, 3]


def test_a_block_that_a_watch_fails_reads_no_row():
    world = indexed(3)
    read = f"FT.CURSOR READ i {world.ask(1, OPEN)[1]}"
    assert world.ask(1, "WATCH a", "SET a 1", "MULTI", read, "SET b 1", "EXEC") is None
    assert number(world.ask(1, read)) == 1


def test_scripts_and_commands_of_one_node_share_their_cursors():
    world = indexed(1, size=1)
    script = ["EVAL", "return redis.call('FT.CURSOR', 'READ', 'i', ARGV[1])", "0"]
    for id in (world.ask(1, OPEN)[1], world.ask(1, ["EVAL", f"return {CALL}", "0"])):
        assert [number(world.ask(1, each)) for each in ([*script, str(id)], f"FT.CURSOR READ i {id}")] == [1, 2]


def test_a_script_that_runs_again_loses_no_row():
    world = indexed(3)
    id, text = world.ask(1, OPEN)[1], "local page = redis.pcall('FT.CURSOR', 'READ', 'i', %s) redis.call('GET', 'a')"
    assert "Cursor not found" in str(world.ask(1, ["EVAL", f"{text % id} return page", "0"]))
    assert number(world.ask(1, ["EVAL", f"{text % CALL} return page", "0"])) == 1
    assert number(world.ask(1, f"FT.CURSOR READ i {id}")) == 1 and open_count(world, 1) == 2


@pytest.mark.parametrize("shards", [1, 3])
def test_a_block_that_waits_for_another_index_opens_one_cursor(monkeypatch, shards):
    world = indexed(shards, size=1)
    world.run(300)
    with monkeypatch.context() as patch:
        patch.setattr(engine, "_LISTED_PER_STEP", 1)
        patch.setattr(engine.SearchEngine, "work", lambda *arguments: False)
        client = world.send(1, "FT.CREATE j SCHEMA n NUMERIC", "MULTI", OPEN, "FT.SEARCH j * LIMIT 0 0", "EXEC")
        world.run(500)
        assert len(replies(client)) == 4
    world.run(1000)
    assert replies(client)[-1][1] == [20] and open_count(world, 1) == 1


@pytest.mark.parametrize("shards", [1, 3])
def test_a_block_reads_a_cursor_before_it_drops_the_index(shards):
    world = indexed(shards)
    node = world.follower().id
    page, dropped = block(world, node, f"FT.CURSOR READ i {world.ask(node, OPEN)[1]}", "FT.DROPINDEX i")
    assert (number(page), dropped) == (1, "OK")


def test_a_block_reads_no_cursor_of_a_forbidden_index():
    world = indexed(3)
    world.ask(1, "ACL SETUSER few on nopass ~* +@all")
    client = world.send(1, "AUTH few any", "MULTI", f"FT.CURSOR READ i {world.ask(1, OPEN)[1]}")
    world.ask(1, "ACL SETUSER few resetkeys ~x*")
    client.say([b"EXEC"])
    world.run(100)
    assert "NOPERM" in str(replies(client)[-1][0])
