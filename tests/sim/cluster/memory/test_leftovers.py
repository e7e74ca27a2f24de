"""A transaction over several shards keeps no value alive once it is over. The node would count that as data."""

import gc
from collections import deque
from types import FunctionType, ModuleType

import pytest

from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World

VALUE = "x" * 300_000
ACCOUNTED = ("RequestTable", "> Log >")
"""Replies for a retry and the log have an account of their own."""
APPEND = "redis.call('INCR', KEYS[1]) return redis.call('APPEND', KEYS[2], ARGV[1])"
REQUESTS = {
    "block": ["MULTI", "INCR b", ["SET", "a", VALUE, "GET"], "EXEC"],
    "watch": ["WATCH b", "WATCH a", "MULTI", "INCR b", ["SET", "a", VALUE, "GET"], "EXEC"],
    "read": ["MGET a b"],
    "rename": ["RENAME a b"],
    "script": [["EVAL", APPEND, "2", "b", "a", VALUE]],
    "loan": [*[["EVAL", "return 1", "1", "b"]] * 20, ["EVAL", APPEND, "2", "b", "a", VALUE]],
}


def holders(server):
    """For each long string that a server can reach, the types on the way to it."""
    paths, queue, found = {id(server): ()}, deque([server]), []
    while queue:
        holder = queue.popleft()
        fields = [getattr(holder, name) for name in getattr(type(holder), "__struct_fields__", ())]
        for each in gc.get_referents(holder) + fields:  # the collector does not see into messages
            is_code = isinstance(each, type | ModuleType) or (isinstance(holder, FunctionType) and type(each) is dict)
            if id(each) in paths or is_code or type(each).__module__.startswith("tests."):
                continue
            paths[id(each)] = (*paths[id(holder)], type(each).__name__)
            queue.append(each)
            if isinstance(each, bytes | bytearray) and len(each) >= len(VALUE):
                found.append(" > ".join(paths[id(each)]))
    return found


@pytest.mark.sample(6)
@pytest.mark.parametrize("is_contended", [False, True], ids=["tried", "ordered"])
@pytest.mark.parametrize("name", REQUESTS)
@pytest.mark.parametrize("factor", [1, 3])
def test_nothing_is_left(name, is_contended, factor):
    world = World(1, 3, shards=3, replication_factor=factor, spreads_leaders=True)
    world.until(lambda: world.is_led() and len({world.leader(shard) for shard in (1, 2, 3)}) == 3)
    process = world.leader(2)
    world.ask(process.id, ["SET", "a", VALUE])
    assert holders(world.leader(3).server)
    process.node.shards.coordinator.ways.is_contended = is_contended
    world.ask(process.id, *REQUESTS[name])
    for key in "ab":
        world.ask(process.id, f"DEL {key}")
        world.ask(process.id, f"SET {key} 1")
    world.run(3000)
    left = [path for each in world.up() for path in holders(each.server)]
    left = [path for path in left if not any(name in path for name in ACCOUNTED)]
    assert not left, "\n".join(left)


def test_the_transactions_in_a_checkpoints_record_count_as_history():
    world = SpreadWorld()
    world.node(2).pause()  # so the snapshot stays behind
    world.ask(3, ["SET", "a", VALUE])
    world.run(50)
    [checkpointer] = [each for each in world.node(1).node.keepers.checkpointers() if each.replica.shard == 3]
    checkpointer.request()
    world.until(lambda: len(checkpointer.table.checkpoint.blob) > len(VALUE))
    assert checkpointer.history_bytes() > len(VALUE)
