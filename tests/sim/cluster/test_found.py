"""Seeds of `make sim` that have found a defect, and short stories that show the same."""

import pytest

from makoredis.placement.model import Labels
from tests.sim.cluster.test_balancer import Placed
from tests.sim.run import run

FOUND = {
    "a READONLY DBSIZE left out a closing shard": ("resizing", 2008),
    "a restarted node dropped the commands of a client that had shut down its side": ("placed-foretold", 2004),
    "a new metadata leader founded a shard on dead nodes": ("placed-replicas", 3006),
}


@pytest.mark.parametrize(("kind", "seed"), FOUND.values(), ids=FOUND)
def test_the_seed_passes(kind: str, seed: int) -> None:
    outcome = run(seed, kind)
    assert not outcome.problems, outcome.story


def test_no_replica_is_dropped_while_a_new_member_has_yet_to_report() -> None:
    world = Placed(3, 1)
    new = world.add_node(Labels(zone="c"))
    new.crash()
    assert world.ask(1, world.add_command(new.id)) == "OK"
    assert "node 4 was added and has not reported" in str(world.ask(1, "MAKO REMOVE 3"))
    new.start()
    world.settle()
    assert world.mako("REMOVE 3") == "OK"
    world.wait(lambda: world.voters(0) == world.voters(1) == [1, 2, 4])
