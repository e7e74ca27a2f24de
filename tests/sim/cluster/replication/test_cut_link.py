"""Only the link between two nodes is cut: the leaders move to a node that reaches both, and stay there."""

from itertools import permutations

import pytest

from makoredis.cluster.membership import connectivity
from makoredis.cluster.membership.connectivity import AVOID_SECONDS, Connectivity
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import replies

NODES = (1, 2, 3)


def ignore(*arguments: object) -> None:
    """In place of a rule."""


class CutWorld(SpreadWorld):
    def leaders(self) -> list[tuple[int, int]]:
        """Leader and term of the metadata group and of each shard."""
        found = {}
        for process in self.processes.values():
            for shard, group in process.node.shards.groups.items():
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


CUTS = [(*nodes, "one way") for nodes in permutations(NODES)]
CUTS += [(*nodes, kind) for nodes in permutations(NODES) if nodes[0] < nodes[1] for kind in ("silent", "noticed")]


@pytest.mark.sample(4)
@pytest.mark.parametrize(("one", "other", "third", "kind"), CUTS)
def test_every_node_serves_every_key(world: CutWorld, one: int, other: int, third: int, kind: str) -> None:
    world.cut((one, other), *([] if kind == "one way" else [(other, one)]), is_noticed=kind == "noticed")
    assert unserved_after_five_seconds(world) == []
    assert world.leading_nodes() == [third] * 4
    assert [world.ask(node, "MGET a b c") for node in NODES] == [["3"] * 3] * 3, "each write took effect once"


@pytest.mark.sample(1)
@pytest.mark.parametrize("quiesce_seconds", [0, 1])
def test_leaders_rest_while_the_link_is_cut_and_return_afterwards(quiesce_seconds: int) -> None:
    world = CutWorld(quiesce_seconds=quiesce_seconds)
    world.cut((1, 2), (2, 1), is_noticed=False)
    world.run(5000)
    moved = world.leaders()
    world.run(15_000)
    assert world.leaders() == moved
    world.heal()
    world.run(int(1000 * AVOID_SECONDS) + 5000)
    assert world.leading_nodes()[1:] == [1, 2, 3]


def leaders_move_with_a_flapping_link(world: CutWorld) -> bool:
    seen = []
    for _ in range(3):
        world.cut((1, 2), (2, 1), is_noticed=False)
        world.run(5000)
        seen.append(world.leaders())
        world.heal()
        world.run(5000)
        seen.append(world.leaders())
    return any(each != seen[0] for each in seen)


def test_a_link_that_flaps_moves_leaders_once(world: CutWorld) -> None:
    assert not leaders_move_with_a_flapping_link(world)


def test_leaders_follow_when_another_link_is_cut_instead(world: CutWorld) -> None:
    world.cut((1, 2), (2, 1), is_noticed=False)
    world.run(5000)
    world.heal()
    world.cut((1, 3), (3, 1), is_noticed=False)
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
    world.node(3).fill_disk()
    world.cut((1, 2), (2, 1), is_noticed=False)
    core = world.node(1).node.shards.replicas[1].core
    for _ in range(80):
        world.run(100)
        assert core.status().transferring_to is None


def test_it_is_noticed_if_leaders_stay(world: CutWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Connectivity, "_hand_over", ignore)
    world.cut((1, 2), (2, 1), is_noticed=False)
    assert {(1, "INCR c"), (2, "INCR b")} <= set(unserved_after_five_seconds(world))


def test_it_is_noticed_if_leaders_return_at_once(world: CutWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connectivity, "AVOID_SECONDS", 0.0)
    assert leaders_move_with_a_flapping_link(world)
