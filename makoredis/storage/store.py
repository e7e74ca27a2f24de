"""An open data directory: lock, identity, ordered store, and the proof that nothing synced is missing from it.

Order of opening: lock, identity, store, batch number against the synced mark. Each step refuses with one line.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from threading import Lock
from typing import Any

from makoredis.base.errors import StorageError
from makoredis.base.files import sync_directory
from makoredis.base.ids import NodeId
from makoredis.base.levels import VALUE_FILES
from makoredis.storage.directory import ADMISSION_FIELDS, MARK_FILE, DataDirectory, Identity, check_identity
from makoredis.storage.engine import WRITE_BUFFER_BYTES, WRITE_BUFFER_BYTES_MAX, Batch, Engine, Ops
from makoredis.storage.errors import Damaged, DiskFull, FilesDeleted, read_failure
from makoredis.storage.file_sizes import FileSizes
from makoredis.storage.layout import BATCH_NUMBER_KEY, FORMAT_VERSION, seal, unseal
from makoredis.storage.separating_engine import SeparatingEngine
from makoredis.storage.space import BALLAST_BYTES, DISK_FREE_BYTES_MIN, DiskSpace
from makoredis.storage.synced import SyncedMark
from makoredis.storage.torn import find_torn_tail

EngineOpener = Callable[[Path, bool], Engine]
"""Opens the store in a directory; True to create it, False if it must exist."""
_new_engine: Callable[..., Engine] = SeparatingEngine
"""A variable, so that a simulation can replace it in the compiled build too."""


def open_leveldb(
    path: Path, create: bool, *, serves_reads: bool = False, buffer_bytes: int = WRITE_BUFFER_BYTES
) -> Engine:
    return _new_engine(path, create=create, serves_reads=serves_reads, write_buffer_bytes=buffer_bytes)


class Store:
    """One node's disk. What is written is numbered; `engine` is for reading and for making batches.

    Invariants:
    * The store's batch number ≥ the synced mark, at every moment and after every crash.
    * After `reopen` the engine is another object: do not keep it.
    """

    def __init__(
        self, directory: DataDirectory, identity: Identity, space: DiskSpace, open_engine: EngineOpener, *, create: bool
    ) -> None:
        self.directory = directory
        self.identity = identity
        self._identity_lock = Lock()
        self.space = space
        self._open_engine = open_engine
        self._mark = SyncedMark(directory.path / MARK_FILE)
        try:
            self.engine, self._written_number = self._open_checked(create)
        except StorageError:
            self._mark.close()
            raise
        self._next_number = self._written_number
        self.is_open = True
        """Not while it is opened anew, which may take until there is space on the disk. Nobody may read then."""
        self._damage = ""
        self.compactions: list[None] = []
        """It has an item for each manual compaction under way. A write may have to wait for those."""
        self._file_sizes = FileSizes(directory.database_path)

    @property
    def last_number(self) -> int:
        """The number that was given last."""
        return self._next_number

    @property
    def synced_number(self) -> int:
        """Everything up to this number is on the disk."""
        return self._mark.number

    def numbered(self, ops: Ops) -> tuple[int, Ops]:
        """Gives operations the next number. They have to be written in the order of their numbers."""
        self._next_number += 1
        number = self._next_number
        last: Ops = [(BATCH_NUMBER_KEY, seal(BATCH_NUMBER_KEY, number.to_bytes(8, "big")))]
        return number, ops + last

    def write(self, batches: Sequence[Batch], ops: Ops, number: int, *, sync: bool) -> None:
        """Writes batches of numbered operations as one, all or none; `number` is the last one's.

        Args:
            ops: the operations that the batches were made of.
        """
        self.engine.write(batches, sync=sync)
        self._written(ops, number, sync)

    def write_numbered(self, ops: Ops, number: int, *, sync: bool) -> None:
        """The same for numbered operations that no batch was made of."""
        self.engine.write_ops(ops, sync=sync)
        self._written(ops, number, sync)

    def _written(self, ops: Ops, number: int, sync: bool) -> None:
        if sync:
            self._mark.copy(self._written_number, number, ops)  # before anything of it is acknowledged
            self._mark.store(number)
        self._written_number = number

    def write_ops(self, ops: Ops, *, sync: bool) -> None:
        """Writes operations at once, for whoever has no disk thread yet."""
        number, ops = self.numbered(ops)
        self.write_numbered(ops, number, sync=sync)

    def sync(self) -> None:
        """Brings everything written so far to the disk; another thread may go on writing."""
        number = self._written_number
        self.engine.sync()
        self._mark.store(number)

    def compact(self, *span: bytes) -> None:
        """Compacts a range, or the whole store. It blocks."""
        self.compactions.append(None)
        try:
            self.engine.compact(*span)
        finally:
            self.compactions.pop()

    def reopen(self) -> None:
        """Opens the store anew after a failed write; whether the failed batch is in it is not known, and no matter.

        Raises:
            StorageError: it cannot be opened; may be tried again.
        """
        self.is_open = False
        self.engine.close()
        self.engine, self._written_number = self._open_checked(create=False)
        self._file_sizes = FileSizes(self.directory.database_path)
        self.is_open = True

    def renew(self) -> None:
        """Has the engine begin its history files anew, if the disk has room. Only the thread that writes may call it.

        Raises: DiskFull if `reopen` may help; otherwise FilesDeleted, because the memory may be the only whole copy.
        """
        engine = self.engine
        if self.space.free_bytes() < 2 * WRITE_BUFFER_BYTES_MAX:
            return
        engine.check_files()
        try:
            if engine.renew() and last_batch_number(engine) != self._written_number:
                raise Damaged(engine.place, "the end of the store is missing")
        except Damaged as error:
            self.is_open = False
            raise FilesDeleted(engine.place, f"a part of the store ({error.what})") from error
        except FilesDeleted:
            raise
        except StorageError as error:
            self.is_open = False
            raise DiskFull(str(error)) from error
        self._file_sizes = FileSizes(self.directory.database_path)

    def note_damage(self, error: Damaged) -> None:
        """Remembers damage that a reader has found and survived."""
        self._damage = f"{error.place}: {error.what}"

    def damage(self) -> str:
        """Returns what has been found damaged since the start; empty if nothing has."""
        if not self._damage and self.engine.damage():
            self._damage = f"{self.engine.place}: {self.engine.damage()}"
        return self._damage

    def set_format(self, version: int) -> None:
        """Notes that what is written from now on may be of a later format."""
        if version != self.identity.format_version:
            self._change_identity(format_version=version)

    def raise_level(self, level: int) -> None:
        """Notes that the stored forms of a later feature level may follow. Raises: StorageError."""
        self._change_identity(level=level)
        self._apply_level(self.engine)

    def _apply_level(self, engine: Engine) -> None:
        if self.identity.level >= VALUE_FILES:
            engine.allow_value_files()

    def keep_damage(self, reason: str) -> None:
        """Notes why the node waits for a repair; empty when it no longer does. Raises: StorageError."""
        self._change_identity(damage=reason)

    def keep_settings(self, election_ms: int, databases: int) -> None:
        """Notes the settings on which peers rely. Raises: StorageError."""
        self._change_identity(election_ms=election_ms, databases=databases)

    def keep_admission(self, **fields: Any) -> None:
        """Notes a step of `cluster.identity`, in the fields that are kept for it. Raises: StorageError."""
        assert fields.keys() <= ADMISSION_FIELDS, fields
        self._change_identity(**fields)

    def leave_cluster(self, cluster: str, cluster_id: str, former_id: str) -> None:
        """Notes the cluster of one that `--alone` has made. No replica is left for a repair. Raises: StorageError."""
        self._change_identity(cluster=cluster, cluster_id=cluster_id, former_cluster_id=former_id, damage="")

    def _change_identity(self, **fields: Any) -> None:
        """Returns when the change is on the disk."""
        identity = replace(self.identity, **fields)
        with self._identity_lock:
            self.directory.change_identity(identity)
            self.identity = identity

    def restore_identity(self) -> None:
        """Writes the identity file again if another program has deleted it. Any thread may call it."""
        with self._identity_lock:
            self.directory.restore_identity(self.identity)

    def disk_bytes(self) -> tuple[int, int]:
        """What the store's files take, and how much of that is its journal, which is in no table yet."""
        return self._file_sizes.measure()

    def close(self) -> None:
        """Syncs nothing that was not synced; releases the directory."""
        self.engine.close()
        self._mark.close()
        self.directory.close()

    def _open_checked(self, create: bool) -> tuple[Engine, int]:
        """The engine and its batch number, which must not be behind the mark once the latest writes are there again."""
        engine = self._open_whole(create)
        self._apply_level(engine)
        try:
            number = last_batch_number(engine)
            while (lost := self._mark.after(number)) is not None:
                number, ops = lost
                engine.write_ops(ops, sync=True)
            if number < self._mark.number:
                raise Damaged(
                    engine.place,
                    f"the end of the store is missing: batch {self._mark.number} was synced, the last there is "
                    f"{number} (a file is missing, cut off or damaged)",
                )
        except StorageError:
            engine.close()
            raise
        return engine, number

    def _open_whole(self, create: bool) -> Engine:
        """The engine, without what a power cut has torn."""
        path = self.directory.database_path
        self._cut_torn_tail(is_suspected=False)
        try:
            return self._open_engine(path, create)
        except Damaged:
            if not self._cut_torn_tail(is_suspected=True):
                raise
        return self._open_engine(path, create)

    def _cut_torn_tail(self, *, is_suspected: bool) -> bool:
        """Returns whether there was one. Raises: Damaged if it is known to have been synced."""
        path = self.directory.database_path
        try:
            is_suspected = is_suspected or find_torn_tail(path, checks_records=False) is not None
            tail = find_torn_tail(path, checks_records=True) if is_suspected else None
            if tail is None:
                return False
            number = _number_in(tail.last_write)
            if number is not None and not self._mark.covers(number):
                what = f"batch {self._mark.number} was synced, but the log has a gap or zeros behind batch {number}"
                raise Damaged(str(path), what)
            tail.cut()
        except OSError as error:
            raise read_failure(error, str(path)) from error
        return True


def _number_in(write: bytes) -> int | None:
    """The batch number with which a record of the engine's log ends."""
    number = write[-8:]
    return int.from_bytes(number, "big") if number and write.endswith(seal(BATCH_NUMBER_KEY, number)) else None


def last_batch_number(engine: Engine) -> int:
    """Returns the number of the last batch that a store has; 0 if it has none."""
    value = engine.get(BATCH_NUMBER_KEY)
    return 0 if value is None else int.from_bytes(unseal(BATCH_NUMBER_KEY, value, engine.place), "big")


def open_store(
    path: Path,
    *,
    cluster: str,
    node_id: NodeId,
    now_ms: int,
    disk_free_bytes_min: int = DISK_FREE_BYTES_MIN,
    ballast_bytes: int = BALLAST_BYTES,
    open_engine: EngineOpener = open_leveldb,
    uses_ballast: bool = False,
) -> Store:
    """Opens a node's data directory. One that does not exist or is empty becomes this node's.

    Args:
        now_ms: wall clock, for the identity of a new directory.
        uses_ballast: its space is needed now. It returns with a later `DiskSpace.is_low`.
    Raises:
        DirectoryRefused: it is in use, or not this node's.
        Damaged: what is in it is not what was written.
        StorageError: the disk fails.
    """
    directory = DataDirectory(path)
    try:
        space = DiskSpace(path, free_bytes_min=disk_free_bytes_min, ballast_bytes=ballast_bytes)
        identity = directory.read_identity()
        if identity is not None:
            check_identity(path, identity, cluster, node_id)
            if uses_ballast:
                space.release_ballast()
        if identity is not None and directory.clear_unwritten_replacement():
            store = Store(directory, identity, space, open_engine, create=True)
            sync_directory(directory.database_path)
            sync_directory(path)
        elif identity is not None:
            try:
                store = Store(directory, identity, space, open_engine, create=False)
            except DiskFull:
                space.release_ballast()  # it is kept for this: opening writes a table first
                store = Store(directory, identity, space, open_engine, create=False)
        else:
            identity = Identity(FORMAT_VERSION, cluster, node_id, now_ms)
            directory.begin_initialising(identity)
            store = Store(directory, identity, space, open_engine, create=True)
            directory.finish_initialising()
        if not uses_ballast:
            space.place_ballast()
    except BaseException:
        directory.close()
        raise
    return store
