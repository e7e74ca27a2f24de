"""A server that is started in the place of a Redis loads that Redis's files at its first start.

They are replayed on a private server in a subdirectory of the data directory. When that has saved everything, its files
are moved up, and `identity.json` is written last. A directory without an identity is initialised again by the next
start, so an interrupted load begins again and is never served. Redis's data is only read (docs/adr/0075).
A later start is refused if Redis's files have changed, because either they or the directory may be meant.
"""

import os
import shlex
import shutil
import signal
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, closing, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from makoredis.base import console
from makoredis.base.config import DEFAULT_DIRECTORY
from makoredis.base.errors import Fatal
from makoredis.boot.setup.data_path import is_beside_redis_files
from makoredis.client.wire import Address, Failed, Refused
from makoredis.cluster.settings import NodeSettings
from makoredis.copying.from_redis.append_only import parts_of, replay_parts
from makoredis.copying.from_redis.private_server import Start, free_stopped_servers, private_server
from makoredis.server.config.config import Config
from makoredis.server.config.redis_conf import RedisConf
from makoredis.server.transfer.redis_files import (
    KNOWN_FILE,
    RedisFiles,
    has_other_data,
    is_known,
    is_own_dump,
    load_advice,
    marks_of,
    read_known,
    write_known,
)
from makoredis.storage.directory import MEMBER_FILE, DataDirectory, Identity, has_data, worker_directories
from makoredis.storage.layout import FORMAT_VERSION

if TYPE_CHECKING:
    from makoredis.copying.from_redis.rdb_import import Contents

REDIS_SAVE_POINTS = "3600 1 300 100 60 10000"
STAGING = "loading"
LIMIT_GROWTH, RETRY_LIMIT_MIN = 4, 16 << 20
"""If the keys alone exceed the limit, the load begins again with a larger one."""
_NAMING_FILES = {"dbfilename", "appendonly", "appendfilename", "appenddirname"}


class NotLoaded(Fatal):
    """Redis's files cannot be loaded, so the server does not start."""


def names_files(conf: RedisConf) -> bool:
    """Returns whether a configuration says which files of Redis are this server's, be it by their defaults."""
    return conf.has_file or not _NAMING_FILES.isdisjoint(conf.parameters)


def take_place_of_redis(config: Config, conf: RedisConf, workers: int | None = None) -> None:
    """Sets `config.redis_directory`: with a redis.conf, with options that name Redis's files, or if there are such
    files where redis-server would find them. `save` points ask for a dump too, unless workers share the keys.

    Raises: OSError.
    """
    data = Path(config.directory)
    is_data = has_data(data) or (data / "db").exists()
    has_points = bool(conf.parameters.get("save")) and (workers or max(worker_directories(data), default=1)) == 1
    is_configured = has_points or names_files(conf)
    is_beside = data == Path(DEFAULT_DIRECTORY) and (
        (data / KNOWN_FILE).exists() if is_data else RedisFiles(data.parent, config.table).exist()
    )
    if not is_data and ((data / DEFAULT_DIRECTORY).is_dir() or RedisFiles(data, config.table).exist()):
        directory, config.directory = data, str(data / DEFAULT_DIRECTORY)
    elif not is_configured and not is_beside:
        return
    elif os.path.isdir(conf.parameters.get("dir", "")):
        directory = Path(conf.parameters["dir"])
    else:
        directory = data.parent if is_beside_redis_files(data) else data
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it is ignored, the exit status of a dump is lost
    config.redis_directory = directory.absolute()
    config.table.set_at_start("dir", str(config.redis_directory))  # backup jobs ask for it, and add `dbfilename`
    config.table.defaults["save"] = REDIS_SAVE_POINTS
    config.table.set_at_start("save", conf.parameters.get("save", REDIS_SAVE_POINTS))


def load_redis_files(config: Config, settings: NodeSettings, progress: Callable[[str], None], start: Start) -> None:
    """Fills a new data directory from Redis's files. Later starts check that those have nothing new.

    Raises: Fatal, OSError.
    """
    if config.redis_directory is None:
        return
    files, data = RedisFiles(config.redis_directory, config.table), Path(config.directory)
    if written := files.open_append_only():
        raise NotLoaded(f"a running Redis writes {written}. Stop it first, or rehearse with a copy of its directory")
    is_append_only = files.has_append_only() and (config.table["appendonly"] == "yes" or not files.dump.exists())
    if has_data(data):
        shutil.rmtree(data / STAGING, ignore_errors=True)
        is_alone = len(settings.members) == 1 and not (data / MEMBER_FILE).exists()
        was_loaded = any(name.startswith(files.single_append_file.name) for name in read_known(data))
        is_in_use = config.table["appendonly"] == "yes" or was_loaded
        _check_no_other_data(files, data, is_append_only=is_append_only and is_in_use, is_alone=is_alone)
        _report_unknown(files, data, is_append_only=is_append_only)
    elif files.exist():
        source = files.dump
        if is_append_only:
            source = files.append_directory if files.append_directory.is_dir() else files.single_append_file
        if is_append_only and files.is_marked_outdated() and files.dump.exists():
            raise NotLoaded(
                f"{source} is outdated, and {files.dump} may be too. To load the dump, move {source} away. "
                f"To load the append-only file, delete the last line of {files.manifest}"
            )
        progress(f"loading {source}")
        try:
            paths = parts_of(files) if is_append_only else [source]
            text = _load_within_limit(start, config, settings, paths, is_append_only)
        except (Failed, Refused, OSError) as error:
            raise NotLoaded(f"cannot load {source}: {error}. To start without it, move it away") from None
        progress(f"loaded {text} from {source} into {data}")
        if is_append_only:
            console.log("warning", f"{source} is no longer written; to go back to Redis, use {files.dump.name}")
        elif files.has_append_only():
            console.log("warning", f"the append-only file beside {source} is not loaded: appendonly is no")


def redis_data(config: Config) -> list[Path]:
    """Returns the files that a Redis has left for this server, without those of makoredis. Raises: OSError."""
    if config.redis_directory is None:
        return []
    files = RedisFiles(config.redis_directory, config.table)
    sources = [files.dump] if files.dump.is_file() and not is_own_dump(files.dump) else []
    if files.has_append_only() and not files.is_marked_outdated():
        sources.append(files.append_directory if files.append_directory.is_dir() else files.single_append_file)
    return sources


def check_no_redis_data(config: Config) -> None:
    """Refuses a first join beside Redis's files, because either they or the cluster's data may be meant.

    Raises: NotLoaded, OSError.
    """
    if sources := redis_data(config):
        moves = " && ".join(map(_moving_away, sources))
        raise NotLoaded(
            f"--join: the cluster has its own data, so {' and '.join(map(str, sources))} would not be loaded. "
            f"To join without that, as on the host of a Redis replica, run `{moves}`, "
            "and start again. `makoredis import` adds its keys to the cluster"
        )


def mark_append_only_file(config: Config, conf: RedisConf) -> None:
    """Keeps a Redis with the same configuration from starting on a file that this server does not write."""
    if conf.parameters.get("appendonly", "").lower() == "yes" and config.redis_directory is not None:
        files = RedisFiles(config.redis_directory, config.table)
        try:
            files.mark_outdated()
        except OSError as error:
            risk = "a Redis that starts here would serve old data"
            console.log("warning", f"{files.manifest} cannot be marked as outdated, so {risk}: {error.strerror}")


def _check_no_other_data(files: RedisFiles, data: Path, *, is_append_only: bool, is_alone: bool) -> None:
    """Raises NotLoaded if Redis has run since, or a file was put in place. Raises: OSError too.

    A member of a cluster has its data from the others, so only files that it has loaded or written count.
    """
    known, paths = read_known(data), list[Path]()
    with suppress(Failed):  # `_report_unknown` names a manifest that cannot be read
        paths += parts_of(files) if is_append_only else []
    if not is_append_only or files.dump.name in known:
        paths.append(files.dump)
    counted = [path for path in paths if path.is_file() and (is_alone or path.name in known)]
    others = [path for path in counted if has_other_data(data, path)]
    if sources := sorted({path.parent if path.parent == files.append_directory else path for path in others}):
        raise NotLoaded(
            f"{data} has other data than {' and '.join(map(str, sources))}, and either may be meant. "
            f"To load Redis's files, run `{_moving_away(data)}`. To keep the data of makoredis, run "
            f"`{' && '.join(map(_moving_away, sources))}`. Then start again"
        )


def _moving_away(path: Path) -> str:
    return shlex.join(["mv", str(path), str(path.with_name(f"unused-{int(time.time())}-{path.name}"))])


def _report_unknown(files: RedisFiles, data: Path, *, is_append_only: bool) -> None:
    try:
        paths = [*(parts_of(files) if is_append_only else []), *filter(Path.exists, [files.dump])]
        unknown = [str(path) for path in paths if not is_known(data, path)]
    except (Failed, OSError) as error:
        unknown = [f"Redis's files ({error})"]
    if unknown:
        advice = f"to start from Redis's files instead, move {data} away"
        advice += f"; {load_advice(files.dump)}" if str(files.dump) in unknown else ""
        console.log("warning", f"not loaded, because this is not the first start: {', '.join(unknown)}; {advice}")


def _load_within_limit(
    start: Start, config: Config, settings: NodeSettings, paths: list[Path], is_append_only: bool
) -> str:
    """Within `maxmemory` if values may be cold. As in Redis, data that does not fit is loaded all the same."""
    limit = config.maxmemory_bytes if config.data.cold_values and config.durability != "memory" else 0
    while True:
        try:
            return _load(partial(private_server, start, config, limit=limit), config, settings, paths, is_append_only)
        except (Failed, Refused) as error:
            if not limit or "maxmemory" not in str(error):
                raise
        finally:
            free_stopped_servers()
        limit = max(LIMIT_GROWTH * limit, RETRY_LIMIT_MIN)
        console.log("warning", f"the data does not fit into maxmemory, even with cold values; trying {limit >> 20}mb")


def _load(
    server_in: Callable[[Path], AbstractContextManager[Address]],
    config: Config,
    settings: NodeSettings,
    paths: list[Path],
    is_append_only: bool,
) -> str:
    """Returns what was loaded. Raises: Failed, Refused, OSError, Fatal."""
    from makoredis.copying.from_redis.rdb_import import import_contents  # few starts need the loader

    data = Path(config.directory)
    staging = data / STAGING
    identity = Identity(FORMAT_VERSION, settings.cluster, settings.id, time.time_ns() // 1_000_000)
    known = {path.name: marks_of(path) for path in paths}
    with closing(DataDirectory(data)) as directory:
        directory.begin_initialising(identity)
        try:
            with server_in(staging) as address:
                if is_append_only:
                    text = _replay(config, address, paths)
                else:
                    text = _described(import_contents(address, paths[0], replaces=False, marks=False))
            if known != {path.name: marks_of(path) for path in paths}:
                raise Failed("it changed during the load; stop the Redis that writes it, or use makoredis follow")
            write_known(data, known)
            directory.adopt(staging)
        finally:
            shutil.rmtree(staging, ignore_errors=True)
    return text


def _replay(config: Config, address: Address, parts: list[Path]) -> str:
    may_be_truncated = config.table["aof-load-truncated"] != "no"
    base, writes = replay_parts(address, parts, config.renamed, may_be_truncated=may_be_truncated)
    return f"{'no keys' if base is None else _described(base)} and {writes:,} later commands"


def _described(contents: "Contents") -> str:
    if contents.left_out:
        raise Failed(f"{contents.left_out:,} indexes or dictionaries cannot be created in makoredis")
    return f"{contents.keys:,} keys"
