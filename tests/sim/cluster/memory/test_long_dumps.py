"""DUMP builds the graph of a large vector set in steps, between other clients' commands."""

from random import Random

import pytest

from makoredis.data.config import DataConfig
from makoredis.data.rdb.payload import dump
from makoredis.data.values.vector_set import Vector, VectorForm, VectorSet, with_links
from makoredis.server.execute.range_views import RangeViews
from tests.sim.cluster.world import World


@pytest.mark.parametrize("leads", [True, False])
def test_the_payload_is_of_the_moment_of_the_command(monkeypatch, leads):
    world, rng, value = World(), Random(1), VectorSet(VectorForm(64))
    for number in range(2100):
        value.put(b"%d" % number, Vector(rng.randbytes(64), 1.0, 1.0))
    node, other = world.member(leads=leads), world.leader()
    world.send(other.id).say([b"RESTORE", b"set", b"0", dump(value, DataConfig())])
    world.until(lambda: world.ask(other.id, "EXISTS set"))
    client, writer, steps = world.send(node.id, "DUMP set", "PING"), world.send(other.id), []
    answer = RangeViews.answer

    def write_meanwhile(views, request):
        piece = answer(views, request)
        if piece.is_pending:
            writer.say([b"VREM", b"set", b"%d" % len(steps)])
            steps.append(request)
        return piece

    monkeypatch.setattr(RangeViews, "answer", write_meanwhile)
    world.until(lambda: client.replies.endswith(b"+PONG\r\n"))
    payload = dump(with_links(value), DataConfig())
    assert client.replies == b"$%d\r\n%b\r\n+PONG\r\n" % (len(payload), payload)
    assert len(steps) > 100
    world.until(lambda: not any(each.server.handlers.views._ranges for each in world.up()), 1000)
