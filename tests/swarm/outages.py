"""Follows which nodes and shards the faults of a simulation touch. An outage excuses waits and errors only there.

The faults are read from the simulated machines, and not from the events that cause them. A node's fault touches that
node, the shards that it leads, and those that it leaves without a majority. If it coordinates a transaction, whose
keys stay locked, it touches all shards. A shard with a healthy majority has the time of docs/guarantees.md to recover.
"""

from collections import defaultdict
from collections.abc import Collection
from math import inf
from typing import Any

from tests.sim.cluster.node import FREE_BYTES
from tests.swarm.excuses import HARMLESS, MILD

HANDOVER_SECONDS = {"stopped": 1.5, "slow disk": 5}
"""Other nodes take over this long after a fault has begun. Any other fault excuses its shards while it lasts."""
COORDINATOR_SECONDS = 3
"""The transactions of a lost coordinator are decided within this time."""
RELEASE_SECONDS = 0.3
RECOVERY_SECONDS = 1.5
"""After a fault, nodes connect again and elect leaders within this time."""
CHANGES = ("transfer", "drain", "set", "balancer", "reshard", "busy-key", "add-shard", "remove-shard", "move-replica")
CHANGES += ("add", "join", "remove", "replace", "promote", "finalize", "disconnect")
"""These events are no outage, but may cost a request a change of leaders or a lost connection."""
_VISIBLE = (*MILD, "stop", "pause-in-turn", "starve", "slow-disk", "hung-disk", "full-disk", "abandoned-pops")
_VISIBLE += ("edit-file", "upgrade", "step-back", "late-step-back")
"""The machines show all that these events do. An event that is in no list excuses everything."""
FRAGILE = ("witness", "old-release", "empty-disk", "repair", "wrong-value", "blackout")
"""With these rows, a running majority may be unable to serve, so every fault touches every shard."""
Way = tuple[int, int]


def _fault_of(node: Any) -> str:
    process = node.process
    if not process.is_up or process.is_paused or process._is_within_turn:
        return "stopped"
    if node.stopping is process.server:
        return "stopping"
    if process.free_bytes < FREE_BYTES or process.node.full_disk.refusal is not None:
        return "full disk"
    if process.node.repairs.damage or not process.node.identity.is_admitted:
        return "no data"
    if node.role == "joining" or node.id in node.driver.leaving:
        return "no member"
    return "slow disk" if process.rows.delay_us else ""


class Outages:
    """Knows until when each node and each shard is excused."""

    def __init__(self, run: Any) -> None:
        self.run, self.driver, self.network = run, run.driver, run.driver.network
        self.nodes, self.shards = defaultdict[int, float](float), defaultdict[int, float](float)
        self.lagging = defaultdict[int, float](float)
        """A node that gets a snapshot is excused for its clients' requests, but has to go on catching up."""
        self.everything, self.changed_at = RECOVERY_SECONDS, -inf
        self._faults: dict[int, tuple[str, float]] = {}
        """Each faulty node has the kind of its fault, and the time at which that began."""
        self._duties: dict[int, tuple[set[int], bool]] = {}
        """Each node has the shards that it has led last, and whether it was coordinating then."""
        self._quorums: dict[int, set[tuple[int, ...]]] = defaultdict(set)
        self._terms = defaultdict[int, int](int)
        self._attempts: dict[int, tuple[int, float]] = defaultdict(lambda: (0, -inf))
        self._cut, self._slow = set[Way](), set[Way]()

    def until(self, node: int | None, shards: Collection[int] | None = None) -> float:
        """Returns the end of the excuse for a request at a node that needs some shards. None stands for all."""
        nodes = {*self.nodes, *self.lagging} - self.network.dead.keys() if node is None else [node]
        ends = [ends[each] for each in nodes for ends in (self.nodes, self.lagging)]
        return max(self.of_shards(shards), *ends, 0)

    def of_shards(self, shards: Collection[int] | None) -> float:
        return max([self.everything, *(self.shards[each] for each in (self.shards if shards is None else shards))])

    def note_link(self, way: Way, *, is_cut: bool) -> None:
        """Notes a fault of a link, which may be over before the next look."""
        (self._cut if is_cut else self._slow).add(way)

    def look(self) -> None:
        now, events = self.driver.now(), self.run.excuses.running()
        is_narrow = self.network.window_bytes < type(self.network).window_bytes
        if is_narrow or self.run.has_wrong_clocks or events.difference(HARMLESS, _VISIBLE, CHANGES):
            self.everything = now + RECOVERY_SECONDS
        if events.intersection(CHANGES):
            self.changed_at = now
        faults, before = self._find_faults(), self._faults
        self._faults = {
            at: before[at] if before.get(at, "-")[0] == kind else (kind, now) for at, kind in faults.items()
        }
        self.nodes.update(dict.fromkeys(faults, now + RECOVERY_SECONDS))
        self._read_duties(now)
        led = {shard for at, (shards, _) in self._duties.items() if at not in faults for shard in shards}
        for at, (kind, began) in self._faults.items():
            shards, coordinates = self._duties.get(at, (set(), False))
            if self.run.plan.has(*FRAGILE) and at not in self.network.dead:
                self._excuse(self._quorums, now + COORDINATOR_SECONDS)
            end = min(now + RECOVERY_SECONDS, began + HANDOVER_SECONDS.get(kind, inf))
            self._excuse(shards | (self._quorums.keys() - led), end)
            if coordinates:
                self._excuse(self._quorums, min(now, end) + COORDINATOR_SECONDS)
        unfit = {at for ends in (self.nodes, self.lagging) for at, end in ends.items() if end > now}
        for shard, quorums in self._quorums.items() if faults else ():
            if any(2 * len({*voters} - unfit) <= len(voters) for voters in quorums):
                self._excuse([shard], now + RECOVERY_SECONDS)

    def _excuse(self, shards: Collection[int], end: float) -> None:
        for shard in shards:
            self.shards[shard] = max(self.shards[shard], end)

    def _find_faults(self) -> dict[int, str]:
        """A node that is cut off from all others counts as stopped. Any other bad link is a fault of both its ends."""
        nodes = self.driver.nodes
        faults = dict.fromkeys(self.network.dead, "stopped") | {each.id: _fault_of(each) for each in nodes}
        cut, slow = self._cut | self.network.cuts, self._slow | {way for way, us in self.network.slow.items() if us}
        self._cut, self._slow = set(), set()
        running = {each.id for each in nodes if faults[each.id] != "stopped"}
        for at in running if cut and len(running) > 2 else ():
            if all({(at, other), (other, at)} <= cut for other in running - {at}):
                faults[at] = "stopped"
        for way in cut | slow:
            if all(faults.get(at, "stopped") != "stopped" for at in way):
                faults |= dict.fromkeys(way, "bad link")
        return {at: kind for at, kind in faults.items() if kind}

    def _coordinates(self, node: Any, now: float) -> bool:
        """A transaction that has just ended counts too, because the release of its locks may still be under way."""
        attempts = node.process.node.shards.coordinator.attempts
        if node.coordinated() or (attempts and attempts != self._attempts[node.id][0]):
            self._attempts[node.id] = attempts, now
        return now - self._attempts[node.id][1] < RELEASE_SECONDS

    def _read_duties(self, now: float) -> None:
        quorums = defaultdict[int, set[tuple[int, ...]]](set)
        duties = {each.id: (set[int](), self._coordinates(each, now)) for each in self.driver.nodes if each.is_up}
        for node in (each for each in self.driver.nodes if each.is_up):
            self.changed_at = now if node.process.node.shards.slots.set.is_changing else self.changed_at
            for shard, keeper in node.process.node.keepers.of.items():
                state = keeper.checkpointer.replica.core.state
                members = state.configuration
                for at in (node.id, state.transfer_to) if state.is_leader else ():
                    duties.get(at, self._duties.get(at, (set(),)))[0].add(shard)
                if members.votes(node.id) and node.id not in self.driver.leaving:
                    quorums[shard].update(filter(None, (members.voters, members.outgoing)))
                if state.term > self._terms[shard] and self.shards[shard] > now:  # the votes may be split
                    self._excuse([shard], now + RECOVERY_SECONDS)
                self._terms[shard] = max(self._terms[shard], state.term)
                table = keeper.checkpointer.state().space.slot_table
                self.changed_at = now if table and table.goals else self.changed_at
                lagging = [at for at, each in state.peers.items() if each.transfer is not None and state.is_leader]
                lagging += [node.id] * keeper.receiver.is_installing
                self.lagging.update(dict.fromkeys(lagging, now + RECOVERY_SECONDS))
        self._duties |= duties
        self._quorums |= quorums
