"""The on-disk format: what the keys of the ordered store are, and the checksum every row carries.

A data directory:

    identity.json   format version, cluster, node id, time of creation; written last when a directory is initialised
    lock            locked while a node runs; holds its process id
    synced          number of the last synced batch, and the latest writes once more (see `synced.py`)
    processes.json  the latest processes that had it, where there are several shards
    archives        how far each archiver has fetched the logs, if there is one
    unfetched/      log entries that only an archiver needs, which came with a snapshot
    ballast         filler, given up when the disk is full
    db/             the ordered store (LevelDB), and the files with its long values (see `value_files.py`)

Keys start with one letter for the table, then the shard. Integers are of 4 bytes unless said otherwise, big endian and
unsigned, so byte order is number order:

    b                                                    number of the last batch
    d                                                    how far all shards' logs are committed (level 8)
    v 0                                                  the newest shard set that this node has used
    h shard                                              hard state of the consensus core
    t shard                                              log base: index and term of the last entry truncated away
    l shard index(8)                                     log entry
    f shard incarnation(8) session(8) sequence(8)        request that was accepted on the fast path
    m shard                                              checkpoint: index, generation, transaction layer's blob
    s shard generation db(2) slot(2) key                 state row
    k shard generation db(2) position(8)                 block of small keys, by its last position (level 6)
    p shard generation db(2) slot(2) key index(8) piece  piece of a large value, or part of a large collection
    g shard generation db(2) slot(2) key index(8)        pieces that are being written and belong to no row yet
    w shard generation db(2) slot(2) key                 value that is stored apart from its row (feature level 4)
    q shard number(8)                                    page of a list or a stream (level 4)
    r shard number(8)                                    says that this page exists
    y file(8) offset(8) length(8)                        key of a value in a value file (level 11)

From level 11 on, a row of `l`, `p` or `w` may be a pointer to its value, which only the engine sees.

Every value starts with a CRC-32 over its key and the rest of it: a row that was changed, or that turns up at another
key, is noticed here even if the store below did not.

Values are a file format: a change that an older version would misread needs a new feature level (see
`tests/golden/formats`).
"""

import struct
from typing import Any, Final
from zlib import crc32

import anycrc

from makoredis.base.ids import Index, ShardId
from makoredis.storage.errors import Damaged

FORMAT_VERSION = 4
"""The only one that is written. A start migrates a directory of an earlier one (`makoredis.upgrade`)."""

BATCH_NUMBER_KEY: Final = b"b"
SHARD_SET_KEY = b"v" + bytes(4)
DECIDED_KEY = b"d"

_SHARD_KEY = struct.Struct(">cI")
_NUMBERED_KEY = struct.Struct(">cIQ")
_POOL_KEY = struct.Struct(">cIQQQ")
_CRC = struct.Struct(">I")
_pack_numbered: Final = _NUMBERED_KEY.pack
_crc32: Final = crc32
long_crc32: Final[Any] = anycrc.Model("CRC32").calc
"""This CRC-32 equals zlib's. It is four times as fast for 10 KB, but a call costs 2,500 more instructions."""
_LONG_BYTES: Final = 4096


def checksum_of(data: bytes | memoryview, start: int) -> int:
    """Continues a CRC-32 over some more bytes."""
    checksum: int = long_crc32(data, start) if len(data) >= _LONG_BYTES else _crc32(data, start)
    return checksum


def hard_state_key(shard: ShardId) -> bytes:
    """Where a shard's hard state is."""
    return _SHARD_KEY.pack(b"h", shard)


def log_base_key(shard: ShardId) -> bytes:
    """Where a shard's log says after which index it begins."""
    return _SHARD_KEY.pack(b"t", shard)


def log_key(shard: ShardId, index: int) -> bytes:
    """Where a log entry is."""
    return _pack_numbered(b"l", shard, index)


def log_key_index(key: bytes) -> Index:
    """The index in a log entry's key."""
    return Index(int.from_bytes(key[-8:], "big"))


def pool_key(shard: ShardId, incarnation: int, session: int, sequence: int) -> bytes:
    """Where a record of the fast path is."""
    return _POOL_KEY.pack(b"f", shard, incarnation, session, sequence)


def checkpoint_key(shard: ShardId) -> bytes:
    """Where a shard's checkpoint says up to which index it goes."""
    return _SHARD_KEY.pack(b"m", shard)


def table_range(table: bytes) -> tuple[bytes, bytes]:
    """Start and stop of a whole table, all shards."""
    return table, bytes([table[0] + 1])


def shard_range(table: bytes, shard: ShardId) -> tuple[bytes, bytes]:
    """Start and stop of one shard's part of a table."""
    start = _SHARD_KEY.pack(table, shard)
    return start, prefix_end(start)


def key_shard(key: bytes) -> ShardId:
    """The shard in any key but the batch number's."""
    return ShardId(int.from_bytes(key[1:5], "big"))


def prefix_end(prefix: bytes) -> bytes:
    """The smallest key above all that start with `prefix`, whose first byte is a letter."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1])


def seal(key: bytes, body: bytes) -> bytes:
    """A row's value: checksum and body."""
    return checksum_of(body, _crc32(key)).to_bytes(4, "big") + body


def is_sealed(key: bytes, value: bytes) -> bool:
    """Returns whether a row's checksum is that of its key and body."""
    return value[: _CRC.size] == _CRC.pack(checksum_of(memoryview(value)[_CRC.size :], crc32(key)))


def unseal(key: bytes, value: bytes, place: str) -> bytes:
    """The body of a row's value.

    Raises:
        Damaged: the checksum is not that of this key and body.
    """
    body = value[_CRC.size :]
    if value[: _CRC.size] != _CRC.pack(long_crc32(body, crc32(key))):
        raise Damaged(f"{place}, {describe_key(key)}", "checksum mismatch")
    return body


_TABLE_NAMES = {
    b"b": "batch number",
    b"d": "replay mark",
    b"v": "shard set",
    b"h": "hard state",
    b"t": "log base",
    b"l": "log entry",
    b"f": "fast path record",
    b"m": "checkpoint",
    b"s": "state row",
    b"k": "block",
    b"p": "piece of a large value",
    b"g": "unfinished large value",
    b"w": "value of a state row",
    b"q": "page",
    b"r": "page number",
    b"y": "note of a value file",
}


def describe_key(key: bytes) -> str:
    """A key in words, for messages."""
    name = _TABLE_NAMES.get(key[:1], "unknown row")
    if len(key) < _SHARD_KEY.size or key[:1] == b"y":
        return name
    shard = key_shard(key)
    if key[:1] == b"l":
        return f"shard {shard}, {name} {log_key_index(key)}"
    detail = key[_SHARD_KEY.size :]
    return f"shard {shard}, {name} {detail!r}" if detail else f"shard {shard}, {name}"
