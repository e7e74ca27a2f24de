"""Users and shared parameters: the same on all nodes, through restarts, partitions and edits of files."""

from typing import Any

import pytest

from makoredis.base.ids import NodeId
from makoredis.server.users.user import hash_of
from tests.sim.cluster.world import World, ask, replies

NODES = (1, 2, 3)
NOAUTH = b"-NOAUTH Authentication required.\r\n"


def restart(process: Any) -> None:
    process.crash()
    process.start()


def users(process: Any) -> list[bytes]:
    return process.server.acl.lines()


def answer(world: World, node: int, *requests: str) -> list[Any]:
    """Lets no more time pass than the replies take."""
    client = world.send(node, *requests)
    world.until(lambda: len(replies(client)) == len(requests), 40_000)
    return [str(reply) if isinstance(reply, Exception) else reply for reply in replies(client)]


@pytest.mark.parametrize("witnesses", [(), (NodeId(3),)])
def test_all_nodes_have_a_change_before_its_reply(witnesses: tuple[NodeId, ...]) -> None:
    world = World(witnesses=witnesses)
    for node in NODES:
        began = world.clock.now
        assert answer(world, node, f"ACL SETUSER u{node} on >word ~a* +get (+set ~b)") == ["OK"]
        assert users(world.node(1)) == users(world.node(2)) == users(world.node(3))
        assert len(users(world.node(1))) == node + 1
        change = f"CONFIG SET hash-max-ziplist-entries {node} timeout {node}00"
        executed = answer(world, node, "MULTI", change, "CONFIG GET timeout", "EXEC")[-1]
        assert executed == ["OK", ["timeout", f"{node}00"]]
        assert [each.server.config.data.hash_max_listpack_entries for each in world.up()] == [node] * 3
        assert world.clock.now - began < 300_000
    assert [each.server.config.timeout_seconds for each in world.up()] == [100, 200, 300]
    assert answer(world, 2, "AUTH u3 word", "GET a", "GET c")[1:] == [None, "NOPERM No permissions to access a key"]
    world.ask(1, "FLUSHALL")
    assert answer(world, 3, "ACL DELUSER u1 u2 nobody") == [2]
    assert [len(users(each)) for each in world.up()] == [2, 2, 2]
    for each in world.up():
        stored = (each.folder / "settings").read_bytes()
        assert hash_of(b"word") in stored and b"word" not in stored


def test_concurrent_changes_of_one_user_all_count_once() -> None:
    world = World()
    clients = [world.send(node, f"ACL SETUSER u on >p{node} (+get ~k{node})") for node in NODES]
    world.until(lambda: all(replies(client) == ["OK"] for client in clients))
    for each in world.up():
        user = each.server.acl.users[b"u"]
        assert len(user.passwords) == 3 and len(user.selectors) == 4
        assert users(each) == users(world.node(1))


def test_a_command_that_is_sent_to_every_node_has_its_effect_once() -> None:
    world = World()
    world.ask(1, "ACL SETUSER u on >old")
    assert [world.ask(node, "ACL SETUSER u <old >new (+get)") for node in NODES] == ["OK"] * 3
    assert len(world.node(2).server.acl.users[b"u"].selectors) == 2
    assert [world.ask(node, "ACL DELUSER u") for node in (*NODES, 3)] == [1, 1, 1, 0]


def test_a_user_that_deletes_itself_gets_the_reply() -> None:
    world = World()
    world.ask(1, "ACL SETUSER u on >p +@all")
    other, client = world.send(3, "AUTH u p"), world.send(2, "AUTH u p", "ACL DELUSER u", "PING")
    world.run(500)
    assert replies(client) == ["OK", 1]
    assert client.session.closed_reason is not None and other.session.closed_reason is not None


@pytest.mark.parametrize("witnesses", [(), (NodeId(3),)])
def test_a_restarted_node_knows_the_password_without_its_peers(witnesses: tuple[NodeId, ...]) -> None:
    world = World(witnesses=witnesses)
    assert world.ask(1, "CONFIG SET requirepass secret") == "OK"
    for each in world.up():
        each.crash()
    third = world.node(3)
    third.start()
    assert ask(world, third, "PING / GET k / INFO") == 3 * NOAUTH
    assert answer(world, 3, "AUTH secret", "PING") == ["OK", "PONG"]


@pytest.mark.parametrize("witnesses", [(), (NodeId(3),)])
def test_a_node_that_has_missed_the_password_serves_nothing_without_it(witnesses: tuple[NodeId, ...]) -> None:
    world = World(witnesses=witnesses)
    world.ask(1, "SET k v", "ACL SETUSER u on >revoked +@all ~*")
    third = world.node(3)
    third.crash()
    assert answer(world, 1, "ACL SETUSER u resetpass >new", "CONFIG SET requirepass secret") == ["OK", "OK"]
    world.isolate(third)
    third.start()
    texts = ["GET k", "READONLY / GET k", "MULTI / GET k / EXEC", "MONITOR", "CONFIG GET masterauth"]
    texts += [] if witnesses else ["SUBSCRIBE c"]
    texts += ["SYNC", "MAKO BACKUP BEGIN", "AUTH u revoked / GET k", "AUTH default any / GET k"]
    refused = [world.send(3, *text.split(" / ")) for text in texts]
    admitted = [world.send(3, login, "GET k") for login in ("AUTH secret", "HELLO 2 AUTH u new")]
    assert answer(world, 3, "PING") == ["PONG"]
    world.run(1000)
    world.heal()
    world.run(3000)
    for text, client in zip(texts, refused):
        assert len(replies(client)) == text.count("/") + 1 and "NOAUTH" in str(replies(client)[-1]), text
    assert [replies(client)[-1] for client in admitted] == ["v", "v"]


def test_a_new_node_serves_nothing_without_the_password() -> None:
    world = World()
    admin = world.send(1, "SET k v", "CONFIG SET requirepass secret")
    world.until(lambda: len(replies(admin)) == 2)
    new = world.add_node()
    early = world.send(new.id, "GET k")
    admin.say([b"MAKO", b"ADD", b"%d" % new.id, b"%s:%d" % (new.settings.listen[0].encode(), new.settings.listen[1])])
    world.until(lambda: early.replies)
    assert early.replies == NOAUTH
    assert answer(world, new.id, "AUTH secret", "GET k") == ["OK", "v"]


def test_a_node_without_a_quorum_refuses_a_change() -> None:
    world = World()
    leader = world.leader(0)
    world.ask(leader.id, "CONFIG SET request-timeout-ms 2000")
    world.isolate(leader)
    world.run(3000)
    refused, own = answer(world, leader.id, "CONFIG SET requirepass p timeout 5", "CONFIG SET maxclients 50")
    assert refused.startswith("CLUSTERDOWN") and own == "OK"
    world.heal()
    world.run(3000)
    assert all(each.server.acl.is_open() and not each.server.config.timeout_seconds for each in world.up())


def test_a_change_survives_its_node_and_the_leader() -> None:
    world = World()
    leader, origin = world.leader(0), world.follower(0)
    world.send(origin.id, "ACL SETUSER u on (+get)")
    world.until(lambda: origin.server.settings.local.pending)
    world.until(leader.group(0).is_unchosen)
    restart(origin)
    restart(leader)
    world.until(lambda: not any(each.server.settings.is_waiting() for each in world.up()))
    world.run(100)
    assert [len(each.server.acl.users[b"u"].selectors) for each in world.up()] == [2, 2, 2]


def test_a_node_that_was_cut_off_catches_up() -> None:
    world = World()
    leader, follower = world.leader(0), world.follower(0)
    world.isolate(follower)
    assert world.ask(leader.id, "CONFIG SET maxmemory-policy allkeys-lru") == "OK"
    world.heal()
    world.until(lambda: follower.server.config.table["maxmemory-policy"] == "allkeys-lru")


def test_the_log_and_checkpoints_have_the_settings_too() -> None:
    world = World()
    world.ask(1, "ACL SETUSER u on")
    for node in NODES:
        world.ask(node, "SAVE")
    world.ask(1, "CONFIG SET requirepass secret")
    for each in world.up():
        each.crash()
        (each.folder / "settings").unlink()
    for each in world.processes.values():
        each.start()
    assert answer(world, 2, "GET k") == ["NOAUTH Authentication required."]
    assert answer(world, 2, "AUTH secret", "ACL USERS") == ["OK", ["default", "u"]]


def test_without_leases_a_leader_confirms_nothing_without_its_quorum() -> None:
    world = World(size=5, lease_reads=False)
    old, behind = world.leader(0), world.follower(0)
    others = [each.id for each in world.up() if each not in (old, behind)]
    behind.crash()
    ways = [(one.id, other) for one in (old, behind) for other in others]
    world.cut(*ways, *[way[::-1] for way in ways], is_noticed=False)
    behind.start()
    world.run(2000)
    assert not behind.server.admission.is_confirmed


def test_a_node_that_joins_gets_the_values_of_the_files_too() -> None:
    world = World()
    for each in world.up():
        each.server.settings.local.of_files[b"maxmemory-policy"] = [b"allkeys-lfu"]
    new = world.add_node(has_joined=True)
    assert world.ask(1, f"MAKO ADD {new.id} {new.settings.listen[0]}:{new.settings.listen[1]}") == "OK"
    assert world.ask(new.id, "CONFIG GET maxmemory-policy") == ["maxmemory-policy", "allkeys-lfu"]
