"""A checkpoint writes the destinations of moves before their sources, a few at a time."""

from random import Random

import pytest

from makoredis.data.moves import Moves
from tests.unit.cluster.test_block_rules import during, lists
from tests.unit.cluster.test_blocks import settled, tiny_blocks  # noqa: F401 - a fixture
from tests.unit.cluster.test_shard_checkpointer import crash_everywhere

ELEMENTS = " a" * 30


@pytest.mark.parametrize("move", ["tmp batch{0}", "tmp{0} live", "key:{0} key:{1}"])
def test_no_step_takes_all_renamed_keys(monkeypatch, move):
    sizes, take = [], Moves.take_group
    monkeypatch.setattr(Moves, "take_group", lambda *given: sizes.append(len(group := take(*given))) or group)
    world = lists()
    for number in range(20):
        source, destination = move.format(number, number + 1).split()
        world.do(f"RPUSH {source}{ELEMENTS}", f"RENAME {source} {destination}")
    settled(world, "SET last 1").twin()
    assert sizes == [1] * 21


def random_renames(seed):
    rng, names = Random(seed), [f"name{number}" for number in range(6)]

    def renames(count):
        pairs = [rng.sample(names, 2) for _ in range(count)]
        return [each for a, b in pairs for each in (f"RPUSH {a} {rng.random()}{ELEMENTS}", f"RENAME {a} {b}")]

    world = settled(lists(), *(f"RPUSH {name} {name}{ELEMENTS}" for name in names))
    for request in renames(rng.randint(2, 7)):
        world.do(request)
    for _ in range(seed % 2):
        world.release()
        world.checkpointer.request()
        for _ in range(rng.randint(3, 12)):
            world.checkpointer.tick(1 << 60)
        world.checkpointer.stop_for_snapshot()
        world.write_disk()
    if seed % 4 == 2:  # rows go back in time
        world.release()
        world.lags = True
        for request in renames(4):
            world.do(request)
        world.batch_sizes()
        world.do("SET other 1")
        world.release()
        world.follow()
        crash_everywhere(world)
        return
    during(world, *renames(3), steps=rng.randint(1, 9)).twin()


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 40))])
def test_a_start_works_behind_each_batch(seed):
    random_renames(seed)


@pytest.mark.parametrize("name", ["note", "put_back"])
def test_it_fails_without_the_order(monkeypatch, name):
    note = Moves.note
    wrong = {"note": lambda moves, source, destination: note(moves, destination, source), "put_back": lambda *_: None}
    monkeypatch.setattr(Moves, name, wrong[name])
    with pytest.raises(AssertionError):
        for seed in range(1, 40, 2):
            random_renames(seed)
