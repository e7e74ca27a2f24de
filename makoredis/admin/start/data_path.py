"""Which directory a node starts on, when its data may be elsewhere than `dir` says: it never starts empty beside it."""

import os
from pathlib import Path

from makoredis.base import console, scalars
from makoredis.base.config import DEFAULT_DIRECTORY, ConfigError, FileConfig, NodeConfig
from makoredis.base.errors import StorageError
from makoredis.base.ids import NodeId
from makoredis.cluster.group.loader import stored_set, stored_shards
from makoredis.storage.directory import MEMBER_FILE, NEW_IDENTITY_FILE, OtherNode, has_data, intent_files, is_empty
from makoredis.storage.store import open_store

VOLUME = "MAKOREDIS_VOLUME"
"""Names a container's volume. Images cannot pass `--dir`: any argument replaces CMD, and ENTRYPOINT overrules files."""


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
