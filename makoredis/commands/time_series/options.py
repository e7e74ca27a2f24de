"""What series are made with: the options of TS.CREATE, TS.ALTER, TS.ADD and TS.INCRBY.

As in RedisTimeSeries, an option counts wherever its name stands.
"""

import re
from collections.abc import Callable, Sequence
from typing import Any, Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX, unsigned, wrong_arity
from makoredis.data.aggregation import BY_NAME
from makoredis.data.config import Compaction, DataConfig
from makoredis.data.values.time_series import Settings
from resp.numbers import parse_double, parse_integer

POLICIES: Final = (b"none", b"block", b"last", b"first", b"min", b"max", b"sum")
"""What happens to a sample whose timestamp is taken; their places are stored."""
BLOCK, LAST, FIRST, MIN, MAX, SUM = range(1, 7)
CHUNK_BYTES_MIN: Final = 48
CHUNK_BYTES_MAX: Final = 1024 * 1024
_BAD_CHUNK_SIZE = ClientError(
    f"ERR TSDB: CHUNK_SIZE value must be a multiple of 8 in the range [{CHUNK_BYTES_MIN} .. {CHUNK_BYTES_MAX}]"
)
_ENCODINGS = {b"UNCOMPRESSED": False, b"COMPRESSED": True}


_COMPACTION: Final = re.compile(r"([A-Za-z.]+):(\d+)([msMhd]):(?:(\d+)([msMhd])|0)(?::(?:(\d+)([msMhd])|0))?")
_UNITS_MS: Final = {"m": 1, "s": 1000, "M": 60_000, "h": 3_600_000, "d": 86_400_000}


def defaults(config: DataConfig) -> Settings:
    """Those of a new series."""
    return Settings(
        config.series_retention_ms,
        config.series_chunk_bytes,
        config.series_is_compressed,
        config.series_duplicate_policy,
        config.series_ignore_ms,
        config.series_ignore_difference,
    )


def parse_compactions(text: str) -> tuple[Compaction, ...] | None:
    """`ts-compaction-policy`, such as `max:1M:1h;avg:1h:0:30M`: aggregation, bucket, retention, alignment.

    None: it is wrong.
    """
    found: list[Compaction] = []
    for word in filter(None, text.split(";")):
        match = _COMPACTION.fullmatch(word)
        aggregation = BY_NAME.get(match[1].upper().encode()) if match else None
        if match is None or aggregation is None:
            return None
        times = [unsigned(match[at] or "0") * _UNITS_MS.get(match[at + 1], 0) for at in (2, 4, 6)]
        if not times[0] or min(times) < 0 or max(times) > INT64_MAX:
            return None
        found.append(Compaction(aggregation, *times))
    return tuple(found)


def place_of(option: bytes, words: Sequence[bytes], start: int = 0) -> int:
    """Where an option stands in any case, from a place on; -1: nowhere."""
    for place in range(start, len(words)):
        if len(words[place]) == len(option) and words[place].upper() == option:
            return place
    return -1


def unparsed(what: str) -> ClientError:
    return ClientError(f"ERR TSDB: Couldn't parse {what}")


def number_behind(
    option: bytes, words: Sequence[bytes], parse: Callable[[bytes], Any] = parse_integer, distance: int = 1
) -> Any:
    """The number that stands behind an option. Raises: ClientError if it is none."""
    place = place_of(option, words) + distance
    number = parse(words[place]) if place < len(words) else None
    if number is None:
        raise unparsed(option.decode())
    return number


def parse_settings(words: Sequence[bytes], settings: Settings, command: str) -> Settings:
    """The settings with what the options change.

    Raises: ClientError.
    """
    labels = _labels(words, settings.labels)
    retention_ms, chunk_bytes = settings.retention_ms, settings.chunk_bytes
    if place_of(b"RETENTION", words) >= 0:
        retention_ms = number_behind(b"RETENTION", words)
        if retention_ms < 0:
            raise ClientError("TSDB: Couldn't parse RETENTION")
    if place_of(b"CHUNK_SIZE", words) >= 0:
        chunk_bytes = number_behind(b"CHUNK_SIZE", words)
        if not CHUNK_BYTES_MIN <= chunk_bytes <= CHUNK_BYTES_MAX or chunk_bytes % 8:
            raise _BAD_CHUNK_SIZE
    is_compressed = _encoding(words, settings.is_compressed, command)
    policy = parse_policy(b"DUPLICATE_POLICY", words) or settings.duplicate_policy
    ignore_ms, ignore_difference = settings.ignore_ms, settings.ignore_difference
    if place_of(b"IGNORE", words) >= 0:
        ignore_ms = number_behind(b"IGNORE", words)
        ignore_difference = number_behind(b"IGNORE", words, parse_double, distance=2)
        if ignore_ms < 0 or ignore_difference < 0:
            raise ClientError("ERR TSDB: IGNORE arguments cannot be negative")
    return Settings(retention_ms, chunk_bytes, is_compressed, policy, ignore_ms, ignore_difference, labels)


def _labels(words: Sequence[bytes], labels: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    place = place_of(b"LABELS", words)
    if place < 0:
        return labels
    found = list(zip(words[place + 1 :: 2], words[place + 2 :: 2]))
    for name, value in found:
        if not name or not value or any(letter in value for letter in b"(),"):
            raise unparsed("LABELS")
    return found


def _encoding(words: Sequence[bytes], is_compressed: bool, command: str) -> bool:
    place = place_of(b"ENCODING", words)
    if place >= 0:
        if place + 1 == len(words):
            raise wrong_arity(command)
        encoding = _ENCODINGS.get(words[place + 1].upper())
        if encoding is None:
            raise ClientError("ERR TSDB: unknown ENCODING parameter")
        return encoding
    for word, encoding in _ENCODINGS.items():  # as it was said once
        if place_of(word, words) >= 0:
            is_compressed = encoding
    return is_compressed


def parse_policy(option: bytes, words: Sequence[bytes]) -> int:
    """The policy behind an option, 0 without it. Raises: ClientError."""
    place = place_of(option, words)
    if place < 0:
        return 0
    if place + 1 == len(words):
        raise unparsed("DUPLICATE_POLICY")
    policy = words[place + 1].lower()
    if policy not in POLICIES[1:]:
        raise ClientError("ERR TSDB: Unknown DUPLICATE_POLICY")
    return POLICIES.index(policy)
