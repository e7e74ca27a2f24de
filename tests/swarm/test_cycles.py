"""A node freezes its old objects (`makoredis.boot.start.collector`), so a reference cycle among them is a leak.

Here every node freezes all objects at each tick. After the run, none of the frozen ones may be cyclic garbage.
"""

import gc
from collections import Counter
from graphlib import CycleError, TopologicalSorter
from unittest.mock import patch

import pytest

from makoredis.txn.shard.participant import Participant
from tests.sim.cluster.node import Process
from tests.sim.cluster.system import System
from tests.swarm.hunt import play
from tests.swarm.plan import draw
from tests.swarm.tasks import PROGRAMS

FAILOVERS = "strings,lists,crowd,crowd-vanishes,queues,nodes=3,shards=3,log_keep_bytes=4096,pause,transfer,isolate"


def leaks_of(plan):
    """Plays a plan, and counts the cycles that its nodes would never free, by the classes in each."""
    servers, start = [], Process.start

    def start_freezing(process):
        start(process)
        servers.append(process.server)  # a crashed server would be garbage as a whole
        process.server.reclaimer.collect_young = lambda _: (gc.collect(), gc.freeze())

    gc.unfreeze()
    System.shut_down()
    gc.collect()
    try:
        with patch.object(Process, "start", start_freezing):
            result = play(plan)
        gc.collect()
        gc.set_debug(gc.DEBUG_SAVEALL)
    finally:
        gc.unfreeze()
    gc.collect()
    gc.set_debug(0)
    garbage = {id(each): each for each in gc.garbage}
    gc.garbage.clear()
    System.shut_down()
    assert not result.problem, result.story
    return Counter(filter(None, map(_classes_of_nodes, _cycles(garbage))))


def _cycles(objects):
    """Yields cycles that have no object in common."""
    edges = {at: [id(part) for part in gc.get_referents(each) if id(part) in objects] for at, each in objects.items()}
    while True:
        sorter = TopologicalSorter(edges)
        try:
            sorter.prepare()
            return
        except CycleError as error:
            cycle = error.args[1]
        while ready := sorter.get_ready():  # these lead to no cycle
            sorter.done(*ready)
            for at in ready:
                edges.pop(at, None)
        yield [objects[at] for at in cycle]
        for at in cycle:
            edges.pop(at, None)


def _classes_of_nodes(cycle):
    """Returns the names of a cycle's classes, apart from those of tools, which never freeze objects."""
    kinds = {type(each) for each in cycle}
    own = [each for each in kinds if each.__module__.startswith("makoredis.")]
    own = [each for each in own if not each.__module__.startswith(PROGRAMS)]
    return " ".join(sorted(each.__name__ for each in own))


@pytest.mark.parametrize(
    "rows",
    [
        FAILOVERS,
        "strings,nodes=3,shards=3,add-shard,remove-shard",
        "hashes,search,libraries,function,multi",
        pytest.param(f"{FAILOVERS},chase,kill,reshard,add-shard,remove-shard", marks=pytest.mark.release),
    ],
)
def test_what_has_ended_leaves_no_cycle(rows):
    assert not leaks_of(draw(1, "sim", rows, is_exact=True))


def test_the_cycles_of_a_former_leader_are_noticed(monkeypatch):
    monkeypatch.setattr(Participant, "_break_cycles", lambda _: None)
    assert any("Participant" in each for each in leaks_of(draw(1, "sim", "strings,nodes=3,transfer", is_exact=True)))
