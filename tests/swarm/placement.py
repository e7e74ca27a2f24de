"""The events and the check of a simulated cluster with a replication factor. `quorums` watches each step."""

from contextlib import suppress
from functools import partial
from random import Random
from typing import Any

from makoredis.base.errors import ClientError, Retryable
from makoredis.base.record import changed
from makoredis.cluster.topology.members import notes_of, placement_of, with_placement
from makoredis.consensus.core import ChangeRefused
from tests.swarm.connection import Unavailable
from tests.swarm.events import Events, When

PLACEMENT = Events()
REST_SECONDS = 2.5
"""The placement has converged when it has not changed for so long."""


@PLACEMENT.row(0.5)
def move_replica(run: Any, rng: Random) -> bool:
    """Orders some moves as the planner would, but at any moment, and to nodes that may be down."""

    def leaders() -> list[Any]:
        return [each.process for each in run.voters() if each.is_up and each.process.group(0).is_leader]

    if len(run.voters()) <= run.plan["replication_factor"] or not run.wait(leaders, 2):
        return False
    for _ in range(3):
        for process in leaders():
            process.deliver(partial(_order_move, run, rng, process))
        run.driver.sleep(rng.uniform(0.01, 0.4))
    return True


def _order_move(run: Any, rng: Random, leader: Any) -> None:
    current = leader.group(0).core.status().configuration
    placement = placement_of(current)
    staying = {each.id for each in run.voters()} - run.driver.leaving
    for shard, nodes in rng.sample(sorted(placement.replicas.items()), min(1, len(placement.replicas))):
        if others := sorted(staying.intersection(placement.labels).difference(nodes)):
            replicas = sorted([*rng.sample(nodes, len(nodes) - 1), rng.choice(others)])
            target = with_placement(current, changed(placement, replicas=placement.replicas | {shard: replicas}))
            with suppress(Retryable, ClientError, ChangeRefused):
                leader.node.membership.change(target)


@PLACEMENT.row(0.3, When.MEMBERS)
def unattended_death(run: Any, rng: Random) -> bool:
    """A node dies for good. The planner has to replace its replicas before an operator removes it."""
    if len(run.voters()) <= run.plan["replication_factor"]:
        return False
    node = rng.choice(run.voters())
    node.retire()
    run.wait(lambda: not run.load.is_on, 600)
    await_convergence(run)
    return run.change_members(rng, ["remove", node.id], gone=node)


def await_convergence(run: Any) -> None:
    """Checks that each group comes to rest on enough living nodes, in as many zones as possible, and nowhere else."""

    def has_converged() -> bool:
        run.await_calm()
        if "balancer" in run.plan:  # a request to turn it off may have arrived late
            run.ctl(run.rng, "balancer", "on")
        before = _converged_replicas(run)
        run.driver.sleep(REST_SECONDS)
        run.last_refusal = "replicas keep moving"
        return _converged_replicas(run) == before

    run.insist(has_converged, "the placement converges")


def _converged_replicas(run: Any) -> dict[int, list[int]]:
    """Returns the nodes of each group. Raises: Unavailable."""
    factor, processes = run.plan["replication_factor"], [each.process for each in run.nodes()]
    if not all(each.is_up for each in processes):
        raise Unavailable("a node is down")
    cluster = max(processes, key=lambda each: each.group(0).applied_index).node.shards.cluster()
    replicas, labels = placement_of(cluster).replicas, placement_of(cluster).labels
    # The planner may have promoted an observer.
    processes = [each for each in processes if each.id in labels and not labels[each.id].is_observer]
    zones = {each.id: labels[each.id].zone or each.id for each in processes}
    for number in (0, *notes_of(cluster).shard_set.replicated()):
        wanted, holders = replicas.get(number, []), [each for each in processes if each.has_group(number)]
        found = {each.group(number).core.state.configuration.voters for each in holders}
        if len(wanted) != factor or not {*wanted} <= {*zones} or found != {tuple(wanted)}:
            raise Unavailable(f"group {number} has the voters {found}, and should have {wanted} of {[*zones]}")
        if number and [each.id for each in holders] != wanted:
            raise Unavailable(f"shard {number} is on {[each.id for each in holders]}, and should be on {wanted}")
        if len({zones[node] for node in wanted}) < min(factor, len({*zones.values()})):
            raise Unavailable(f"group {number} is in too few zones: {wanted} of {zones}")
    return replicas
