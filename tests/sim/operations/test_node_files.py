"""Passwords and users in a node's files, and what a restarted node answers before it has a majority."""

from dataclasses import replace

import pytest

from makoredis.server.config.config import Config
from makoredis.server.users.node_login import node_password
from tests.sim.cluster import node as simulated
from tests.sim.cluster.metadata.test_settings import answer, restart
from tests.sim.cluster.recovering import recover
from tests.sim.cluster.system import System
from tests.sim.cluster.upgrades import NEW, OLD
from tests.sim.cluster.world import Network, World, replies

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
    assert answer(world, 1, "AUTH pw", "CONFIG SET requirepass other") == ["OK", "OK"]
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
    assert answer(world, 1, "AUTH pw", ["CONFIG", "SET", "requirepass", ""]) == ["OK", "OK"]
    world.node(3).crash()
    assert answer(world, 1, "CONFIG SET requirepass new") == ["OK"]
    world.node(3).start()
    world.run(3000)
    assert [each.server.config.requirepass for each in world.up()] == [b"new"] * 3


def test_the_default_user_of_a_file_holds_too(files):
    files[1] = files[2] = files[3] = ["default on >pw ~* +@all"]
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
    files[1] = files[2] = files[3] = ["ann on >a +@all"]
    world = World()
    assert answer(world, 3, "PING", "GET k") == ["PONG", None]
    world.run(500)
    world.node(3).crash()
    assert answer(world, 1, "ACL SETUSER ann on", "ACL DELUSER ann", "ACL SETUSER bob") == ["OK", 1, "OK"]
    world.node(3).start()
    assert answer(world, 3, "ACL USERS") == [["bob", "default"]]
    assert b"user ann" not in world.node(1).server.settings.local.committed.entries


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
            assert answer(world, 1, "AUTH 1000000000", f"CONFIG SET {name} 2000000000") == ["OK", "OK"]
        restart_with(world)
    restart_with(world, **{name: "1000000000"})
    assert {each.server.config.table[name] for each in world.up()} == {"2000000000"}
    restart_with(world)
    restart_with(world, **{name: "1500000000"})
    assert {each.server.config.table[name] for each in world.up()} == {"1500000000"}


def test_returning_users_bring_no_old_default_password_back(files):
    lines = files[1] = files[2] = files[3] = ["default on >old ~* +@all", "ann on >a"]
    world = World()
    assert answer(world, 3, "AUTH old", "ACL SETUSER default resetpass >new", "ACL SETUSER ann +get") == ["OK"] * 3
    for files[3] in [], lines:
        restart_with(world)
    assert answer(world, 3, "AUTH new", "ACL USERS") == ["OK", ["ann", "default"]]


def unstarted(**settings):
    world = World.__new__(World)
    Network.__init__(world, 1, 3, shards=1, **settings)
    return world


@pytest.mark.parametrize("is_user", [False, True])
def test_first_members_with_different_files_found_nothing_until_they_agree(files, is_user):
    world = unstarted()
    files[3], world.node(3).parameters = (["ann on >a"], {}) if is_user else ([], {"maxmemory": "1000000000"})
    world.node(2).parameters = {"maxmemory-policy": "noeviction"}  # a default makes no difference
    for process in world.processes.values():
        process.start()
    world.run(4000)
    for process in world.up():
        assert not process.node.identity.is_admitted
        assert f"differ in {'user ann' if is_user else 'maxmemory'};" in process.node.identity.problem()
    for node in (1, 2):
        files[node], world.node(node).parameters = files[3], world.node(3).parameters
        restart(world.node(node))
    shown = answer(world, 1, "ACL USERS", "CONFIG GET maxmemory")
    assert shown == [["ann"] * is_user + ["default"], ["maxmemory", "0" if is_user else "1000000000"]]


def test_finalize_names_what_differs_and_then_logs_the_files(files):
    world = unstarted(level_max=OLD)
    files[1] = files[2] = ["ann on >a"]
    files[3], world.node(2).parameters = ["ann on >a", "bob on >b"], {"maxmemory": "1000000000"}
    for level in (OLD, NEW):
        for process in world.processes.values():
            process.settings = replace(process.settings, level_max=level)
            restart(process) if process.is_up else process.start()
        world.run(5000)
        assert [len(each.server.acl.users) for each in world.up()] == [2, 2, 3]
    [refusal] = answer(world, 1, "MAKO FINALIZE")
    assert "`CONFIG SET maxmemory VALUE`; At node 3, run `ACL SETUSER bob` or `ACL DELUSER bob`" in refusal
    assert answer(world, 3, "ACL DELUSER bob", "CONFIG SET maxmemory 5gb", "MAKO FINALIZE") == [1, "OK", "OK"]
    world.until(lambda: all(each.server.settings.local.committed.is_whole for each in world.up()))
    restart(world.node(3))
    assert answer(world, 3, "ACL USERS") == [["ann", "default"]]
    assert {*world.node(1).server.settings.local.committed.entries} == {b"user ann", b"maxmemory"}


@pytest.mark.parametrize(
    ("lines", "parameters"),
    [([], {"requirepass": "pw"}), (["default on nopass +@read ~*"], {}), ([], {"sentinel-pass": "pw"})],
)
def test_a_new_node_takes_the_clusters_values_but_drops_no_guard_of_its_files(files, lines, parameters):
    world = World()
    new = world.new_node()
    files[new.id], new.parameters = [*lines, "ann on >a"], {"maxmemory": "1000000000", **parameters}
    new.start()
    wanted = new.server.acl.default.rules(), new.server.config.table["sentinel-pass"]
    assert answer(world, 1, world.add_command(new.id)) == ["OK"]
    world.until(lambda: new.server.admission.is_confirmed)
    world.run(1000)
    for server in (each.server for each in world.up()):
        assert (server.acl.default.rules(), server.config.table["sentinel-pass"]) == wanted
        assert [*server.acl.users] == [b"default"] and server.config.maxmemory_bytes == 0


def test_an_empty_node_gives_nothing_to_the_password_of_its_files(files):
    world = World()
    new = world.new_node()
    new.parameters = {"requirepass": "revoked", "masterauth": "secret"}
    for each in world.up():
        each.crash()
    new.start()
    client = world.send(new.id, "AUTH revoked", "CONFIG GET master*", "CONFIG SET masterauth mine")
    world.run(1000)
    assert len(replies(client)) == 2 and b"secret" not in client.replies


def test_a_restarted_member_gives_no_secret_or_setting_to_a_password_that_it_last_knew():
    world = World()
    assert answer(world, 1, "CONFIG SET requirepass revoked") == ["OK"]
    world.run(500)
    third = world.node(3)
    third.crash()
    assert answer(world, 1, "AUTH revoked", "CONFIG SET requirepass new") == ["OK", "OK"]
    world.isolate(third)
    third.parameters["masterauth"] = "secret"
    third.start()
    held = ("CONFIG GET masterauth", "CONFIG SET masterauth mine", "CONFIG REWRITE", "ACL LIST", "ACL GETUSER default")
    clients = [world.send(3, "AUTH revoked", command) for command in held]
    _, shown, *others = answer(world, 3, "AUTH revoked", "CONFIG GET master*", "CONFIG SET loglevel warning", "ACL LOG")
    assert "secret" not in shown and others == ["OK", []]
    world.run(500)
    assert [replies(client) for client in clients] == [["OK"]] * len(held)


def test_a_user_named_masterauth_and_the_login_by_the_secret_both_work():
    world = World()
    assert answer(world, 1, "CONFIG SET masterauth secret", "ACL SETUSER masterauth on >own +get ~*") == ["OK", "OK"]
    for rule in ("on", "nopass", "off"):
        assert answer(world, 1, f"ACL SETUSER masterauth {rule}") == ["OK"]
        login, roster = answer(world, 1, f"AUTH masterauth {node_password('secret')}", "MAKO JOIN ROSTER")
        assert login == "OK" and not roster.startswith("NOPERM")
    for password in ("own", "secret"):
        assert answer(world, 1, f"ACL SETUSER masterauth on >{password}") == ["OK"]
        assert answer(world, 1, f"AUTH masterauth {password}", "GET k") == ["OK", None]


def test_a_restarted_node_without_a_password_is_recovered_only_with_the_secret():
    world = World()
    for each in world.up():
        each.crash()
    world.node(3).parameters["masterauth"] = "secret"
    world.node(3).start()
    for login in ("PING", "AUTH default any"):
        assert answer(world, 3, login, 'MAKO RECOVER FENCE {"1":1}')[1].startswith("NOPERM")
    for password in ("secret", node_password("secret")):
        _, state, data = answer(world, 3, f"AUTH masterauth {password}", "MAKO RECOVER STATE", "INFO")
        assert state.startswith("[3,") and data.startswith("NOPERM")
    assert not world.node(3).node.identity.lost()


def test_a_running_node_that_has_heard_of_a_change_that_it_lacks_is_recovered_only_with_the_secret():
    world = World()
    third = world.node(3)
    assert world.ask(3, "CONFIG SET masterauth secret") == "OK"
    world.isolate(third)
    world.run(5000)
    assert answer(world, 3, "MAKO RECOVER STATE")[0].startswith("[3,")
    authority = third.node.shards.authority
    authority.raise_floor(authority.known + 1)  # as a shard's log does, which may outrun the metadata group's
    assert answer(world, 3, "MAKO RECOVER STATE")[0].startswith("NOPERM")
    assert answer(world, 3, "AUTH masterauth secret", "MAKO RECOVER STATE")[1].startswith("[3,")


@pytest.mark.parametrize("command", ["CONFIG GET masterauth", "CONFIG GET *", "CONFIG GET port MASTER*", "SLOWLOG GET"])
def test_a_running_node_that_has_heard_of_a_change_that_it_lacks_shows_no_secret_or_value(command):
    world = World()
    third = world.node(3)
    assert world.ask(3, "CONFIG SET masterauth secret slowlog-log-slower-than 0") == "OK"
    assert world.ask(3, "SET key secret") == "OK"
    assert "secret" in str(answer(world, 3, command))
    world.isolate(third)
    authority = third.node.shards.authority
    authority.raise_floor(authority.known + 1)
    assert "secret" not in str(answer(world, 3, command))
    assert answer(world, 3, "CONFIG GET databases") == [["databases", "16"]]


def test_a_majority_goes_on_when_a_cut_off_node_was_recovered():
    world = World()
    third = world.node(3)
    world.isolate(third)
    world.run(5000)
    assert world.ask(1, "SET order paid") == "OK"
    others = {node: world.processes.pop(node) for node in (1, 2)}
    recover(world, [1, 2])
    world.processes |= others
    world.heal()
    world.run(10_000)
    assert world.ask(2, "GET order") == "paid"
    assert any("beside this majority" in line for line in world.node(1).lines)
