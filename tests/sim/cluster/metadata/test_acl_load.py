"""ACL LOAD takes effect on the connections of all nodes."""

from pathlib import Path

from tests.sim.cluster.metadata.test_settings import NODES, answer
from tests.sim.cluster.world import World, replies


def load(world: World, path: Path, *lines: str) -> None:
    path.write_text("\n".join(lines))
    world.node(1).server.config.table.set_at_start("aclfile", str(path))
    assert answer(world, 1, "ACL LOAD") == ["OK"]


def test_a_changed_user_loses_its_connections(tmp_path: Path) -> None:
    world = World()
    load(world, tmp_path / "users", "user u on >old", "user same on >old")
    clients = [*(world.send(node, "AUTH u old") for node in NODES), world.send(2, "AUTH same old")]
    world.until(lambda: all(map(replies, clients)))
    load(world, tmp_path / "users", "user u on >new", "user same on >old")
    assert [bool(client.session.closed_reason) for client in clients] == [True, True, True, False]
    assert [answer(world, node, "AUTH u new") for node in NODES] == [["OK"]] * 3


def test_the_default_user_loses_its_channels(tmp_path: Path) -> None:
    world = World()
    clients = [world.send(node, "SUBSCRIBE secret") for node in NODES]
    world.until(lambda: all(map(replies, clients)))
    load(world, tmp_path / "users", "user default on nopass +@all ~* &public")
    assert all(client.session.closed_reason for client in clients)
