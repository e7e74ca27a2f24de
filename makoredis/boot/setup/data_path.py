"""Which directory a node starts on, when its data may be elsewhere than `dir` says: it never starts empty beside it.

Servers whose redis.conf files share `dir` get a directory each (docs/adr/0075). A directory records its server's file
names and address, and a start belongs to it if either is the same. So a server keeps its data when its dump is renamed,
or when it moves to another port. If both change, it cannot be told from a new server, and the start is refused.
"""

import fcntl
import json
import os
import shlex
from contextlib import suppress
from itertools import count
from pathlib import Path

from makoredis.base import console, scalars
from makoredis.base.config import DEFAULT_DIRECTORY, ConfigError, FileConfig, NodeConfig
from makoredis.base.errors import StorageError
from makoredis.base.files import replace_file
from makoredis.base.ids import NodeId
from makoredis.cluster.hosting.loader import stored_set, stored_shards
from makoredis.server.config.parameters import ParameterTable
from makoredis.server.transfer.redis_files import RedisFiles, has_other_data, marks_of, read_known
from makoredis.storage.directory import (
    DAMAGED_PREFIX,
    MEMBER_FILE,
    NEW_IDENTITY_FILE,
    OWNER_FILE,
    OtherNode,
    create_directory,
    has_data,
    intent_files,
    is_empty,
    is_in_use,
)
from makoredis.storage.store import open_store

VOLUME = "MAKOREDIS_VOLUME"
"""Names a container's volume. Images cannot pass `--dir`: any argument replaces CMD, and ENTRYPOINT overrules files."""
FURTHER_PREFIX = f"{DEFAULT_DIRECTORY}-for-"
_TRAITS = {
    "files": ("dbfilename", "appendfilename", "appenddirname"),
    "address": ("bind", "port", "tls-port", "unixsocket"),
}

Owner = dict[str, list[str]]
"""The values of the parameters, by trait."""


def expanded(directory: str) -> str:
    """A data directory with `~` and variables expanded, unless there is data under its literal name.

    Raises: ConfigError.
    """
    try:
        return directory if _has_data(directory) else scalars.expand_path(directory)
    except ValueError as error:
        raise ConfigError(f"dir: {directory!r} {error}") from None


def directory_in_use(file: FileConfig, node: NodeConfig) -> str:
    """`previous_dir` if the node's data is there and `dir` has none; else `dir`."""
    if node.previous_dir and _has_data(node.previous_dir) and not _has_data(node.dir) and _may_be_own(file, node):
        console.log("info", f"using {node.previous_dir}, which has this node's data, instead of {node.dir}")
        return node.previous_dir
    return node.dir


def within_redis_dir(directory: str) -> str:
    """Returns a folder beside Redis's files, unless a node already has its data in the `dir` of a redis.conf."""
    inner = os.path.join(directory, DEFAULT_DIRECTORY)
    return directory if _is_begun(directory) and not _is_begun(inner) else inner


def volume_or(directory: str, file: FileConfig) -> str:
    """The volume in place of the default directory, unless that has data or the volume cannot be used."""
    volume = os.environ.get(VOLUME)
    if not volume or Path(directory) != Path(DEFAULT_DIRECTORY):
        return directory
    volume_has_data = _is_begun(volume)
    if _is_begun(directory):
        if volume_has_data:
            console.log("warning", f"using {directory}; {volume} has other data, which --dir {volume} would use")
        return directory
    # A node refuses a directory with other files, such as Redis's. A file that lists nodes says where new data goes.
    return volume if volume_has_data or (not file.nodes and is_empty(Path(volume))) else directory


def _has_data(directory: str) -> bool:
    """Also if a repair has moved the data away, and is unfinished."""
    return has_data(Path(directory)) or bool(intent_files(Path(directory)))


def _is_begun(directory: str) -> bool:
    """Also if the identity is not final yet, or a join is unfinished."""
    return _has_data(directory) or any(Path(directory, name).exists() for name in (NEW_IDENTITY_FILE, MEMBER_FILE))


def _may_be_own(file: FileConfig, node: NodeConfig) -> bool:
    """False only if `previous_dir` certainly belongs to another deployment."""
    if intent_files(Path(node.previous_dir)):  # opening would initialise an emptied directory
        return True
    try:
        store = open_store(
            Path(node.previous_dir),
            cluster=file.cluster,
            node_id=NodeId(node.id),
            now_ms=0,
            disk_free_bytes_min=file.disk_free_bytes_min,
            ballast_bytes=file.disk_ballast_bytes,
        )
        try:
            known = stored_set(store.engine)
            if known is None:
                return (len(stored_shards(store.engine)) > 1) == (file.shards > 1)
            return (known.first > 1) == ((file.first_shards or file.shards) > 1)  # shards come and go later
        finally:
            store.close()
    except StorageError as error:
        return not isinstance(error, OtherNode)  # damaged or in use: the start on it reports that


# -- servers that share a Redis `dir`


def is_beside_redis_files(directory: Path) -> bool:
    """Returns whether a data directory has one of the names that servers get within a Redis `dir`."""
    return directory.name == DEFAULT_DIRECTORY or directory.name.startswith(FURTHER_PREFIX)


def own_directory(first: Path, table: ParameterTable, *, is_named: bool, claims: bool) -> Path:
    """Returns `first`, or a directory beside it if that belongs to another server. Raises: ConfigError, OSError.

    Args:
        is_named: whether the command line names `first` itself, which settles it.
        claims: whether to record the choice. Servers that start at the same moment choose one after the other.
    """
    owner = {trait: [table[name] for name in names] for trait, names in _TRAITS.items()}
    if not claims:
        return first if is_named else _chosen(first, owner, table)
    create_directory(first.parent, 0o777)
    lock = os.open(first.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        with suppress(OSError):  # some network file systems cannot lock a directory
            fcntl.flock(lock, fcntl.LOCK_EX)
        chosen = first if is_named else _chosen(first, owner, table)
        if chosen != first and not chosen.exists():
            console.log("info", f"{first} belongs to another server, so this one uses {chosen}")
        if _owner_of(chosen) != owner and not is_in_use(chosen):  # a start that the lock refuses changes nothing
            create_directory(chosen)
            with suppress(OSError):  # a server must start on a full disk
                replace_file(chosen / OWNER_FILE, json.dumps(owner).encode() + b"\n")
    finally:
        os.close(lock)
    return chosen


def _chosen(first: Path, owner: Owner, table: ParameterTable) -> Path:
    further = [each for each in sorted(first.parent.glob(f"{FURTHER_PREFIX}*")) if DAMAGED_PREFIX not in each.name]
    owners = {each: _owner_of(each) for each in (first, *further)}
    for trait, values in owner.items():
        for directory, other in owners.items():
            if other.get(trait) == values:
                return directory
    if owners.get(named := first.with_name(f"{FURTHER_PREFIX}{table['dbfilename']}")) == {}:
        return named  # a repair has moved its record away
    if not owners[first] and not _has_other_files(first, table):
        return first
    names = (f"{FURTHER_PREFIX}{table['dbfilename']}{f'-{number}' * (number > 1)}" for number in count(1))
    new = next(path for name in names if not owners.get(path := first.parent / name))
    for directory, other in () if new.exists() else owners.items():
        if has_data(directory) and not is_in_use(directory) and _may_be_renamed(directory, other, table):
            raise ConfigError(
                f"{directory} has the data of a stopped server with another port and other file names. "
                f"If this is that server, start it once with --dir {shlex.quote(str(directory))}. "
                f"If it is a new one, run `mkdir {shlex.quote(str(new))}` and start again"
            )
    return new


def _may_be_renamed(directory: Path, other: Owner, table: ParameterTable) -> bool:
    """Returns False if this server has files of Redis that a directory's server never had."""
    files = RedisFiles(directory.parent, table)
    is_append_only = table["appendonly"] == "yes"
    if is_append_only and other.get("files", [])[1:] == [table["appendfilename"], table["appenddirname"]]:
        return True
    if files.dump.is_file():
        return not has_other_data(directory, files.dump)
    return not (is_append_only and (files.manifest.exists() or files.single_append_file.exists()))


def _owner_of(directory: Path) -> Owner:
    """Returns an empty record if there is none, as in a directory of 0.8.0 or earlier."""
    try:
        return dict(json.loads((directory / OWNER_FILE).read_bytes()))
    except OSError, ValueError, TypeError:
        return {}


def _has_other_files(directory: Path, table: ParameterTable) -> bool:
    """Returns whether a directory has loaded or written files of Redis, and none under this server's names."""
    names = read_known(directory)
    with suppress(OSError):
        if marks_of(directory.parent / table["dbfilename"]) in names.values():  # its dump was renamed
            return False
    has_log = table["appendonly"] == "yes" and any(name.startswith(table["appendfilename"]) for name in names)
    is_dumped = any(not name.startswith(table["appendfilename"]) for name in names)
    return is_dumped and not has_log and table["dbfilename"] not in names
