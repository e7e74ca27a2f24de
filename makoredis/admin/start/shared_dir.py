"""Gives each of several servers whose redis.conf files share `dir` its own data directory (docs/adr/0255).

The first server takes `makoredis-data`, and records its file names and its address there. A start belongs to a
directory if either is the same, so a server keeps its data when its dump is renamed, or when it moves to another port.
"""

import fcntl
import json
import os
from contextlib import suppress
from itertools import count
from pathlib import Path

from makoredis.base import console
from makoredis.base.config import DEFAULT_DIRECTORY
from makoredis.base.files import replace_file
from makoredis.server.config.parameters import ParameterTable
from makoredis.server.transfer.redis_files import read_known
from makoredis.storage.directory import DAMAGED_PREFIX, OWNER_FILE

FURTHER_PREFIX = f"{DEFAULT_DIRECTORY}-for-"
_TRAITS = {
    "files": ("dbfilename", "appendfilename", "appenddirname"),
    "address": ("bind", "port", "tls-port", "unixsocket"),
}

Owner = dict[str, list[str]]
"""The values of the parameters, by trait."""


def own_directory(first: Path, table: ParameterTable, *, is_named: bool, claims: bool) -> Path:
    """Returns `first`, or a directory beside it if that belongs to another server. Raises: OSError.

    Args:
        is_named: whether the command line names `first` itself, which settles it.
        claims: whether to record the choice. Servers that start at the same moment choose one after the other.
    """
    owner = {trait: [table[name] for name in names] for trait, names in _TRAITS.items()}
    if not claims:
        return first if is_named else _chosen(first, owner, table)
    first.parent.mkdir(parents=True, exist_ok=True)
    lock = os.open(first.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        with suppress(OSError):  # some network file systems cannot lock a directory
            fcntl.flock(lock, fcntl.LOCK_EX)
        chosen = first if is_named else _chosen(first, owner, table)
        if chosen != first and not chosen.exists():
            text = f"{first} belongs to a server with other file names and another port, so this one uses {chosen}"
            console.log("warning", f"{text}; if it is the same server, start it once with --dir {first}")
        if _owner_of(chosen) != owner:
            chosen.mkdir(0o700, exist_ok=True)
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
    if not owners[first] and not _has_other_files(first, table):
        return first
    names = (f"{FURTHER_PREFIX}{table['dbfilename']}{f'-{number}' * (number > 1)}" for number in count(1))
    return next(path for name in names if not owners.get(path := first.parent / name))


def _owner_of(directory: Path) -> Owner:
    """Returns an empty record if there is none, as in a directory of 0.8.0 or earlier."""
    try:
        return dict(json.loads((directory / OWNER_FILE).read_bytes()))
    except (OSError, ValueError, TypeError):
        return {}


def _has_other_files(directory: Path, table: ParameterTable) -> bool:
    """Returns whether a directory has loaded or written files of Redis, and none under this server's names."""
    names = read_known(directory)
    has_log = table["appendonly"] == "yes" and any(name.startswith(table["appendfilename"]) for name in names)
    is_dumped = any(not name.startswith(table["appendfilename"]) for name in names)
    return is_dumped and not has_log and table["dbfilename"] not in names
