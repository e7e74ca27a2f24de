"""What a leader sends a coordinator that runs commands itself: values, their recent changes, or all keys' names."""

from collections.abc import Iterable

from makoredis.cluster.transactions.shards import Shards
from makoredis.data.access import Access
from makoredis.data.encoding import encode_moved, weight
from makoredis.data.excerpts import encode_excerpt
from makoredis.data.keyspace import Keyspace
from makoredis.data.paging import exceeds_memory
from makoredis.data.values import MODULE_TYPES, Array, Hash, List, Set, SortedSet, Stream, Value
from makoredis.data.values.module import BYTES_PER_ELEMENT
from makoredis.data.values.stream_group import Reader
from makoredis.server.execute.operations import Delta, Difference, Fetched, Names, Surveyed
from makoredis.server.execute.ranges import read_ranges
from makoredis.server.lookup.keys import Name, Wanted
from makoredis.txn.encoding import is_encoded_within
from makoredis.txn.shard.participant import Participant

NAMED_VALUES: tuple[Value, ...] = (
    *(b"", List(), Hash(), Set(), SortedSet(), Stream()),
    *(kind() for kind in MODULE_TYPES.values()),
    Array(),
)
"""A value of each type, in the place of those that were not fetched."""
_KINDS: dict[type, int] = {type(value): kind for kind, value in enumerate(NAMED_VALUES)} | {bytearray: 0}

WEIGHT_MIN = 129
"""Elements of a value that is borrowed. A smaller one is copied in no time, and Redis has another encoding for it,
which a change that is taken back would not restore."""
ELEMENTS_PER_CHANGE = 8
"""So many are copied in the time that it takes to send, apply and take back one effect."""
CHANGES_BYTES_MAX = 4 * 1024 * 1024
"""Few effects may be much more than the value, if they replace a large element again and again."""
Stored = tuple[Value, int]
"""A key's value and deadline (0: none)."""


def stored_in(space: Keyspace, name: Name) -> Stored | None:
    """What a keyspace has under a name, past its deadline or not. The value is not a copy."""
    database = space.databases[name[0]]
    value = database.get(name[1])
    return None if value is None else (value, database.deadline(name[1]))


def _payload_bytes(value: Value) -> int:
    """Returns the length of a collection's elements. Few long ones take as long to send as many short ones."""
    if isinstance(value, (Hash, Set, SortedSet, Array)):
        return value.payload_bytes
    return value.resident_bytes if isinstance(value, (List, Stream)) else 0


def difference(participant: Participant, number: int, key: bytes, value: Value, known_ts: int) -> Difference | None:
    """What a leader answers in place of a value to who has its shard up to `known_ts`; None: the value."""
    elements = max(weight(value), _payload_bytes(value) // BYTES_PER_ELEMENT)
    known = participant.changes_since(number, key, known_ts) if elements >= WEIGHT_MIN else None
    if known is None:
        return None
    base_ts, changes = known
    if len(changes) * ELEMENTS_PER_CHANGE > elements or not is_encoded_within(CHANGES_BYTES_MAX, changes):
        return None
    return Difference(participant.epoch, base_ts, changes)


def has_large(participant: Participant, keys: list[Name], known_ts: int) -> bool:
    """Whether `fetch` would send a large value whole."""
    for number, key in keys:
        database = participant.space.databases[number]
        if weight(database.stored(key)) >= WEIGHT_MIN:
            value = database.get(key) if known_ts else None
            if value is None or difference(participant, number, key, value, known_ts) is None:
                return True
    return False


def fetch(
    shards: Shards, access: Access, keys: list[Name], known_ts: int = 0, readers: list[Reader] | None = None
) -> list[Fetched]:
    """The values of the keys that exist, past their deadline or not. For `known_ts` and `readers` see `Fetch`."""
    participant = shards.leader_on(access.space) if known_ts else None
    found: list[Fetched] = []
    for number, key in keys:
        database = access.space.databases[number]
        value = database.peek(key)
        if value is None:
            continue
        since = None if participant is None else difference(participant, number, key, value, known_ts)
        if since is None:
            value = value.for_readers(readers) if readers is not None and isinstance(value, Stream) else value
            found.append(Fetched(number, key, _encoded(value), database.deadline(key)))
        else:
            found.append(Fetched(number, key, b"", 0, since))
    return found


def _encoded(value: Value) -> bytes:
    if isinstance(value, (List, Stream)) and value.is_paged and exceeds_memory(value):
        return encode_excerpt(value)
    return encode_moved(value)


def delta_of(shards: Shards, access: Access, known_ts: int) -> Delta:
    """What a replica at a timestamp lacks of this leader's shard."""
    space = access.space
    participant = shards.leader_on(space)
    written = participant.written.written_after(known_ts) if known_ts else None
    if written is None:
        keys = [(number, database.keys()) for number, database in space.used_by_number()]
        names = [(number, key) for number, each in keys for key in each]
        return Delta(participant.epoch, 0, [], fetch(shards, access, names))
    numbers = space.numbers()
    names = [(numbers[id], key) for id, key in written]
    return Delta(participant.epoch, known_ts, names, fetch(shards, access, names))


def survey(access: Access, walks: Iterable[int], ranges: list[Wanted]) -> Surveyed:
    """How many keys a shard has by database, their names in some, and its rows of ranges. No values."""
    space = access.space
    sizes, names = [each.size for each in space.databases], [_names(space, number) for number in walks]
    table = b"" if space.slot_table is None else space.slot_table.encode()
    return Surveyed([], None, [], sizes, names, table, None, read_ranges(access, ranges))


def _names(space: Keyspace, number: int) -> Names:
    database = space.databases[number]
    keys: list[bytes] = []
    kinds = bytearray()
    for slot in database.used_slots():
        for key, kind in database.kinds(slot):
            keys.append(key)
            kinds.append(_KINDS[kind])
    return Names(number, keys, bytes(kinds), list(database.deadlines()))
