"""Copies what is sound of a damaged store, and finds the keys whose values are not whole in the copy.

A damaged block hides an unknown set of rows, and a scan then shows older versions of them from other tables. A lookup
tells: it fails if the newest version may be in that block. Such a row of a value is dropped. Any other row is taken if
its own checksum holds, because a start would notice an older version of it.
"""

import struct
from collections.abc import Iterable
from zlib import crc32

from makoredis.base.ids import Index, ShardId
from makoredis.base.record import changed
from makoredis.storage.engine import LevelDbEngine, Ops, Reader
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import describe_key, key_shard, log_key, log_key_index, prefix_end, shard_range
from makoredis.storage.log import ShardLog, hard_state_op, load_hard_states, load_log
from makoredis.storage.pages import expanded
from makoredis.storage.state import CHECKPOINT_BATCH_BYTES, FIRST_PART, TOMBSTONE, KeyId, load_checkpoint, read_row

_ROW_KEY = struct.Struct(">cIIHH")
_TAG_AT = 20
"""In a state row."""
_OF_VALUES = (b"s", b"p", b"w")
_DISPENSABLE = (*_OF_VALUES, b"g", b"q", b"r", b"l")
_SYSTEM_DB = 0xFFFF


def _is_sealed(key: bytes, value: bytes) -> bool:
    return value[:4] == crc32(value[4:], crc32(key)).to_bytes(4, "big") or (key[:1] == b"g" and not value)


def _is_newest(engine: LevelDbEngine, key: bytes) -> bool:
    try:
        return engine.get(key) is not None
    except Damaged:
        return False


def _is_of_value(key: bytes) -> bool:
    is_row = key[:1] in _OF_VALUES and len(key) >= _ROW_KEY.size
    return is_row and key_shard(key) != 0 and _ROW_KEY.unpack_from(key)[3] != _SYSTEM_DB


def copy_sound_rows(old: LevelDbEngine, new: LevelDbEngine) -> list[bytes]:
    """Returns the keys of the rows that were dropped, as far as they can be read.

    Raises: Damaged if one of them cannot be done without.
    """
    dropped: list[bytes] = []
    ops: Ops = []
    size = 0
    for key, value in old.surviving_rows(is_checked=True):
        if not _is_newest(old, key):
            continue
        if not _is_sealed(key, value):
            dropped.append(key)
            continue
        ops.append((key, value))
        size += len(key) + len(value)
        if size > CHECKPOINT_BATCH_BYTES:
            new.write_ops(ops, sync=False)
            ops, size = [], 0
    for key, value in old.surviving_rows(is_checked=False) if old.damage() else ():
        if not _is_newest(old, key):
            if _is_sealed(key, value) and not _is_of_value(key):
                ops.append((key, value))
            else:
                dropped.append(key)
    new.write_ops(ops, sync=True)
    for key in dropped:
        if key[:1] not in _DISPENSABLE:
            raise Damaged(old.place, f"{describe_key(key)} is damaged")
    return dropped


def mend_log(old: LevelDbEngine, new: LevelDbEngine, shard: ShardId) -> bool:
    """Leaves the entries that follow the checkpoint without a gap. Returns whether later ones are lost."""
    checkpoint = load_checkpoint(new, shard)
    last, ops = checkpoint.index, Ops()
    for key, _ in new.scan(*shard_range(b"l", shard)):
        if log_key_index(key) == last + 1:
            last = Index(last + 1)
        elif log_key_index(key) > last:
            ops.append((key, None))
    try:
        is_cut = bool(ops) or old.get(log_key(shard, Index(last + 1))) is not None
    except Damaged:
        is_cut = True
    state = load_hard_states(new)[shard]
    new.write_ops([*ops, hard_state_op(shard, changed(state, commit=min(state.commit, last)))], sync=False)
    try:
        is_whole = load_log(new, shard, last).log.last_index >= checkpoint.index
    except Damaged:
        is_whole = False
    if not is_whole and (kept := checkpoint.metadata) is not None:  # the gap is among entries that nothing needs
        new.write_ops(ShardLog(shard, kept.index, kept.term).reset_ops(kept.index, kept.term), sync=False)
    return is_cut


def unreadable_keys(reader: Reader, shard: ShardId, dropped: Iterable[bytes]) -> set[tuple[int, bytes]]:
    """The database ids and keys of a shard's checkpoint whose rows were dropped, or lack a part."""
    generation = load_checkpoint(reader, shard).generation
    prefix = _ROW_KEY.pack(b"s", shard, generation, 0, 0)[:-4]
    rows = [key for key in dropped if key.startswith(prefix) and len(key) >= _ROW_KEY.size]
    for key, value in reader.scan(prefix, prefix_end(prefix)):
        if value[_TAG_AT] != TOMBSTONE and not _is_whole(reader, key):
            rows.append(key)
    return {(_ROW_KEY.unpack_from(key)[3], key[_ROW_KEY.size :]) for key in rows}


def _is_whole(reader: Reader, key: bytes) -> bool:
    _, shard, generation, db, slot = _ROW_KEY.unpack_from(key)
    try:
        tag, body = read_row(reader, shard, generation, (db, slot, key[_ROW_KEY.size :]))
        if not isinstance(body, bytes):
            for _ in expanded(reader, shard, body) if tag == FIRST_PART else body:
                continue
    except Damaged:
        return False
    return True


def removal_ops(shard: ShardId, generation: int, key_id: KeyId) -> Ops:
    """Deletes a key's row. Its pieces stay until the next full checkpoint."""
    db, slot, key = key_id
    return [(_ROW_KEY.pack(table, shard, generation, db, slot) + key, None) for table in (b"s", b"w")]
