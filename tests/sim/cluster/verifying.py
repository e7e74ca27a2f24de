"""What `makoctl verify --stored` does, for simulated nodes."""

from contextlib import suppress
from functools import partial

from makoredis.base.errors import ClientError
from tests.sim.cluster.world import MS


def start_where_led(process, name, found=None):
    """Has a node compare the shards that it leads, or look how far that is. `found` gets the comparisons by shard."""
    process.deliver(partial(_request, process.node, name, {} if found is None else found))


def _request(node, name, found):
    for shard, group in node.shards.replicas.items():
        with suppress(ClientError):  # it does not lead the shard
            found[shard] = node.verifier.requested(shard, name, is_stored=not group.is_volatile)


def compare(world, name=b"end"):
    """Returns the finished comparison of each shard."""
    found, shards = {}, world.up()[0].node.shards.slots.set.replicated()
    for _ in range(800):
        for process in world.up():
            start_where_led(process, name, found)
        world.run_until(world.clock.now + 50 * MS)
        if all(shard in found and found[shard].is_done for shard in shards):
            return found
    raise AssertionError("a comparison of the replicas does not end")


def check(world):
    """Every replica has to take part, and all have to agree in memory and on disk."""
    for shard, comparison in compare(world).items():
        assert not comparison.differences, f"the replicas differ in shard {shard}: {comparison.differences}"
        assert not comparison.damaged, f"all replicas of shard {shard} have marked {comparison.damaged}"
        left_out = {node: reason for node, reason in comparison.left_out.items() if node not in world.dead}
        assert not left_out, f"shard {shard} was not compared on {left_out}"
