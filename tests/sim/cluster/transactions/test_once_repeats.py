"""A guard guards or its block is refused; a repeat gets the first outcome in any state of the server."""

from hashlib import sha1

import pytest

from tests.sim.cluster.transactions.test_once import ABORTED, TRANSFER, Place, place  # noqa: F401
from tests.sim.cluster.world import World, replies

# ruff: noqa: F811 - the fixture

CREDIT = "return redis.call('INCRBY', KEYS[1], 30)"
CREDIT_SHA = sha1(CREDIT.encode()).hexdigest()


def test_a_block_of_guards_alone_is_refused(place) -> None:
    for block in (["MAKO ONCE pay 9"], ["MAKO ATOMIC"], ["MAKO.ONCE pay 9", "MAKO.ATOMIC a"]):
        assert place.block(*block).startswith(ABORTED + "it has only guards")
    assert place.ask("EXISTS pay") == 0


def test_the_keyed_forms_are_the_same_guards(place) -> None:
    payment = TRANSFER[2:]
    assert place.block("MAKO.ONCE pay 600", "MAKO.ATOMIC a", *payment) == [1, "OK", -30, 30]
    assert place.block("MAKO ONCE pay 600", "MAKO ATOMIC b", *payment) == [0, "OK", -30, 30]
    assert place.block(*TRANSFER) == [0, "OK", -30, 30]
    for guard in ("MAKO.ATOMIC c", "MAKO ATOMIC c"):
        assert place.block(guard, "INCR a", "LPUSH b x").startswith(ABORTED + "command 3 (lpush) failed")
    assert place.block("MAKO ATOMIC a b", "INCR a").startswith(ABORTED + "wrong number of arguments")
    assert place.ask("MAKO.ONCE k 1") == "ERR MAKO ONCE without MULTI"
    assert place.ask("GET a") == "-30"


def test_command_names_the_keys_of_guards() -> None:
    world = World(size=1)
    for line in ("MAKO ONCE k 9", "MAKO.ONCE k 9", "MAKO ATOMIC k", "MAKO.ATOMIC k", "EXEC IFEQ k 1"):
        assert world.ask(1, f"COMMAND GETKEYS {line}") == ["k"]
    assert world.ask(1, "COMMAND GETKEYS MAKO ATOMIC") == []
    ranges = [each[3:6] for each in world.ask(1, "COMMAND INFO mako|once mako|atomic mako.once mako.atomic")]
    assert ranges == [[2, 2, 1], [2, -1, 1], [1, 1, 1], [1, 1, 1]]


def test_a_repeat_caches_its_scripts(place) -> None:
    first = ("MAKO ONCE first 60", "DECRBY a 30", ["EVAL", CREDIT, "1", "b"])
    assert place.block(*first) == [1, -30, 30]
    place.ask("SCRIPT FLUSH")
    assert place.block(*first) == [0, -30, 30]
    assert place.block("MAKO ONCE second 60", "DECRBY a 30", f"EVALSHA {CREDIT_SHA} 1 b") == [1, -60, 60]


def test_a_transient_failure_is_not_recorded(place) -> None:
    library = f"#!lua name=bank\nredis.register_function('credit', function(KEYS) {CREDIT} end)"
    place.ask("ACL SETUSER u on nopass +@all -incrby ~*")
    cases = [
        (f"EVALSHA {CREDIT_SHA} 1 b", "NOSCRIPT", (), ["SCRIPT", "LOAD", CREDIT]),
        ("FCALL credit 1 b", "ERR Function not found", (), ["FUNCTION", "LOAD", library]),
        (["EVAL", CREDIT, "1", "b"], "ERR ACL failure in script", ["AUTH u x"], "ACL SETUSER u +incrby"),
    ]
    for count, (credit, error, login, remedy) in enumerate(cases, 1):
        block = (f"MAKO ONCE pay:{count} 60", "DECRBY a 30", credit)
        assert f"failed: {error}" in place.block(*block, before=login)
        place.ask(remedy)
        assert place.block(*block, before=login) == [1, -30 * count, 30 * count]


@pytest.mark.sample(5)
@pytest.mark.parametrize(("setting", "error"), [("maxmemory 1", "OOM"), ("min-replicas-to-write 5", "NOREPLICAS")])
def test_a_server_that_refuses_writes_answers_a_repeat(place, setting, error) -> None:
    assert place.block(*TRANSFER) == [1, "OK", -30, 30]
    for node in place.world.members:
        place.world.ask(node, f"CONFIG SET {setting}")
    place.world.run(1500)
    assert place.ask("SET x 1").startswith(error)
    assert place.block(*TRANSFER) == [0, "OK", -30, 30]
    assert place.block(*TRANSFER, before=["READONLY"]) == [0, "OK", -30, 30]
    assert place.block(*TRANSFER[:3]) == ABORTED + "the key of MAKO ONCE was already used for other commands"
    client = place.world.send(place.node, "MULTI", "MAKO ONCE other 60", "INCR a", "EXEC")
    place.world.until(lambda: len(replies(client)) == 4)
    assert error.encode() in client.replies
    assert str(replies(client)[-1]).startswith("EXECABORT")
    assert place.ask("MGET a b other") == ["-30", "30", None]


def test_a_record_that_expires_meanwhile_lets_no_write_past_the_limit() -> None:
    world = World(size=1)
    world.ask(1, "MULTI", "MAKO ONCE pay 1", "INCR a", "EXEC", "CONFIG SET maxmemory 1")
    client = world.send(1, "MULTI", "MAKO ONCE pay 1", "INCR a")
    world.run(1500)
    client.say([b"EXEC"])
    world.until(lambda: len(replies(client)) == 4)
    assert str(replies(client)[-1]).startswith(ABORTED + "OOM")
    assert world.ask(1, "GET a") == "1"


def test_the_record_goes_before_a_watched_key(place) -> None:
    changed = ["WATCH b", "SET b 0"]
    assert place.block(*TRANSFER, before=changed) is None
    assert place.block(*TRANSFER, before=["WATCH b"]) == [1, "OK", -30, 30]
    assert place.block(*TRANSFER, before=changed) == [0, "OK", -30, 30]


def test_an_error_inside_a_reply_fails_an_atomic_block(place) -> None:
    place.ask("TS.CREATE series", "BF.RESERVE filter 0.001 1 NONSCALING", "TOPK.RESERVE top 1")
    passed_on = ["EVAL", "return {redis.call('TS.MADD', KEYS[1], 'x', 1)}", "1", "series"]
    for command in ("TS.MADD series 1 1 missing 1 1", "BF.MADD filter x y z", "TOPK.INCRBY top x 1 y -1", passed_on):
        for before in ([], ["HELLO 3"]):
            assert place.block("MAKO ATOMIC", "INCR a", command, before=before).startswith(ABORTED + "command 3")
    assert (place.ask("GET a"), place.ask("TS.GET series")) == (None, [])
    assert place.block("MAKO ATOMIC", ["RPUSH", "l", "-ERR text\r\n-ERR"], "LRANGE l 0 0")[2] == ["-ERR text\r\n-ERR"]
