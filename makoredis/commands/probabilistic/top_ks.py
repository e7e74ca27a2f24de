"""Top-Ks: the items that were counted most, with about how often, in a table of a fixed size."""

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import double, ranged, wrong_arity
from makoredis.commands.module_values import check_table_size, existing
from makoredis.commands.publishing import publish_value
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.effects import TopKCreate, TopKPut
from makoredis.data.effects.sketches import TakeBackPuts
from makoredis.data.murmur import ROWS_MAX
from makoredis.data.values.module import TABLE_BYTES_MAX
from makoredis.data.values.top_k import COUNT_MAX, TopK
from resp.numbers import parse_integer
from resp.replies import OK, Boolean, Double, Error, Map, Reply, Simple

_WIDTH, _DEPTH, _DECAY = b"8", b"7", b"0.9"
"""Unless they are given."""
_INCREMENT_MAX = 100_000

_MISSING = ClientError("TopK: key does not exist")
_BAD_DECAY = ClientError("TopK: invalid decay value. must be '<= 1' & '> 0'")
_BAD_INCREMENT = Error(
    "TopK: increment must be an integer greater or equal to 0    "
    "                        and smaller or equal to 100,000"
)


@command("TOPK.RESERVE", "Creates a Top-K.")
def reserve(access: Access, key: bytes, k: bytes, *sizes: bytes) -> Reply:
    """`sizes`: the table's width and depth, and how likely the last count of an item is lost to another one."""
    if len(sizes) not in (0, 3):
        raise wrong_arity("TOPK.RESERVE")
    if access.get(key) is not None:
        raise ClientError("TopK: key already exists")
    width_word, depth_word, decay_word = sizes or (_WIDTH, _DEPTH, _DECAY)
    count = ranged(k, 1, COUNT_MAX, ClientError("TopK: invalid k"))
    width = ranged(width_word, 1, COUNT_MAX, ClientError("TopK: invalid width"))
    depth = ranged(depth_word, 1, COUNT_MAX, ClientError("TopK: invalid depth"))
    decay = double(decay_word, _BAD_DECAY)
    if not 0 < decay <= 1:
        raise _BAD_DECAY
    if depth > ROWS_MAX or TopK.byte_count(count, width, depth) > TABLE_BYTES_MAX:
        raise ClientError("ERR Insufficient memory to create topk data structure")
    check_table_size(access, TopK.byte_count(count, width, depth))
    access.apply(TopKCreate(access.database.id, key, count, width, depth, decay))
    return OK


@command("TOPK.ADD", "Counts one or more items in a Top-K.")
def add(access: Access, key: bytes, *items: bytes) -> Reply:
    """Replies which items are among the first no more, as their counts were the lowest; null for none."""
    return _count(access, key, [(item, 1) for item in items])


@command("TOPK.INCRBY", "Counts one or more items in a Top-K, each as often as is said.")
def incr_by(access: Access, key: bytes, *words: bytes) -> Reply:
    """Items with a wrong number are not counted, the others are."""
    if len(words) % 2:
        raise wrong_arity("TOPK.INCRBY")
    return _count(access, key, list(zip(words[::2], map(_increment, words[1::2]))))


def _increment(word: bytes) -> int | None:
    """How often to count an item; None if that is no number, or too large."""
    number = parse_integer(word)
    return number if number is not None and 0 <= number <= _INCREMENT_MAX else None


def _count(access: Access, key: bytes, amounts: list[tuple[bytes, int | None]]) -> Reply:
    value = existing(access, key, TopK, _MISSING)
    replies: list[bytes | Error | None] = []
    puts, changes = [], []
    access.database.will_change(value)
    for item, amount in amounts:
        if amount is None:
            replies.append(_BAD_INCREMENT)
            continue
        puts.append((item, *value.counted(item, amount, access.rng)))
        changes.append(value.put(*puts[-1]))
        replies.append(changes[-1].expelled)
    if puts:
        db = access.database.id
        access.note(TopKPut(db, key, puts), TakeBackPuts(db, key, changes))
        publish_value(access, key)
    return replies


@command("TOPK.QUERY", "Checks whether one or more items are among the first of a Top-K.")
def query(access: Access, key: bytes, *items: bytes) -> Reply:
    value = existing(access, key, TopK, _MISSING)
    return [Boolean(item in value) for item in items]


@command("TOPK.COUNT", "Returns the counts of one or more items in a Top-K.")
def count(access: Access, key: bytes, *items: bytes) -> Reply:
    value = existing(access, key, TopK, _MISSING)
    return [value.count(item) for item in items]


@command("TOPK.LIST", "Returns the first items of a Top-K.")
def list_(access: Access, key: bytes, *words: bytes) -> Reply:
    """The beginning of WITHCOUNT is enough."""
    if len(words) > 1:
        raise wrong_arity("TOPK.LIST")
    if words and not b"WITHCOUNT".startswith(words[0].upper()):
        raise ClientError("WITHCOUNT keyword expected")
    pairs = existing(access, key, TopK, _MISSING).items()
    return [word for pair in pairs for word in pair] if words else [item for item, _ in pairs]


@command("TOPK.INFO", "Returns the sizes of a Top-K.")
def info(access: Access, key: bytes) -> Reply:
    value = existing(access, key, TopK, _MISSING)
    sizes = [(Simple("k"), value.k), (Simple("width"), value.width), (Simple("depth"), value.depth)]
    return Map([*sizes, (Simple("decay"), Double(value.decay))])
