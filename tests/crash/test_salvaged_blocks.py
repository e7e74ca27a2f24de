"""Salvage of a store with blocks: a lost block costs its run, and no value that was overridden comes back."""

import os
import re
import shutil
from contextlib import closing
from random import Random

import pytest
from redis.crc import key_slot

from makoredis.boot.offline import salvage
from makoredis.boot.offline.removal import shard_ops
from makoredis.data import blocks
from makoredis.data.slot_table import POSITION_MAX, position_of
from makoredis.storage.blocks import Head, block_op
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.layout import seal
from makoredis.storage.salvage import SoundCopy
from makoredis.storage.salvage_blocks import SalvagedBlocks
from tests.cluster.damage.test_flipped_bit import compact, saved
from tests.cluster.processes import ServerProcess
from tests.damage import WAYS

SETTINGS = {"disk_ballast_bytes": 0}
KEYS = [b"key%d" % number for number in range(4000)]
CHANGED, DELETED, LOGGED = KEYS[::20], KEYS[1::40], KEYS[::15]
DB = 3
SEEDS = range(int(os.environ.get("DAMAGE_SEEDS", "1")))


def values(server):
    return dict(zip(KEYS, server.client(db=DB).mget(KEYS)))


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    """A table with blocks, a newer one with rows over them, and a log that appends. The database was swapped."""
    server = ServerProcess(tmp_path_factory.mktemp("stored"), settings=SETTINGS)
    with server:
        server.client().mset({key: b"<first %b>" % key for key in KEYS})
        server.client().swapdb(0, DB)
        saved(server.client(db=DB))
    compact(server.data)
    with server:
        client = server.client(db=DB)
        client.mset({key: b"<second %b>" % key for key in CHANGED})
        client.delete(*DELETED)
        saved(client)
    with server, server.client(db=DB).pipeline(transaction=False) as pipeline:
        for key in LOGGED:
            pipeline.append(key, "+")
        pipeline.execute()
        return server.data, values(server)


@pytest.fixture
def server(stored, new_server):
    server = new_server(settings=SETTINGS)
    shutil.copytree(stored[0], server.data)
    return server


def zero(data, text, size=4):
    """Zeroes bytes from the last place of a text on, in each table that has it."""
    tables = [each for each in (data / "db").glob("*.ldb") if text in each.read_bytes()]
    for table in tables:
        with table.open("r+b") as file:
            os.pwrite(file.fileno(), bytes(size), file.read().rindex(text))
    assert tables


def salvaged(server, expected, capsys):
    """Returns the keys that are lost, and those that the report names. All other keys are right, also later."""
    assert salvage.main([str(server.data)]) == 0
    report, found = capsys.readouterr(), values(server.start())
    named = {key.strip('"').encode() for db, key in map(str.split, report.out.splitlines()) if int(db) == DB}
    ranges = re.findall(r"db ([\d,]+), slots (\d+)-(\d+)", report.err)
    slots = {slot for dbs, a, b in ranges if str(DB) in dbs.split(",") for slot in range(int(a), int(b) + 1)}
    lost = {key for key in KEYS if found[key] != expected[key]}
    assert not any(found[key] for key in lost | named - {b"saved"})
    assert all(key in named or key_slot(key) in slots for key in lost)
    saved(server.client(db=DB))
    server.kill()
    assert values(server.start()) == found
    return lost, named


def test_a_lost_block_costs_the_keys_of_its_run_that_have_no_row(stored, server, capsys):
    zero(server.data, b"<first key7>")
    lost, named = salvaged(server, stored[1], capsys)
    assert b"key7" in lost and len(lost) <= blocks.BLOCK_KEYS and lost.isdisjoint(CHANGED)
    assert named == lost & set(LOGGED) != set()


def test_a_lost_row_does_not_uncover_its_block(stored, server, capsys):
    zero(server.data, b"<second key20>")
    lost, named = salvaged(server, stored[1], capsys)
    assert b"key20" in lost and lost <= named and len(lost) < len(CHANGED)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4 * len(SEEDS)))
@pytest.mark.parametrize("way", ["bit", "sector", "cut"])
def test_any_damage_is_reported(stored, server, capsys, way, seed):
    rng = Random(f"{way} {seed}")
    for table in rng.sample(sorted(server.data.glob("db/*.ldb")), 1 + seed % 2):
        WAYS[way](table, rng)
    if salvage.main([str(shutil.copytree(server.data, server.folder / "trial"))]):
        assert " lost; nothing was changed" in capsys.readouterr().err
    elif "the log is damaged" not in capsys.readouterr().err:
        salvaged(server, stored[1], capsys)


def test_a_removed_key_leaves_its_block(stored, server):
    with closing(LevelDbEngine(server.data / "db", create=False)) as engine:
        engine.write_ops(shard_ops(engine, 1, [(DB, b"key7"), (DB, b"key20")], list), sync=True)
    assert values(server.start()) == stored[1] | {b"key7": None, b"key20": None}


@pytest.mark.parametrize("is_key_lost", [False, True])
def test_a_lost_block_does_not_uncover_the_one_that_it_has_shortened(tmp_path, is_key_lost):
    keys = sorted(KEYS[:1000], key=position_of)
    middle = position_of(keys[499])
    layers = [(keys, POSITION_MAX, b"<old>"), (keys[:500], middle, b"<new>")]
    for number, (some, last, value) in enumerate([*layers, ([], 0, b"")]):
        with closing(LevelDbEngine(tmp_path / "db", create=not number)) as engine:  # it makes a table of the log
            body = blocks.block_of(some, [value] * len(some), [0] * len(some)).encode()
            ops = [block_op(1, 0, 0, Head(0, last, len(some), 0), 1, body)] if some else []
            engine.write_ops([*ops, (b"z", seal(b"z", b""))], sync=False)
    zero(tmp_path, middle.to_bytes(8) if is_key_lost else b"<new>", 8)
    with closing(LevelDbEngine(tmp_path / "new", create=True)) as engine:
        salvaged_blocks = SalvagedBlocks(SoundCopy(tmp_path / "db", tmp_path / "no mark", engine), 1)
        salvaged_blocks.empty_lost_runs(1)
        kept = [] if is_key_lost else keys[500:]
        assert [key for _, key in salvaged_blocks.names()] == kept
        assert [key for key in keys if not salvaged_blocks.is_lost(0, key)] == kept
