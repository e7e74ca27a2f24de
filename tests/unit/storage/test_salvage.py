"""What salvage makes of damaged tables, and of a log that lacks an entry."""

import shutil
from contextlib import closing
from random import Random

import pytest

from makoredis.consensus.types import Configuration, Entry, EntryKind, HardState, SnapshotMetadata
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import log_key, seal
from makoredis.storage.log import ShardLog, hard_state_op, load_hard_states, load_log
from makoredis.storage.salvage import LogEnd, SoundCopy
from makoredis.storage.state import StateTable
from makoredis.storage.tables import TableReader, read_manifest
from tests.damage import WAYS
from tests.unit.storage.conftest import open_test_store


@pytest.mark.parametrize(("missing", "last"), [(2, 9), (5, 9), (6, 5), (8, 7), (9, 8)])
def test_only_a_gap_behind_the_checkpoint_loses_entries(data_path, tmp_path, missing, last):
    with closing(open_test_store(data_path)) as store:
        ops = ShardLog(1, 0, 0).append_ops([Entry(1, index, EntryKind.EMPTY, b"") for index in range(1, 10)])
        ops += StateTable(store.engine, 1).replacement_writer().finish(SnapshotMetadata(5, 1, Configuration((1,))), b"")
        store.write_ops([*ops, hard_state_op(1, HardState(1, 1, 9)), (log_key(1, missing), None)], sync=False)
    with closing(LevelDbEngine(tmp_path / "new", create=True)) as engine:
        end = SoundCopy(data_path / "db", data_path / "synced", engine).mend_log(1)
        assert end is (LogEnd.CUT if last < 9 else LogEnd.WHOLE)
        assert [each.index for each in load_log(engine, 1, 5).entries] == [*range(6, last + 1)]
        assert load_hard_states(engine)[1].commit == last


@pytest.fixture(scope="module")
def layered(tmp_path_factory):
    """A store whose tables and log override and delete each other's rows, some many times, and its content."""
    path, rng, rows = tmp_path_factory.mktemp("layered") / "db", Random(1), {}
    for layer in range(4):
        with closing(LevelDbEngine(path, create=not layer)) as engine:  # opening makes a table of the log
            for _ in range(900 >> layer):
                key = b"w%03d" % rng.choice([rng.randrange(500)] * 4 + [250]) + b"x" * rng.randrange(2)
                rows[key] = None if rng.random() < 0.2 else seal(key, rng.randbytes(rng.randrange(200)))
                engine.write_ops([(key, rows[key])], sync=False)
            if not layer:
                engine.compact()
    return path, rows


def copied(path, tmp_path, rows):
    """Returns the keys in doubt. Every other row is right, and no row in doubt is kept."""
    shutil.rmtree(tmp_path / "new", ignore_errors=True)
    with closing(LevelDbEngine(tmp_path / "new", create=True)) as engine:
        copy = SoundCopy(path, tmp_path / "no mark", engine)
        doubted = set(filter(copy.is_in_doubt, rows))
        kept = {key: value for key, value in rows.items() if value and key not in doubted}
        assert dict(engine.scan(b"", b"z")) == kept
    return doubted


@pytest.mark.parametrize("way", WAYS)
def test_every_row_is_right_or_in_doubt(layered, tmp_path, way):
    path, rows = layered
    assert not copied(path, tmp_path, rows)
    counts = []
    for seed in range(3 if way == "missing" else 20):
        rng, damaged = Random(seed), shutil.copytree(path, tmp_path / str(seed))
        for table in rng.sample(sorted(damaged.glob("*.ldb")), 1 + seed % 2):
            WAYS[way](table, rng)
        counts.append(len(copied(damaged, tmp_path, rows)))
    assert max(counts) and (way != "bit" or max(counts) < len(rows) / 5)


@pytest.fixture
def one_block(tmp_path):
    """A table whose only block has the logs of two groups, and its keys."""
    keys = [log_key(index // 4, index) for index in range(1, 8)]
    with closing(LevelDbEngine(tmp_path / "db", create=True)) as engine:
        engine.write_ops([(key, seal(key, b"<%d>" % key[-1])) for key in keys], sync=False)
        engine.compact()
    return read_manifest(tmp_path / "db")[0][0], keys


def flipped_log(folder, shard, damaged):
    """Salvages a block with two logs of three entries, after a bit flip in the shard's "own" log or in the "other".

    Returns whether the filter admits a fourth entry, and what salvage knows of the end of the log.
    """
    entries = [Entry(1, index, EntryKind.EMPTY, b"<%d>" % index) for index in range(1, 4)]
    folder.mkdir()
    with closing(LevelDbEngine(folder / "db", create=True)) as engine:
        for each in (shard, 999):
            engine.write_ops(ShardLog(each, 0, 0).append_ops(entries), sync=False)
        engine.compact()
    (table,) = read_manifest(folder / "db")[0]
    content = bytearray(table.path.read_bytes())
    content[content.index(b"<3>") if damaged == "own" else content.rindex(b"<3>")] ^= 1
    table.path.write_bytes(content)
    with closing(LevelDbEngine(folder / "new", create=True)) as engine:
        copy = SoundCopy(folder / "db", folder / "no mark", engine)
        return copy.is_in_doubt(log_key(shard, 4)), copy.mend_log(shard)


def test_a_log_that_ends_at_a_sound_row_is_only_doubtful_if_the_filter_admits_another_entry(tmp_path):
    shard = next(each for each in range(1, 999) if flipped_log(tmp_path / str(each), each, "other")[0])
    assert flipped_log(tmp_path / "other", shard, "other") == (True, LogEnd.DOUBTFUL)
    assert flipped_log(tmp_path / "own", shard, "own") == (True, LogEnd.CUT)
    assert flipped_log(tmp_path / "next", shard + 1, "other") == (False, LogEnd.WHOLE)


def test_a_log_whose_last_entry_a_stale_sector_hides_is_not_whole(tmp_path):
    """With these sizes both blocks have one length, and the new filter admits every key of the old block."""
    entries, contents = [Entry(1, index, EntryKind.EMPTY, b"x" * 154) for index in range(1, 61)], []
    own, other = ShardLog(49, 0, 0).append_ops(entries[:4]), ShardLog(50, 0, 0).append_ops(entries)
    with closing(LevelDbEngine(tmp_path / "db", create=True)) as engine:
        for ops in (own[:3] + other, own[3:]):
            engine.write_ops(ops, sync=False)
            engine.compact()
            (table,) = read_manifest(tmp_path / "db")[0]
            contents.append(table.path.read_bytes())
    table.path.write_bytes(contents[0][:4096] + contents[1][4096:])
    with closing(LevelDbEngine(tmp_path / "new", create=True)) as engine:
        assert SoundCopy(tmp_path / "db", tmp_path / "no mark", engine).mend_log(49) is LogEnd.DOUBTFUL
        assert engine.get(log_key(49, 4)) is None


def test_no_older_value_comes_back_when_a_write_of_another_table_is_misdirected(tmp_path):
    keys = [b"w%c" % letter for letter in range(65, 95)]
    layers = [(b"old", keys[3:4]), (b"new", keys), (b"top", keys[:3] + keys[4:]), (b"", [])]
    for number, (value, written) in enumerate(layers):
        with closing(LevelDbEngine(tmp_path / "db", create=not number)) as engine:
            engine.write_ops([(key, seal(key, value * 10)) for key in written], sync=False)
    _, target, source = (table.path for table in read_manifest(tmp_path / "db")[0])
    sound, rows = target.read_bytes(), {key: seal(key, b"new" * 10 if key == keys[3] else b"top" * 10) for key in keys}
    for end in range(480, 544):
        target.write_bytes(source.read_bytes()[:end] + sound[end:])
        assert copied(tmp_path / "db", tmp_path, rows) == {keys[3]}


def test_rows_that_a_misdirected_write_has_replaced_by_later_ones_are_in_doubt(one_block):
    table, keys = one_block
    sound = table.path.read_bytes()
    fourth, fifth, sixth = (sound.index(b"<%d>" % number) + 3 for number in (4, 5, 6))
    table.path.write_bytes(sound[:fourth] + sound[fifth:sixth] + sound[fifth:])
    (gap,) = TableReader(table).read()
    assert all(map(gap.may_hide, keys)) and not any(map(gap.skips, keys))


def test_every_row_of_a_block_is_in_doubt_whichever_bit_is_flipped(one_block):
    table, keys = one_block
    sound = table.path.read_bytes()
    for bit in range(8 * (sound.index(b"<7>") + 3)):
        content = bytearray(sound)
        content[bit // 8] ^= 1 << bit % 8
        table.path.write_bytes(content)
        (gap,) = TableReader(table).read()
        assert all(map(gap.may_hide, keys)) and not any(map(gap.skips, keys))


@pytest.mark.parametrize("from_end", [1, 45, 60, 100])
def test_a_table_needs_neither_its_index_nor_its_footer(layered, tmp_path, from_end):
    damaged = shutil.copytree(layered[0], tmp_path / "damaged")
    for table in damaged.glob("*.ldb"):
        content = bytearray(table.read_bytes())
        content[-from_end] ^= 0xFF
        table.write_bytes(content)
    assert not copied(damaged, tmp_path, layered[1])


def test_a_table_that_is_cut_off_counts_as_damage(layered, tmp_path):
    damaged = shutil.copytree(layered[0], tmp_path / "damaged")
    table = min(damaged.glob("*.ldb"))
    table.write_bytes(table.read_bytes()[:-5000])
    with closing(LevelDbEngine(damaged, create=False)) as engine:
        with pytest.raises(Damaged, match="salvage"):
            list(engine.scan(b"", b"z"))
        assert table.name in engine.damage()
