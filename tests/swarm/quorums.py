"""Checks after every turn that no change of members weakens a group.

* A node gets a vote only when its log has what was committed before it joined the group.
* No configuration lacks a majority of nodes that still exist.
* None has fewer voters than the replication factor, unless the operator removes a node that does not answer.
* No node deletes a replica that has a vote in the group's committed configuration.
"""

from typing import Any

from makoredis.consensus.types import Configuration
from tests.sim.cluster.node import Process
from tests.swarm.faults import FAULTS

FORGETFUL = ("empty-disk", "repair", "wrong-value", "blackout", "lost-majority", "restarted-survivors")
"""With these rows, a voter may lose its log or give up its replicas, so the rules do not apply."""


class Quorums:
    """Watches all groups of a simulated cluster with a replication factor."""

    def __init__(self, driver: Any) -> None:
        self.driver, self.world = driver, driver.network
        self.factor = 0 if driver.plan.has(*FORGETFUL) else driver.plan["replication_factor"]
        self._seen: dict[tuple[int, int], tuple[Configuration, bool]] = {}
        """By node and group, the configuration after its last turn as leader, and whether that was committed."""
        self._committed: dict[int, tuple[int, Configuration]] = {}
        """By group, the latest configuration and its index."""
        self._joined_at: dict[tuple[int, int], int] = {}
        """By group and learner, the commit index when the learner was first seen."""
        self._groups: dict[int, tuple[Any, set[int]]] = {}
        """Each node has its present life and its groups here. A crash may lose a replica that was never stored."""

    def look(self, process: Process) -> None:
        if not self.factor:
            return
        shards = process.node.shards
        for number, group in shards.groups.items():
            if group.is_leader:
                state = group.core.state
                now = (state.configuration, state.membership.index <= state.log.commit_index)
                before = self._seen.get((process.id, number))
                if before != now:
                    self._seen[process.id, number] = now
                    self._check(number, group.core.status())
        life, groups = self._groups.get(process.id, (None, set()))
        for number in groups - shards.groups.keys() if life is shards else ():
            _, committed = self._committed.get(number, (0, Configuration()))
            is_needed = committed.votes(process.id) and not shards.slots.set.is_removed(number)
            assert not is_needed, f"node {process.id} has deleted a voting replica of shard {number}"
        self._groups[process.id] = shards, {*shards.groups}

    def _written_off(self) -> set[int]:
        """Returns the nodes that the planner may drop without a replacement: they leave, and may seem to be down."""
        may_seem_down = self.driver.plan.has(*FAULTS, "unattended-death", "edit-file", "old-release")
        return self.driver.leaving if may_seem_down else set()

    def _check(self, number: int, status: Any) -> None:
        new, (index, committed) = status.configuration, self._committed.get(number, (-1, status.configuration))
        if status.configuration_index <= index:
            return  # nothing new, or a deposed leader
        voters = {*new.voters}
        dropped = {*committed.voters} - voters
        is_excused = index >= 0 and dropped <= self._written_off()
        assert len(voters) >= self.factor or is_excused, f"group {number} has only the voters {new.voters}"
        assert 2 * len(voters - self.world.dead.keys()) > len(voters), f"group {number} has no majority: {new.voters}"
        for node in voters.difference(committed.voters):
            process = (self.world.processes | self.world.dead)[node]
            if not process.has_group(number) and process.node.shards.slots.set.is_removed(number):
                continue  # it has deleted its log with the shard, which this leader has not heard yet
            has = process.group(number).core.state.log.last_index if process.has_group(number) else 0
            needed = self._joined_at.get((number, node), 1)
            assert has >= needed, f"node {node} votes in group {number} before it has caught up: {has} < {needed}"
        if status.configuration_index <= status.commit_index:
            self._committed[number] = (status.configuration_index, new)
            for node in committed.members() - new.members():
                self._joined_at.pop((number, node), None)
        for node in new.learners:
            self._joined_at.setdefault((number, node), status.commit_index)
