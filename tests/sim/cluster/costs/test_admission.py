"""A node begins a bounded number of transactions over several shards, and no request starves or repeats its work."""

from itertools import pairwise

import pytest

from makoredis.server.crossshard import window
from makoredis.txn.messages import KeyLock
from makoredis.txn.shard import order
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, Client, World, replies, requests
from tests.sim.marks import reaches

WINDOW = 8
LONE = "CLIENT NO-TOUCH ON"
"""Such a client's requests share no transaction."""
KINDS = {
    "lone": lambda number: [LONE, f"MSET {{a}}{number} 1 {{b}}{number} 1"],
    "watch": lambda number: [LONE, f"WATCH {{a}}{number}", "WATCH b", "MULTI", KINDS["lone"](number)[1], "EXEC"],
    "all keys": lambda number: ["DBSIZE"],
}


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr(window, "IN_FLIGHT_MAX", WINDOW)
    return SpreadWorld()


def coordinator(world, node=1):
    return world.node(node).node.shards.coordinator


def entry_count(world):
    return sum(world.node(shard).group(shard).core.state.log.last_index for shard in (1, 2, 3))


@pytest.mark.parametrize("kind", KINDS)
def test_the_rest_wait_in_order_and_take_one_attempt_each(world, kind):
    """Together they take ten times as long as an attempt may."""
    world.message_us = 20 * MS
    clients = [world.send(1, *KINDS[kind](number)) for number in range(300)]
    while len(replies(clients[-1])) < len(KINDS[kind](0)):
        world.run(10)
        assert len(coordinator(world)) <= WINDOW
    world.run(200)
    waits = [client.waited_ms() for client in clients]
    assert all(b"-" not in client.replies for client in clients) and waits[-1] > 2500
    assert all(earlier < later + 100 for earlier, later in pairwise(waits))
    assert coordinator(world).attempts == len(clients)


@pytest.mark.parametrize("kind", KINDS)
def test_requests_for_a_hung_shard_leave_the_window_to_the_others(world, kind):
    world.ask(1, "MSET a 1 b 1 c 1")
    clients = [world.send(1, *KINDS[kind](number)) for number in range(100)]
    world.until(lambda: len(coordinator(world)) == WINDOW)
    world.node(3).pause()
    world.run(110)
    other = world.send(1, LONE, "MGET {b}x {c}x")
    world.run(20)
    assert replies(other) == ["OK", [None, None]]
    assert len(coordinator(world)) <= 2 * WINDOW
    world.until(lambda: all(len(replies(each)) == len(KINDS[kind](0)) for each in clients), 3000)


@pytest.mark.parametrize("fault", ["crash", "pause", "transfer"])
def test_a_fault_makes_a_group_no_dearer(world, fault):
    """No two of the requests have a common key."""
    world.message_us = 5 * MS
    clients = [world.send(1, f"MSET {{a}}{number} 1 {{b}}{number} 1") for number in range(400)]
    world.until(lambda: len(coordinator(world)))
    world.transfer(world.node(2), 3) if fault == "transfer" else getattr(world.node(3), fault)()
    world.until(lambda: replies(clients[-1]))
    world.run(200)
    assert [replies(client) for client in clients] == [["OK"]] * 400
    assert coordinator(world).attempts < 20


def test_a_request_that_times_out_in_the_queue_never_runs(world):
    world.ask(1, "CONFIG SET request-timeout-ms 1000")
    world.message_us = 20 * MS
    clients = [world.send(1, *KINDS["lone"](number)) for number in range(300)]
    world.run(5000)
    refused = [number for number, each in enumerate(clients) if "was not executed" in str(replies(each)[-1])]
    assert len(refused) > 100 and all(len(replies(each)) == 2 for each in clients)
    assert world.ask(1, ["EXISTS", *[f"{{a}}{number}" for number in refused]]) == 0


class Mover(Client):
    """Moves an element between lists of two shards, again and again."""

    def __init__(self, process):
        super().__init__(process, requests("CLIENT TRACKING ON"))

    def _note(self, data):
        self.process.world.clock.after(100, lambda: self.say(*requests("LMOVE c a LEFT RIGHT")))


def run_a_script_beside_movers(hot):
    world = SpreadWorld()
    world.ask(1, *[["EVAL", "return 1", "1", hot]] * 50)
    world.message_us = MS
    for number in range(18):
        Mover(world.node(1 + number % 3))
    world.run(100)
    text = "redis.call('INCR', KEYS[1]) return redis.call('LLEN', KEYS[2])"
    client = world.send(1, ["EVAL", text, "3", hot, "c", "{b}cold"])
    world.run(300)
    assert replies(client) == [0]


@reaches("loan: later places keep passing a lender")
def test_a_loan_is_not_passed_for_ever():
    run_a_script_beside_movers("b")


def test_a_guest_is_not_passed_for_ever():
    run_a_script_beside_movers("{c}hot")


@pytest.mark.parametrize(("passes_max", "keeps_home"), [(order.PASSES_MAX, True), (1, False)])
@pytest.mark.parametrize("hot", ["b", "c"], ids=["lender", "home"])
def test_requests_of_one_shard_take_long_to_cost_a_script_its_home(hot, passes_max, keeps_home, monkeypatch):
    """They queue behind a slow transaction. A declined script would be the next one, and so on for ever."""
    monkeypatch.setattr(order, "PASSES_MAX", passes_max)
    world = SpreadWorld()
    world.ask(1, *[["EVAL", "return 1", "1", hot]] * 50)
    world.slow[2, 3] = 50 * MS
    world.send(3, LONE, "MSET c 0 a 0")
    world.until(lambda: world.participant(2).order.places)
    client = world.send(1, ["EVAL", "return redis.call('INCR', KEYS[1])", "2", "b", "c"])
    world.run(2)
    for _ in range(40):
        world.send(2, "INCR c")
        world.run(1)
    world.heal()
    world.until(lambda: client.replies)
    assert replies(client) == [1] and sum(world.info(node, "home_last_requests") for node in (1, 2)) == keeps_home


@pytest.mark.parametrize("look", ["SCAN 0", "DBSIZE", "KEYS *"])
def test_a_look_at_a_shard_holds_up_nobody_beside_a_hung_transaction(look):
    """For a cluster client, the last two are about one shard too."""
    world = SpreadWorld(redirects=look != "SCAN 0")
    world.message_us = 2 * MS
    world.send(3, "MSET a 1 b 1")
    world.until(lambda: world.participant(1).prepared)
    world.node(3).pause()
    world.send(1, look)
    world.run(20)
    other = world.send(1, "GET {b}other", "SET {b}other 1")
    world.run(20)
    assert replies(other) == [None, "OK"]


def test_a_locked_key_delays_only_its_own_clients():
    """Both requests arrive in one batch, and each is behind another transaction."""
    world = SpreadWorld()
    world.slow.update({(1, 3): 40 * MS, (2, 3): 2 * MS})
    coordinator(world, 1).ways.is_contended = True
    world.send(1, LONE, "MSETNX {a}slow 1 b 1")
    world.until(lambda: any(each.has_voted() for each in world.participant(3).prepared.values()))
    world.send(2, "MSET {a}quick 1 c 1")
    world.until(lambda: len(world.participant(3).order.places) == 2)
    slow, quick = world.send(3, "INCR {a}slow"), world.send(3, "INCR {a}quick")
    world.run(20)
    assert not replies(slow) and world.participant(3).space.databases[0].get(b"{a}quick") == b"2"
    world.run(200)
    assert replies(slow) == replies(quick) == [2]


READS = {
    "time": "GET a / TTL c",
    "script": "EVAL_RO return{redis.call('GET',KEYS[1]),redis.call('GET',KEYS[2])} 2 a c",
    "watch": "WATCH a c / WATCH a / MULTI / GET a / GET c / EXEC",
    "definitions": "MULTI / FT._LIST / GET a / GET c / EXEC",
    "streams": "READONLY / XREAD STREAMS {a}s {c}s 0 0",
    "values": "MGET a c / SUNION {a}s {c}s / DBSIZE",
}


@pytest.mark.parametrize(("count", "pause_ms"), [(1, 0), (20, 0), (1, 3000)], ids=["one", "many", "quiesced"])
@pytest.mark.parametrize("kind", READS)
def test_reads_of_settled_keys_log_nothing(kind, count, pause_ms):
    world, sent = SpreadWorld(), requests(READS[kind])
    world.ask(1, "MSET a 1 c 2")
    world.run(3000)
    clients, before = [Client(world.node(1 + number % 3)) for number in range(count)], entry_count(world)
    for done in range(len(sent), 7 * len(sent), len(sent)):
        for client in clients:
            client.say(*sent)
        world.until(lambda done=done: all(len(replies(each)) == done for each in clients))
        world.run(pause_ms)
    world.run(1500)
    assert entry_count(world) == before and b"-ERR" not in clients[0].replies


@pytest.mark.parametrize("before", [["CLIENT TRACKING ON"], ["WATCH c", "WATCH a", "MULTI"], [LONE]])
def test_a_lone_read_borrows_a_large_value(before):
    world = SpreadWorld()
    world.ask(3, ["SADD", "a", *map(str, range(2000))], "SADD c 5 x")
    world.run(2500)
    reply = world.ask(1, *before, "SINTER a c", *["EXEC"] * ("MULTI" in before))
    assert reply in (["5"], [["5"]]) and world.info(1, "large_values_copied") == 0


def test_a_script_that_deletes_arriving_keys_locks_all_shards_three_times():
    world = SpreadWorld()
    world.message_us = MS
    client, whole = None, set()
    text = "for _, key in ipairs(redis.call('KEYS', 'cache:*')) do redis.call('DEL', key) end return 1"
    for number in range(10_000):
        world.send(2, f"SET cache:{number} 1")
        world.run(1)
        client = client or (number > 20 and world.send(1, ["EVAL", text, "0"]))
        whole.update(id for id, each in world.participant(3).prepared.items() if KeyLock(0, None, True) in each.locks)
        if client and replies(client):
            break
    assert replies(client) == [1] and len(whole) <= 3


def test_a_search_finds_what_its_block_has_written_between_two_swaps():
    world = SpreadWorld()
    world.ask(1, "FT.CREATE i SCHEMA t TEXT", "HSET a t red")
    search = "FT.SEARCH i red NOCONTENT"
    block = ["MULTI", search, "SWAPDB 0 1", "HSET b t red", "SWAPDB 0 1", search, "EXEC"]
    before, *_, after = world.ask(1, "SELECT 1", *block)
    assert (before, after[0], sorted(after[1:])) == ([1, "a"], 2, ["a", "b"])


DRAWS = {
    "set": "redis.call('SRANDMEMBER', KEYS[1])",
    "hash": "redis.call('HRANDFIELD', KEYS[2])",
    "lua": "math.random(30)",
}


@pytest.mark.parametrize("pipeline", [1, 10])
@pytest.mark.parametrize("node", [1, 3])
@pytest.mark.parametrize("draw", DRAWS)
def test_a_repeated_script_draws_the_same_winner(draw, node, pipeline):
    world, players = SpreadWorld(), [str(number) for number in range(1, 31)]
    world.ask(1, ["SADD", "a", *players], ["HSET", "{a}h", *[each for each in players for _ in range(2)]])
    text = f"local winner = {DRAWS[draw]} redis.call('INCR', 'wins:' .. winner) return tostring(winner)"
    winners = []
    while len(winners) < 150:
        client = world.send(node, *["PING", ["EVAL", text, "2", "a", "{a}h"]] * pipeline)
        world.until(lambda client=client: len(replies(client)) == 2 * pipeline)
        winners += replies(client)[1::2]
    slots = world.node(1).node.shards.slots
    elsewhere = {each for each in players if slots.shard_of(f"wins:{each}".encode()) != 3}
    share = sum(winner in elsewhere for winner in winners) / len(winners)
    assert abs(share - len(elsewhere) / len(players)) < 0.13 and len(set(winners)) > 25


def test_a_script_that_sets_its_own_seed_gets_the_numbers_of_redis():
    world, text = SpreadWorld(), "math.randomseed(7) return math.random(1000000)"
    assert world.ask(1, ["EVAL", text, "2", "a", "c"]) == World().ask(1, ["EVAL", text, "0"])


def line_up_workers(world, nodes, command, count=300):
    workers = [world.send(nodes[number % len(nodes)], command) for number in range(count)]
    world.run(500)
    return workers


@pytest.mark.parametrize("nodes", [[1], [1, 2, 3]], ids=["one node", "three nodes"])
@pytest.mark.parametrize("command", ["BRPOP a c 0", "BRPOP c a 0", "BLMOVE a c RIGHT LEFT 0"])
def test_workers_of_two_shards_are_woken_together(nodes, command):
    world = SpreadWorld()
    workers, before = line_up_workers(world, nodes, command), entry_count(world)
    assert world.ask(2, ["LPUSH", "a", *map(str, range(299))], "LLEN a") == 0
    world.run(50)
    jobs = [each.replies.split()[-1].decode() for each in workers if each.replies]
    assert sorted(map(int, jobs)) == list(range(299)) and entry_count(world) - before < 40
    if len(nodes) == 1:
        assert jobs == [str(number) for number in range(299)]


@pytest.mark.parametrize("known_ms", [0, 400])
def test_a_push_does_not_wait_for_a_hung_shard_of_its_workers(known_ms):
    world = SpreadWorld(election_ticks=60)
    world.ask(1, "MSET {a}x 1 {c}x 1")
    workers = line_up_workers(world, [1], "BRPOP c a 0", 30)
    world.node(2).pause()
    world.run(known_ms)
    pusher = world.send(3, "LPUSH a job", "GET {a}x")
    world.run(10)
    assert replies(pusher)[:1] == [1]
    world.run(140)
    assert replies(pusher) == [1, "1"]
    world.until(lambda: any(map(replies, workers)))
    world.run(500)
    assert [reply for each in workers for reply in replies(each)] == [["a", "job"]]


def test_a_node_takes_its_own_pause_for_no_silence_of_its_peers():
    """Its tick comes before it reads the responses that have arrived meanwhile."""
    world = SpreadWorld()
    world.message_us = 5 * MS
    world.ask(1, "MSET a 1 b 1 c 1")
    client = world.send(1, "MSET a 2 b 2 c 2")
    world.until(lambda: len(coordinator(world)))
    shards, attempts = world.node(1).node.shards, coordinator(world).attempts
    shards.set_time(shards.wall_us + 450 * MS, shards.turn_began + 0.45)
    shards.tick()
    assert not coordinator(world).liveness.has_stalled() and coordinator(world).attempts == attempts
    assert [each.stage.name for each in world.participant(1).prepared.values()] == ["PROPOSED"]
    world.until(lambda: replies(client))
    assert coordinator(world).attempts == attempts


def test_rounds_return_when_the_leaders_no_longer_seem_far():
    """An overload delays the followers as a long way does."""
    world = SpreadWorld()
    for message_ms, count, is_near in ((10, 60, False), (0.1, 330, True)):
        world.message_us = int(message_ms * MS)
        for _ in range(count):
            world.ask(1, "MSET a 1 b 1 c 1")
        assert coordinator(world).are_shards_near == is_near
