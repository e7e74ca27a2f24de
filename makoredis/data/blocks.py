"""A *block* is the small keys of one database in a run of positions, as MessagePack columns (docs/adr/0163).

A position is a key's slot and its CRC-32 (`slot_table`), so a run can be a part of one slot. Checkpoints store blocks,
snapshots and backups carry them, a restore or import sends them, and `verify` digests them. A key takes a few compiled
steps here, and none in the layers that move the block.

The columns are a file format (feature level 6): names, one tag for each, bodies, deadlines (0: none). Tags and bodies
are those of `encoding.encode_packed`.

From feature level 10 on, a stored block may have its resting keys as the pages that they are in (`data.resting`). Three
more columns follow then: the dictionary of the compressed values, each page's first position, and the pages. So a block
depends on nothing else, and its checksum covers all that it needs. `load_stored` takes the pages as they are, and for
all other readers `decode` expands them into the first four columns.
"""

from typing import Any, Final
from zlib import crc32

import msgspec

from makoredis.data.config import DataConfig
from makoredis.data.damage import marker_of
from makoredis.data.effects import PutValue
from makoredis.data.encoding import PACKED_HASH, PACKED_LIST, decode_apart, encode_packed
from makoredis.data.keyspace import Cold, Content, Database
from makoredis.data.resting import page as pages
from makoredis.data.resting import records
from makoredis.data.resting.compression import GENERATION, Compressor
from makoredis.data.resting.sums import sums_of
from makoredis.data.sizes import STRING_BYTES, memory_bytes
from makoredis.data.slot_table import HASH_BITS, HASH_MAX, position_of
from makoredis.data.slots import slot_of
from makoredis.data.values import Document, Hash, List, Set, SortedSet, Stream, Value

BLOCK_KEYS = 512
BLOCK_BYTES = 128 << 10
"""A run ends at this many keys, or when its small keys take this much memory. A step of a job handles one run."""
SMALL_BYTES = 2048
"""A key whose name and value take more memory stays out of blocks: its bytes cost more than its bookkeeping."""

_STRING: Final = 115
_TAGS: Final = [bytes([tag]) for tag in range(256)]
_NO_SUMS: Final = sums_of([])
_crc32: Final[Any] = crc32
_put_value: Final[Any] = PutValue
_pack: Final[Any] = msgspec.msgpack.Encoder().encode
_unpack: Final[Any] = msgspec.msgpack.Decoder(tuple[list[bytes], bytes, list[bytes], list[int]]).decode
_unpack_with_pages: Final[Any] = msgspec.msgpack.Decoder(
    tuple[list[bytes], bytes, list[bytes], list[int], bytes, list[int], list[bytes]]
).decode
_unpack_dictionary: Final[Any] = msgspec.msgpack.Decoder(
    tuple[msgspec.Raw, msgspec.Raw, msgspec.Raw, msgspec.Raw, bytes, msgspec.Raw, msgspec.Raw]
).decode
_WITH_PAGES: Final = b"\x97"
"""MessagePack begins an array of seven columns with this byte."""


class Block:
    """The columns of a block."""

    def __init__(self, keys: list[bytes], tags: bytes, bodies: list[bytes], deadlines: list[int]) -> None:
        self.keys = keys
        self.tags = tags
        self.bodies = bodies
        self.deadlines = deadlines

    def encode(self) -> bytes:
        encoded: bytes = _pack((self.keys, self.tags, self.bodies, self.deadlines))
        return encoded

    def select(self, places: list[int]) -> "Block":
        """Returns a block of the keys with these indexes."""
        keys, tags, bodies, deadlines = self.keys, self.tags, self.bodies, self.deadlines
        return Block(
            [keys[at] for at in places],
            bytes([tags[at] for at in places]),
            [bodies[at] for at in places],
            [deadlines[at] for at in places],
        )

    def within(self, first: int, last: int) -> "Block":
        """Returns a block of the keys in a run of positions."""
        return self.select([at for at, key in enumerate(self.keys) if first <= position_of(key) <= last])


class Pages:
    """The resting keys of a block."""

    def __init__(self, dictionary: bytes, starts: list[int], pages: list[bytes]) -> None:
        self.dictionary = dictionary
        """Empty if no value is compressed."""
        self.starts = starts
        self.pages = pages


def decode_columns(encoded: bytes) -> Block:
    """Reads a block without pages, such as a client sends, but not its values. Raises: ValueError."""
    return _checked(_unpacked(_unpack, encoded))


def decode(encoded: bytes) -> Block:
    """Reads a stored block, and expands its pages. Its values are not decoded. Raises: ValueError."""
    if not encoded.startswith(_WITH_PAGES):
        return decode_columns(encoded)
    block, resting = _decode_with_pages(encoded)
    sums_of(resting.pages)
    return _with_expanded(block, resting.pages, Compressor(resting.dictionary, only_expands=True))


def dictionary_checksum(encoded: bytes) -> int:
    """Returns the checksum of a stored block's dictionary, or 0 if it has none. Raises: ValueError."""
    return crc32(_unpacked(_unpack_dictionary, encoded)[4]) if encoded.startswith(_WITH_PAGES) else 0


def _decode_with_pages(encoded: bytes) -> tuple[Block, Pages]:
    columns = _unpacked(_unpack_with_pages, encoded)
    resting = Pages(columns[4], columns[5], columns[6])
    if not len(resting.starts) == len(resting.pages) > 0:
        raise ValueError("the pages of a block do not fit their positions")
    return _checked(columns), resting


def _unpacked(unpack: Any, encoded: bytes) -> Any:
    try:
        return unpack(encoded)
    except msgspec.DecodeError as error:
        raise ValueError(f"it is not a block: {error}") from None


def _checked(columns: Any) -> Block:
    block = Block(columns[0], columns[1], columns[2], columns[3])
    if not len(block.keys) == len(block.tags) == len(block.bodies) == len(block.deadlines):
        raise ValueError("the columns of a block differ in length")
    return block


def _with_expanded(block: Block, some: list[bytes], compressor: Compressor) -> Block:
    """Adds the keys of pages to a block. A value that cannot be expanded gets a tag that no decoder has."""
    tags: list[int] = []
    for page in some:
        for record in pages.records_of(page):
            try:
                tag, body = encode_packed(records.decode(record, compressor, True))
            except Exception as error:  # noqa: BLE001 - it costs this key, or is raised again
                tag, body = marker_of(error).letter, b""
            tags.append(tag)
            block.keys.append(pages.name_at(record, 0))
            block.bodies.append(body)
            block.deadlines.append(int(pages.deadline_at(record, 0)))
    block.tags += bytes(tags)
    return block


def small_bytes(key: bytes, value: Content) -> int:
    """Returns the memory of a key's name and value if they may go into a block, and otherwise 0."""
    if isinstance(value, bytes):
        size = len(key) + STRING_BYTES + len(value)
    elif isinstance(value, Cold) or (isinstance(value, (List, Stream)) and value.is_paged):
        return 0
    else:
        size = len(key) + memory_bytes(value)
    return size if size <= SMALL_BYTES else 0


def is_loadable(value: Content) -> bool:
    """Returns whether MAKO.LOAD takes a value: a string, a packed collection or a JSON document."""
    if isinstance(value, bytes) or type(value) is Document:
        return True
    if isinstance(value, Hash):
        return value.deadlines is None and value.packed_bytes > 0
    if isinstance(value, (Set, SortedSet)):
        return value.packed_bytes > 0
    return isinstance(value, List) and len(value.packed) > 0


def deadlines_of(database: Database, keys: list[bytes]) -> list[int]:
    return [database.deadline(key) for key in keys] if database.deadline_count > 0 else [0] * len(keys)


class Cut:
    """The keys of one run. It is valid until the database changes."""

    def __init__(self, last: int, keys_max: int) -> None:
        self.last = last
        """The run's last position."""
        self.keys_max = keys_max
        self.keys: list[bytes] = []
        self.values: list[Any] = []
        """The small keys and their values."""
        self.others: list[bytes] = []
        self.size = 0
        """The memory of the small keys."""
        self.starts: list[int] = []
        self.pages: list[bytes] = []
        self.resting_count = 0
        """The small keys that were left in pages, and where each page begins."""
        self.is_compressed = False

    def add(self, table: dict[bytes, Content], holds_values: bool) -> None:
        for key, value in table.items():
            size = small_bytes(key, value) if holds_values else 0
            if size == 0:
                self.others.append(key)
            else:
                self.keys.append(key)
                self.values.append(value)
                self.size += size

    def count(self) -> int:
        return len(self.keys) + len(self.others) + self.resting_count

    def is_over(self) -> bool:
        return self.count() > self.keys_max or self.size > BLOCK_BYTES


def cut(
    database: Database, first: int, last: int, holds_values: bool = True, keys_max: int = 0, keeps_pages: bool = False
) -> Cut:
    """Returns the keys from position `first` on that fit into one block, at most up to `last`.

    Args:
        holds_values: False if no key counts as small.
        keys_max: replaces `BLOCK_KEYS`.
        keeps_pages: whether resting keys stay in their pages, for `encode_stored`.
    """
    found, position = Cut(last, keys_max or BLOCK_KEYS), first
    while position <= last:
        number = database.first_slot_used(position >> HASH_BITS)
        position = max(position, number << HASH_BITS)
        if position > last:
            break
        start = number << HASH_BITS
        low, high = position - start, min(last - start, HASH_MAX)
        count, small_count, other_count, size = found.count(), len(found.keys), len(found.others), found.size
        sums = _NO_SUMS
        if keeps_pages and holds_values:
            table, page, high = database.part_at(number, low, high)
            sums = sums_of([page])
        if not (keeps_pages and holds_values) or sums.largest_bytes > SMALL_BYTES:
            (table, high), page, sums = database.table_at(number, low, high), pages.EMPTY, _NO_SUMS
        found.add(table, holds_values)
        found.resting_count += sums.count
        found.size += sums.name_bytes + sums.value_bytes
        if found.is_over():
            if count == 0:
                return _part_of(database.table_at(number, low, high)[0], start, holds_values, found.keys_max, high)
            del found.keys[small_count:], found.values[small_count:], found.others[other_count:]
            found.last, found.size, found.resting_count = position - 1, size, found.resting_count - sums.count
            break
        if sums.count > 0:
            found.starts.append(position)
            found.pages.append(page)
            found.is_compressed |= sums.compressed_count > 0
        position = start + high + 1
    return found


def _part_of(table: dict[bytes, Content], start: int, holds_values: bool, keys_max: int, high: int) -> Cut:
    """Halves a table of one slot until it fits into a block. Keys with the same hash stay together."""
    hashes: list[int] = sorted({_crc32(key) for key in table})
    found = Cut(start + high, keys_max)
    found.add(table, holds_values)
    while found.is_over() and len(hashes) > 1:
        high = hashes[len(hashes) // 2] - 1
        del hashes[len(hashes) // 2 :]
        found = Cut(start + high, keys_max)
        found.add({key: value for key, value in table.items() if _crc32(key) <= high}, holds_values)
    return found


def capture(database: Database, found: Cut, apart: dict[bytes, None]) -> Block:
    """Returns a block of the small keys of a run, without those that are `apart`."""
    keys, values = found.keys, found.values
    if len(apart) > 0:
        values = [values[at] for at in range(len(keys)) if keys[at] not in apart]
        keys = [key for key in keys if key not in apart]
    return block_of(keys, values, deadlines_of(database, keys))


def encode_stored(database: Database, found: Cut, apart: dict[bytes, None]) -> tuple[bytes, int]:
    """Does the same for a run with pages, and encodes the block. Returns it with its number of keys.

    Pages are stored without their uses, which would be outdated at a start, and without their forms, as columns are.
    A dictionary that is being replaced is never stored.
    """
    block, resting, kept = capture(database, found, apart), database.resting, Pages(b"", [], [])
    count, apart_slots = len(block.keys), {slot_of(key) for key in apart}
    for at in range(len(found.pages)):
        start, page = found.starts[at], found.pages[at]
        page = pages.only(page, 0, HASH_MAX, apart) if start >> HASH_BITS in apart_slots else page
        if page[0] > 0:
            kept.starts.append(start)
            kept.pages.append(page)
            count += page[0]
    if resting is None or len(kept.pages) == 0:
        return block.encode(), count
    compressor = resting.compressor
    is_compressed = found.is_compressed
    if resting.is_sweeping():
        kept.pages = [records.recompressed(page, compressor) for page in kept.pages]
        is_compressed = sums_of(kept.pages).compressed_count > 0
    kept.dictionary = compressor.dictionary if is_compressed else b""
    if found.size < len(kept.dictionary):  # too few keys to be worth a copy of the dictionary
        return _with_expanded(block, kept.pages, compressor).encode(), count
    kept.pages = [pages.without_history(page, records.FORM_BITS | GENERATION) for page in kept.pages]
    return _pack(
        (block.keys, block.tags, block.bodies, block.deadlines, kept.dictionary, kept.starts, kept.pages)
    ), count


def block_of(keys: list[bytes], values: list[Any], deadlines: list[int]) -> Block:
    """Encodes some values."""
    tags: list[int] = []
    bodies: list[bytes] = []
    for value in values:
        if isinstance(value, bytes):
            tags.append(_STRING)
            bodies.append(value)
        else:
            tag, body = encode_packed(value)
            tags.append(tag)
            bodies.append(body)
    return Block(keys, bytes(tags), bodies, deadlines)


def load_stored(database: Database, encoded: bytes, config: DataConfig) -> int:
    """Does the same as `load` for a stored block. Returns how many keys it could not take in their pages.

    Raises: ValueError.
    """
    if encoded.startswith(_WITH_PAGES) and not config.cold_values:
        block, resting = _decode_with_pages(encoded)
        sums, keys = sums_of(resting.pages), database.resting
        if sums.compressed_count == 0 and keys is not None and len(keys.compressor.dictionary) > 0:
            resting.pages = [records.recompressed(page, keys.compressor) for page in resting.pages]  # it came later
            sums = sums_of(resting.pages)
        if not database.load_pages(resting.starts, resting.pages, resting.dictionary, sums):
            block = decode(encoded)
    else:
        block = decode(encoded)
    load(database, block, config)
    return len(block.keys)


def load(database: Database, block: Block, config: DataConfig) -> None:
    """Adds a block's keys to a database that has none of them. A value that cannot be decoded is marked."""
    keys: list[bytes] = []
    values: list[Value] = []
    deadlines: list[int] = []
    number = -1
    for at in range(len(block.keys)):
        key, tag, body = block.keys[at], block.tags[at], block.bodies[at]
        content, before, number = body if tag == _STRING else _decoded(tag, body), number, slot_of(key)
        if isinstance(content, Cold) or number != before:
            if len(keys) > 0:
                _load_slot(database, keys, values, deadlines, config)
            keys, values, deadlines = [], [], []
        if isinstance(content, Cold):
            database.put_cold(key, content)
            database.set_deadline(key, block.deadlines[at])
        else:
            keys.append(key)
            values.append(content)
            deadlines.append(block.deadlines[at])
    if len(keys) > 0:
        _load_slot(database, keys, values, deadlines, config)


def _load_slot(
    database: Database, keys: list[bytes], values: list[Value], deadlines: list[int], config: DataConfig
) -> None:
    is_packed = database.load(keys, values, deadlines, 0, config)
    for at in range(len(keys)):
        if not is_packed[at]:
            database.put(keys[at], values[at])
            if deadlines[at] != 0:
                database.set_deadline(keys[at], deadlines[at])


def create_resting(database: Database, block: Block, now_ms: int, config: DataConfig) -> list[bool]:
    """Puts the missing keys of a client's block into pages, a slot at a time, and returns which.

    It passes over a key that has expired, or whose value is not valid or cannot rest, and over a block that repeats a
    key: there the order matters.
    """
    count = len(block.keys)
    is_created = [False] * count
    if len(set(block.keys)) < count:
        return is_created
    places = [slot_of(block.keys[at]) * count + at for at in range(count)]
    places.sort()
    first = 0
    while first < count:
        beyond = (places[first] // count + 1) * count
        chosen, keys, values, deadlines = list[int](), list[bytes](), list[Value](), list[int]()
        while first < count and places[first] < beyond:
            at, first = places[first] % count, first + 1
            value, deadline_ms = _small_value(block.tags[at], block.bodies[at]), block.deadlines[at]
            if value is not None and not 0 < deadline_ms <= now_ms:
                chosen.append(at)
                keys.append(block.keys[at])
                values.append(value)
                deadlines.append(deadline_ms)
        if len(keys) > 0:
            is_packed = database.load(keys, values, deadlines, now_ms, config)
            for rank in range(len(chosen)):
                is_created[chosen[rank]] = is_packed[rank]
    return is_created


def _small_value(tag: int, body: bytes) -> Value | None:
    """Returns a string or a valid packed collection that may fit into a record."""
    if len(body) > pages.RECORD_BYTES_MAX or not (tag == _STRING or PACKED_HASH <= tag <= PACKED_LIST):
        return None
    try:
        return decode_apart(tag, body)
    except ValueError:
        return None


def _decoded(tag: int, body: bytes) -> Content:
    try:
        return decode_apart(tag, body)
    except Exception as error:  # noqa: BLE001 - it costs this key, or is raised again
        return marker_of(error, tag, body)


def put_effects(db: int, block: Block) -> list[Any]:
    """Returns an effect for each key of a block. The log has these, so whatever follows single keys sees them all."""
    keys, tags, bodies, deadlines = block.keys, block.tags, block.bodies, block.deadlines
    return [_put_value(db, keys[at], _TAGS[tags[at]] + bodies[at], deadlines[at]) for at in range(len(keys))]


def last_keyless_ts(records: list[Any]) -> int:
    """Returns the timestamp of the last of some transactions that changes whole databases, or 0."""
    ts = 0
    for record in records:
        for effect in record.effects:
            if effect.key is None:
                ts = record.ts
    return ts


def written_after(records: list[Any], ts: int, db: int, first: int, last: int) -> dict[bytes, None]:
    """Returns the keys of a run that some transactions write after a timestamp."""
    found: dict[bytes, None] = {}
    for record in records:
        if record.ts > ts:
            for effect in record.effects:
                key = effect.key
                if key is not None and effect.db == db and first <= position_of(key) <= last:
                    found[key] = None
    return found


def positions_of(keys: list[bytes]) -> list[int]:
    return [position_of(key) for key in keys]
