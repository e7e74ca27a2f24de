"""Cuckoo filters: whether an item was added and not deleted again, in some bits for each, with some wrong answers."""

from makoredis.base.errors import ClientError
from makoredis.base.record import record
from makoredis.commands.arguments import INT64_MAX, OTHER, REST, each_option, int64, ranged, wrong_arity
from makoredis.commands.module_values import check_table_size, exceeds_maxmemory, existing, get
from makoredis.commands.publishing import publish
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.effects import CuckooAdd, CuckooCompact, CuckooCreate, CuckooRemove, FilterWrite
from makoredis.data.effects.filters import RestoreCuckoo
from makoredis.data.values.chunks import BadHeader, chunk, find
from makoredis.data.values.cuckoo_filter import (
    BUCKET_BYTES_MAX,
    EXPANSION_MAX,
    HEADER_BYTES,
    ITERATIONS_MAX,
    SUB_FILTERS_MAX,
    CuckooFilter,
)
from resp.replies import OK, Boolean, Map, Reply, Simple

_CAPACITY_MIN, _CAPACITY_MAX = 4, 1 << 30

_NOT_FOUND = ClientError("ERR not found")
_EXISTS = ClientError("ERR item exists")
_FULL = ClientError("Filter is full")
_NO_MEMORY = ClientError("ERR Insufficient memory")
_BAD_POSITION = ClientError("Invalid position")


def _create(access: Access, key: bytes, created: CuckooFilter) -> None:
    """Raises: ClientError if it would be too large."""
    if not created.can_grow():
        raise ClientError("ERR Insufficient memory to create filter")
    check_table_size(access, created.next_bytes())
    access.apply(CuckooCreate(access.database.id, key, created.header(1)))


@command("CF.RESERVE", "Creates a new cuckoo filter.")
def reserve(access: Access, key: bytes, capacity: bytes, *words: bytes) -> Reply:
    """Options that do not exist are passed over, as by the module."""
    if len(words) % 2:
        raise wrong_arity("CF.RESERVE")
    config = access.space.config.filters
    room = int64(capacity, ClientError("Bad capacity"))
    iterations_max = _option(words, "MAXITERATIONS", config.cf_max_iterations, 1, ITERATIONS_MAX)
    bucket_bytes = _option(words, "BUCKETSIZE", config.cf_bucket_size, 1, BUCKET_BYTES_MAX)
    expansion = _option(words, "EXPANSION", config.cf_expansion_factor, 0, EXPANSION_MAX)
    if not 2 * bucket_bytes <= room <= _CAPACITY_MAX:
        raise ClientError(f"Capacity must be in the range [2 * BUCKETSIZE, {_CAPACITY_MAX}]")
    if get(access, key, CuckooFilter) is not None:
        raise _EXISTS
    _create(access, key, CuckooFilter.sized(room, bucket_bytes, iterations_max, expansion))
    return OK


def _option(words: tuple[bytes, ...], name: str, default: int, lowest: int, highest: int) -> int:
    """The number behind a word. Raises: ClientError when it is none, or out of range."""
    names = [word.upper() for word in words]
    if name.encode() not in names:
        return default
    number = int64(b"".join(words[names.index(name.encode()) + 1 :][:1]), ClientError(f"Couldn't parse {name}"))
    if not lowest <= number <= highest:
        raise ClientError(f"{name}: value must be in the range [{lowest}, {highest}]")
    return number


@record
class _Outcomes:
    """What is replied for an item that is new, or there already, or finds no room."""

    added: Reply
    exists: Reply
    fails: Reply


_BOOLEANS = _Outcomes(Boolean(True), Boolean(False), Boolean(False))
_INTEGERS = _Outcomes(1, 0, -1)


@command("CF.ADD", "Adds an item to a cuckoo filter. Creates the filter if it doesn't exist.")
def add(access: Access, key: bytes, item: bytes) -> Reply:
    return _insert_one(access, key, item, is_unique=False)


@command("CF.ADDNX", "Adds an item to a cuckoo filter if it did not exist. Creates the filter if it doesn't exist.")
def add_nx(access: Access, key: bytes, item: bytes) -> Reply:
    return _insert_one(access, key, item, is_unique=True)


def _insert_one(access: Access, key: bytes, item: bytes, *, is_unique: bool) -> Reply:
    value = _to_insert(access, key, access.space.config.filters.cf_initial_size, creates=True)
    [reply] = _insert(access, key, value, (item,), _Outcomes(Boolean(True), Boolean(False), None), is_unique=is_unique)
    if reply is None:
        raise _NO_MEMORY if value.expansion else _FULL
    return reply


@command("CF.INSERT", "Adds one or more items to a cuckoo filter, which is created as the options say.")
def insert(access: Access, key: bytes, *words: bytes) -> Reply:
    outcomes = _BOOLEANS if access.protocol == 3 else _INTEGERS
    return _insert_many(access, key, "CF.INSERT", words, outcomes, is_unique=False)


@command("CF.INSERTNX", "Adds one or more items to a cuckoo filter if they did not exist.")
def insert_nx(access: Access, key: bytes, *words: bytes) -> Reply:
    return _insert_many(access, key, "CF.INSERTNX", words, _INTEGERS, is_unique=True)


def _insert_many(
    access: Access, key: bytes, name: str, words: tuple[bytes, ...], outcomes: _Outcomes, *, is_unique: bool
) -> Reply:
    """Tells options apart by their first letters, as the module does."""
    capacity, creates = access.space.config.filters.cf_initial_size, True
    counts = {b"I": REST, b"N": 0, b"C": 1, OTHER: 1}
    for letter, values in each_option(words, counts, name_of=lambda word: word[:1].upper()):
        if letter == b"I" and values:
            value = _to_insert(access, key, capacity, creates=creates)
            return _insert(access, key, value, values, outcomes, is_unique=is_unique)
        if letter == b"N":
            creates = False
        elif letter == b"C":
            capacity = int64(values[0], ClientError("Bad capacity"))
            if not _CAPACITY_MIN <= capacity <= _CAPACITY_MAX:
                raise ClientError(f"Capacity must be in the range [cf-bucket-size * 2, {_CAPACITY_MAX}]")
        elif letter == OTHER and values[0][:1].upper() != b"C":
            raise ClientError("Unknown argument received")
    raise wrong_arity(name)


def _sub_filters_max(access: Access) -> int:
    """Returns `cf-max-expansions`. A standby ignores its own value, because its source may have a higher one."""
    config = access.space.config
    return SUB_FILTERS_MAX if config.is_standby else config.filters.cf_max_expansions


def _to_insert(access: Access, key: bytes, capacity: int, *, creates: bool) -> CuckooFilter:
    """The filter that a key holds; a new one if there is none.

    Raises: ClientError when that must not be, or the filter has grown too often.
    """
    config = access.space.config.filters
    value = get(access, key, CuckooFilter)
    if value is None and creates:
        sizes = (config.cf_bucket_size, config.cf_max_iterations, config.cf_expansion_factor)
        _create(access, key, CuckooFilter.sized(capacity, *sizes))
        value = get(access, key, CuckooFilter)
    if value is None:
        raise _NOT_FOUND
    if len(value.arrays) >= _sub_filters_max(access):
        raise ClientError("Maximum expansions reached")
    return value


def _insert(
    access: Access, key: bytes, value: CuckooFilter, items: tuple[bytes, ...], outcomes: _Outcomes, *, is_unique: bool
) -> list[Reply]:
    """Adds items one after the other. Returns: the outcome for each."""
    db = access.database.id
    sub_filters_max = _sub_filters_max(access)
    access.database.will_change(value)
    undo = RestoreCuckoo.of(db, key, value)
    added, added_items = [], []
    replies = []
    grown_bytes = 0
    for item in items:
        hash = value.hash(item)
        if is_unique and value.count(hash):
            replies.append(outcomes.exists)
            continue
        changes = value.add(hash, len(value.arrays))
        if changes is None and value.expansion and value.can_grow(sub_filters_max):
            grown_bytes = value.byte_count + value.next_bytes()
            if exceeds_maxmemory(access, grown_bytes):
                break
            changes = value.add(hash, sub_filters_max)
        if changes is None:
            replies.append(outcomes.fails)
            continue
        undo.changes.extend(changes)
        added.append(hash)
        added_items.append(item)
        replies.append(outcomes.added)
    if added:
        access.note(CuckooAdd(db, key, added), undo)
        publish(access, key, [b"CF.INSERT", key, b"NOCREATE", b"ITEMS", *added_items])
    check_table_size(access, grown_bytes)  # after `note`, because the earlier items have been added
    return replies


@command("CF.EXISTS", "Checks whether an item exists in a cuckoo filter.")
def exists(access: Access, key: bytes, item: bytes) -> Reply:
    return Boolean(_counts(access, key, (item,))[0] > 0)


@command("CF.MEXISTS", "Checks whether one or more items exist in a cuckoo filter.")
def mexists(access: Access, key: bytes, *items: bytes) -> Reply:
    return [Boolean(count > 0) for count in _counts(access, key, items)]


@command("CF.COUNT", "Returns how often an item might be in a cuckoo filter.")
def count(access: Access, key: bytes, item: bytes) -> Reply:
    return _counts(access, key, (item,))[0]


def _counts(access: Access, key: bytes, items: tuple[bytes, ...]) -> list[int]:
    """A value of another type holds nothing, as with the module."""
    value = access.get(key)
    if not isinstance(value, CuckooFilter):
        return [0] * len(items)
    return [value.count(value.hash(item)) for item in items]


@command("CF.DEL", "Deletes an item from a cuckoo filter, once.")
def delete(access: Access, key: bytes, item: bytes) -> Reply:
    value = access.get(key)
    if not isinstance(value, CuckooFilter):
        raise ClientError("Not found")
    hash = value.hash(item)
    if not value.count(hash):
        return Boolean(False)
    access.apply(CuckooRemove(access.database.id, key, hash))
    publish(access, key, [b"CF.DEL", key, item])
    return Boolean(True)


@command("CF.COMPACT", "Moves the items of a cuckoo filter together, and frees sub-filters.")
def compact(access: Access, key: bytes) -> Reply:
    value = access.get(key)
    if not isinstance(value, CuckooFilter):
        raise ClientError("Cuckoo filter was not found")
    access.apply(CuckooCompact(access.database.id, key))
    return OK


@command("CF.INFO", "Returns information about a cuckoo filter.")
def info(access: Access, key: bytes) -> Reply:
    value = existing(access, key, CuckooFilter, _NOT_FOUND)
    facts: dict[str, Reply] = {
        "Size": value.memory_bytes(),
        "Number of buckets": value.bucket_count,
        "Number of filters": len(value.arrays),
        "Number of items inserted": value.size,
        "Number of items deleted": value.deletions,
        "Bucket size": value.bucket_bytes,
        "Expansion rate": value.expansion,
        "Max iterations": value.iterations_max,
    }
    return Map([(Simple(name), fact) for name, fact in facts.items()])


@command("CF.DEBUG", "Returns the sizes of a cuckoo filter.")
def debug(access: Access, key: bytes) -> Reply:
    value = existing(access, key, CuckooFilter, _NOT_FOUND)
    return (
        f"bktsize:{value.bucket_bytes} buckets:{value.bucket_count} items:{value.size} deletes:{value.deletions} "
        f"filters:{len(value.arrays)} max_iterations:{value.iterations_max} expansion:{value.expansion}"
    ).encode()


@command("CF.SCANDUMP", "Returns a part of a cuckoo filter, for CF.LOADCHUNK.")
def scan_dump(access: Access, key: bytes, iterator: bytes) -> Reply:
    """As BF.SCANDUMP, but for the end, where null comes with 0."""
    at = ranged(iterator, 0, INT64_MAX, _BAD_POSITION)
    value = existing(access, key, CuckooFilter, _NOT_FOUND)
    if at == 0 and value.size:
        return [1, value.header(len(value.arrays))]
    data = chunk(value.arrays, at - 1) if value.size else b""
    return [at + len(data), data] if data else [0, None]


@command("CF.LOADCHUNK", "Restores a part of a cuckoo filter that CF.SCANDUMP has returned.")
def load_chunk(access: Access, key: bytes, iterator: bytes, data: bytes) -> Reply:
    """The iterator is the one that came with the data: it says where they end."""
    at = int64(iterator, _BAD_POSITION)
    if at == 0:
        raise _BAD_POSITION
    value = get(access, key, CuckooFilter)
    if at == 1:
        if value is not None:
            raise _EXISTS
        if len(data) != HEADER_BYTES:
            raise ClientError("Invalid header")
        try:
            described, sub_filters = CuckooFilter.of_header(data)
            if sub_filters > SUB_FILTERS_MAX:  # not in `of_header`, because the log of an older release may have more
                raise BadHeader
        except BadHeader:
            raise ClientError("Couldn't create filter!") from None
        check_table_size(access, described.planned_bytes(sub_filters))
        access.apply(CuckooCreate(access.database.id, key, data))
        return OK
    if value is None:
        raise _NOT_FOUND
    offset = at - len(data) - 1
    found = find(value.arrays, offset) if data else None
    if found is None or len(data) > len(found[0]) - found[1]:
        raise ClientError("Couldn't load chunk!")
    access.apply(FilterWrite(access.database.id, key, offset, data))
    publish(access, key, [b"CF.LOADCHUNK", key, iterator, data])
    return OK
