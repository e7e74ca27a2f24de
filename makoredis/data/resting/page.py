"""A *page* is one immutable byte string with the records of a few keys.

    head     the number of records (1 byte), and their earliest deadline or `NEVER` (6)
    index    an *entry* for each record, newest first: 13 bits of the name's CRC-32, and the record's length in 11 bits
    records  oldest first: tag (1), length of the name (1), use (6), deadline (6, if the tag says so), name, body

Numbers are big-endian. An entry and a record are each addressed by their offset in the page.
This is a file format (feature level 10), because blocks store pages.
"""

from typing import Any, Final
from zlib import crc32

from mypy_extensions import i64

from makoredis.data.values.packed import BYTE

NEVER: Final = (1 << 48) - 1
NAME_BYTES_MAX: Final = 255
RECORD_BYTES_MAX: Final = 2047
HAS_DEADLINE: Final = 0x80
"""The bit of a tag that this module reads. The others belong to `records`."""
HEAD_BYTES: Final = 7
ENTRY_BYTES: Final = 3
_USE_AT: Final = 2
_DEADLINE_AT: Final = 8
_NUMBER_BYTES: Final = 6
_UNUSED: Final = [bytes([length]) + bytes(_NUMBER_BYTES) for length in range(NAME_BYTES_MAX + 1)]
"""For each length of a name, that byte with an unknown use behind it."""
_crc32: Final[Any] = crc32


def _number_bytes(number: i64) -> bytes:
    return b"%b%b%b%b%b%b" % (
        BYTE[number >> 40], BYTE[number >> 32 & 255], BYTE[number >> 24 & 255],
        BYTE[number >> 16 & 255], BYTE[number >> 8 & 255], BYTE[number & 255],
    )  # fmt: skip


def _number_at(data: bytes, at: i64) -> i64:
    number: i64 = 0
    for place in range(at, at + _NUMBER_BYTES):
        number = number << 8 | i64(data[place])
    return number


EMPTY: Final = b"\0" + _number_bytes(NEVER)


# -- records, in a page or alone at offset 0


def new_record(tag: i64, key: bytes, body: bytes, deadline_ms: i64, use: i64) -> bytes:
    if deadline_ms == 0:
        return b"%b%b%b%b%b" % (BYTE[tag], BYTE[len(key)], _number_bytes(use), key, body)
    deadline = _number_bytes(deadline_ms)
    return b"%b%b%b%b%b%b" % (BYTE[tag | HAS_DEADLINE], BYTE[len(key)], _number_bytes(use), deadline, key, body)


def with_deadline(record: bytes, deadline_ms: i64, use: i64) -> bytes:
    """Returns a record with another deadline and use. `fits` has left room for a deadline."""
    tag = i64(record[0]) & ~HAS_DEADLINE
    return new_record(tag, name_at(record, 0), record[body_start(record, 0) :], deadline_ms, use)


def fits(key: bytes, body_bytes: int) -> bool:
    """Returns whether a record has room for a name and a body."""
    return len(key) <= NAME_BYTES_MAX and _DEADLINE_AT + _NUMBER_BYTES + len(key) + body_bytes <= RECORD_BYTES_MAX


def _name_start(page: bytes, start: i64) -> i64:
    return start + _DEADLINE_AT + (_NUMBER_BYTES if i64(page[start]) & HAS_DEADLINE else 0)


def body_start(page: bytes, start: i64) -> i64:
    return _name_start(page, start) + i64(page[start + 1])


def name_at(page: bytes, start: i64) -> bytes:
    return page[_name_start(page, start) : body_start(page, start)]


def deadline_at(page: bytes, start: i64) -> i64:
    """Returns a record's deadline, or 0."""
    return _number_at(page, start + _DEADLINE_AT) if i64(page[start]) & HAS_DEADLINE else 0


def use_at(page: bytes, start: i64) -> i64:
    return _number_at(page, start + _USE_AT)


def _has_name(page: bytes, start: i64, key: bytes) -> bool:
    left: i64 = len(key)
    if i64(page[start + 1]) != left:
        return False
    at = _name_start(page, start)
    while left > 0 and i64(page[at + left - 1]) == i64(key[left - 1]):
        left -= 1
    return left == 0


# -- reading a page


def earliest_of(page: bytes) -> i64:
    return _number_at(page, 1)


def index_end(page: bytes) -> i64:
    return HEAD_BYTES + ENTRY_BYTES * i64(page[0])


def length_at(page: bytes, entry: i64) -> i64:
    return (i64(page[entry + 1]) & 7) << 8 | i64(page[entry + 2])


def start_of(page: bytes, entry: i64) -> i64:
    """Returns the offset of an entry's record."""
    start: i64 = len(page)
    while entry >= HEAD_BYTES:
        start -= length_at(page, entry)
        entry -= ENTRY_BYTES
    return start


def find(page: bytes, key: bytes, hashed: i64) -> i64:
    """Returns the entry of a key, or 0."""
    low, high, end = hashed & 255, hashed >> 5 & 0xF8, index_end(page)
    entry: i64 = HEAD_BYTES
    while entry < end:
        is_candidate = i64(page[entry]) == low and i64(page[entry + 1]) & 0xF8 == high
        if is_candidate and _has_name(page, start_of(page, entry), key):
            return entry
        entry += ENTRY_BYTES
    return 0


def names_of(page: bytes) -> list[bytes]:
    start: i64 = len(page)
    names: list[bytes] = []
    for rank in range(i64(page[0])):
        start -= length_at(page, HEAD_BYTES + ENTRY_BYTES * rank)
        names.append(name_at(page, start))
    return names


def records_of(page: bytes) -> list[bytes]:
    end: i64 = len(page)
    records: list[bytes] = []
    for rank in range(i64(page[0])):
        start = end - length_at(page, HEAD_BYTES + ENTRY_BYTES * rank)
        records.append(page[start:end])
        end = start
    return records


def deadlines_of(page: bytes, until_ms: i64) -> list[tuple[bytes, int]]:
    """Returns the keys with a deadline up to a time, and their deadlines."""
    found: list[tuple[bytes, int]] = []
    start: i64 = len(page)
    for rank in range(i64(page[0])):
        start -= length_at(page, HEAD_BYTES + ENTRY_BYTES * rank)
        deadline_ms = deadline_at(page, start)
        if 0 < deadline_ms <= until_ms:
            found.append((name_at(page, start), int(deadline_ms)))
    return found


# -- changing a page, which makes a new one


def _with_head(page: bytes) -> bytes:
    """Sets the earliest deadline from the records."""
    earliest: i64 = NEVER
    start: i64 = len(page)
    for rank in range(i64(page[0])):
        start -= length_at(page, HEAD_BYTES + ENTRY_BYTES * rank)
        deadline_ms = deadline_at(page, start)
        if 0 < deadline_ms < earliest:
            earliest = deadline_ms
    if earliest == earliest_of(page):
        return page
    return b"%b%b%b" % (BYTE[page[0]], _number_bytes(earliest), page[HEAD_BYTES:])


def with_record(page: bytes, hashed: i64, record: bytes) -> bytes:
    size: i64 = len(record)
    deadline_ms = deadline_at(record, 0)
    earliest = _number_bytes(deadline_ms) if 0 < deadline_ms < earliest_of(page) else page[1:HEAD_BYTES]
    return b"%b%b%b%b%b%b%b" % (
        BYTE[i64(page[0]) + 1], earliest,
        BYTE[hashed & 255], BYTE[hashed >> 5 & 0xF8 | size >> 8], BYTE[size & 255], page[HEAD_BYTES:], record,
    )  # fmt: skip


def without(page: bytes, entry: i64, start: i64) -> bytes:
    end = start + length_at(page, entry)
    rest = b"%b%b%b%b" % (BYTE[i64(page[0]) - 1], page[1:entry], page[entry + ENTRY_BYTES : start], page[end:])
    return _with_head(rest) if deadline_at(page, start) == earliest_of(page) else rest


def replaced(page: bytes, entry: i64, start: i64, record: bytes) -> bytes:
    """Returns a page with another record for the key of an entry."""
    size: i64 = len(record)
    end = start + length_at(page, entry)
    high, low = BYTE[i64(page[entry + 1]) & 0xF8 | size >> 8], BYTE[size & 255]
    new = b"%b%b%b%b%b%b" % (page[: entry + 1], high, low, page[entry + ENTRY_BYTES : start], record, page[end:])
    old_ms, new_ms, earliest = deadline_at(page, start), deadline_at(record, 0), earliest_of(page)
    return _with_head(new) if old_ms != new_ms and (old_ms == earliest or 0 < new_ms < earliest) else new


def with_use(page: bytes, start: i64, use: i64) -> bytes:
    return b"%b%b%b" % (page[: start + _USE_AT], _number_bytes(use), page[start + _DEADLINE_AT :])


def _page_of(entries: list[bytes], records: list[bytes]) -> bytes:
    """Takes both lists newest first."""
    records.reverse()
    return _with_head(b"".join([BYTE[len(entries)], EMPTY[1:], *entries, *records]))


def with_records(page: bytes, records: list[bytes]) -> bytes:
    """Returns a page with other records for the same keys, given as `records_of` lists them. It takes over the list."""
    entries: list[bytes] = []
    for rank in range(len(records)):
        entry, size = HEAD_BYTES + ENTRY_BYTES * rank, i64(len(records[rank]))
        high = i64(page[entry + 1]) & 0xF8 | size >> 8
        entries.append(b"%b%b%b" % (BYTE[page[entry]], BYTE[high], BYTE[size & 255]))
    return _page_of(entries, records)


def without_due(page: bytes, now_ms: i64, due: list[bytes]) -> bytes:
    """Returns a page without the records whose deadline has passed. It appends those to `due`, newest first."""
    entries: list[bytes] = []
    kept: list[bytes] = []
    end: i64 = len(page)
    for rank in range(i64(page[0])):
        entry = HEAD_BYTES + ENTRY_BYTES * rank
        start = end - length_at(page, entry)
        if 0 < deadline_at(page, start) <= now_ms:
            due.append(page[start:end])
        else:
            entries.append(page[entry : entry + ENTRY_BYTES])
            kept.append(page[start:end])
        end = start
    return _page_of(entries, kept)


def only(page: bytes, low: int, high: int, skipped: dict[bytes, None]) -> bytes:
    """Returns a page of the keys within a range of CRC-32s, without some."""
    records = records_of(page)
    entries: list[bytes] = []
    kept: list[bytes] = []
    for rank in range(len(records)):
        key, entry = name_at(records[rank], 0), HEAD_BYTES + ENTRY_BYTES * rank
        if key not in skipped and low <= _crc32(key) <= high:
            entries.append(page[entry : entry + ENTRY_BYTES])
            kept.append(records[rank])
    return page if len(kept) == len(records) else _page_of(entries, kept)


def without_history(page: bytes, tag_bits: i64) -> bytes:
    """Returns a page in which all uses, and these bits of all tags, are 0."""
    pieces: list[bytes] = []
    end: i64 = len(page)
    start = end
    for rank in range(i64(page[0])):
        start -= length_at(page, HEAD_BYTES + ENTRY_BYTES * rank)
        pieces.append(page[start + _DEADLINE_AT : end])
        pieces.append(_UNUSED[page[start + 1]])
        pieces.append(BYTE[i64(page[start]) & ~tag_bits])
        end = start
    pieces.append(page[:end])
    pieces.reverse()
    return b"".join(pieces)


def new_page(hashes: list[int], records: list[bytes]) -> bytes:
    """Returns a page of some records, given the CRC-32s of their names. It takes over the list of records."""
    entries: list[bytes] = []
    for at in range(len(records)):
        hashed, size = i64(hashes[at]), i64(len(records[at]))
        entries.append(b"%b%b%b" % (BYTE[hashed & 255], BYTE[hashed >> 5 & 0xF8 | size >> 8], BYTE[size & 255]))
    return _page_of(entries, records)


def split(page: bytes) -> tuple[bytes, bytes, int]:
    """Returns the lower and the upper half of a page by CRC-32, and where the upper one begins; 0 if all are equal."""
    records = records_of(page)
    hashes: list[int] = [_crc32(name_at(record, 0)) for record in records]
    ordered = sorted(set(hashes))
    if len(ordered) < 2:
        return page, EMPTY, 0
    middle = ordered[len(ordered) // 2]
    entries: list[list[bytes]] = [[], []]
    halves: list[list[bytes]] = [[], []]
    for rank in range(len(records)):
        side, entry = int(hashes[rank] >= middle), HEAD_BYTES + ENTRY_BYTES * rank
        entries[side].append(page[entry : entry + ENTRY_BYTES])
        halves[side].append(records[rank])
    return _page_of(entries[0], halves[0]), _page_of(entries[1], halves[1]), middle


def join(low: bytes, high: bytes) -> bytes:
    earliest = low if earliest_of(low) < earliest_of(high) else high
    return b"%b%b%b%b%b%b" % (
        BYTE[low[0] + high[0]], earliest[1:HEAD_BYTES],
        low[HEAD_BYTES : index_end(low)], high[HEAD_BYTES : index_end(high)],
        high[index_end(high) :], low[index_end(low) :],
    )  # fmt: skip
