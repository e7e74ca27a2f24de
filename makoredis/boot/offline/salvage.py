"""`makoredis salvage DIR`: rebuilds a stopped node's store from what is readable, and reports all that is lost.

A key is lost if any part of its value may be, and an older version of it is never used. The log's changes of a lost key
are removed too, up to the first that replaces its whole value. The report has (docs/adr/0156):

* the name of each lost key that anything still names;
* the slots of the unreadable rows and blocks, whose keys may have no name left;
* the time at which a damaged log ends. Later writes may build on the lost ones, so they go too.

The new store is built beside the old one, which is kept until the operator deletes it. An interrupted run is repeated.

Left out: damage to the store's manifest, or to a shard's checkpoint record or slot table. That needs a backup.
"""

import argparse
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import field, replace
from functools import partial
from itertools import chain, groupby
from pathlib import Path

from makoredis.base.config import FileConfig, NodeConfig
from makoredis.base.console import time_text
from makoredis.base.errors import Fatal
from makoredis.base.files import replace_file, sync_directory
from makoredis.base.ids import DATABASES_MAX, SLOT_COUNT, ShardId
from makoredis.base.levels import BLOCKS
from makoredis.base.record import record
from makoredis.boot.offline.removal import INCOMPLETE, position_ops, shard_ops, stored_mark
from makoredis.boot.offline.survivor import carry_on, restore_epochs, stored_group
from makoredis.cluster.hosting.loader import stored_shards
from makoredis.cluster.topology.members import notes_of, wanted_group
from makoredis.cluster.topology.shard_set import METADATA, ShardSet, first_set
from makoredis.consensus.types import EntryKind
from makoredis.data.effects import REPLACES_VALUE, Delete, Effect, ExchangeDatabases, FlushDatabase, MoveValue
from makoredis.data.moves import Name
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY, SlotTable
from makoredis.data.slots import slot_of
from makoredis.data.stored_ids import StoredIds
from makoredis.storage.bad_sectors import zero_unreadable_pages
from makoredis.storage.directory import (
    IDENTITY_FILE,
    MARK_FILE,
    DataDirectory,
    Identity,
    keeping_owner,
    new_aside,
    read_identity,
    store_bytes,
    worker_directories,
)
from makoredis.storage.engine import Engine, LevelDbEngine, has_database
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import FORMAT_VERSION, hard_state_key
from makoredis.storage.log import load_log
from makoredis.storage.salvage import LogEnd, Place, SoundCopy
from makoredis.storage.salvage_blocks import SalvagedBlocks
from makoredis.storage.space import DiskSpace
from makoredis.storage.state import load_checkpoint, read_row
from makoredis.storage.store import open_store
from makoredis.txn.entries import decode_payload
from makoredis.txn.replica.checkpoint import decode_checkpoint
from resp.inline import quote_word

DATABASES = 16
"""The number of databases if a checkpoint of an early release does not state it."""
REPORT_FILE = "lost.txt"
_TABLE_NAME, _TABLE_ROW = (SLOT_TABLE_DB, SLOT_TABLE_KEY), (SLOT_TABLE_DB, 0, SLOT_TABLE_KEY)
_NO_REMEDY = "nothing was changed; restore a backup into an empty directory"
_HAS_REPLICAS = (
    "has other replicas, which would differ from this one; start the node to have it repaired, or add --alone if no "
    "other node has all the data"
)


@record
class _Losses:
    """What a store has lost."""

    names: list[Name] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    """A sentence on each loss that has no names."""
    is_standby: bool = False

    def key_lines(self) -> str:
        return "".join(f"{db} {quote_word(key).decode()}\n" for db, key in sorted(self.names))

    def summary(self) -> str:
        more = " by name, and an unknown number as stated above" if self.warnings else ""
        lines = [*self.warnings, f"lost keys: {len(self.names)}{more}", *[INCOMPLETE] * self.is_standby]
        return "".join(f"{line}\n" for line in lines)


def main(arguments: list[str]) -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(
        prog="makoredis salvage",
        description="Keep what is readable in the damaged data directory of a stopped node that has no replicas. "
        "Prints the database and name of each lost key, and the slots of those whose names are lost too. It needs "
        "free space for a copy of the data.",
    )
    parser.add_argument("directory", metavar="DIR", type=Path, help="the data directory")
    parser.add_argument(
        "--alone", action="store_true", help="for the last copy of replicated data: leave the cluster, as a new one"
    )
    parser.add_argument(
        "--accept-partial-migration",
        action="store_true",
        help="with --alone: go on although the node has only a part of a slot migration, and lose those slots' keys",
    )
    options = parser.parse_args(arguments)
    zero_unreadable_pages()
    path = each = options.directory
    try:
        if options.alone and worker_directories(path):
            raise Fatal(f"--alone: {path} has several workers, of which none has all shards")
        with keeping_owner(path):
            directories, has_losses = (path, *worker_directories(path).values()), False
            for each in directories:
                has_losses |= _salvage(each, is_alone=options.alone)
            if any(path.rglob(REPORT_FILE)):  # it may be of an interrupted run
                _reconcile(directories, has_losses=has_losses)
            if options.alone:
                checks_slots = not options.accept_partial_migration
                print(carry_on(FileConfig(), NodeConfig("n1", 1), path, checks_slots=checks_slots), file=sys.stderr)
    except Damaged as error:
        print(f"makoredis: {each}: {error.what}; {_NO_REMEDY}", file=sys.stderr)
        return 1
    except (Fatal, OSError) as error:
        print(f"makoredis: {error}", file=sys.stderr)
        return 1
    return 0


def _reconcile(directories: tuple[Path, ...], *, has_losses: bool) -> None:
    """Makes all workers' stores agree on epochs and on a standby's position. Raises: Fatal, OSError."""
    with ExitStack() as stack:
        stores = []
        for path in directories:
            if own := read_identity(path):
                store = open_store(path, cluster=own.cluster, node_id=own.node_id, now_ms=0, uses_ballast=True)
                stores.append(stack.enter_context(closing(store)))
                if has_losses and (mark := stored_mark(path)):
                    store.write_ops(position_ops(store.engine, mark), sync=True)
        restore_epochs(stores)


def _salvage(path: Path, *, is_alone: bool) -> bool:
    """Returns whether anything is lost. Raises: Fatal, OSError."""
    if not (path / IDENTITY_FILE).is_file():
        raise Fatal(f"{path} is not the data directory of a node")
    with closing(DataDirectory(path)) as directory:
        identity, old = directory.read_identity(), directory.database_path
        if identity is None or identity.format_version != FORMAT_VERSION:
            raise Fatal(f"{path} has the format of an earlier release; {_NO_REMEDY}")
        new = old.with_suffix(".new")
        if not old.exists() and has_database(new):  # the last run was interrupted after its report
            new.rename(old)
            print(f"{path}: an interrupted salvage is finished; see damaged-*/{REPORT_FILE}", file=sys.stderr)
        shutil.rmtree(new, ignore_errors=True)
        if not DiskSpace(path).make_room(size := store_bytes(path)):
            raise Fatal(f"{path}: the copy needs {size:,} bytes of free space; nothing was changed")
        try:
            new.mkdir(mode=0o700)
            with closing(LevelDbEngine(new, create=True)) as engine:
                copy = SoundCopy(old, path / MARK_FILE, engine)
                losses, shared = _rebuild(copy, identity)
                if losses != _Losses() and (mark := stored_mark(path)):
                    engine.write_ops(position_ops(engine, mark), sync=False)
                    losses = replace(losses, is_standby=True)
                engine.sync()
            is_damaged = copy.is_damaged or losses != _Losses()
            if shared and not is_alone and (is_damaged or identity.damage):
                raise Fatal(f"{shared} {_HAS_REPLICAS}")
            if is_damaged:
                if shared:  # until it has left its cluster, it must not count as a sound replica
                    directory.note_damage("it was salvaged")
                _exchange(directory, new, losses)
            else:
                print(f"{path}: no damage was found; nothing was changed", file=sys.stderr)
        finally:
            if old.exists():
                shutil.rmtree(new, ignore_errors=True)
        if identity.damage and not shared:
            directory.note_damage("")
    return losses != _Losses()


def _exchange(directory: DataDirectory, new: Path, losses: _Losses) -> None:
    """Reports the losses, and only then puts the new store in the old one's place. Raises: OSError."""
    path, aside = directory.path, new_aside(directory.path)
    replace_file(aside / REPORT_FILE, (losses.key_lines() + losses.summary()).encode())
    print(losses.key_lines(), end="", flush=True)
    print(losses.summary(), end="", file=sys.stderr)
    sync_directory(new)
    directory.database_path.rename(aside / directory.database_path.name)
    sync_directory(aside)
    if (path / MARK_FILE).exists():  # it would miss the lost writes
        (path / MARK_FILE).rename(aside / MARK_FILE)
    new.rename(directory.database_path)
    sync_directory(path)
    print(
        f"Start the node, take a backup, and check its disk. The damaged store and this report are in {aside}; delete "
        "it when you no longer need it",
        file=sys.stderr,
    )


def _rebuild(copy: SoundCopy, identity: Identity) -> tuple[_Losses, str]:
    """Makes the copy consistent. Returns what is lost, and the name of a group that has other replicas, if one has.

    Raises: Damaged.
    """
    new, losses, shared = copy.engine, _Losses(), ""
    copy.check_checkpoint(METADATA)
    end = copy.mend_log(METADATA)
    if end is LogEnd.CUT or copy.lost_names(METADATA) or load_checkpoint(new, METADATA).metadata is None:
        raise Damaged(new.place, "the metadata group's log or settings are lost")
    if end is LogEnd.DOUBTFUL:
        losses.warnings.append("the latest changes of nodes, shards, functions, users or parameters may be lost")
    if any(copy.lost_places(METADATA)):
        losses.warnings.append("functions, index definitions, users and shared parameters may be missing or outdated")
    cluster = stored_group(new, METADATA)[1]
    may_have_forgotten = copy.is_cut or end is LogEnd.DOUBTFUL or copy.is_in_doubt(hard_state_key(METADATA))
    if len(cluster.voters) > 1 and may_have_forgotten:
        shared = "the metadata group"  # the others may count on a vote or an entry of this node
    if copy.is_cut and cluster.members() != {identity.node_id}:
        losses.warnings.append("the log is damaged: any shard that has moved here since is lost; that needs a backup")
    known = notes_of(cluster).shard_set or first_set(max(stored_shards(new), default=1))
    wanted = [shard for shard in known.replicated() if identity.node_id in wanted_group(cluster, shard).members()]
    for shard in {*stored_shards(new), *wanted}:
        copy.check_checkpoint(shard)
    for shard in stored_shards(new):
        has_gap = copy.mend_log(shard) is not LogEnd.WHOLE
        if len(stored_group(new, shard)[1].members()) > 1:
            shared = f"shard {shard}"
        _remove_lost(copy, shard, known, losses, has_blocks=identity.level >= BLOCKS)
        if copy.is_cut or has_gap:
            since = f"after {time_text(ts / 1e6)}" if (ts := _last_ts(new, shard)) else "since the first start"
            losses.warnings.append(f"the log is damaged: the writes to shard {shard} {since} are lost, or kept in part")
    return losses, shared


def _has_first_slots(copy: SoundCopy, shard: ShardId, known: ShardSet, logged: set[Name]) -> bool:
    """Returns whether a shard can do without its slot table, because nothing that is left shows a slot migration."""
    engine, first = copy.engine, SlotTable.divided(known.first)
    if known.last == 1:
        return True
    if known.tombstones or stored_shards(engine) != known.replicated() or _TABLE_NAME in logged:
        return False
    for each in known.replicated():
        with suppress(Damaged):  # it has no such row
            if read_row(engine, each, load_checkpoint(engine, each).generation, _TABLE_ROW)[1] != first.encode():
                return False
    names = chain(logged, copy.names(shard), SalvagedBlocks(copy, shard).names())
    return all(first.shard_of(name[1]) == shard for name in names if name != _TABLE_NAME)


def _slot_ranges(first: Place, last: Place, databases: int) -> Iterator[tuple[int, int, int]]:
    """Yields each database between two places, with its first and last slot."""
    for db in range(first[0], min(last[0] + 1, databases)):
        yield db, first[1] if db == first[0] else 0, last[1] if db == last[0] else SLOT_COUNT - 1


def _last_ts(engine: Engine, shard: ShardId) -> int:
    checkpoint = load_checkpoint(engine, shard)
    entries = (each for each in load_log(engine, shard, checkpoint.index).entries if each.kind is EntryKind.NORMAL)
    saved_ts = decode_checkpoint(checkpoint.blob).ts if checkpoint.blob else 0
    return max([saved_ts, *(record.ts for each in entries for record in decode_payload(each.payload).transactions)])


def _remove_lost(copy: SoundCopy, shard: ShardId, known: ShardSet, losses: _Losses, *, has_blocks: bool) -> None:
    """Takes the lost keys out of a shard's rows and log, and reports those that the log does not rewrite.

    Raises: Damaged.
    """
    engine = copy.engine
    checkpoint = load_checkpoint(engine, shard)
    saved = decode_checkpoint(checkpoint.blob) if checkpoint.blob else None
    loaded = load_log(engine, shard, checkpoint.index)
    payloads = [(each, decode_payload(each.payload)) for each in loaded.entries if each.kind is EntryKind.NORMAL]
    records = [each for _, each in saved.undecided] if saved else []
    records += [each for _, payload in payloads for each in payload.transactions]
    effects = [effect for each in records for effect in each.effects]
    swapped = {db for each in effects if isinstance(each, ExchangeDatabases) for db in (each.first, each.second)}
    # The log may change a part of a value whose row is gone without a trace.
    logged = {(each.db, each.key) for each in effects if each.key is not None}
    logged |= {(each.source_db, each.source) for each in effects if isinstance(each, MoveValue)}
    logged |= {(other, key) for db, key in logged if db in swapped for other in swapped}
    generation, ids = checkpoint.generation, StoredIds(saved.stored_ids if saved else None)
    blocks, databases = SalvagedBlocks(copy, shard), min(saved.databases or DATABASES, DATABASES_MAX) if saved else 0
    blocks.empty_lost_runs(databases if has_blocks else 0)
    names = {(ids.holder(stored), key) for stored, key in chain(copy.lost_names(shard), blocks.overridden_names())}
    for db, key in logged:
        if copy.is_lost(shard, generation, (ids.of(db), slot_of(key), key)) or blocks.is_lost(ids.of(db), key):
            names.add((db, key))
    is_table_lost = copy.is_lost(shard, generation, _TABLE_ROW) and not _has_first_slots(copy, shard, known, logged)
    names.discard(_TABLE_NAME)
    if is_table_lost or any(db == SLOT_TABLE_DB for db, _ in names):
        raise Damaged(engine.place, f"the slot table of shard {shard} is lost")
    places = chain(copy.lost_places(shard), blocks.lost_places())
    ranges = {(a, b, ids.holder(stored)) for each in places for stored, a, b in _slot_ranges(*each, databases)}
    ranges |= {(a, b, other) for a, b, db in ranges if db in swapped for other in swapped}
    for (start, stop), run in groupby(sorted(ranges), key=lambda each: each[:2]):
        numbers = ",".join(str(db) for _, _, db in run)
        losses.warnings.append(f"unnamed keys may be lost: shard {shard}, db {numbers}, slots {start}-{stop}")
    if not names:
        return
    lost = _with_partners(names, effects)
    engine.write_ops(shard_ops(engine, shard, lost, partial(_without, lost)), sync=False)
    losses.names.extend(lost)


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
