"""The worlds of `faults` with a replication factor: nodes also join, leave and die for good while the planner runs.

The clients and their checkers are the same. `quorums` watches the changes of members. In peace the cluster has to
converge: every shard on three living nodes in as many zones as there are, no other replica, and no further move.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any

from makoredis.base.errors import ClientError, Retryable
from makoredis.base.ids import NodeId
from makoredis.base.record import changed
from makoredis.cluster.membership.members import notes_of, placement_of, with_placement
from makoredis.consensus.core import ChangeRefused
from makoredis.consensus.types import Configuration
from makoredis.placement.model import Labels
from tests.sim.cluster import crowd, faults
from tests.sim.cluster.node import Process
from tests.sim.cluster.quorums import Quorums
from tests.sim.cluster.world import MS, in_turn

FACTOR = 3
NODES_MAX = 8
REST_MS = 2500
"""The placement has converged when it has not changed for so long."""


class Placed(faults.World):
    """To be mixed into a world with clients."""

    milliseconds = 8000
    think_ms = 100

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        rng = Random(f"placement {seed}")
        size = rng.randint(4, 6)
        self.zones = rng.choice(("abc", "abc", "ab", [""]))
        drawn = {"size": size, "labels": in_turn(size, zone=self.zones), "dead_after_seconds": rng.choice((1.2, 3.0))}
        drawn |= {"fast_path": rng.choice(("never", "never", "always", "adaptive"))}
        shards = shards or rng.choice((1, 2, 3, 4, 4))
        super().__init__(seed, shards, replication_factor=FACTOR, **drawn | focus)
        self.fault_ms = rng.choice((150, 300, 600))
        self.quorums = Quorums(self, FACTOR)
        self._joining: set[NodeId] = set()
        self._leaving: set[NodeId] = set()
        self._disturbed: set[NodeId] = set()
        """Leaving nodes that were down, paused or cut off at some time."""
        self._rest = (Configuration(), 0)
        """The metadata group's configuration, and since when."""

    def turned(self, process: Process) -> None:
        super().turned(process)
        self.quorums.look(process)

    def pick(self, rng: Random) -> Process | None:
        process = super().pick(rng)
        return None if process is None or process.id in self._joining else process

    def written_off(self) -> set[NodeId]:
        """The nodes whose replicas the planner may drop without a replacement: they leave, and may seem to be down."""
        links = {node for way in (*self.cuts, *self.slow) for node in way}
        self._disturbed |= {
            node for node in self._leaving if node in links or not self.node(node).is_up or self.node(node).is_paused
        }
        return self._disturbed

    def story(self) -> str:
        return f"{super().story().replace(str(self.settings['labels']), repr(self.zones))} {dict(self.quorums.counts)}"

    # -- faults

    def _draw_faults(self) -> list[Callable[[], None]]:
        usual = [fault for fault in super()._draw_faults() if fault != self._remove_member]
        own = [self._join, self._leave, self._die, self._move_replica, self._move_slots, self._remove_shard]
        return usual + [fault for fault in own if self.rng.random() < 0.7] * 2

    def _relieve(self) -> None:
        self.written_off()
        super()._relieve()
        self._operate()

    def _join(self) -> None:
        if len(self.members) < NODES_MAX:
            self._joining.add(self.add_node(Labels(zone=self.rng.choice(self.zones))).id)
            self._operate()

    def _staying(self) -> list[NodeId]:
        """The members that may leave or die: none if the others would be too few."""
        staying = [node for node in self.members if node not in self._joining | self._leaving]
        return staying if len(staying) > FACTOR else []

    def _leave(self) -> None:
        if staying := self._staying():
            self._leaving.add(self.rng.choice(staying))
            self._operate()

    def _die(self) -> None:
        """Not before the last one has been replaced everywhere: a group of three survives one."""
        named = {node for each in self._configurations() for node in (*each.voters, *each.outgoing)}
        for process in self.processes.values():
            for cluster in (process.node.shards.cluster(), process.group(0).core.state.configuration):
                named.update(*placement_of(cluster).replicas.values())
        is_whole = all(len(each.voters) in (0, FACTOR) for each in self._configurations())
        if is_whole and not named & {*self.dead, *self.written_off()} and (staying := self._staying()):
            self.kill(self.node(self.rng.choice(staying)))
            self.events["deaths"] += 1

    def _move_replica(self) -> None:
        """As the planner would, but at any moment."""
        for process in self.up():
            if process.group(0).is_leader:
                process.deliver(partial(self._order_move, process))

    def _order_move(self, leader: Process) -> None:
        current = leader.group(0).core.status().configuration
        placement = placement_of(current)
        shard, nodes = self.rng.choice(sorted(placement.replicas.items()))
        others = [node for node in self._staying() if node not in nodes and node in placement.labels]
        if others:
            replicas = sorted([*self.rng.sample(nodes, len(nodes) - 1), self.rng.choice(others)])
            target = with_placement(current, changed(placement, replicas=placement.replicas | {shard: replicas}))
            with suppress(Retryable, ClientError, ChangeRefused):
                leader.node.membership.change(target)

    def _remove_shard(self) -> None:
        self._command(f"MAKO REMOVESHARD {self.rng.randint(1, self._last_shard())}")

    def _last_shard(self) -> int:
        return max(process.node.shards.slots.set.last for process in self.processes.values())

    def _cluster(self) -> Configuration:
        """The latest committed configuration of the metadata group."""
        return max(self.processes.values(), key=lambda each: each.group(0).applied_index).node.shards.cluster()

    def _configurations(self) -> list[Configuration]:
        """Of all replicas, committed or not."""
        replicas = [each for process in self.processes.values() for each in process.node.shards.groups.values()]
        return [each.core.state.configuration for each in replicas]

    def _operate(self) -> None:
        """The operator repeats what has not happened, and stops the nodes that were removed."""
        members = self._cluster().members()
        self._joining -= members
        for node in sorted(self._leaving - members):
            self._leaving.remove(node)
            self.kill(self.node(node))
            self.events["removals"] += 1
        for node in sorted(self._joining):
            self._command(self.add_command(node))
        for node in sorted(self._leaving):
            self._command(f"MAKO REMOVE {node} NOWAIT")

    # -- peace

    def _make_peace(self) -> None:
        self.written_off()
        super()._make_peace()

    def _await_answers(self) -> None:
        """A node that is stopped later would take the last read with it."""
        self._settle(lambda: not self._joining and not self._leaving)
        self.run_until(self.clock.now + 200 * MS)
        super()._await_answers()

    def _left_of_members(self) -> list[str]:
        cluster = self._cluster()
        if cluster != self._rest[0]:
            self._rest = (cluster, self.clock.now)
        left = [f"nodes {self._joining} join, {self._leaving} leave"] * bool(self._joining or self._leaving)
        left += ["the placement changes"] * (self.clock.now < self._rest[1] + REST_MS * MS)
        placement = placement_of(cluster)
        zones = {node: self.node(node).settings.labels[node].zone or node for node in self.members}
        for number in (0, *notes_of(cluster).shard_set.replicated()):
            wanted, holders = placement.replicas[number], self.holders(number)
            found = {each.group(number).core.state.configuration.voters for each in holders}
            if len(wanted) != FACTOR or not {*wanted} <= {*self.members} or found != {tuple(wanted)}:
                left.append(f"group {number} has the voters {found}, and is to have {wanted} of {self.members}")
            elif number and [each.id for each in holders] != wanted:
                left.append(f"shard {number} is on {[each.id for each in holders]}, and is to be on {wanted}")
            elif len({zones[node] for node in wanted}) < min(FACTOR, len({*zones.values()})):
                left.append(f"group {number} is in too few zones: {wanted} of {zones}")
        return left


class Crowd(Placed, crowd.World):
    """Strict serializability of transactions on common keys."""
