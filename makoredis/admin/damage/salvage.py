"""`makoredis salvage DIR`: rebuilds a stopped node's store from what is readable, and names the keys that are lost.

LevelDB cannot drop a damaged block, so all sound rows are copied to a new store. A key is lost if any part of its value
is not among them. An older version of it is never used. The log's changes of a lost key are removed too, up to the
first that replaces its whole value. The old store is kept until the operator deletes it.

A damaged log, or journal of the store, ends before the damage. Which keys the lost writes had cannot be told, and later
ones may build on them, so those go too.

Left out: damage to the store's manifest, to the metadata group or to the shards' own records. That needs a backup.
"""

import argparse
import os
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

from makoredis.admin.start.survivor import stored_group
from makoredis.base.console import time_text
from makoredis.base.errors import Fatal
from makoredis.base.files import sync_directory
from makoredis.base.ids import ShardId
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.consensus.types import EntryKind
from makoredis.data.effects import REPLACES_VALUE, Delete, Effect, ExchangeDatabases, FlushDatabase, MoveValue
from makoredis.data.moves import Name
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.data.slots import slot_of
from makoredis.storage.directory import (
    DAMAGED_PREFIX,
    IDENTITY_FILE,
    MARK_FILE,
    DataDirectory,
    Identity,
    worker_directories,
)
from makoredis.storage.engine import LevelDbEngine, Ops
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import FORMAT_VERSION, checkpoint_key, seal
from makoredis.storage.log import encode_record, load_hard_states, load_log
from makoredis.storage.salvage import copy_sound_rows, mend_log, removal_ops, unreadable_keys
from makoredis.storage.state import load_checkpoint
from makoredis.storage.store import open_store
from makoredis.storage.torn import cut_at_damage
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import TransactionRecord, decode_payload
from makoredis.txn.state.checkpoint import decode_checkpoint
from resp.inline import quote_word

_NO_REMEDY = "nothing was changed; restore a backup into an empty directory"


def main(arguments: list[str]) -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(
        prog="makoredis salvage",
        description="Keep what is readable in the damaged data directory of a stopped node that has no replicas. "
        "Prints the database and name of each lost key. It needs free space for a copy of the data.",
    )
    parser.add_argument("directory", metavar="DIR", type=Path, help="the data directory")
    path = each = parser.parse_args(arguments).directory
    try:
        for each in (path, *worker_directories(path).values()):
            _salvage(each)
    except Damaged as error:
        print(f"makoredis: {each}: {error.what}; {_NO_REMEDY}", file=sys.stderr)
        return 1
    except (Fatal, OSError) as error:
        print(f"makoredis: {error}", file=sys.stderr)
        return 1
    return 0


def _salvage(path: Path) -> None:
    """Raises: Fatal, OSError."""
    if not (path / IDENTITY_FILE).is_file():
        raise Fatal(f"{path} is not the data directory of a node")
    with closing(DataDirectory(path)) as directory:
        identity = directory.read_identity()
    if identity is None or identity.format_version != FORMAT_VERSION:
        raise Fatal(f"{path} has the format of an earlier release; {_NO_REMEDY}")
    aside = path / f"{DAMAGED_PREFIX}{time.strftime('%Y%m%d-%H%M%S')}"
    with ExitStack() as stack, ExitStack() as undo:
        old = _open(stack, path, identity)
        aside.mkdir(mode=0o700)
        undo.callback(shutil.rmtree, aside)
        is_cut = old is None
        old = old or stack.enter_context(closing(_open_cut(directory.database_path, aside / "cut")))
        with closing(LevelDbEngine(aside / "new", create=True)) as new:
            lost, ends = _rebuild(old, new, is_cut=is_cut)
        if not (lost or ends or old.damage()):
            print(f"{path}: no damage was found; nothing was changed", file=sys.stderr)
            return
        undo.pop_all()
        old.close()
        (aside / "new").chmod(0o700)
        sync_directory(aside / "new")
        directory.database_path.rename(aside / "db")
        (aside / "new").rename(directory.database_path)
        if (path / MARK_FILE).exists():  # it would miss the lost writes, or repeat the last ones
            (path / MARK_FILE).rename(aside / MARK_FILE)
        sync_directory(aside)
        sync_directory(path)
    shutil.rmtree(aside / "cut", ignore_errors=True)
    for db, key in lost:
        print(db, quote_word(key).decode())
    for shard, ts in ends.items():
        since = f"after {time_text(ts / 1e6)}" if ts else "since the first start"
        print(f"the log is damaged: the writes to shard {shard} {since} are lost, or kept in part", file=sys.stderr)
    print(
        f"lost keys: {len(lost)}, and any whose name was damaged too. Start the node, take a backup, and check its "
        f"disk. The damaged store is in {aside}; delete it when you no longer need it",
        file=sys.stderr,
    )


def _open(stack: ExitStack, path: Path, identity: Identity) -> LevelDbEngine | None:
    """Locks the directory. None if a start would refuse the store's journal."""
    try:
        store = open_store(path, cluster=identity.cluster, node_id=identity.node_id, now_ms=0, ballast_bytes=0)
    except Damaged:
        stack.enter_context(closing(DataDirectory(path)))
        return None
    stack.enter_context(closing(store))
    assert isinstance(store.engine, LevelDbEngine)
    return store.engine


def _open_cut(database: Path, copy: Path) -> LevelDbEngine:
    """A copy whose journal ends before its damage. Tables never change, so they are linked."""
    if not (database / "CURRENT").exists():
        raise Damaged(str(database), "the database is missing (no CURRENT file)")
    copy.mkdir()
    for file in database.iterdir():
        (os.link if file.suffix == ".ldb" else shutil.copyfile)(file, copy / file.name)
    cut_at_damage(copy)
    return LevelDbEngine(copy, create=False)


def _rebuild(old: LevelDbEngine, new: LevelDbEngine, *, is_cut: bool) -> tuple[list[Name], dict[ShardId, int]]:
    """Returns the lost keys, and the last timestamp of each shard that has lost its log's end. Raises: Fatal."""
    dropped, found, ends = copy_sound_rows(old, new), list[Name](), dict[ShardId, int]()
    for shard in load_hard_states(new):
        has_gap = mend_log(old, new, shard)
        if (old.damage() or is_cut or has_gap) and len(stored_group(new, shard)[1].voters) > 1 and shard != METADATA:
            raise Fatal(f"shard {shard} has other replicas, which would differ from this one; start with --repair")
        names = unreadable_keys(new, shard, dropped)
        if (shard == METADATA and (names or has_gap)) or any(db == SLOT_TABLE_DB for db, _ in names):
            raise Damaged(old.place, f"the settings or the slots of shard {shard} are lost")
        if shard == METADATA and is_cut and len(stored_group(new, shard)[1].voters) > 1:
            raise Fatal("this node would forget votes that other nodes count on; start with --repair")
        if names:
            found += _remove(new, shard, names)
        if shard != METADATA and (is_cut or has_gap):
            ends[shard] = _last_ts(new, shard)
    if is_cut and not ends:
        raise Damaged(old.place, "nothing of the store is left before the damage")
    new.sync()
    return sorted(found), ends


def _last_ts(engine: LevelDbEngine, shard: ShardId) -> int:
    checkpoint = load_checkpoint(engine, shard)
    entries = (each for each in load_log(engine, shard, checkpoint.index).entries if each.kind is EntryKind.NORMAL)
    saved_ts = decode_checkpoint(checkpoint.blob).ts if checkpoint.blob else 0
    return max([saved_ts, *(record.ts for each in entries for record in decode_payload(each.payload).transactions)])


def _remove(engine: LevelDbEngine, shard: ShardId, names: set[Name]) -> set[Name]:
    """Takes keys out of a shard's rows and log. Returns those that the log does not write anew."""
    checkpoint = load_checkpoint(engine, shard)
    saved, loaded = decode_checkpoint(checkpoint.blob), load_log(engine, shard, checkpoint.index)
    payloads = [(each, decode_payload(each.payload)) for each in loaded.entries if each.kind is EntryKind.NORMAL]
    records = [each for _, each in saved.undecided] + [each for _, one in payloads for each in one.transactions]
    lost = _with_partners(names, [effect for record in records for effect in record.effects])
    ops: Ops = [op for db, key in lost for op in removal_ops(shard, checkpoint.generation, (db, slot_of(key), key))]

    def cleared(record: TransactionRecord) -> TransactionRecord:
        return changed(record, effects=[*_without(lost, record.effects)])

    saved = changed(saved, undecided=[(index, cleared(record)) for index, record in saved.undecided])
    row = checkpoint_key(shard)
    ops.append((row, seal(row, wire_encode(changed(checkpoint, blob=wire_encode(saved))))))
    for entry, payload in payloads:
        if (transactions := [*map(cleared, payload.transactions)]) != payload.transactions:
            rewritten = changed(entry, payload=encode_payload(changed(payload, transactions=transactions)))
            ops.append(encode_record(shard, rewritten, loaded.log.terms.term_at(entry.index - 1)))
    engine.write_ops(ops, sync=True)
    return lost


def _with_partners(names: set[Name], effects: list[Effect]) -> set[Name]:
    """Also the keys with which the log exchanges their values. Rows of any moment in between may be on the disk."""
    lost, count = set(names), 0
    while count != len(lost):
        count = len(lost)
        for effect in effects:
            if isinstance(effect, MoveValue):
                pair = {(effect.source_db, effect.source), (effect.db, effect.key)}
                lost |= pair if pair & lost else set()
            elif isinstance(effect, ExchangeDatabases):
                both = (effect.first, effect.second)
                lost |= {(other, key) for db, key in lost if db in both for other in both}
    return lost


def _without(lost: set[Name], effects: list[Effect]) -> Iterator[Effect]:
    """The effects that need no lost value. A key leaves `lost` when its whole value is replaced."""
    for effect in effects:
        if isinstance(effect, MoveValue) and (effect.source_db, effect.source) in lost:
            lost.add((effect.db, effect.key))
            yield Delete(effect.db, effect.key)
            continue
        if isinstance(effect, FlushDatabase):
            lost -= {name for name in lost if name[0] == effect.db}
        elif isinstance(effect, ExchangeDatabases):
            other = {effect.first: effect.second, effect.second: effect.first}
            exchanged = {(other.get(db, db), key) for db, key in lost}
            lost.clear()
            lost |= exchanged
        elif effect.key is not None and type(effect) in REPLACES_VALUE:
            lost.discard((effect.db, effect.key))
        if effect.key is None or (effect.db, effect.key) not in lost:
            yield effect
