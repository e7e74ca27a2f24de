"""Repairs a few keys through the log, and keeps the values that lose (docs/adr/0143).

A leader whose own copy is right logs that copy as it is at that moment. For the replicas that agree with it, the
write changes nothing, so it needs no condition and is safe beside any other write. A leader whose copy is wrong hands
the leadership to a replica that is right.
"""

import os
import time
from collections import deque
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

from makoredis.base.errors import Unreadable
from makoredis.base.files import open_large, sync_directory
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.membership.driver import successors, try_transfer
from makoredis.cluster.net.verify_messages import Finding, Name
from makoredis.data.access import Access
from makoredis.data.digest import CATALOG_DB, LIBRARIES_DB
from makoredis.data.effects import Delete, DeleteDefinition, DeleteLibrary, Effect, PutDefinition, PutLibrary, PutValue
from makoredis.data.encoding import encode_moved, weight
from makoredis.data.keyspace import Cold, Keyspace
from makoredis.data.rdb.file import FileWriter
from makoredis.data.rdb.steps import value_pieces
from makoredis.data.sizes import memory_bytes
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.txn.messages import KeyLock, Part

ELEMENTS_MAX, BYTES_MAX = 100_000, 16 << 20
"""One repair logs this much at most. A replica that differs in a larger value is replaced."""
FILE_PREFIX = "replaced-"


def is_too_large(space: Keyspace, name: Name) -> bool:
    """Returns whether a key cannot be repaired through the log. That holds for the slot table too."""
    return name[0] == SLOT_TABLE_DB or _share(space, name) > 1


def _share(space: Keyspace, name: Name) -> float:
    """Returns the part of one repair's limits that a key takes."""
    content = space.by_id[name[0]].stored(name[1]) if name[0] >= 0 else None
    if content is None:
        return 0
    size = content.memory_bytes if isinstance(content, Cold) else memory_bytes(content)
    return max(weight(content) / ELEMENTS_MAX, size / BYTES_MAX)


def repair(group: ShardReplica, findings: list[Finding]) -> None:
    """Takes the next step for keys whose right copies are known. The group has to be led here."""
    participant, own = group.participant, group.core.status().node
    assert participant is not None
    group.announce()
    if mine := [each for each in findings if own in each.right]:
        program = partial(_log_own_copies, mine, participant.space.exchanged_count)
        participant.submit(None, Part(b"", [KeyLock(0, None, True)]), program=program)
    elif able := [node for node in successors(group, is_urgent=True) if any(node in each.right for each in findings)]:
        try_transfer(group, able[0])


def _log_own_copies(findings: list[Finding], exchanged_count: int, access: Access) -> bytes:
    space, room = access.space, 1.0
    for finding in findings if space.exchanged_count == exchanged_count else ():
        if (share := _share(space, finding.name)) <= room:
            room -= share
            with suppress(Unreadable):  # the next comparison finds the key again
                access.apply(_effect(space, finding))
    return b""


def _effect(space: Keyspace, finding: Finding) -> Effect:
    """Returns the effect that makes every copy equal to this one. Raises: Unreadable."""
    db, key = finding.name
    if db == LIBRARIES_DB:
        return PutLibrary(key, space.libraries[key]) if key in space.libraries else DeleteLibrary(key)
    if db == CATALOG_DB:
        return PutDefinition(key, space.catalog[key]) if key in space.catalog else DeleteDefinition(key)
    database = space.by_id[db]
    value = None if finding.is_chosen and key in database.marked else database.scan(key)
    return Delete(db, key) if value is None else PutValue(db, key, encode_moved(value), database.deadline(key))


def keep_values(directory: Path, shard: int, space: Keyspace, names: list[Name]) -> Path | None:
    """Writes a replica's values of some keys to a new RDB file. Returns None if it has none of them.

    What is no value of Redis, such as the bytes of a damaged one, becomes an auxiliary field of the file.
    For a value that cannot be read from the disk, that field has the reason.

    Raises: OSError, Unreadable.
    """
    keys, libraries, others = list[Name](), list[bytes](), list[tuple[bytes, bytes]]()
    for db, key in sorted(names):
        if db == LIBRARIES_DB:
            libraries += [space.libraries[key]] if key in space.libraries else []
        elif db == CATALOG_DB:
            others += [(b"definition " + key, space.catalog[key])] if key in space.catalog else []
        elif db != SLOT_TABLE_DB and (remains := _remains(space, db, key)) is not None:
            others += [(b"damaged %d %b" % (db, key), remains)] if remains else []
        elif db != SLOT_TABLE_DB and space.by_id[db].stored(key) is not None:
            keys.append((db, key))
    if not (keys or libraries or others):
        return None
    stem = f"{FILE_PREFIX}{time.strftime('%Y%m%d-%H%M%S')}-shard{shard}"
    path = next(each for number in count(1) if not (each := directory / f"{stem}-{number}.rdb").exists())
    with open_large(path, "x+", 0o600) as file:
        writer, numbers = FileWriter(file, space.config), space.numbers()
        for name, content in others:
            writer.aux(name, content)
        for source in libraries:
            writer.library(source)
        for db, key in keys:
            if (value := space.by_id[db].scan(key)) is not None:
                writer.put_pieces(numbers[db], key, *value_pieces(value, space), space.by_id[db].deadline(key))
        writer.finish()
        file.flush()
        os.fsync(file.fileno())
    sync_directory(directory)
    return path


def _remains(space: Keyspace, db: int, key: bytes) -> bytes | None:
    """Returns what is left of a damaged value; None for any other. It reads all pages, as the file's writer will."""
    try:
        if (value := space.by_id[db].scan(key)) is not None:
            deque(value_pieces(value, space)[1], maxlen=0)
    except Unreadable as error:
        if (marker := space.by_id[db].marked.get(key)) is None:
            return str(error).encode(errors="replace")
        return marker.encoded()[1:] if marker.body else b""
    return None
