"""Checkpoints of large collections: they cost what changed, and a start finds the state that the log leads to."""

import sys
from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.data import disposal, parts, sizes
from makoredis.data.effects import MoveValue, PutValue
from makoredis.data.slot_table import SlotTable
from makoredis.data.values.packed_index import INDEXED_FROM
from makoredis.storage.engine import ops_size
from makoredis.storage.layout import shard_range
from makoredis.storage.state import FIRST_PART, NEXT_PART, StateTable
from makoredis.txn.entries import decode_payload
from makoredis.txn.replica import journal
from tests.unit.cluster.test_shard_checkpointer import SHARD, World, crash_everywhere

FILL = {
    "list": lambda at: f"RPUSH list e{at}",
    "set": lambda at: f"SADD set m{at}",
    "hash": lambda at: f"HSET hash f{at} v{at}",
    "zset": lambda at: f"ZADD zset {at * 7 % 1000} m{at}",
    "stream": lambda at: f"XADD stream {at + 1}-0 f v{at}",
}


@pytest.fixture
def all_are_large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sizes, "LARGE_LENGTH", 3)
    monkeypatch.setattr(parts, "PART_LENGTH", 4)
    monkeypatch.setattr(parts, "PART_BYTES", 60)
    monkeypatch.setattr(journal, "PART_BYTES", 40)
    monkeypatch.setattr(journal, "BYTES_PER_EFFECT", 1)
    monkeypatch.setattr(journal, "EFFECTS_PER_PART_MIN", 1)


class Shard(World):
    """Owns all slots, so that values move by reference."""

    def run(self, *requests: str, database: int = 0) -> None:
        self.local.space.slot_table = SlotTable.divided(1)
        super().run(*requests, database=database)

    def twin(self) -> "Shard":
        twin = super().twin()
        twin.__class__ = Shard
        return twin

    def attempt(self, request: str, database: int = 0) -> None:
        """Runs a request that may be refused."""
        try:
            self.run(request, database=database)
        except AssertionError as error:
            assert isinstance(error.__cause__, ClientError)

    def batch_sizes(self) -> list[int]:
        """Writes a checkpoint. Returns how many bytes each tick handed to the disk."""
        self.release()
        self.checkpointer.request()
        sizes = []
        while self.checkpointer.is_requested or self.checkpointer.is_running:
            self.checkpointer.tick(1 << 60)
            sizes.append(sum(ops_size(item[0]) for item in self.disk.queue))
            self.write_disk()
        return sizes

    def tags(self) -> list[int]:
        return [row[5] for row in StateTable(self.engine, SHARD).rows(self.engine)]

    def check_nothing_leaks(self) -> None:
        """Every piece on the disk belongs to a row."""
        self.release()
        self.checkpoint()
        while not self.checkpointer.cleaner.is_clean():
            self.checkpointer.clean()
            self.write_disk()
        assert not list(self.engine.scan(*shard_range(b"g", SHARD)))
        count = sum(1 for _ in self.engine.scan(*shard_range(b"p", SHARD)))
        assert count == sum(count for _, count, _ in self.table._large.values())


def with_one(kind: str, length: int) -> Shard:
    world = Shard()
    world.do(*map(FILL[kind], range(length)))
    return world


@pytest.mark.parametrize("kind", FILL)
def test_a_checkpoint_writes_what_changed_also_after_a_restart(kind: str) -> None:
    world = with_one(kind, 8000)
    first = world.batch_sizes()
    assert max(first) < sum(first) / 2, "the collection is written over several ticks"
    for at in range(8000, 8003):
        world.do(FILL[kind](at))
        assert sum(world.batch_sizes()) < sum(first) / 30
        world = world.twin()


@pytest.mark.parametrize("kind", FILL)
def test_a_collection_changes_while_it_is_written(kind: str) -> None:
    world, rng = with_one(kind, 4000), Random(1)
    world.release()
    world.checkpointer.request()
    while world.checkpointer.is_requested or world.checkpointer.is_running:
        world.checkpointer.tick(1 << 60)
        world.write_disk()
        for _ in range(8):
            world.attempt(change(rng, kind, kind, 4000))
        world.end_turn()
        world.release()
    assert FIRST_PART in world.tags()
    world.twin().check_nothing_leaks()


def test_a_queue_takes_the_space_of_what_it_holds() -> None:
    world = with_one("list", 4000)
    size = sum(world.batch_sizes())
    for _ in range(40):
        world.do(*["RPUSH list e1234", "LPOP list"] * 100)
        world.batch_sizes()
    assert sum(map(len, world.engine.rows.values())) < 2.2 * size
    world.do("LTRIM list 0 1100")
    world.batch_sizes()
    assert sum(map(len, world.engine.rows.values())) < size / 2
    world.twin()


def test_few_long_elements_are_large_too() -> None:
    world = Shard()
    world.do(*[f"RPUSH list {'x' * 50_000}"] * 20)
    assert max(world.batch_sizes()) < 120_000
    world.do("LPOP list")
    assert sum(world.batch_sizes()) < 2000
    world.twin()


def test_a_value_that_an_earlier_release_stored_whole_is_stored_in_parts_once_it_changes() -> None:
    world = with_one("zset", 2000)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("makoredis.data.sizes.LARGE_LENGTH", 1 << 60)
        patch.setattr("makoredis.data.sizes.is_large", lambda value: False)
        patch.setattr("makoredis.commands.keys._MOVED_FROM", 1 << 60)
        world.do("RENAME zset other")
        world.batch_sizes()
    assert type(decode_payload(world.log[-1]).transactions[-1].effects[0]) is PutValue
    assert not {FIRST_PART, NEXT_PART} & set(world.tags())
    world = world.twin()
    world.do("ZADD other 1 new")
    world.check_nothing_leaks()
    assert FIRST_PART in world.tags()
    world.twin()


@pytest.mark.parametrize("request_", ["RENAME zset other", "RENAMENX zset other", "MOVE zset 1"])
def test_a_large_value_moves_by_reference(request_: str) -> None:
    world = with_one("zset", 2000)
    world.do("PEXPIREAT zset 1900000000000")
    world.batch_sizes()
    value = world.local.space.by_id[0].get(b"zset")
    world.do(request_)
    effect = decode_payload(world.log[-1]).transactions[-1].effects[0]
    assert type(effect) is MoveValue and len(world.log[-1]) < 200
    database = world.local.space.by_id[effect.db]
    assert database.get(effect.key) is value and database.deadline(effect.key) == 1900000000000
    world.twin()


@pytest.mark.parametrize(("length", "kind"), [(INDEXED_FROM - 1, PutValue), (INDEXED_FROM, MoveValue)])
def test_a_set_with_an_index_moves_by_reference(length: int, kind: type) -> None:
    world = with_one("set", length)
    world.batch_sizes()
    world.do("RENAME set other")
    assert type(decode_payload(world.log[-1]).transactions[-1].effects[0]) is kind
    world.twin()


@pytest.mark.usefixtures("all_are_large")
@pytest.mark.parametrize("ticks", range(0, 12, 2))
def test_a_crash_anywhere_while_values_swap_their_names(ticks: int) -> None:
    world = Shard()
    world.do("RPUSH a 1 2 3 4 5 6 7 8 9", "SADD b 1 2 3 4 5", "SET c " + "x" * 1000)
    world.batch_sizes()
    world.do("LPOP a", "SREM b 1", "APPEND c y")
    world.release()
    world.checkpointer.request()
    for _ in range(ticks):
        world.checkpointer.tick(1 << 60)
    world.do("RENAME a tmp", "RENAME b a", "RENAME c b", "RENAME tmp c", "LPOP c")
    world.release()
    crash_everywhere(world)


@pytest.mark.usefixtures("all_are_large")
def test_a_flush_under_a_checkpoint_ends_the_journals() -> None:
    world = Shard()
    world.do("SET first 1", "RPUSH list " + "element " * 40)
    world.batch_sizes()
    world.do("SET first 2", "RPUSH list x")
    world.release()
    world.checkpointer.request()
    world.checkpointer.tick(1 << 60)
    world.do("FLUSHALL", "RPUSH list " + "e " * 21)
    world.release()
    crash_everywhere(world)


def test_a_full_checkpoint_has_a_row_for_a_key_that_goes_before_its_turn() -> None:
    world = Shard()
    keys = [f"key{number}" for number in range(10)]
    world.do(*(f"RPUSH {key} a b" for key in keys))
    world.release()
    world.checkpointer.request()
    world.checkpointer.tick(1 << 60)
    world.do(*(f"LPOP {key}" for key in keys * 2))
    world.release()
    crash_everywhere(world)


@pytest.mark.usefixtures("all_are_large")
@pytest.mark.parametrize("is_full", [False, True])
def test_a_move_that_the_nodes_snapshot_does_not_show_yet(is_full: bool) -> None:
    """Rows go back in time when a leader that was ahead of its snapshot becomes a follower."""
    world = Shard()
    world.do("RPUSH a 1 2 3 4 5 6")
    world.batch_sizes()
    world.lags = True
    world.do("RENAME a b")
    world.batch_sizes()
    world.do("SET other 1")
    world.release()
    world.follow()
    if is_full:
        world.lead()
        world.local.written.lose_changed()
        world.release()
    crash_everywhere(world)


def test_ticks_free_a_deleted_value() -> None:
    world = Shard()
    world.do("RPUSH list " + "element " * disposal.LENGTH_MIN)
    world.batch_sizes()
    world.checkpointer.free()
    block = world.local.space.by_id[0].get(b"list").blocks[0]
    references = sys.getrefcount(block)
    world.do("UNLINK list")
    world.release()
    assert sys.getrefcount(block) == references and not world.checkpointer.is_clean()
    while not world.checkpointer.is_clean():
        world.checkpointer.free()
        world.checkpointer.clean()
        world.write_disk()
    assert sys.getrefcount(block) == references - 1


def change(rng: Random, kind: str, key: str, size: int) -> str:
    """A request that changes a collection of about this size."""
    at, other = rng.randrange(size), rng.randrange(size)
    choices = {
        "list": (
            *("RPUSH $ a b c", "LPUSH $ d", "LPOP $", "RPOP $ 2", "RPOP $", f"LSET $ {at} s"),
            *(f"LREM $ 0 e{at}", "LREM $ 2 a", f"LINSERT $ BEFORE e{at} i"),
        ),
        "set": (f"SADD $ n{at} n{other} m{at}", f"SREM $ m{at} m{other}", "SPOP $"),
        "hash": (
            *(f"HSET $ f{at} w n{at} w n{other} w", f"HDEL $ f{at}"),
            f"HPEXPIREAT $ 1900000000000 FIELDS 1 f{at}",
        ),
        "zset": (
            *(f"ZADD $ {other % 1000} m{at} 5 n{at} 6 n{other}", f"ZREM $ m{at}"),
            *("ZPOPMIN $", f"ZREMRANGEBYRANK $ {at} {at + 1}"),
        ),
        "stream": (
            *("XADD $ * f v", "XADD $ * g v", f"XDEL $ {at}-0", f"XTRIM $ MINID {at // 8}", "XGROUP|CREATE $ g 0"),
            *("XREADGROUP GROUP g c COUNT 3 STREAMS $ >", f"XACK $ g {at % 9}-0", f"XCLAIM $ g d 0 {at % 9}-0"),
        ),
    }
    return rng.choice(choices[kind]).replace("$", key)


@pytest.mark.usefixtures("all_are_large")
@pytest.mark.parametrize("seeds", [range(12), pytest.param(range(12, 300), marks=pytest.mark.long)])
def test_a_random_course(seeds: range) -> None:
    for seed in seeds:
        _wander(Random(seed))


def _wander(rng: Random) -> None:
    world = Shard()
    keys = [*FILL, "spare"]
    world.do(*(fill(at) for fill in FILL.values() for at in range(20)))
    for _ in range(150):
        action, key, db = rng.random(), rng.choice(keys), int(rng.random() < 0.1)
        if action < 0.35:
            for kind in FILL:  # one of them fits the key
                world.attempt(change(rng, kind, key, 20), db)
        elif action < 0.42:
            whole = [f"RENAME {key} {rng.choice(keys)}"] * 3 + [f"MOVE {key} {1 - db}", f"DEL {key}", f"PERSIST {key}"]
            world.attempt(rng.choice([*whole, f"PEXPIREAT {key} 1900000000000"]), db)
        elif action < 0.423:
            world.run(rng.choice(["FLUSHDB", "SWAPDB 0 1"]), database=db)
        elif action < 0.52:
            world.end_turn()
        elif action < 0.62:
            world.end_turn()
            world.release()
        elif action < 0.63:
            world.hold()
        elif action < 0.64:
            world.follow()
            for _ in range(rng.choice([0, 60])):
                world.checkpointer.request()
                world.checkpointer.tick(1 << 60)
                world.write_disk(rng.randint(0, 1))
            world.lead()
        elif action < 0.7:
            twin = world.twin()
            world = twin if rng.random() < 0.2 else world
        else:
            world.checkpointer.request()
            for _ in range(rng.randint(1, 12)):
                world.checkpointer.clean()
                world.checkpointer.tick(1 << 60)
                world.write_disk(rng.randint(0, 2))
            world.check_disk()
    world.end_turn()
    world.twin().check_nothing_leaks()
