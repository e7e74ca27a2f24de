"""While a shard has no leader, every request ends within `request-timeout-ms`, whichever way it takes."""

import pytest

from tests.sim.cluster.world import MS, ShardsWorld, replies

TIMEOUT_MS = 2000
LATE_MS = 300
"""A tick looks at the time limit, and the reply has its way to go."""
BOTH = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2] or ARGV[1])"


def requests(here, lost):
    return {
        "a command": [f"INCR {lost}"],
        "a pipeline": [f"INCR {here}", f"INCR {lost}", f"GET {lost}"],
        "MSET": [f"MSET {here} 1 {lost} 1"],
        "MGET": [f"MGET {here} {lost}"],
        "a block": ["MULTI", f"INCR {here}", f"INCR {lost}", "EXEC"],
        "a watched block": [*[f"WATCH {here}"] * 2, "MULTI", f"INCR {here}", f"INCR {lost}", "EXEC"],
        "a combination": [f"SUNIONSTORE {{{here}}}set {{{lost}}}set"],
        "a script": [["EVAL", BOTH, "2", here, lost]],
        "a script with a cold key": [["EVAL", BOTH, "2", f"{{{here}}}cold", lost]],
        "a script with an undeclared key": [["EVAL", BOTH, "1", here, lost]],
        "a script without keys": [["EVAL", "return redis.call('INCR', ARGV[1])", "0", lost]],
        "all keys": ["DBSIZE"],
    }


@pytest.mark.sample(2)
@pytest.mark.parametrize("delay_ms", [0, 1500], ids=["at once", "once it is known"])
@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_every_request_ends_in_time(fault, delay_ms):
    world = ShardsWorld(replication_factor=1)
    nodes = {world.leader(shard).id: shard for shard in (1, 2, 3)}
    shard_of = world.node(1).node.shards.slots.shard_of
    here, lost = (next(key for key in "abc" if shard_of(key.encode()) == nodes[node]) for node in (1, 2))
    for node in (1, 3):
        world.ask(node, f"CONFIG SET request-timeout-ms {TIMEOUT_MS}", *[["EVAL", "return 1", "1", here]] * 50)
    getattr(world.node(2), fault)()
    world.run(delay_ms)
    clients = []
    for _ in range(3):
        for name, commands in requests(here, lost).items():
            clients += [(name, len(commands), world.send(node, *commands)) for node in (1, 3)]
        world.run(400)
    world.run_until(world.clock.now + 4 * TIMEOUT_MS * MS)
    unanswered = {name for name, count, client in clients if len(replies(client)) < count}
    late = {name: client.waited_ms() for name, _, client in clients if client.waited_ms() > TIMEOUT_MS + LATE_MS}
    assert not unanswered and not late


@pytest.mark.parametrize("node", [1, 3])
def test_a_script_that_has_run_gives_up_on_its_lender_and_is_logged(node):
    """The home has committed, and the lender's watermark never comes. So do later requests on its key."""
    world = ShardsWorld(replication_factor=1)
    shards = {world.leader(shard).id: shard for shard in (1, 2, 3)}
    shard_of = world.node(1).node.shards.slots.shard_of
    here, lost = (next(key for key in "abc" if shard_of(key.encode()) == shards[each]) for each in (1, 2))
    world.ask(node, "CONFIG SET request-timeout-ms 6000", *[["EVAL", "return 1", "1", here]] * 50)
    clients = [world.send(node, ["EVAL", BOTH, "2", here, lost])]
    world.until(lambda: world.node(1).server.scheduler.home_last.committed_loans)
    world.node(2).crash()
    clients += [world.send(node, f"INCR {here}"), world.send(node, f"GET {here}")]
    world.run(6000 + LATE_MS)
    assert [str(replies(client)[0]).split()[0] for client in clients] == ["UNKNOWN", "UNKNOWN", "CLUSTERDOWN"]
    (line,) = [line for line in world.node(node).lines if "has waited for 5 s" in line]
    assert "EVAL of client" in line and f"no leader is heard of shard {shards[2]} (3 requests wait)" in line
