"""Dropping an index with its documents deletes keys of database 0, whichever database is selected."""

import pytest

from tests.sim.cluster.world import ShardsWorld, World


@pytest.mark.parametrize("kind", [World, ShardsWorld])
def test_the_keys_of_the_selected_database_stay(kind: type[World]) -> None:
    world = kind()
    for drop in (["MULTI", "FT.DROPINDEX index DD", "EXEC"], [["EVAL", "return redis.call('FT.DROP', 'index')", "0"]]):
        assert world.ask(1, "FT.CREATE index SCHEMA text TEXT") == "OK"
        world.ask(1, *(f"HSET {key} text word" for key in "abc"))
        world.ask(1, "SELECT 1", "MSET a 1 b 2 c 3", *drop)
        assert world.ask(2, "SELECT 1", "EXISTS a b c") == 3
        assert world.ask(2, "EXISTS a b c") == 0
