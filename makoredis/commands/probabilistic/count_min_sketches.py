"""Count-min sketches: how often items were counted, in a table of a fixed size, sometimes more than it was."""

import math
from struct import Struct

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX, INT64_MIN, double, int64, wrong_arity
from makoredis.commands.module_values import check_table_size, existing
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.effects import CountMinAdd, CountMinCreate, PutValue
from makoredis.data.effects.sketches import TakeBackCounts
from makoredis.data.encoding import encode_value
from makoredis.data.murmur import ROWS_MAX
from makoredis.data.values.count_min_sketch import COUNT_MAX, CountMinSketch
from makoredis.data.values.module import TABLE_BYTES_MAX
from resp.replies import OK, Error, Map, Reply, Simple

_MISSING = ClientError("CMS: key does not exist")
_EXISTS = ClientError("CMS: key already exists")
_BAD_SIZE = ClientError("CMS: invalid init arguments")
_BAD_WEIGHT = ClientError("CMS: invalid weight value")
_OVERFLOW = ClientError("CMS: MERGE overflow")
_SINGLE = Struct("f")


@command("CMS.INITBYDIM", "Creates a count-min sketch with a table of a given size.")
def init_by_dim(access: Access, key: bytes, width: bytes, depth: bytes) -> Reply:
    _expect_none(access, key)
    sizes = []
    for name, word in (("width", width), ("depth", depth)):
        error = ClientError(f"CMS: invalid {name}")
        sizes.append(int64(word, error))
        if sizes[-1] < 1:
            raise error
    return _create(access, key, *sizes)


@command("CMS.INITBYPROB", "Creates a count-min sketch that counts too much only so far, and so often.")
def init_by_prob(access: Access, key: bytes, excess: bytes, probability: bytes) -> Reply:
    """`excess`: as a fraction of all that is counted."""
    _expect_none(access, key)
    fractions = []
    for name, word in (("overestimation", excess), ("prob", probability)):
        error = ClientError(f"CMS: invalid {name} value")
        fractions.append(double(word, error))
        if not 0 < fractions[-1] < 1:
            raise error
    width, chance = 2 / fractions[0], _single(fractions[1])
    if width > INT64_MAX or not chance:
        raise _BAD_SIZE
    return _create(access, key, math.ceil(width), math.ceil(_single(_log(chance) / _log(0.5))))


def _single(value: float) -> float:
    """The nearest number of four bytes: RedisBloom finds the depth with such ones."""
    nearest: float = _SINGLE.unpack(_SINGLE.pack(value))[0]
    return nearest


def _log(value: float) -> float:
    return _single(math.log10(value))


def _expect_none(access: Access, key: bytes) -> None:
    if access.get(key) is not None:
        raise _EXISTS


def _create(access: Access, key: bytes, width: int, depth: int) -> Reply:
    if depth < 1 or width * depth > INT64_MAX:
        raise _BAD_SIZE
    if depth > ROWS_MAX or width * depth * 4 > TABLE_BYTES_MAX:
        raise ClientError("CMS: Insufficient memory to create the key")
    check_table_size(access, width * depth * 4)
    access.apply(CountMinCreate(access.database.id, key, width, depth))
    return OK


@command("CMS.INCRBY", "Increases the counts of one or more items in a count-min sketch.")
def incr_by(access: Access, key: bytes, *words: bytes) -> Reply:
    """Replies the new counts."""
    if len(words) % 2:
        raise wrong_arity("CMS.INCRBY")
    value = existing(access, key, CountMinSketch, _MISSING)
    amounts = list(zip(words[::2], map(_amount, words[1::2])))
    counts, changes = [], []
    access.database.will_change(value)
    for item, amount in amounts:
        count, old = value.add(item, amount)
        counts.append(count)
        changes.append((amount, old))
    db = access.database.id
    access.note(CountMinAdd(db, key, amounts), TakeBackCounts(db, key, changes))
    return [count if count < COUNT_MAX else Error("CMS: INCRBY overflow") for count in counts]


def _amount(word: bytes) -> int:
    amount = int64(word, ClientError("CMS: Cannot parse number"))
    if amount < 0:
        raise ClientError("CMS: Number cannot be negative")
    return amount


@command("CMS.QUERY", "Returns the counts of one or more items in a count-min sketch.")
def query(access: Access, key: bytes, *items: bytes) -> Reply:
    value = existing(access, key, CountMinSketch, _MISSING)
    return [value.count(item) for item in items]


@command("CMS.MERGE", "Replaces the counts of a count-min sketch by the sums of those of others.")
def merge(access: Access, key: bytes, count: bytes, *words: bytes) -> Reply:
    value = existing(access, key, CountMinSketch, _MISSING)
    sources, weights = _merge_arguments(int64(count, ClientError("CMS: invalid numkeys")), words)
    sketches = []
    for name, weight in zip(sources, weights):
        weight_number = int64(weight, _BAD_WEIGHT)
        sketch = existing(access, name, CountMinSketch, _MISSING)
        if (sketch.width, sketch.depth) != (value.width, value.depth):
            raise ClientError("CMS: width/depth is not equal")
        sketches.append((sketch, weight_number))
    merged = _merged(sketches)
    access.apply(PutValue(access.database.id, key, encode_value(merged), access.deadline(key)))
    return OK


def _merge_arguments(count: int, words: tuple[bytes, ...]) -> tuple[tuple[bytes, ...], tuple[bytes, ...]]:
    """Keys and weights. Raises: ClientError when there is another number of either."""
    if count <= 0:
        raise ClientError("CMS: Number of keys must be positive")
    names = [word.upper() for word in words]
    if b"WEIGHTS" not in names:
        if count != len(words):
            raise ClientError("CMS: wrong number of keys")
        return words, (b"1",) * count
    if names.index(b"WEIGHTS") != count or len(words) != 1 + 2 * count:
        raise ClientError("CMS: wrong number of keys/weights")
    return words[:count], words[count + 1 :]


def _merged(sketches: list[tuple[CountMinSketch, int]]) -> CountMinSketch:
    """Raises: ClientError when a count is negative, or too large."""
    first, _ = sketches[0]
    sums = [0] * len(first.counters)
    for sketch, weight in sketches:
        sums = [sum + count * weight for sum, count in zip(sums, sketch.counters)]
    total = sum([sketch.total * weight for sketch, weight in sketches])
    if min(sums) < 0 or max(sums) > COUNT_MAX or not 0 <= total <= INT64_MAX:
        raise _OVERFLOW
    return CountMinSketch(first.width, first.depth, total, sums)


@command("CMS.INFO", "Returns information about a count-min sketch.")
def info(access: Access, key: bytes) -> Reply:
    """Replies a total that is too large for an integer as a negative one, as RedisBloom does."""
    value = existing(access, key, CountMinSketch, _MISSING)
    total = value.total if value.total <= INT64_MAX else value.total + 2 * INT64_MIN
    return Map([(Simple("width"), value.width), (Simple("depth"), value.depth), (Simple("count"), total)])
