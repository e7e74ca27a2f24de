"""Passwords and users in a node's files, and what a restarted node answers before it has a majority."""

import pytest

from makoredis.server.config.config import Config
from tests.sim.cluster import node as simulated
from tests.sim.cluster.metadata.test_settings import answer, restart
from tests.sim.cluster.system import System
from tests.sim.cluster.world import World

NOAUTH = "NOAUTH Authentication required."


@pytest.fixture
def files(monkeypatch):
    """By node, the `user` lines of its configuration."""
    lines = {}

    def config():
        made = Config()
        made.users = [line.encode().split() for line in lines.get(System.current.id, ())]
        made.stated = [*System.current.parameters]
        return made

    monkeypatch.setattr(simulated, "Config", config)
    return lines


def with_password(world, node):
    world.node(node).parameters["requirepass"] = "pw"
    restart(world.node(node))
    world.run(3000)


@pytest.mark.parametrize("is_down", [False, True])
def test_a_files_password_holds_at_a_start_when_the_cluster_has_none(files, is_down):
    world = World()
    with_password(world, 3)
    assert answer(world, 1, "CONFIG SET requirepass other") == ["OK"]
    if is_down:
        world.node(3).crash()
    assert answer(world, 1, "AUTH other", ["CONFIG", "SET", "requirepass", ""], "SET k v") == ["OK"] * 3
    world.run(1000)
    assert answer(world, 2, "GET k") == ["v"]
    if not is_down:
        world.node(3).crash()
    world.node(3).start()
    assert answer(world, 3, "GET k") == [NOAUTH]
    assert answer(world, 3, "AUTH pw", "GET k") == ["OK", "v"]
    world.until(lambda: not any(each.server.acl.is_open() for each in world.up()))


def test_a_files_password_does_not_replace_one_that_was_set_while_the_node_was_down(files):
    world = World()
    with_password(world, 3)
    assert answer(world, 1, ["CONFIG", "SET", "requirepass", ""]) == ["OK"]
    world.node(3).crash()
    assert answer(world, 1, "CONFIG SET requirepass new") == ["OK"]
    world.node(3).start()
    world.run(3000)
    assert [each.server.config.requirepass for each in world.up()] == [b"new"] * 3


def test_the_default_user_of_a_file_holds_too(files):
    files[3] = ["default on >pw ~* +@all"]
    world = World()
    assert answer(world, 3, "AUTH pw", "ACL SETUSER default nopass") == ["OK", "OK"]
    restart(world.node(3))
    assert answer(world, 3, "GET k", "AUTH pw") == [NOAUTH, "OK"]


def test_deleted_users_take_no_space(files):
    world = World()

    def churn(numbers):
        for number in numbers:
            assert answer(world, 1 + number % 3, f"ACL SETUSER u{number} on >p", f"ACL DELUSER u{number}") == ["OK", 1]
        return [(each.folder / "settings").stat().st_size for each in world.up()]

    before, after = churn(range(3)), churn(range(3, 30))
    assert max(after) <= max(before) + 8
    assert [list(each.server.acl.users) for each in world.up()] == [[b"default"]] * 3


def test_a_user_that_is_deleted_while_its_files_node_is_down_stays_deleted(files):
    files[3] = ["ann on >a +@all"]
    world = World()
    assert answer(world, 3, "PING", "GET k") == ["PONG", None]
    world.run(500)
    world.node(3).crash()
    assert answer(world, 1, "ACL SETUSER ann on", "ACL DELUSER ann", "ACL SETUSER bob") == ["OK", 1, "OK"]
    world.node(3).start()
    assert answer(world, 3, "ACL USERS") == [["bob", "default"]]
    files[3] = []
    restart(world.node(3))
    world.until(lambda: b"user ann" not in world.node(1).server.settings.local.committed.entries)


def test_a_deletion_that_the_cluster_forgot_before_it_knew_the_file_is_restored(files, monkeypatch):
    """As after an upgrade, when one node starts later than the others."""
    files[3] = ["ann on >a +@all"]
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("makoredis.server.settings.local.LocalSettings.list_file_users", lambda self: None)
        earlier_release.setattr("makoredis.server.settings.replication.pruned", lambda settings, nodes: settings)
        world = World()
        assert answer(world, 3, "ACL DELUSER ann") == [1]
        world.node(3).crash()
    assert answer(world, 1, "ACL SETUSER bob") == ["OK"]
    for _ in range(2):
        world.node(3).start()
        assert answer(world, 3, "ACL USERS") == [["bob", "default"]]
        world.run(1000)
        world.node(3).crash()


def test_a_change_that_meets_a_deletion_does_not_bring_old_passwords_back():
    world = World()
    leader, other = world.leader(0), world.follower(0)
    assert answer(world, leader.id, "ACL SETUSER u on >old") == ["OK"]
    world.send(other.id, "ACL SETUSER u +get")
    world.until(lambda: other.server.settings.local.pending)
    world.cut((other.id, leader.id), (leader.id, other.id))
    world.send(leader.id, "ACL DELUSER u")
    world.run(200)
    world.heal()
    world.run(3000)
    assert not any(each.server.acl.users[b"u"].passwords for each in world.up())


def test_a_restarted_node_without_a_majority_answers_diagnostics_but_shows_no_secret():
    world = World()
    for each in world.up():
        each.crash()
    world.node(3).parameters["masterauth"] = "secret"
    world.node(3).start()
    began = world.clock.now
    commands = ("CONFIG GET maxmemory", "CONFIG GET master*", "SLOWLOG GET", "SLOWLOG LEN", "LATENCY LATEST")
    maxmemory, secrets, *others, clients = answer(world, 3, *commands, "CLIENT LIST")
    assert (maxmemory, others) == (["maxmemory", "0"], [[], 0, []])
    assert "secret" not in secrets and clients.startswith("id=")
    assert world.clock.now - began < 100_000


def restart_with(world, **parameters):
    world.node(3).parameters = parameters
    restart(world.node(3))
    world.run(3000)


@pytest.mark.parametrize(
    ("name", "value"),
    [("maxmemory", "1000000000"), ("maxmemory-policy", "allkeys-lru"), ("hash-max-listpack-entries", "7")],
)
def test_a_deleted_line_is_an_edit_and_so_is_its_return(files, name, value):
    def values():
        return {each.server.config.table[name] for each in world.up()}

    world = World()
    [default] = values()
    assert answer(world, 1, f"CONFIG SET {name} {value}") == ["OK"]
    restart_with(world)
    assert values() == {value}
    for _ in range(2):
        restart_with(world, **{name: value})
        assert values() == {value}
        restart_with(world)
        assert values() == {default}
    assert answer(world, 1, f"CONFIG SET {name} {value}") == ["OK"]
    restart_with(world)
    assert values() == {value}


@pytest.mark.parametrize("starts_before", [0, 1, 2])
def test_a_password_that_returns_unchanged_is_no_edit(files, starts_before):
    world, name = World(), "requirepass"
    restart_with(world, **{name: "1000000000"})
    for starts in range(3):
        if starts == starts_before:
            assert answer(world, 1, f"CONFIG SET {name} 2000000000") == ["OK"]
        restart_with(world)
    restart_with(world, **{name: "1000000000"})
    assert {each.server.config.table[name] for each in world.up()} == {"2000000000"}
    restart_with(world)
    restart_with(world, **{name: "1500000000"})
    assert {each.server.config.table[name] for each in world.up()} == {"1500000000"}


def test_returning_users_bring_no_old_default_password_back(files):
    lines = files[3] = ["default on >old ~* +@all", "ann on >a"]
    world = World()
    assert answer(world, 3, "AUTH old", "ACL SETUSER default resetpass >new", "ACL SETUSER ann +get") == ["OK"] * 3
    for files[3] in [], lines:
        restart_with(world)
    assert answer(world, 3, "AUTH new", "ACL USERS") == ["OK", ["ann", "default"]]
