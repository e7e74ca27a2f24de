"""Every request goes where `paths.choose` says, and nothing else chooses."""

from random import Random
from unittest.mock import Mock

import pytest

from makoredis.data.slots import slot_of
from makoredis.server.crossshard.scheduler import Scheduler
from makoredis.server.request import paths, router
from makoredis.server.request.in_flight import Requests
from makoredis.server.sessions.request import ALONE, AT_SHARDS, BATCH, FETCH, HOME, SIGNED
from tests.sim.cluster.world import ShardsWorld, World, replies, requests

STRAYS = ["EVAL", "redis.call('INCR', KEYS[1]) return redis.call('INCR', '{c}unnamed')", "1", "b"]
STEPS = [
    *(["GET b"], ["INCR b"], ["INCR c"], ["MGET a b c"], ["SUNIONSTORE {a}s {b}s"], [STRAYS]),
    *(["WATCH b", "MULTI", "INCR c", "EXEC"], ["MULTI", "SORT {b}s", "EXEC"], ["RPUSH {a}l 1", "BLPOP {c}l {a}l 1"]),
    ["MULTI", "INCR b", "CLIENT GETNAME", "EXEC"],
]


def test_the_rule_decides_for_a_plain_command(monkeypatch):
    world = World()
    monkeypatch.setattr(router, "choose", lambda session, least, facts: (FETCH, 0, len(session.request.routes)))
    fetching = world.leader().server.scheduler.fetching
    fetching.survey = Mock(wraps=fetching.survey)
    assert world.ask(world.leader().id, "SET k v") == "OK" and fetching.survey.call_count == 1


def test_requests_leave_as_they_were_chosen(monkeypatch):
    chosen, taken = {}, set()

    def choose(session, least, facts):
        path, shard, count = paths.choose(session, least, facts)
        chosen[session, session.request.sequence] = path, shard, count
        return path, shard, count

    def checked(send):
        def check(stage, session, shard=0):
            request = session.request
            if request.attempt == 0 and request.part is None:
                assert chosen[session, request.sequence] == (request.path, shard, len(request.commands))
                taken.add(request.path)
            send(stage, session, *[shard] * (send is queue))

        return check

    queue = Requests.queue
    monkeypatch.setattr(router, "choose", choose)
    monkeypatch.setattr(Requests, "queue", checked(queue))
    monkeypatch.setattr(Scheduler, "add", checked(Scheduler.add))
    world, rng, clients = ShardsWorld(), Random(1), {}
    for node in world.members:
        for mode in ("PING", "READONLY", "CLIENT TRACKING ON"):
            commands = [mode, *[each for step in rng.choices(STEPS, k=12) for each in step]]
            clients[world.send(node, *commands)] = len(commands)
    world.run(5)
    assert world.ask(1, f"MAKO MOVE SLOTS {slot_of(b'b')} {slot_of(b'b')} TO 3")
    world.until(lambda: all(len(replies(client)) == count for client, count in clients.items()))
    assert taken == {BATCH, SIGNED, ALONE, FETCH, HOME, AT_SHARDS}


@pytest.mark.parametrize("block", [["SORT b"], ["GET b", "SORT_RO b"], ["FT.SEARCH none *"]])
def test_a_pipeline_is_cut_before_a_block_that_needs_all_shards(block, monkeypatch):
    world = ShardsWorld()
    client = world.send(1, *["SET b 0"] * 3000)  # short replies make the client's requests long
    world.until(lambda: client.replies.count(b"OK") == 3000)
    monkeypatch.setattr(router, "choose", choose := Mock(wraps=paths.choose))
    client.say(*requests(" / ".join(["WATCH b", "MULTI", *block, "EXEC", *["INCR b"] * 251])))
    world.until(lambda: client.replies.endswith(b":251\r\n") or client.session.closed_reason)
    assert not client.session.closed_reason and choose.call_count < 20


def test_keys_count_once_however_a_pipeline_is_cut_or_routed():
    world = ShardsWorld()
    homes = world.node(1).server.router.homes
    homes.note = Mock(wraps=homes.note)
    world.ask(1, *[["EVAL", "return 1", "2", f"{{b}}{n}", f"{{c}}{n}"] for n in range(200)])
    world.ask(1, ["EVAL", "redis.call('FLUSHALL') return 1", "1", "b"])
    keys = [key for call in homes.note.call_args_list for _, key in call.args[0]]
    assert len(keys) == len(set(keys)) == 401
