"""A server that is started in the place of a Redis loads that Redis's files at its first start.

They are replayed on a private server in a subdirectory of the data directory. When that has saved everything, its files
are moved up, and `identity.json` is written last. A directory without an identity is initialised again by the next
start, so an interrupted load begins again and is never served. Redis's files are only read (docs/adr/0075).
"""

import fcntl
import os
import secrets
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from makoredis.admin.common.wire import Address, Failed, Refused
from makoredis.admin.from_redis.append_only import begins_as_rdb, parts_of, replay_commands
from makoredis.admin.from_redis.rdb_tool import Contents, import_contents
from makoredis.admin.from_redis.replay import UNLIMITED, Replay
from makoredis.admin.ping import ADDRESS_FILE
from makoredis.base import console
from makoredis.base.config import DEFAULT_DIRECTORY
from makoredis.base.errors import Fatal
from makoredis.base.files import sync_directory
from makoredis.cluster.settings import NodeSettings
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import PARAMETERS
from makoredis.server.config.redis_conf import RedisConf, directive_line
from makoredis.server.transfer.redis_files import KNOWN_FILE, RedisFiles, fingerprint, is_known, write_known
from makoredis.storage.directory import IDENTITY_FILE, DataDirectory, Identity
from makoredis.storage.layout import FORMAT_VERSION

REDIS_SAVE_POINTS = "3600 1 300 100 60 10000"
STAGING = "loading"
POLL_SECONDS = 0.02
_OF_DATA = ("databases", "hash-", "list-", "set-max-", "zset-", "stream-", "hll-", "bf-", "cf-", "ts-", "search-")
"""Prefixes of the parameters that affect what a write does."""
_NAMING_FILES = {"dbfilename", "appendonly", "appendfilename", "appenddirname"}


class NotLoaded(Fatal):
    """Redis's files cannot be loaded, so the server does not start."""


def take_place_of_redis(config: Config, conf: RedisConf) -> None:
    """Sets `config.redis_directory`: with a redis.conf, with options that name Redis's files, or if there are such
    files where redis-server would find them.

    Raises: OSError.
    """
    data = Path(config.directory)
    is_data = (data / IDENTITY_FILE).exists() or (data / "db").exists()
    is_configured = conf.has_file or not _NAMING_FILES.isdisjoint(conf.parameters)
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
        directory = data.parent if data.name == Path(DEFAULT_DIRECTORY).name else data
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it is ignored, the exit status of a load or a dump is lost
    config.redis_directory = directory.absolute()
    config.table.set_at_start("dir", str(config.redis_directory))  # backup jobs ask for it, and add `dbfilename`
    config.table.set_at_start("save", conf.parameters.get("save", REDIS_SAVE_POINTS))


def load_redis_files(config: Config, settings: NodeSettings, progress: Callable[[str], None]) -> None:
    """Fills a new data directory from Redis's files. Later starts only report files that were not loaded.

    Raises: Fatal, OSError.
    """
    if config.redis_directory is None:
        return
    files, data = RedisFiles(config.redis_directory, config.table), Path(config.directory)
    is_append_only = files.has_append_only() and (config.table["appendonly"] == "yes" or not files.dump.exists())
    if (data / IDENTITY_FILE).exists():
        shutil.rmtree(data / STAGING, ignore_errors=True)
        _report_unknown(files, data, is_append_only=is_append_only)
    elif files.exist():
        source = files.dump
        if is_append_only:
            source = files.append_directory if files.append_directory.is_dir() else files.single_append_file
        progress(f"loading {source}")
        try:
            text = _load_within_limit(config, settings, parts_of(files) if is_append_only else [source], is_append_only)
        except (Failed, Refused, OSError) as error:
            raise NotLoaded(f"cannot load {source}: {error}. To start without it, move it away") from None
        progress(f"loaded {text} from {source} into {data}")
        if is_append_only:
            console.log("warning", f"{source} is no longer written; to go back to Redis, use {files.dump.name}")
        elif files.has_append_only():
            console.log("warning", f"the append-only file beside {source} is not loaded: appendonly is no")


def _report_unknown(files: RedisFiles, data: Path, *, is_append_only: bool) -> None:
    try:
        paths = parts_of(files) if is_append_only else [files.dump] if files.dump.exists() else []
        unknown = [str(path) for path in paths if not is_known(data, path)]
    except (Failed, OSError) as error:
        unknown = [f"Redis's files ({error})"]
    if unknown:
        advice = f"to start from Redis's files instead, move {data} away"
        console.log("warning", f"not loaded, because this is not the first start: {', '.join(unknown)}; {advice}")


def _load_within_limit(config: Config, settings: NodeSettings, paths: list[Path], is_append_only: bool) -> str:
    """Within `maxmemory` if values may be cold. As in Redis, data that does not fit is loaded all the same."""
    if config.data.cold_values and config.durability != "memory":
        try:
            return _load(config, settings, paths, is_append_only, config.table["maxmemory"])
        except (Failed, Refused) as error:
            if "maxmemory" not in str(error):
                raise
            console.log("warning", "the data does not fit into maxmemory, even with cold values; loading all of it")
    return _load(config, settings, paths, is_append_only, None)


def _load(config: Config, settings: NodeSettings, paths: list[Path], is_append_only: bool, limit: str | None) -> str:
    """Returns what was loaded. Raises: Failed, Refused, OSError, Fatal."""
    data = Path(config.directory)
    staging = data / STAGING
    identity = Identity(FORMAT_VERSION, settings.cluster, settings.id, time.time_ns() // 1_000_000)
    known = {path.name: [fingerprint(path)] for path in paths}
    with closing(DataDirectory(data)) as directory:
        with suppress(FileNotFoundError), _locked(staging):
            pass  # the private server of a killed start has ended
        directory.begin_initialising(identity)
        staging.mkdir(mode=0o700)
        try:
            with _private_server(config, staging, limit) as address:
                if is_append_only:
                    text = _replay(config, address, paths)
                else:
                    text = _described(import_contents(address, paths[0], replaces=False))
            if known != {path.name: [fingerprint(path)] for path in paths}:
                raise Failed("it changed during the load; stop the Redis that writes it, or use makoredis follow")
            write_known(data, known)
            directory.change_identity(_move_up(staging / DEFAULT_DIRECTORY, data))
        finally:
            shutil.rmtree(staging, ignore_errors=True)
    return text


def _move_up(loaded: Path, data: Path) -> Identity:
    """Moves everything but the identity, which is returned, and the files that both directories have."""
    with closing(DataDirectory(loaded)) as directory:
        identity = directory.read_identity()
    assert identity is not None
    for entry in loaded.iterdir():
        if entry.name != IDENTITY_FILE and not (data / entry.name).exists():
            entry.rename(data / entry.name)
    sync_directory(data)
    return identity


def _replay(config: Config, address: Address, parts: list[Path]) -> str:
    replay, base = Replay(address, "Redis"), "no keys"
    for part in parts:
        start = 0
        if begins_as_rdb(part):
            contents = replay.load(part, replaces=False)
            base, start = _described(contents), contents.facts.end
        if replay_commands(replay, part, start, config.renamed):
            continue
        if part != parts[-1] or config.table["aof-load-truncated"] == "no":
            raise Failed(f"{part} ends inside a command or transaction")
        console.log("warning", f"{part} ends inside a command or transaction, which is left out (aof-load-truncated)")
    replay.finish()
    return f"{base} and {replay.writes:,} later commands"


def _described(contents: Contents) -> str:
    if contents.left_out:
        raise Failed(f"{contents.left_out:,} indexes or dictionaries cannot be created in makoredis")
    return f"{contents.keys:,} keys"


@contextmanager
def _locked(folder: Path) -> Iterator[int]:
    """Waits for a folder's lock. Yields the descriptor that holds it."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield descriptor
    finally:
        os.close(descriptor)


@contextmanager
def _private_server(config: Config, staging: Path, limit: str | None) -> Iterator[Address]:
    """A server without users or renamed commands. It has saved its data when the block ends normally.

    Args:
        limit: its `maxmemory`, with cold values; None: it keeps all values in memory, and needs no log.
    Raises: Failed, OSError.
    """
    password, address_file, log = secrets.token_hex(), staging / "address", staging / "log"
    parameters = {name: config.table[name] for name in PARAMETERS if name.startswith(_OF_DATA)}
    parameters |= {"save": "", "requirepass": password}
    parameters |= dict.fromkeys(("proto-max-bulk-len", "client-query-buffer-limit"), str(UNLIMITED))
    if limit is not None:
        parameters |= {"appendonly": "yes", "cold-values": "yes", "maxmemory": limit}
    (staging / "redis.conf").write_bytes(b"\n".join(directive_line(*each) for each in parameters.items()))
    environment = {name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"}
    paths = [str(Path(__file__).parents[3]), os.environ.get("PYTHONPATH")]
    environment |= {ADDRESS_FILE: address_file.name, "PYTHONPATH": os.pathsep.join(filter(None, paths))}
    words = [sys.executable, "-m", "makoredis", "redis.conf", "--port", "0", "--stop-with-stdin"]
    with _locked(staging) as lock, log.open("wb") as output:
        process = subprocess.Popen(
            words, cwd=staging, env=environment, stdin=subprocess.PIPE, stdout=output, stderr=output, pass_fds=[lock]
        )
    try:
        while process.poll() is None and not (address_file.exists() and address_file.read_text().endswith("\n")):
            time.sleep(POLL_SECONDS)
        if process.poll() is None:
            host, port, _ = address_file.read_text().split()
            yield Address(host, int(port), "default", password)
            process.communicate()
            if process.returncode == 0:
                return
        last_line = log.read_text(errors="replace").strip().rpartition("\n")[2]
        raise Failed(f"the loader process exited with status {process.returncode}: {last_line}")
    finally:
        with process:
            process.kill()
