"""A backup says when it may have a wrong replica's values."""

import time
from unittest.mock import Mock

from makoredis.copying.loader.download import begin_backup
from makoredis.data.values import List
from tests.sim.cluster.damage.test_wrong_replicas import database, filled, heal, trust
from tests.sim.cluster.placement.test_placed_backup import Reader


def test_a_backup_warns_while_replicas_differ_without_a_majority(capsys):
    def warning(node):
        reader = Reader(world, node.id)
        wire = Mock(ask=lambda *words: world.run(50) or reader.ask(b" ".join(words).decode()))
        begin_backup(wire, time.monotonic() + 60)
        return capsys.readouterr().err

    world = filled()
    database(world.leader()).put(b"extra", List([b"first", b"second"]))
    world.ask(1, "LPOP extra")
    world.run(2000)
    assert all("differ without a majority in key 'extra' in db 0" in warning(each) for each in world.up())
    trust(world, world.leader().id)
    heal(world)
    assert "without a majority" not in warning(world.leader())
