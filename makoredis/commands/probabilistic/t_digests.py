"""T-digests: quantiles of many values, estimated in little space."""

import math

from makoredis.base.errors import ClientError
from makoredis.base.record import record
from makoredis.commands.arguments import double, int64, wrong_arity
from makoredis.commands.module_values import existing, get
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.effects import PutValue, TDigestAdd
from makoredis.data.encoding import encode_value
from makoredis.data.values.centroids import Centroids
from makoredis.data.values.t_digest import COMPRESSION_MAX, TOTAL_END, Overflow, TDigest
from resp.replies import OK, Double, Map, Reply, Simple

_MISSING = ClientError("ERR T-Digest: key does not exist")
_EXISTS = ClientError("ERR T-Digest: key already exists")
_OVERFLOW = ClientError("ERR T-Digest: overflow detected")
_WRONG_KEYWORD = ClientError("ERR T-Digest: wrong keyword")
_NO_ROOM = ClientError("ERR T-Digest: allocation failed")


def _put(access: Access, key: bytes, value: TDigest, deadline_ms: int = 0) -> Reply:
    access.apply(PutValue(access.database.id, key, encode_value(value), deadline_ms))
    return OK


def _compression(word: bytes) -> int:
    compression = int64(word, ClientError("ERR T-Digest: error parsing compression parameter"))
    if compression <= 0:
        raise ClientError("ERR T-Digest: compression parameter needs to be a positive integer")
    return compression


@command("TDIGEST.CREATE", "Creates an empty t-digest.")
def create(access: Access, key: bytes, *words: bytes) -> Reply:
    if len(words) not in (0, 2):
        raise wrong_arity("TDIGEST.CREATE")
    if get(access, key, TDigest) is not None:
        raise _EXISTS
    if words and b"COMPRESSION" not in (words[0].upper(), words[1].upper()):
        raise _WRONG_KEYWORD
    created = TDigest(_compression(words[1])) if words else TDigest()
    if created.compression > COMPRESSION_MAX:
        raise _NO_ROOM
    return _put(access, key, created)


@command("TDIGEST.RESET", "Empties a t-digest.")
def reset(access: Access, key: bytes) -> Reply:
    value = existing(access, key, TDigest, _MISSING)
    return _put(access, key, TDigest(value.compression), access.deadline(key))


@command("TDIGEST.ADD", "Adds one or more values to a t-digest.")
def add(access: Access, key: bytes, *words: bytes) -> Reply:
    value = existing(access, key, TDigest, _MISSING)
    values = []
    for word in words:
        values.append(double(word, ClientError("ERR T-Digest: error parsing val parameter")))
        if math.isinf(values[-1]):
            raise ClientError("ERR T-Digest: val parameter needs to be a finite number")
    if value.total + len(values) >= TOTAL_END:
        raise _OVERFLOW
    access.apply(TDigestAdd(access.database.id, key, values))
    return OK


@record
class _Merging:
    """What TDIGEST.MERGE is told."""

    sources: tuple[bytes, ...]
    compression: int | None
    overrides: bool


@command("TDIGEST.MERGE", "Merges t-digests into one, which may exist.")
def merge(access: Access, key: bytes, *words: bytes) -> Reply:
    """The compression is the one that is given; else that of the destination, if it counts; else the highest one."""
    old = get(access, key, TDigest)
    merging = _merging(words)
    sources = [existing(access, name, TDigest, _MISSING) for name in merging.sources]
    if old is not None and not merging.overrides:
        sources.insert(0, old)
        compression = merging.compression or old.compression
    else:
        compression = merging.compression or max([source.compression for source in sources])
    if compression > COMPRESSION_MAX:
        raise ClientError("ERR T-Digest: allocation of destination digest failed")
    merged = TDigest(compression)
    for source in sources:
        _merge(merged, source.centroids())
    return _put(access, key, merged)


def _merge(into: TDigest, centroids: Centroids | None) -> None:
    """Raises: ClientError when there are too many values."""
    if into.merged_count < len(into.means):
        into.compress()
    if centroids is not None:
        try:
            into.add(centroids.means, centroids.weights)
        except Overflow:
            raise _OVERFLOW from None


def _merging(words: tuple[bytes, ...]) -> _Merging:
    """Raises: ClientError when an argument is malformed."""
    count = int64(words[0], ClientError("ERR T-Digest: error parsing numkeys"))
    if count <= 0:
        raise ClientError("ERR T-Digest: numkeys needs to be a positive integer")
    if count >= len(words):
        raise wrong_arity("TDIGEST.MERGE")
    options = words[count + 1 :]
    names = [word.upper() for word in options]
    compression = None
    if b"COMPRESSION" in names:
        at = names.index(b"COMPRESSION") + 1
        if at == len(options):
            raise wrong_arity("TDIGEST.MERGE")
        compression = _compression(options[at])
    elif options and b"OVERRIDE" not in names:
        raise _WRONG_KEYWORD
    return _Merging(words[1 : count + 1], compression, b"OVERRIDE" in names)


@command("TDIGEST.MIN", "Returns the lowest value of a t-digest.")
def min_(access: Access, key: bytes) -> Reply:
    value = existing(access, key, TDigest, _MISSING)
    return Double(value.lowest if value.means else math.nan)


@command("TDIGEST.MAX", "Returns the highest value of a t-digest.")
def max_(access: Access, key: bytes) -> Reply:
    value = existing(access, key, TDigest, _MISSING)
    return Double(value.highest if value.means else math.nan)


@command("TDIGEST.QUANTILE", "Returns the values below which lie such parts of all.")
def quantile(access: Access, key: bytes, *words: bytes) -> Reply:
    centroids = existing(access, key, TDigest, _MISSING).centroids()
    fractions = []
    for word in words:
        fractions.append(double(word, ClientError("ERR T-Digest: error parsing quantile")))
        if not 0 <= fractions[-1] <= 1:
            raise ClientError("ERR T-Digest: quantile should be in [0,1]")
    return [Double(math.nan if centroids is None else centroids.quantile(fraction)) for fraction in fractions]


@command("TDIGEST.CDF", "Returns which part of all values is lower than such ones.")
def cdf(access: Access, key: bytes, *words: bytes) -> Reply:
    """Of those that are equal, half count."""
    centroids = existing(access, key, TDigest, _MISSING).centroids()
    values = [double(word, ClientError("ERR T-Digest: error parsing cdf")) for word in words]
    return [Double(math.nan if centroids is None else centroids.part_below(value)) for value in values]


@command("TDIGEST.TRIMMED_MEAN", "Returns the mean of the values between two quantiles.")
def trimmed_mean(access: Access, key: bytes, low: bytes, high: bytes) -> Reply:
    centroids = existing(access, key, TDigest, _MISSING).centroids()
    start = double(low, ClientError("ERR T-Digest: error parsing low_cut_percentile"))
    end = double(high, ClientError("ERR T-Digest: error parsing high_cut_percentile"))
    if not (0 <= start <= 1 and 0 <= end <= 1):
        raise ClientError("ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]")
    if start >= end:
        raise ClientError("ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile")
    return Double(math.nan if centroids is None else centroids.trimmed_mean(start, end))


@command("TDIGEST.RANK", "Returns how many values are lower than such ones.")
def rank(access: Access, key: bytes, *words: bytes) -> Reply:
    """-1 for one that is lower than all, -2 if there are no values."""
    return _ranks(access, key, words, is_reverse=False)


@command("TDIGEST.REVRANK", "Returns how many values are higher than such ones.")
def rev_rank(access: Access, key: bytes, *words: bytes) -> Reply:
    """-1 for one that is higher than all, -2 if there are no values."""
    return _ranks(access, key, words, is_reverse=True)


def _ranks(access: Access, key: bytes, words: tuple[bytes, ...], *, is_reverse: bool) -> list[int]:
    value = existing(access, key, TDigest, _MISSING)
    numbers = [double(word, ClientError("ERR T-Digest: error parsing value")) for word in words]
    centroids = value.centroids()
    if centroids is None:
        return [-2] * len(numbers)
    total = int(value.total)
    ranks = []
    for number in numbers:
        if number < value.lowest:
            ranks.append(total if is_reverse else -1)
        elif number > value.highest:
            ranks.append(-1 if is_reverse else total)
        else:
            below = centroids.part_below(number) * value.total
            ranks.append(total - math.floor(below + 0.5) if is_reverse else math.ceil(below - 0.5))
    return ranks


@command("TDIGEST.BYRANK", "Returns the values with such ranks, the lowest first.")
def by_rank(access: Access, key: bytes, *words: bytes) -> Reply:
    return _by_ranks(access, key, words, is_reverse=False)


@command("TDIGEST.BYREVRANK", "Returns the values with such ranks, the highest first.")
def by_rev_rank(access: Access, key: bytes, *words: bytes) -> Reply:
    return _by_ranks(access, key, words, is_reverse=True)


def _by_ranks(access: Access, key: bytes, words: tuple[bytes, ...], *, is_reverse: bool) -> list[Double]:
    """Infinity for ranks that are too high."""
    value = existing(access, key, TDigest, _MISSING)
    ranks = list(map(_rank, words))
    centroids = value.centroids()
    if centroids is None:
        return [Double(math.nan)] * len(ranks)
    found = []
    for number in ranks:
        if number == 0:
            found.append(value.highest if is_reverse else value.lowest)
        elif number >= value.total:
            found.append(-math.inf if is_reverse else math.inf)
        else:
            found.append(centroids.quantile((value.total - number - 1 if is_reverse else number) / value.total))
    return [Double(each) for each in found]


def _rank(word: bytes) -> int:
    number = int64(word, ClientError("ERR T-Digest: error parsing rank"))
    if number < 0:
        raise ClientError("ERR T-Digest: rank needs to be non negative")
    return number


@command("TDIGEST.INFO", "Returns information about a t-digest.")
def info(access: Access, key: bytes) -> Reply:
    value = existing(access, key, TDigest, _MISSING)
    merged_weight = int(sum(value.weights[: value.merged_count]))
    facts: dict[str, Reply] = {
        "Compression": value.compression,
        "Capacity": value.capacity,
        "Merged nodes": value.merged_count,
        "Unmerged nodes": len(value.means) - value.merged_count,
        "Merged weight": merged_weight,
        "Unmerged weight": int(value.total) - merged_weight,
        "Observations": int(value.total),
        "Total compressions": value.compressions,
        "Memory usage": value.memory_bytes(),
    }
    return Map([(Simple(name), fact) for name, fact in facts.items()])
