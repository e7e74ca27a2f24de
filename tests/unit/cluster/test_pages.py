"""Lists and streams in pages, and rows with summaries: replies, undos and restarts are those of values in memory."""

from random import Random

import pytest

from makoredis.base.errors import TooLarge, Unreadable
from makoredis.cluster.checkpoints import row_capture
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.jobs import Slice
from makoredis.cluster.stored import page_store
from makoredis.cluster.stored.cold_rows import ColdReads, attach
from makoredis.cluster.stored.loading import load_replica
from makoredis.cluster.stored.page_store import PageStore
from makoredis.data import parts
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.encoding import encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.storage import state
from makoredis.storage.layout import shard_range
from makoredis.storage.state import StateTable
from tests.unit.cluster import test_cold_values as unpaged
from tests.unit.cluster import test_shard_checkpointer as plain
from tests.unit.cluster.test_cold_values import call
from tests.unit.cluster.test_shard_checkpointer import SHARD
from tests.unit.cluster.world import DATABASES, FakeStore, state_of, write_no_blocks


class World(unpaged.World):
    is_cold = True

    def start(self):
        store, self.reads, made = FakeStore(self.engine), ColdReads(), []
        self.reads.is_eager = True

        def load(engine, table, space, *arguments):
            space.config.cold_values, space.config.stream_node_max_entries = self.is_cold, 3
            attach(space, store, SHARD, self.reads, table.checkpoint.generation)
            made.append(PageStore(store, self.disk, table, self.reads))
            return load_replica(engine, table, space, *arguments, made[0] if self.is_cold else None)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(plain, "load_replica", load)
            patch.setattr(plain, "ShardCheckpointer", lambda *words: ShardCheckpointer(*words, pages=made[0]))
            super().start()
        self.pages = made[0]
        self.pages.cache_bytes_max = 2000

    def rows(self, table):
        return dict(self.engine.scan(*shard_range(table, SHARD)))

    def settle(self):
        self.save_and_drop()
        self.checkpointer.tick(1 << 60)
        self.checkpointer.cleaner.clean_up(Slice())
        self.write_disk()


@pytest.fixture(autouse=True)
def small_sizes(monkeypatch):
    monkeypatch.setattr(page_store, "REFERENCE_PAGES", 5)
    monkeypatch.setattr(state, "PIECE_BYTES_MAX", 1000)
    for module in (state, row_capture):
        monkeypatch.setattr(module, "APART_BYTES_MIN", 64)


def list_request(rng):
    def word():
        return rng.choice("abc") * rng.choice((1, 1, 1, 90))

    def at():
        return rng.randint(-25, 25)

    side, key = rng.choice("LR"), rng.choice("kkkm")
    return rng.choice([
        *[f"{side}PUSH {key} {' '.join(word() for _ in range(rng.randint(1, 12)))}"] * 5,
        *(f"{side}POP {key}", f"{side}POP {key} {rng.randint(0, 9)}"),
        f"LTRIM {key} {rng.randrange(7)} -{rng.randint(1, 7)}",
        *(f"LSET {key} {at()} {word()}", f"LINSERT {key} AFTER {word()} x", f"LREM {key} {at() // 6} {word()}"),
        *(f"LRANGE {key} {at()} {at()}", f"LINDEX {key} {at()}", rng.choice(("RENAME m k", "COPY k m"))),
        f"LPOS {key} a RANK {at() // 9 or 1} MAXLEN 9 COUNT 0",
        *("LMOVE k m LEFT RIGHT", "RPOPLPUSH k k", f"SORT {key} ALPHA", f"DUMP {key}"),
    ])  # fmt: skip


def stream_request(rng, now):
    def id():
        return rng.randint(max(0, now - 60), now)

    return rng.choice([
        *[f"XADD k {now} f {'v' * rng.choice((1, 90))}"] * 14,
        *(f"XADD k MAXLEN ~ 30 {now} f v", f"XTRIM k MAXLEN {rng.randint(15, 40)}", f"XTRIM k MINID ~ {now - 70}"),
        *(f"XTRIM k MINID {now - 80}", f"XDEL k {id()} {id()} {id()}", f"XDEL k {now - 1} {now - 2} {now - 3}"),
        *(f"XRANGE k {id()} {id()}", f"XREVRANGE k {id()} {id()} COUNT 7", f"XRANGE k ({id()} + COUNT 5"),
        *("XGROUP CREATE k g 0", "XREADGROUP GROUP g c COUNT 4 STREAMS k >", "XREADGROUP GROUP g c STREAMS k 0"),
        *(f"XACK k g {id()} {id()}", f"XAUTOCLAIM k g d 0 {id()} COUNT 3"),
        *("XINFO STREAM k FULL", "XINFO STREAM k", "DUMP k"),
    ])  # fmt: skip


@pytest.mark.sample(6)
@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("kind", ["list", "stream"])
def test_replies_undos_and_restarts(kind, seed):
    rng, world, read_count = Random(seed), World(), 0
    model = Access(Keyspace(DATABASES, DataConfig(stream_node_max_entries=3)), Random(1))
    for step in range(1, 1000, 5):
        requests = [list_request(rng) if kind == "list" else stream_request(rng, step + each) for each in range(5)]
        if rng.random() < 0.3:  # rolled back, with pages made between the effects and between their undos
            access = Access(world.local.space, Random(1))
            for request in requests:
                call(access, request)
                page_out(world, rng)
            while access.undo:
                access.undo.pop().apply(access.space)
                page_out(world, rng)
        else:
            for request in requests:
                assert repr(world.call(request)) == repr(call(model, request)), request
            world.save_and_drop()
        if rng.random() < 0.1:
            read_count += world.reads.count
            world.is_cold = rng.random() < 0.8
            world.start()
        assert state_of(world.local.space) == state_of(model.space)
    assert read_count > 200


def page_out(world, rng):
    value = world.local.space.by_id[0].get(b"k")
    while value is not None and rng.random() < 0.7 and world.pages.page_out(value):
        world.write_disk()


def test_a_random_course_with_crashes_and_leader_changes(monkeypatch):
    monkeypatch.setattr(unpaged, "World", World)
    assert sum(map(unpaged.wander, range(40))) > 200


def filled(count=300):
    world = World()
    world.call("RPUSH k " + " ".join(f"{number:0500}" for number in range(count)))
    for number in range(1, count):
        world.call(f"XADD s {number} f v")
    world.call("XGROUP CREATE s g 0")
    world.settle()
    return world


@pytest.mark.parametrize(
    "request_",
    [
        *("RPUSH k x", "LPOP k", "LLEN k", "LINDEX k 150", "LTRIM k 200 -1", "LRANGE k 100 101", "LPOS k x MAXLEN 2"),
        *("LSET k 150 x", "XADD s * f v", "XRANGE s 150 151", "XTRIM s MAXLEN 50", "XDEL s 150"),
        *("XTRIM s MINID 250", "XREADGROUP GROUP g c COUNT 2 STREAMS s >", "XINFO STREAM s", "XLEN s"),
    ],
)
def test_a_command_reads_and_writes_only_the_pages_that_it_touches(request_):
    world = filled()
    world.start()
    before = world.rows(b"q")
    assert world.reads.count == 0 and len(before) > 110
    world.call(request_)
    world.settle()
    assert world.reads.count <= 2 and len(world.rows(b"q").keys() - before.keys()) <= 2


def test_pages_go_with_their_values_and_after_a_crash():
    world = filled()
    count = len(world.rows(b"q"))
    world.call("FLUSHALL")
    world.start()  # the flush was never logged
    world.call("RPUSH orphan a b c d e f g")
    world.pages.page_out(world.local.space.by_id[0].get(b"orphan"))
    world.write_disk()
    assert len(world.rows(b"q")) > count
    world.start()
    world.settle()
    assert len(world.rows(b"q")) == count
    world.call("DEL k s")
    world.settle()
    assert not world.rows(b"q") and not world.rows(b"r")


def test_a_view_keeps_the_pages_of_a_deleted_value():
    world = filled()
    expected = encode_value(world.local.space.by_id[0].get(b"k"))
    view = parts.freeze(world.local.space.by_id[0].get(b"k"))
    world.call("DEL k")
    world.settle()
    assert encode_value(parts.load_all(b"k", view)) == expected


@pytest.mark.parametrize("request_", ["LPOP k", "LPOP k 2", "LSET k 7 x", "XTRIM s MAXLEN 289", "XDEL s 299 1"])
def test_a_damaged_page_fails_its_command_and_changes_nothing(request_):
    world = filled()
    expected, rows = state_of(world.local.space), world.rows(b"q")
    world.start()
    world.engine.write([(key, value[:-1]) for key, value in rows.items()])
    with pytest.raises(Unreadable, match="cannot be read"):
        world.call(request_)
    world.engine.write(list(rows.items()))
    assert state_of(world.local.space) == expected


LONG_VALUES = [
    "SET short " + "v" * 100,
    "SET long " + "v" * 100_000,
    "JSON.SET document $ [" + "1," * 100 + "1]",
    "SADD set " + " ".join(map(str, range(2000))),
]


def test_a_start_reads_no_value():
    world = World()
    world.do(*LONG_VALUES)
    world.settle()
    expected, values = state_of(world.local.space), world.rows(b"w") | world.rows(b"p")
    world.engine.write([(key, None) for key in values])
    world.start()
    assert world.cold_count() == len(LONG_VALUES) and sum(map(len, world.rows(b"s").values())) < 300
    world.engine.write(list(values.items()))
    assert state_of(world.local.space) == expected
    world.is_cold = False
    world.start()
    assert world.cold_count() == 0 and state_of(world.local.space) == expected


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("request_", ["SET k v", "DEL k", "SETRANGE k 2000 v", "FLUSHALL"])
def test_a_value_that_is_apart_goes_with_its_row(request_, restarts):
    world = World()
    world.call("SET k " + "v" * 100)
    world.settle()
    assert len(world.rows(b"w")) == 1
    if restarts:
        world.start()
    world.call(request_)
    world.settle()
    assert not world.rows(b"w")


def test_the_rows_of_a_release_without_pages_are_read(monkeypatch):
    used_pages = ShardCheckpointer.used_pages
    monkeypatch.setattr(ShardCheckpointer, "used_pages", lambda self: None)
    write_no_blocks(monkeypatch)
    world = filled(2000)
    world.do(*LONG_VALUES)
    world.settle()
    assert not world.rows(b"q") and not world.rows(b"w")
    rows = StateTable(world.engine, SHARD).streamed_rows(world.engine, is_cold=True)
    assert state.SUMMARY not in [row[5] for row in rows]
    expected = state_of(world.local.space)
    monkeypatch.setattr(ShardCheckpointer, "used_pages", used_pages)
    world.start()
    assert state_of(world.local.space) == expected
    assert world.call("RPUSH k x") == 2001
    world.settle()
    assert world.rows(b"q")


def test_a_value_that_does_not_fit_is_read_and_shrinks():
    world = World()
    world.do("SADD k " + " ".join(f"{number:040}" for number in range(3000)))
    world.settle()
    world.start()
    world.reads.value_bytes_max = world.local.space.config.value_bytes_max = 10_000
    assert world.cold_count() == 1 and world.call("SCARD k") == 3000 and world.call(f"SREM k {0:040}") == 1
    with pytest.raises(TooLarge, match="raise maxmemory"):
        world.call("SADD k x")
