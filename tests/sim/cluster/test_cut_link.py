"""Only the link between two nodes is cut: the leaders move to a node that reaches both, and stay there."""

from itertools import permutations
from typing import Any

import pytest

from makoredis.base.ids import NodeId
from makoredis.cluster.membership import connectivity
from makoredis.cluster.membership.connectivity import AVOID_SECONDS, Connectivity
from makoredis.cluster.membership.driver import Membership, ShardMembership
from makoredis.cluster.node import LOOK_SECONDS
from makoredis.cluster.settings import NodeSettings
from tests.sim.cluster.shards_node import ShardsNode, ShardsProcess
from tests.sim.cluster.spread import SpreadWorld, replies

NODES = (1, 2, 3)


def ignore(*arguments: object) -> None:
    """The simulated nodes dial everybody, and keep their members."""


class LinkedNode(ShardsNode):
    """Reports its links, and prefers leaders that are spread."""

    def __init__(self, process: ShardsProcess, settings: NodeSettings) -> None:
        super().__init__(process, settings)
        self.connectivity = Connectivity(settings, self.outbox.send, self.is_connected, ignore)
        self.membership = Membership(settings.id, self.host, {}, ignore, ignore, dict)
        for shard, replica in self.shards.replicas.items():
            self.membership.shards[shard] = ShardMembership(settings.id, shard, replica, is_spread=True)
        self._look_due = 0.0

    def look_around(self) -> None:
        if self.now() >= self._look_due:
            self._look_due = self.now() + LOOK_SECONDS
            self.membership.tick()
            self.connectivity.tick(self.membership, self.now(), can_lead=self.full_disk.refusal is None)


class LinkedProcess(ShardsProcess):
    node_class = LinkedNode

    def start(self) -> None:
        self.quiesce_ticks = self.world.quiesce_ticks
        super().start()

    def _on_tick(self) -> None:
        super()._on_tick()
        self.node.look_around()


class CutWorld(SpreadWorld):
    process_class = LinkedProcess

    def __init__(self, quiesce_ticks: int = 0) -> None:
        self.quiesce_ticks = quiesce_ticks
        self.cuts: set[tuple[int, int]] = set()
        """Sender and receiver."""
        super().__init__()

    def is_reachable(self, sender: NodeId, to: NodeId) -> bool:
        return (sender, to) not in self.cuts and self.node(to).is_up

    def cut(self, *ways: tuple[int, int], is_noticed: bool = False) -> None:
        """Unless it is noticed, the connections stay up and deliver nothing."""
        self.cuts.update(ways)
        for sender, to in ways:
            if is_noticed:
                self.node(sender).transport.hang_up(to)
        for process in self.processes.values():
            if "_receive" not in vars(process.transport):
                process.transport._receive = self._unless_cut(process.id, process.transport._receive)

    def _unless_cut(self, sender: NodeId, receive: Any) -> Any:
        return lambda target, frame: None if (sender, target.id) in self.cuts else receive(target, frame)

    def heal(self) -> None:
        """The connections that have lost something are made again."""
        for sender, to in sorted(self.cuts):
            self.node(sender).transport.hang_up(to)
        self.cuts.clear()

    def leaders(self) -> list[tuple[int, int]]:
        """Leader and term of the metadata group and of each shard."""
        found = {}
        for process in self.processes.values():
            for shard, group in process.node.groups().items():
                if process.is_up and group.is_leader:
                    found[shard] = (process.id, group.core.status().term)
        return [found[shard] for shard in sorted(found)]

    def leading_nodes(self) -> list[int]:
        return [node for node, _ in self.leaders()]


@pytest.fixture
def world() -> CutWorld:
    return CutWorld()


def unserved_after_five_seconds(world: CutWorld) -> list[tuple[int, str]]:
    """Sends a write for each shard, one over all of them, and one for the metadata group through each node."""
    requests = ["INCR a", "INCR b", "INCR c", "MSET {a}x 1 {b}x 1 {c}x 1", "FUNCTION FLUSH"]
    clients = {(node, request): world.send(node, request) for node in NODES for request in requests}
    world.run(5000)
    return [name for name, client in clients.items() if replies(client) not in ([1], [2], [3], ["OK"])]


@pytest.mark.parametrize(("one", "other", "third"), list(permutations(NODES)))
@pytest.mark.parametrize("kind", ["silent", "noticed", "one way"])
def test_every_node_serves_every_key(world: CutWorld, one: int, other: int, third: int, kind: str) -> None:
    world.cut((one, other), *([] if kind == "one way" else [(other, one)]), is_noticed=kind == "noticed")
    assert unserved_after_five_seconds(world) == []
    assert world.leading_nodes() == [third] * 4
    assert [world.ask(node, "MGET a b c") for node in NODES] == [["3"] * 3] * 3, "each write took effect once"


@pytest.mark.parametrize("quiesce_ticks", [0, 20])
def test_leaders_rest_while_the_link_is_cut_and_return_afterwards(quiesce_ticks: int) -> None:
    world = CutWorld(quiesce_ticks)
    world.cut((1, 2), (2, 1))
    world.run(5000)
    moved = world.leaders()
    world.run(30_000)
    assert world.leaders() == moved
    world.heal()
    world.run(int(1000 * AVOID_SECONDS) + 3000)
    assert world.leading_nodes()[1:] == [1, 2, 3]


def leaders_move_with_a_flapping_link(world: CutWorld) -> bool:
    seen = []
    for _ in range(3):
        world.cut((1, 2), (2, 1))
        world.run(5000)
        seen.append(world.leaders())
        world.heal()
        world.run(5000)
        seen.append(world.leaders())
    return any(each != seen[0] for each in seen)


def test_a_link_that_flaps_moves_leaders_once(world: CutWorld) -> None:
    assert not leaders_move_with_a_flapping_link(world)


def test_leaders_follow_when_another_link_is_cut_instead(world: CutWorld) -> None:
    world.cut((1, 2), (2, 1))
    world.run(5000)
    world.heal()
    world.cut((1, 3), (3, 1))
    assert unserved_after_five_seconds(world) == []
    assert world.leading_nodes() == [2] * 4


@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_a_node_that_goes_and_returns_moves_no_other_leader(world: CutWorld, fault: str) -> None:
    before = world.leaders()[1:3]
    getattr(world.node(3), fault)()
    world.run(6000)
    world.node(3).start() if fault == "crash" else world.node(3).resume()
    world.run(4000)
    assert world.leaders()[1:3] == before
    assert world.leading_nodes()[3] == 3, "it is not avoided"


def test_a_node_with_a_full_disk_is_not_asked_to_lead(world: CutWorld) -> None:
    """A transfer that fails stops the shard for an election timeout."""
    world.node(3).node.full_disk.refusal = "full"
    world.cut((1, 2), (2, 1))
    core = world.node(1).node.shards.replicas[1].core
    for _ in range(80):
        world.run(100)
        assert core.status().transferring_to is None


def test_it_is_noticed_if_leaders_stay(world: CutWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Connectivity, "_hand_over", ignore)
    world.cut((1, 2), (2, 1))
    assert {(1, "INCR c"), (2, "INCR b")} <= set(unserved_after_five_seconds(world))


def test_it_is_noticed_if_leaders_return_at_once(world: CutWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connectivity, "AVOID_SECONDS", 0.0)
    assert leaders_move_with_a_flapping_link(world)
