"""Rights hold for keys that a command does not name, and a deleted user loses its connections on every node."""

import pytest

from tests.sim.cluster.metadata.test_settings import answer
from tests.sim.cluster.world import ShardsWorld, World, replies


def with_tenant(world: World, rules: str) -> World:
    indexes = [f"FT.CREATE {name} PREFIX 1 {name}: SCHEMA text TEXT" for name in ("mine", "other")]
    documents = [f"HSET other:{number} text secret" for number in range(5)]
    answer(world, 1, *indexes, *documents, f"ACL SETUSER u on >p +@all {rules}")
    return world


def as_tenant(world: World, node: int, *lines: str) -> str:
    return str(answer(world, node, "AUTH u p", *lines)[-1])


@pytest.mark.parametrize("make", [World, ShardsWorld])
def test_a_cursor_is_reached_only_through_its_own_index(make: type[World]) -> None:
    world = with_tenant(make(), "~mine:*")
    query = "FT.AGGREGATE other * LOAD 1 text WITHCURSOR COUNT 1"
    cursors = {node: answer(world, node, query)[0][1] for node in (1, 2, 3)}
    for node, cursor in cursors.items():
        assert "not found" in as_tenant(world, node, f"FT.CURSOR READ mine {cursor}")
        assert "does not exist" in as_tenant(world, node, f"FT.CURSOR DEL mine {cursor}")
        assert "secret" in str(answer(world, node, f"FT.CURSOR READ other {cursor}"))
    answer(world, 1, "FT.DROPINDEX other")
    assert as_tenant(world, 1, "FT.CREATE other PREFIX 1 mine: SCHEMA text TEXT") == "OK"
    for node, cursor in cursors.items():
        assert "not found" in as_tenant(world, node, f"FT.CURSOR READ other {cursor}")


@pytest.mark.parametrize(
    ("rules", "line"),
    [
        ("%R~other:*", "FT.DROPINDEX other DD"),
        ("%R~other:*", "FT.DROP other"),
        ("", "FT.ALIASDEL alias"),
        ("", "FT._ALIASDELIFX alias"),
        ("", "FT.ALIASUPDATE alias mine"),
        ("", "TS.QUERYLABELS VALUES owner"),
        ("%W~other:*", "TS.CREATERULE other:series mine:series AGGREGATION last 1"),
    ],
)
def test_a_command_needs_the_right_to_what_it_reaches(rules: str, line: str) -> None:
    world = with_tenant(World(size=1), f"~mine:* {rules}")
    answer(world, 1, "FT.ALIASADD alias other", "TS.CREATE other:series LABELS owner secret", "TS.CREATE mine:series")
    assert "NOPERM" in as_tenant(world, 1, line)
    assert "NOPERM" in as_tenant(world, 1, "MULTI", line, "EXEC")
    assert answer(world, 1, "DBSIZE", "ACL SETUSER u ~*") == [7, "OK"]
    assert "NOPERM" not in as_tenant(world, 1, line)


@pytest.mark.parametrize("is_cut_off", [False, True])
@pytest.mark.parametrize("password", ["old", "new"])
def test_a_user_that_is_created_again_has_no_connections(is_cut_off: bool, password: str) -> None:
    """No node sees the user absent: it is replaced in one block, or while that node hears nothing."""
    world = World()
    leader = world.leader(0).id
    answer(world, leader, "ACL SETUSER u on >old +@all ~*")
    clients = [world.send(node, "AUTH u old") for node in (1, 2, 3)]
    world.until(lambda: all(map(replies, clients)))
    answer(world, leader, "ACL SETUSER u reset on >other +@all ~*")
    assert not any(client.session.closed_reason for client in clients), "as in Redis, a change closes nothing"
    change = ["ACL DELUSER u", f"ACL SETUSER u on >{password} +@all ~*"]
    if is_cut_off:
        world.isolate(world.follower(0))
        answer(world, leader, *change)
        world.heal()
        world.run(3000)
    else:
        answer(world, leader, "MULTI", *change, "EXEC")
    assert all(client.session.closed_reason for client in clients)
    assert [answer(world, node, f"AUTH u {password}") for node in (1, 2, 3)] == [["OK"]] * 3
    answer(world, leader, "ACL DELUSER u")
    assert not world.node(leader).server.settings.local.committed.saved
