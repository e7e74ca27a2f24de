"""Random histories in format 2, with fuzzy checkpoints: the migration keeps their state wherever it is interrupted.

`tests/cluster/upgrades/test_release.py` does the same with directories that the release has written.
"""

import json
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from makoredis.base.ids import Index, NodeId, Slot, Term
from makoredis.base.record import wire_encode
from makoredis.cluster.stored.loading import load_replica
from makoredis.cluster.topology.members import notes_of
from makoredis.consensus.types import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    SnapshotMetadata,
    decode_configuration,
    encode_configuration,
)
from makoredis.data.config import DataConfig
from makoredis.data.effects import (
    Delete,
    DeleteLibrary,
    FlushDatabase,
    ListPush,
    PutDefinition,
    PutLibrary,
    SetDeadline,
    SetString,
    SwapDatabases,
)
from makoredis.data.encoding import encode_apart
from makoredis.data.keyspace import Keyspace
from makoredis.data.slots import slot_of
from makoredis.storage import state
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import BATCH_NUMBER_KEY, FORMAT_VERSION, shard_range
from makoredis.storage.log import ShardLog, hard_state_op, load_hard_states, load_log
from makoredis.storage.state import StateTable
from makoredis.txn.entries import decode_payload
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.upgrade import format2, migration
from makoredis.upgrade.exact_checkpoint import GROUP_0, Incomplete
from makoredis.upgrade.migration import SHARD_1, migrate
from tests.unit.storage.conftest import open_test_store

DATABASES = 3
ENTRIES = 60
KEYS = [b"%s%d" % (kind, number) for kind in (b"string", b"list") for number in range(4)]


@pytest.fixture(autouse=True)
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state, "PIECE_BYTES_MAX", 100)
    monkeypatch.setattr(state, "CHECKPOINT_BATCH_BYTES", 400)
    monkeypatch.setattr(migration, "BATCH_BYTES", 1500)


def members(number: int) -> Configuration:
    notes = format2.Notes({1: ("host", 1)}, number=number, format=2)
    return Configuration((NodeId(1), NodeId(2), NodeId(3)), notes=wire_encode(notes))


def random_effect(rng: Random, space: Keyspace):
    db, key, text = rng.randrange(DATABASES), rng.choice(KEYS), b"%d" % rng.randrange(1000) * rng.choice((1, 1, 80))
    chance = rng.random()
    if chance < 0.08:
        return SwapDatabases(*rng.sample(range(DATABASES), 2))
    if chance < 0.11:
        return FlushDatabase(db)
    if chance < 0.2:
        return DeleteLibrary(key) if key in space.libraries else PutLibrary(key, text)
    if chance < 0.24:
        return PutDefinition(key, text)
    if chance < 0.4 and space.by_id[db].get(key) is not None:
        return rng.choice((Delete(db, key), SetDeadline(db, key, 10**13 + rng.randrange(1000))))
    return ListPush(db, key, True, [text]) if key.startswith(b"list") else SetString(db, key, text, 0)


def keys_of(space: Keyspace) -> list[dict]:
    """By database number."""
    return [
        {key: (encode_apart(each.get(key)), each.deadline(key)) for key in list(each.keys())}
        for each in space.databases
    ]


class History:
    """A log, and the state after each of its entries."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = Random(seed)
        self.entries: list[Entry] = []
        space, term, configuration = Keyspace(DATABASES), Term(1), members(0)
        self.keys, self.blobs = [keys_of(space)], [format2.StateBlob(0, list(range(DATABASES)), {})]
        self.metadata = [SnapshotMetadata(Index(0), Term(0), configuration)]
        for index in map(Index, range(1, ENTRIES + 1)):
            if index % 17 == 1:
                term, kind, payload = Term(term + 1), EntryKind.EMPTY, b""
            elif index % 23 == 0:
                configuration = members(index)
                kind, payload = EntryKind.CONFIGURATION, encode_configuration(configuration)
            else:
                kind, payload = EntryKind.NORMAL, self._payload(rng, space, term, index)
            self.entries.append(Entry(term, index, kind, payload))
            self.keys.append(keys_of(space))
            ids = [each.id for each in space.databases]
            self.blobs.append(format2.StateBlob(index, ids, dict(space.libraries), catalog=dict(space.catalog)))
            self.metadata.append(SnapshotMetadata(index, term, configuration))

    @staticmethod
    def _payload(rng: Random, space: Keyspace, term: int, index: int) -> bytes:
        transactions = []
        for number in range(rng.randrange(4)):
            effect = random_effect(rng, space)
            transactions.append(format2.Transaction(10**15 + 10 * index + number, [effect]))
            effect.apply(space)
        return wire_encode(format2.Payload(term, 10**15 + 10 * index + 9, transactions))

    def write(self, path: Path, checkpoint: int, rows_until: int, last: int) -> Path:
        """A replica whose log ends at `last`. Each row, and the blob, is as of some index from `checkpoint` on."""
        with closing(open_test_store(path)) as store:
            writer = StateTable(store.engine, GROUP_0).replacement_writer()
            for id, key in [(id, key) for id in range(DATABASES) for key in KEYS]:
                index = rows_until if (id, key) == (0, KEYS[0]) else self.rng.randint(checkpoint, rows_until)
                found = self.keys[index][self.blobs[index].numbers.index(id)].get(key)
                if found is not None:
                    writer.put((id, Slot(slot_of(key)), key, Index(index), found[1], *found[0]))
                elif index > checkpoint:
                    writer.delete(id, Slot(slot_of(key)), key, Index(index))
            ops = [op for batch in writer.take_batches() for op in batch]
            blob = wire_encode(self.blobs[self.rng.randint(checkpoint, rows_until)]) if checkpoint else b""
            ops += writer.finish(self.metadata[checkpoint], blob)
            log = ShardLog(GROUP_0, Index(0), Term(0))
            ops += log.append_ops(self.entries[:last])
            ops += [op for batch in log.truncate_prefix_ops(Index(checkpoint // 2)) for op in batch]
            store.write_ops([*ops, hard_state_op(GROUP_0, HardState(Term(9), NodeId(2), Index(checkpoint)))], sync=True)
            store.set_format(2)
        return path


def run_migration(path: Path, **options: bool) -> list[str]:
    lines: list[str] = []
    with closing(open_test_store(path)) as store:
        migrate(store, DataConfig(), lines.append, **options)
    return lines


def replayed(path: Path, group: int) -> Keyspace:
    """What a replica of the present engine holds after its whole log."""
    with closing(open_test_store(path)) as store:
        knowledge = Knowledge([group])
        replica = load_replica(store.engine, StateTable(store.engine, group), Keyspace(DATABASES), knowledge, print)
        for entry in load_log(store.engine, group).entries:
            if entry.kind == EntryKind.NORMAL:
                replica.take(entry.index, decode_payload(entry.payload), knowledge)
        replica.advance_to(replica.closed_ts, knowledge)
        return replica.space


def stored(path: Path) -> dict[bytes, bytes]:
    with closing(open_test_store(path)) as store:
        return {key: value for key, value in store.engine.scan(b"a", b"z") if key != BATCH_NUMBER_KEY}


def format_of(path: Path) -> int:
    return json.loads((path / "identity.json").read_text())["format_version"]


def assert_has_state(path: Path, history: History, index: int) -> None:
    data, definitions, blob = replayed(path, SHARD_1), replayed(path, GROUP_0), history.blobs[index]
    assert keys_of(data) == history.keys[index]
    assert data.databases == data.by_id and not data.libraries and not data.catalog
    assert (definitions.libraries, definitions.catalog) == (blob.libraries, blob.catalog) and definitions.is_empty()


@pytest.mark.parametrize("seed", [*range(8), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(8, 200))])
def test_replicas_at_different_positions_get_equal_entries(tmp_path: Path, seed: int) -> None:
    history, seen = History(seed), {}
    for number in range(3):
        checkpoint, rows_until, last = sorted(history.rng.randint(0, ENTRIES) for _ in range(3))
        path = history.write(tmp_path / str(number), checkpoint if number else 0, rows_until, last)
        run_migration(path)
        assert_has_state(path, history, last)
        with closing(open_test_store(path)) as store:
            for group in (GROUP_0, SHARD_1):
                metadata, loaded = StateTable(store.engine, group).checkpoint.metadata, load_log(store.engine, group)
                expected = history.metadata[rows_until]
                assert (metadata.index, metadata.term) == (expected.index, expected.term)
                assert notes_of(metadata.configuration).number == notes_of(expected.configuration).number
                assert notes_of(metadata.configuration).format == 3
                assert load_hard_states(store.engine)[group].vote == 2
                old = history.entries[rows_until:last]
                assert [(each.term, each.index, each.kind) for each in loaded.entries] == [
                    (each.term, each.index, each.kind) for each in old
                ]
                for entry in loaded.entries:
                    assert seen.setdefault((group, entry.index), entry) == entry
                    if entry.kind == EntryKind.CONFIGURATION:
                        assert notes_of(decode_configuration(entry.payload)).format == 3


class Crash(Exception):
    pass


def interrupted(original: Path, folder: Path) -> Iterator[Path]:
    """Copies of a directory whose migration has stopped before its first batch, its second, and so on."""
    for count in range(10_000):
        path = shutil.copytree(original, folder / f"stopped-{count}")
        with closing(open_test_store(path)) as store:
            write_ops, left = store.write_ops, iter(range(count))

            def write_or_crash(ops, *, sync, write_ops=write_ops, left=left) -> None:
                if next(left, None) is None:
                    raise Crash
                write_ops(ops, sync=sync)

            store.write_ops = write_or_crash
            try:
                migrate(store, DataConfig(), lambda text: None)
                return
            except Crash:
                pass
        yield path
        shutil.rmtree(path)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 30))])
def test_it_continues_after_every_batch(tmp_path: Path, seed: int) -> None:
    history = History(seed)
    original = history.write(tmp_path / "original", 15, 40, ENTRIES)
    untouched = stored(original)
    count = 0
    for count, path in enumerate(interrupted(original, tmp_path), 1):
        assert format_of(path) == FORMAT_VERSION or stored(path) == untouched, f"misread after {count} batches"
        run_migration(path)
        assert_has_state(path, history, ENTRIES)
        left = {key[:5] for key in stored(path)}
        assert not left & {migration.POSITION_KEY, *(shard_range(table, GROUP_0)[0] for table in (b"s", b"p", b"g"))}
    assert count > 6


def test_it_runs_once_and_reports_progress(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(migration, "PROGRESS_SECONDS", 0)
    path = History(1).write(tmp_path / "data", 15, 40, ENTRIES)
    said = "\n".join(run_migration(path))
    assert all(step in said for step in ("completing the checkpoint", "converting the log", "moving the keys"))
    migrated = stored(path)
    assert run_migration(path) == [] and stored(path) == migrated


def test_a_snapshot_without_its_entries_is_dropped_only_where_peers_can_replace_it(tmp_path: Path) -> None:
    path = History(2).write(tmp_path / "data", 15, 40, 30)
    before = stored(path)
    with pytest.raises(Incomplete, match="needs the log up to entry 40"):
        run_migration(path, has_peers=False)
    assert before.items() <= stored(path).items()

    run_migration(path)
    with closing(open_test_store(path)) as store:
        for group in (GROUP_0, SHARD_1):
            table = StateTable(store.engine, group)
            assert table.checkpoint.metadata == SnapshotMetadata(0, 0, Configuration())
            assert not list(table.rows(store.engine)) and not load_log(store.engine, group).entries
            assert load_hard_states(store.engine)[group] == HardState(9, 2, 0)


def test_a_damaged_row_is_not_given_a_valid_checksum(tmp_path: Path) -> None:
    path = History(3).write(tmp_path / "data", 40, 40, ENTRIES)
    with closing(open_test_store(path)) as store:
        key, value = next(store.engine.scan(*shard_range(b"s", GROUP_0)))
        store.engine.write_ops([(key, value[:-1] + bytes([value[-1] ^ 1]))], sync=True)
    with pytest.raises(Damaged, match="checksum mismatch"):
        run_migration(path)
