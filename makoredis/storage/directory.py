"""A node's data directory: whose it is, and that one process has it.

* `identity.json` is written last when a directory is initialised. Until then `identity.new` stands for it: a directory
  with that one alone was never in use, and initialising it begins again.
* A directory that holds something but no identity is not ours and is left alone.
* A directory of another cluster, node or format is refused, because starting on it would mix two histories.
* An unfinished `Intent` is an empty file. It moves with the old data, because an emptied directory looks new.
"""

import fcntl
import glob
import json
import os
import re
import secrets
import shutil
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import field, replace
from enum import Enum
from itertools import chain, count
from pathlib import Path

import msgspec

from makoredis.base.console import Console, log
from makoredis.base.errors import StorageError
from makoredis.base.files import copy_owner, replace_file, sync_directory
from makoredis.base.ids import NodeId
from makoredis.base.levels import FIRST_LEVEL, LEVEL_MAX
from makoredis.base.record import record
from makoredis.storage.bad_sectors import read_with_zeros
from makoredis.storage.errors import Damaged, DirectoryRefused, failure, read_failure
from makoredis.storage.layout import FORMAT_VERSION

IDENTITY_FILE = "identity.json"
MEMBER_FILE = "member.json"
"""Written before the directory is initialised, by a node that joins a cluster (`admin.member`)."""
WORKER_PREFIX = "worker-"
"""Begins the names of the directories of the second and further workers (`admin.workers`)."""
OWNER_FILE = "owner.json"
"""Says which of the servers that share a Redis `dir` uses this directory (`boot.setup.data_path`)."""
NEW_IDENTITY_FILE = "identity.new"
_LOCK_FILE = "lock"
_DATABASE_DIRECTORY = "db"
MARK_FILE = "synced"
_PROCESSES_FILE = "processes.json"
DAMAGED_PREFIX = "damaged-"
"""Begins the name of a folder that a repair has moved the old data to, where it could not rename the directory."""
_NOT_DATA = re.compile(
    r"lost\+found|\.snapshots?|\.zfs|\.fseventsd|\.Spotlight-V100|\.Trash.*|System Volume Information"
    r"|\.DS_Store|\._.*|\.localized|[Tt]humbs\.db|[Dd]esktop\.ini|\.directory|\.(git)?keep|\.gitignore"
    rf"|{re.escape(OWNER_FILE)}(\.new)?|{DAMAGED_PREFIX}\d{{8}}-\d{{6}}(-\d+)?"
)
"""What file systems, file managers, version control and repairs leave in a directory. It is never touched."""
_OF_OTHERS = re.compile(rf"{re.escape(MEMBER_FILE)}(\.new)?|{WORKER_PREFIX}\d+(\.removed)?|repair-unfinished")
"""What belongs to the node but not to its store. Initialising leaves it, and a repair moves it."""
_REPLACING, MEMBER_STANDING = 1, 3
"""Values of the cluster layer's `Standing`."""
ADMISSION_FIELDS = {"directory_id", "cluster_id", "standing", "admitted", "forgotten_index", "lost", "level"}
PROCESSES_MAX = 16
"""So many of the latest are known."""


class OtherNode(DirectoryRefused):
    """The directory belongs to another node or cluster."""


class Intent(Enum):
    """What a start has begun, and a later one has to finish. The value is the name of its file."""

    NONE = ""
    REPAIR = "repair-unfinished"
    ALONE = "alone-unfinished"


@record
class Identity:
    """Whose directory it is."""

    format_version: int
    cluster: str
    node_id: NodeId
    created_ms: int
    """Wall clock in milliseconds when it was initialised."""
    directory_id: str = ""
    """Random. This and the rest are kept for `cluster.identity`; earlier releases did not write them."""
    cluster_id: str = ""
    standing: int = 0
    admitted: tuple[int, int] = (0, 0)
    forgotten_index: int = 0
    lost: dict[int, int] = field(default_factory=dict)
    former_cluster_id: str = ""
    level: int = FIRST_LEVEL
    """The directory may hold the stored forms of the feature levels up to this one."""
    damage: str = ""
    """Why the node waits for a repair; empty if it does not."""
    election_ms: int = 0
    """The election timeout of the last start with peers; 0 if it is not known."""
    databases: int = 0
    """The number of databases that all members are known to have; 0 if it is not known."""


class DataDirectory:
    """A locked data directory. Everything else of this layer lives in it."""

    def __init__(self, path: Path) -> None:
        """Takes the directory for this process, making it if needed.

        Raises:
            DirectoryRefused: another process has it, or it holds something that is not ours.
        """
        self.path = path
        try:
            create_directory(path)
            _refuse_foreign(path)
            self._protect()
            self._lock: int | None = _take_lock(path)
        except OSError as error:
            raise failure(error, f"{path}: {error.strerror}; check the path and its owner") from error

    @property
    def database_path(self) -> Path:
        """Where the ordered store has its files."""
        return self.path / _DATABASE_DIRECTORY

    def _protect(self) -> None:
        """The log has passwords in clear text. The directory itself keeps its mode, and so does what an operator has
        opened to a group alone."""
        for name in (_DATABASE_DIRECTORY, MARK_FILE):
            with suppress(OSError):  # it does not exist yet, or has another owner
                mode = stat.S_IMODE((self.path / name).stat().st_mode)
                if mode & stat.S_IRWXO:
                    (self.path / name).chmod(mode & ~0o077)

    def read_identity(self) -> Identity | None:
        """See the function `read_identity`."""
        return read_identity(self.path)

    def change_identity(self, identity: Identity) -> None:
        """Replaces the identity of a directory that is in use. Other layers call `Store`'s named changes."""
        is_new = not os.path.lexists(self.path / NEW_IDENTITY_FILE)
        try:
            self._write_identity(identity)
        except OSError as error:
            if is_new:  # should the identity be lost, this file would make a start clear the directory
                with suppress(OSError):
                    (self.path / NEW_IDENTITY_FILE).unlink()
            raise failure(error, f"{self.path}: {error.strerror}; cannot write {IDENTITY_FILE}") from error
        self.finish_initialising()

    def restore_identity(self, identity: Identity) -> None:
        """Writes a deleted identity file again. It avoids `identity.new`, which alone marks the data as unused."""
        file = self.path / IDENTITY_FILE
        with suppress(OSError):  # the next check retries
            if not file.exists():
                replace_file(file, _encode(identity).encode())
                log("warning", f"{file} was deleted, and is restored; keep clean-up jobs away from the data directory")

    def _write_identity(self, identity: Identity) -> None:
        _write_synced(self.path / NEW_IDENTITY_FILE, _encode(identity))
        copy_owner(self.path / IDENTITY_FILE, self.path / NEW_IDENTITY_FILE)  # `keeping_owner` goes by it

    def begin_initialising(self, identity: Identity) -> None:
        """Notes the identity to be, and clears what an interrupted attempt left."""
        try:
            for entry in _stored(self.path):
                if entry.is_dir():
                    shutil.rmtree(entry)
                elif entry.name != NEW_IDENTITY_FILE:  # it shows that the rest is left over
                    entry.unlink()
            self._write_identity(identity)
            sync_directory(self.path)
            sync_directory(self.path.parent)
        except OSError as error:
            raise StorageError(f"{self.path}: {error.strerror}; cannot initialise the directory") from error

    def finish_initialising(self) -> None:
        """Makes the identity final: from here on the directory may hold acknowledged data."""
        self._protect()
        try:
            if self.database_path.exists():
                sync_directory(self.database_path)  # LevelDB leaves that out for the files of a new database
            sync_directory(self.path)
            os.rename(self.path / NEW_IDENTITY_FILE, self.path / IDENTITY_FILE)
            sync_directory(self.path)
        except OSError as error:
            raise failure(error, f"{self.path}: {error.strerror}; cannot initialise the directory") from error

    def adopt(self, loaded: Path) -> None:
        """Finishes initialising with the content of another data directory, except for files that both have."""
        identity = read_identity(loaded)
        assert identity is not None
        for entry in loaded.iterdir():
            if entry.name != IDENTITY_FILE and not (self.path / entry.name).exists():
                entry.rename(self.path / entry.name)
        sync_directory(self.path)
        self.change_identity(identity)

    def note_damage(self, damage: str) -> None:
        """Changes `Identity.damage` of a stopped node."""
        if (identity := self.read_identity()) is not None:
            self.change_identity(replace(identity, damage=damage))

    def record_intent(self, intent: Intent) -> None:
        """Returns when the record is on the disk. Raises: OSError."""
        (self.path / intent.value).touch()
        sync_directory(self.path)

    def finish_intent(self) -> None:
        """Records that a usual start is safe again. Raises: OSError."""
        for file in intent_files(self.path):
            sync_directory(self.path.parent)  # a rename has to last
            file.unlink()
            sync_directory(file.parent)

    def put_aside(self) -> Path:
        """Renames the directory, or else moves its content into a folder within it: a mount point cannot be renamed,
        and a symbolic link or the working directory must go on naming the same place.

        Returns: where the old data is. Every start resumes the repair until `finish_intent`.
        Raises: OSError.
        """
        self.record_intent(Intent.REPAIR)
        if not self.path.is_symlink() and not self.path.samefile("."):
            with suppress(OSError):
                return self.path.rename(_unused_aside(f"{self.path}."))
        aside = new_aside(self.path)
        # The identity goes last, so that an interrupted move leaves a directory that is still recognised.
        _move(sorted(_content(self.path), key=lambda each: each.name in (IDENTITY_FILE, NEW_IDENTITY_FILE)), aside)
        return aside

    def begin_replacing(self, cluster: str, node_id: NodeId) -> None:
        """Ends a repair by giving the emptied directory an identity with which it cannot found a cluster."""
        self.change_identity(successor_of(Identity(FORMAT_VERSION, cluster, node_id, 0)))
        self.finish_intent()

    def clear_unwritten_replacement(self) -> bool:
        """Returns whether a repair's new store is yet to be created, and deletes what a power cut has left of it."""
        data = (each for each in self.database_path.glob("*") if each.suffix in (".log", ".ldb"))
        if not is_replacing(self.path) or any(each.stat().st_size for each in data):
            return False
        shutil.rmtree(self.database_path, ignore_errors=True)
        return True

    def put_store_aside(self, successor: Identity) -> Path:
        """Moves the store into a new folder, and returns that. The workers and the member file stay.

        The database goes first and the identity changes last, so an interrupted call leaves a damaged directory.

        Raises: OSError, StorageError.
        """
        entries = [each for each in _stored(self.path) if each.name not in (IDENTITY_FILE, NEW_IDENTITY_FILE)]
        aside = new_aside(self.path)
        shutil.copyfile(self.path / IDENTITY_FILE, aside / IDENTITY_FILE)
        _move(sorted(entries, key=lambda each: each != self.database_path), aside)
        self.finish_intent()
        self.change_identity(successor)
        return aside

    def begin_process(self, incarnation: int) -> list[int]:
        """Notes the name of the process that has the directory. Returns those of the ones before it, which have ended.

        Raises:
            Damaged: the file cannot be understood.
        """
        file = self.path / _PROCESSES_FILE
        try:
            earlier = [int(each) for each in json.loads(read_with_zeros(file)[0])] if file.exists() else []
            new = self.path / (_PROCESSES_FILE + ".new")
            _write_synced(new, json.dumps([*earlier, incarnation][-PROCESSES_MAX:]) + "\n")
            os.rename(new, file)
            sync_directory(self.path)
        except (ValueError, TypeError) as error:
            raise Damaged(str(file), f"is not a list of processes ({error!r}); it may be deleted") from error
        except OSError as error:
            raise failure(error, f"{file}: {error.strerror}; check the disk") from error
        return earlier

    def close(self) -> None:
        """Gives the directory up."""
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None


def _encode(identity: Identity) -> str:
    fields = {name: getattr(identity, name) for name in Identity.__slots__}  # type: ignore[attr-defined]
    return json.dumps(fields, indent=2) + "\n"


def read_identity(path: Path) -> Identity | None:
    """The identity; None if the directory was never completely initialised.

    Raises:
        Damaged: the file cannot be understood.
        DirectoryRefused: the format is of another version.
    """
    file = path / IDENTITY_FILE
    if not file.exists():
        return None
    try:
        identity = msgspec.json.decode(file.read_bytes(), type=Identity)
    except ValueError as error:
        raise Damaged(str(file), f"is not a valid identity file ({error!r})") from error
    except OSError as error:
        raise read_failure(error, str(file)) from error
    if identity.format_version < 1 or not 0 <= identity.standing <= MEMBER_STANDING:
        raise Damaged(str(file), "has an impossible format_version or standing")
    if identity.format_version > FORMAT_VERSION:
        raise DirectoryRefused(
            f"{file}: format version {identity.format_version}, this makoredis reads up to {FORMAT_VERSION}; "
            "use the version that wrote it"
        )
    if identity.level > LEVEL_MAX:
        raise DirectoryRefused(
            f"{path}: is at feature level {identity.level}, and this makoredis supports only up to "
            f"{LEVEL_MAX}; start the later version that wrote it"
        )
    return identity


def has_data(path: Path) -> bool:
    """Returns whether a node has ever run on a directory."""
    return (path / IDENTITY_FILE).exists()


def intent_files(path: Path) -> list[Path]:
    """Returns the records of an unfinished intent, wherever a move has left them. 0.6.0 also wrote one into `db`."""
    moved = f"{DAMAGED_PREFIX}*/{Intent.REPAIR.value}"
    places = (f"/{Intent.REPAIR.value}", f"/{moved}", f".{moved}", "/db/repair-requested", f"/{Intent.ALONE.value}")
    return [Path(file) for place in places for file in glob.glob(glob.escape(str(path)) + place)]


def withdraw_repair(path: Path) -> None:
    """Deletes the record of a repair, unless that has moved with the data. Raises: OSError."""
    with suppress(FileNotFoundError):
        (path / Intent.REPAIR.value).unlink()
        sync_directory(path)


def old_places(path: Path) -> list[Path]:
    """Returns a directory, and the folders to which an unfinished repair has moved its content."""
    return [path, *(file.parent for file in intent_files(path))]


def read_intent(path: Path) -> Intent:
    """Returns what an earlier start has left unfinished."""
    names = {file.name for file in intent_files(path)}
    return Intent.REPAIR if names - {Intent.ALONE.value} else Intent.ALONE if names else Intent.NONE


def repairable_identity(path: Path) -> Identity | None:
    """Returns a directory's identity if that proves to the planner whose it is."""
    with suppress(StorageError):
        if (found := read_identity(path)) is not None and found.standing == MEMBER_STANDING:
            return found
    return None


def successor_of(old: Identity) -> Identity:
    """Returns the identity of an emptied directory. It takes part in no group until the cluster has recorded its id."""
    fresh = Identity(FORMAT_VERSION, old.cluster, old.node_id, time.time_ns() // 1_000_000, secrets.token_hex(16))
    return replace(fresh, cluster_id=old.cluster_id, standing=_REPLACING, level=old.level)


def is_replacing(path: Path) -> bool:
    """Returns whether a directory takes the place of a lost or damaged one, and the cluster has yet to admit it."""
    with suppress(StorageError):  # the start reports it
        return (identity := read_identity(path)) is not None and identity.standing == _REPLACING
    return False


@contextmanager
def keeping_owner(path: Path) -> Iterator[None]:
    """Gives what root creates in another user's data directory to that user, so that `sudo` does not lock it out."""
    try:
        owner = (path / IDENTITY_FILE if (path / IDENTITY_FILE).exists() else path).stat()
    except OSError:
        owner = None
    try:
        yield
    finally:
        if owner is not None and owner.st_uid and not os.geteuid() and path.is_dir():
            _give_away(path, owner.st_uid, owner.st_gid)


def _give_away(path: Path, user: int, group: int) -> None:
    """The user controls these names, so no link is followed, and a file with another name elsewhere is left alone."""
    for _, folders, files, descriptor in os.fwalk(path.resolve()):
        folders[:] = [name for name in folders if name.startswith(DAMAGED_PREFIX) or not _NOT_DATA.fullmatch(name)]
        for name in (".", *files):
            with suppress(OSError):
                found = os.stat(name, dir_fd=descriptor, follow_symlinks=False)
                if not found.st_uid and (name == "." or found.st_nlink == 1):
                    os.chown(name, user, group, dir_fd=descriptor, follow_symlinks=False)


def new_aside(path: Path) -> Path:
    """Creates a folder for damaged data within a data directory. Raises: OSError."""
    aside = _unused_aside(f"{path}/")
    aside.mkdir(mode=0o700)
    return aside


def _unused_aside(prefix: str) -> Path:
    name = f"{prefix}{DAMAGED_PREFIX}{time.strftime('%Y%m%d-%H%M%S')}"
    names = chain([name], (f"{name}-{number}" for number in count(2)))
    return next(each for each in map(Path, names) if not each.exists())


def _move(entries: list[Path], folder: Path) -> None:
    for entry in entries:
        entry.rename(folder / entry.name)
        sync_directory(folder)
        sync_directory(entry.parent)


def check_identity(path: Path, found: Identity, cluster: str, node_id: NodeId) -> None:
    """Raises DirectoryRefused unless the directory belongs to this node of this cluster."""
    if (found.cluster, found.node_id) != (cluster, node_id):
        raise OtherNode(
            f"{path}: belongs to node {found.node_id} of cluster {found.cluster!r}, "
            f"this is node {node_id} of {cluster!r}; set another data directory"
        )


def is_empty(path: Path) -> bool:
    """Whether there is nothing in a directory that anybody could miss."""
    return not path.exists() or not _content(path)


def _content(path: Path) -> list[Path]:
    """What is in a directory beside the lock and what is nobody's data."""
    ignored = {each.absolute() for each in (path / _LOCK_FILE, Path(Console.file))}
    entries = [each for each in path.iterdir() if not each.is_socket()]  # a node listens before it opens its data
    return [each for each in entries if each.absolute() not in ignored and not _NOT_DATA.fullmatch(each.name)]


def _stored(path: Path) -> list[Path]:
    return [each for each in _content(path) if not _OF_OTHERS.fullmatch(each.name)]


def store_bytes(path: Path) -> int:
    """Returns the size of the store in a data directory. Raises: OSError."""
    size = 0
    for file in (path / _DATABASE_DIRECTORY).glob("*"):
        with suppress(FileNotFoundError):  # a running store deletes files at any time
            size += file.stat().st_size
    return size


def worker_directories(path: Path) -> dict[int, Path]:
    """By number, those in which a worker has run."""
    found = {
        each.parent.name.removeprefix(WORKER_PREFIX): each.parent
        for each in path.glob(f"{WORKER_PREFIX}*/{IDENTITY_FILE}")
    }
    return {int(number): each for number, each in found.items() if number.isdigit()}


def _refuse_foreign(path: Path) -> None:
    has_identity = (path / IDENTITY_FILE).exists() or (path / NEW_IDENTITY_FILE).exists()
    if not has_identity and _stored(path):
        raise DirectoryRefused(
            f"{path}: is not empty and has no {IDENTITY_FILE}, so it is not a makoredis data directory; "
            "set another one, or restore the file if it was lost; on a replica, you can move the directory away "
            "and start with --repair"
        )


def create_directory(path: Path, mode: int = 0o700) -> None:
    """Makes the directory, and those above it, so that they outlast a power cut."""
    missing = [each for each in (path.absolute(), *path.absolute().parents) if not each.exists()]
    path.mkdir(mode=mode, parents=True, exist_ok=True)
    for each in missing:
        sync_directory(each.parent)


def is_in_use(path: Path) -> bool:
    """Returns whether a process has locked a data directory."""
    try:
        with (path / _LOCK_FILE).open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _take_lock(path: Path) -> int:
    """Locks the directory until the process ends or the descriptor is closed."""
    descriptor = os.open(path / _LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        holder = os.pread(descriptor, 32, 0).decode(errors="replace").strip() or "unknown"
        os.close(descriptor)
        raise DirectoryRefused(
            f"{path}: in use by another makoredis (process {holder}); stop it or set another data directory"
        ) from None
    os.ftruncate(descriptor, 0)
    os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
    return descriptor


def _write_synced(path: Path, text: str) -> None:
    with path.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
