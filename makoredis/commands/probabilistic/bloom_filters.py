"""Bloom filters: whether an item was added, in a few bits for each, with some wrong answers of "yes"."""

from dataclasses import dataclass
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import OTHER, REST, double, each_option, int64, ranged, wrong_arity
from makoredis.commands.module_values import check_table_size, exceeds_maxmemory, existing, get
from makoredis.commands.publishing import publish
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.effects import BloomAdd, BloomCreate, FilterWrite
from makoredis.data.effects.filters import TakeBackItems
from makoredis.data.values.bloom_filter import BloomFilter
from makoredis.data.values.chunks import BadHeader, chunk, find
from makoredis.data.values.module import TABLE_BYTES_MAX
from resp.replies import OK, Boolean, Error, Map, Reply, Simple

_ERROR_RATE_MAX: Final = 0.25
"""Higher ones are taken for this."""
_CAPACITY_MAX: Final = 1 << 30
_EXPANSION_MAX: Final = 32768

_NOT_FOUND = ClientError("ERR not found")
_EXISTS = ClientError("ERR item exists")
_NO_MEMORY = ClientError("ERR Insufficient memory to create filter")
_FULL = ClientError("ERR non scaling filter is full")
_CANNOT_GROW = ClientError("ERR problem inserting into filter")
_BAD_DATA = ClientError("ERR received bad data")
_YES, _NO = Boolean(True), Boolean(False)


@dataclass(slots=True)
class _Options:
    """How a filter is created."""

    capacity: int
    error_rate: float
    expansion: int
    scales: bool = True
    creates: bool = True


def _defaults(access: Access) -> _Options:
    config = access.space.config.filters
    return _Options(config.bf_initial_size, config.bf_error_rate, config.bf_expansion_factor)


def _create(access: Access, key: bytes, options: _Options) -> None:
    """Raises: ClientError if it would be too large."""
    scales = options.scales and options.expansion > 0
    error_rate = min(options.error_rate, _ERROR_RATE_MAX)
    described = BloomFilter.described(options.capacity, error_rate, options.expansion, scales)
    if described.byte_count > TABLE_BYTES_MAX:
        raise _NO_MEMORY
    check_table_size(access, described.byte_count)
    access.apply(BloomCreate(access.database.id, key, described.header()))


@command("BF.RESERVE", "Creates a new Bloom filter.")
def reserve(access: Access, key: bytes, error_rate: bytes, capacity: bytes, *words: bytes) -> Reply:
    """Options that do not exist are passed over, as by the module."""
    if len(words) > 3:
        raise wrong_arity("BF.RESERVE")
    options = _defaults(access)
    options.error_rate = double(error_rate, ClientError("ERR bad error rate"))
    if not 0 < options.error_rate < 1:
        raise ClientError("ERR error rate must be in the range (0.000000, 1.000000)")
    options.capacity = int64(capacity, ClientError("ERR bad capacity"))
    if not 1 <= options.capacity <= _CAPACITY_MAX:
        raise ClientError(f"ERR capacity must be in the range [1, {_CAPACITY_MAX}]")
    names = [word.upper() for word in words]
    options.scales = b"NONSCALING" not in names
    if b"EXPANSION" in names:
        at = names.index(b"EXPANSION") + 1
        if at == len(words):
            raise ClientError("ERR no expansion")
        options.expansion = int64(words[at], ClientError("ERR bad expansion"))
        if options.expansion and not options.scales:
            raise ClientError("Nonscaling filters cannot expand")
        if not 0 <= options.expansion <= _EXPANSION_MAX:
            raise ClientError(f"ERR expansion must be in the range [0, {_EXPANSION_MAX}]")
    if get(access, key, BloomFilter) is not None:
        raise _EXISTS
    _create(access, key, options)
    return OK


@command("BF.ADD", "Adds an item to a Bloom filter. Creates the filter if it doesn't exist.")
def add(access: Access, key: bytes, item: bytes) -> Reply:
    [reply] = _insert(access, key, (item,))
    if isinstance(reply, ClientError):
        raise reply
    return reply


@command("BF.MADD", "Adds one or more items to a Bloom filter. Creates the filter if it doesn't exist.")
def madd(access: Access, key: bytes, *items: bytes) -> Reply:
    return _shown(_insert(access, key, items))


@command("BF.INSERT", "Adds one or more items to a Bloom filter, which is created as the options say.")
def insert(access: Access, key: bytes, *words: bytes) -> Reply:
    options, items = _insert_options(words, _defaults(access))
    return _shown(_insert(access, key, items, options))


def _insert_options(words: tuple[bytes, ...], options: _Options) -> tuple[_Options, tuple[bytes, ...]]:
    """Tells options apart by their first letters, as the module does.

    Returns: what they say, and the items behind them.
    Raises: ClientError when one is malformed.
    """
    counts = {b"ITEMS": REST, b"NOCREATE": 0, b"NONSCALING": 0, b"ERROR": 1, b"EXPANSION": 1, b"CAPACITY": 1, OTHER: 1}
    for option, values in each_option(words, counts, name_of=_insert_option):
        if option == b"ITEMS" and values:
            return options, values
        if option == b"NOCREATE":
            options.creates = False
        elif option == b"NONSCALING":
            options.scales = False
        elif option == b"ERROR":
            options.error_rate = _error_rate(values[0])
        elif option == b"EXPANSION":
            options.expansion = ranged(values[0], 0, _EXPANSION_MAX, ClientError("Bad expansion"))
        elif option == b"CAPACITY":
            options.capacity = ranged(values[0], 1, _CAPACITY_MAX, ClientError("Bad capacity"))
        elif option == OTHER and not _insert_option(values[0]):
            raise ClientError("Unknown argument received")
    raise wrong_arity("BF.INSERT")


def _insert_option(word: bytes) -> bytes:
    word = word.upper()
    if word[:1] == b"N":
        return b"NOCREATE" if word[2:3] == b"C" else b"NONSCALING"
    if word[:2] == b"ER":
        return b"ERROR"
    return {b"I": b"ITEMS", b"E": b"EXPANSION", b"C": b"CAPACITY"}.get(word[:1], OTHER)


def _error_rate(word: bytes) -> float:
    error = ClientError("Bad error rate")
    rate = double(word, error)
    if not 0 < rate < 1:
        raise error
    return rate


def _insert(
    access: Access, key: bytes, items: tuple[bytes, ...], options: _Options | None = None
) -> list[Boolean | ClientError]:
    """Adds items one after the other, up to one that finds the filter full.

    Returns: for each whether it was new, or why it could not be added.
    """
    value = get(access, key, BloomFilter)
    if value is None:
        options = options or _defaults(access)
        if not options.creates:
            raise _NOT_FOUND
        _create(access, key, options)
        value = existing(access, key, BloomFilter, _NOT_FOUND)
    replies: list[Boolean | ClientError] = []
    added: list[tuple[int, int]] = []
    changes: list[tuple[list[int], bool]] = []
    grown_bytes = 0
    access.database.will_change(value)
    for item in items:
        hashes = value.hashes(item)
        if value.holds(hashes):
            replies.append(_NO)
            continue
        following = value.next_sub_filter() if value.is_full and value.scales else None
        if following is not None:
            grown_bytes = value.byte_count + following.bit_count // 8
            if exceeds_maxmemory(access, grown_bytes):
                break
        if following is not None or not value.is_full:
            added.append(hashes)
            changes.append(value.add(hashes))
            replies.append(_YES)
        elif value.scales:
            replies.append(_CANNOT_GROW)
        else:
            replies.append(_FULL)
            break
    if added:
        db = access.database.id
        access.note(BloomAdd(db, key, added), TakeBackItems(db, key, changes))
        if access.space.config.is_followed:
            publish(access, key, [b"BF.MADD", key, *(item for item, reply in zip(items, replies) if reply is _YES)])
    check_table_size(access, grown_bytes)  # after `note`, because the earlier items have been added
    return replies


def _shown(replies: list[Boolean | ClientError]) -> Reply:
    return [Error(reply.text) if isinstance(reply, ClientError) else reply for reply in replies]


@command("BF.EXISTS", "Checks whether an item exists in a Bloom filter.")
def exists(access: Access, key: bytes, item: bytes) -> Reply:
    return _holds(access, key, (item,))[0]


@command("BF.MEXISTS", "Checks whether one or more items exist in a Bloom filter.")
def mexists(access: Access, key: bytes, *items: bytes) -> Reply:
    return _holds(access, key, items)


def _holds(access: Access, key: bytes, items: tuple[bytes, ...]) -> list[Boolean]:
    """A value of another type holds nothing, as with the module."""
    value = access.get(key)
    if not isinstance(value, BloomFilter):
        return [_NO] * len(items)
    return [_YES if value.holds(value.hashes(item)) else _NO for item in items]


@command("BF.CARD", "Returns the number of items that were added to a Bloom filter.")
def card(access: Access, key: bytes) -> Reply:
    value = get(access, key, BloomFilter)
    return 0 if value is None else value.size


@command("BF.INFO", "Returns information about a Bloom filter.")
def info(access: Access, key: bytes, *names: bytes) -> Reply:
    if len(names) > 1:
        raise wrong_arity("BF.INFO")
    value = existing(access, key, BloomFilter, _NOT_FOUND)
    facts: dict[bytes, tuple[Simple, int | None]] = {
        b"CAPACITY": (Simple("Capacity"), sum([each.capacity for each in value.chain])),
        b"SIZE": (Simple("Size"), value.memory_bytes()),
        b"FILTERS": (Simple("Number of filters"), len(value.chain)),
        b"ITEMS": (Simple("Number of items inserted"), value.size),
        b"EXPANSION": (Simple("Expansion rate"), value.growth if value.scales else None),
    }
    if not names:
        return Map(list(facts.values()))
    fact = facts.get(names[0].upper())
    if fact is None:
        raise ClientError("Invalid information value")
    return Map([fact]) if access.protocol == 3 else [fact[1]]


@command("BF.DEBUG", "Returns the sizes of a Bloom filter's sub-filters.")
def debug(access: Access, key: bytes) -> Reply:
    value = existing(access, key, BloomFilter, _NOT_FOUND)
    width = 64 if value.has_wide_hash else 32
    lines = [
        f"bytes:{each.bit_count // 8} bits:{each.bit_count} hashes:{each.probes} hashwidth:{width} "
        f"capacity:{each.capacity} size:{each.size} ratio:{each.error_rate:g}"
        for each in value.chain
    ]
    return [line.encode() for line in (f"size:{value.size}", *lines)]


@command("BF.SCANDUMP", "Returns a part of a Bloom filter, for BF.LOADCHUNK.")
def scan_dump(access: Access, key: bytes, iterator: bytes) -> Reply:
    """Iterator 0 gives the header; n > 0 bits from byte n - 1 on. What follows has the iterator that is returned, 0 is
    the end."""
    value = existing(access, key, BloomFilter, _NOT_FOUND)
    at = int64(iterator, ClientError("Second argument must be numeric"))
    if at == 0:
        return [1, value.header()]
    data = chunk(value.arrays, at - 1) if at > 0 else b""
    return [at + len(data) if data else 0, data]


@command("BF.LOADCHUNK", "Restores a part of a Bloom filter that BF.SCANDUMP has returned.")
def load_chunk(access: Access, key: bytes, iterator: bytes, data: bytes) -> Reply:
    """The iterator is the one that came with the data: it says where they end."""
    at = int64(iterator, ClientError("ERR Second argument must be numeric"))
    value = get(access, key, BloomFilter)
    if value is None:
        if at != 1:
            raise _NOT_FOUND
        try:
            check_table_size(access, BloomFilter.of_header(data).byte_count)
        except BadHeader:
            raise _BAD_DATA from None
        access.apply(BloomCreate(access.database.id, key, data))
        return OK
    if at <= 0 or at < len(data):
        raise _BAD_DATA
    found = find(value.arrays, at - len(data) - 1)
    if found is None:
        raise ClientError("ERR invalid offset - no link found")
    if len(data) > len(found[0]) - found[1]:
        raise ClientError("ERR invalid chunk - Too big for current filter")
    access.apply(FilterWrite(access.database.id, key, at - len(data) - 1, data))
    publish(access, key, [b"BF.LOADCHUNK", key, iterator, data])
    return OK
