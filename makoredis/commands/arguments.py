"""Bytes → typed arguments, each with the error text that Redis gives.

Redis's integers are strict: no white space, no plus sign, no leading zeros, 64 bit.
"""

import math
from collections.abc import Callable, Iterator
from typing import Any, Final

from makoredis.base.errors import ClientError
from makoredis.base.ids import DATABASES_MAX
from resp.numbers import parse_double, parse_integer, strtod

INT64_MIN: Final = -(2**63)
INT64_MAX: Final = 2**63 - 1
DIGITS_MAX: Final = 100
"""`int` raises ValueError for thousands of digits."""

SYNTAX_ERROR: Final = ClientError("ERR syntax error")
NOT_AN_INTEGER: Final = ClientError("ERR value is not an integer or out of range")
NOT_A_FLOAT: Final = ClientError("ERR value is not a valid float")
DATABASE_OUT_OF_RANGE: Final = ClientError("ERR DB index is out of range")
DATABASE_NOT_STORABLE: Final = ClientError(
    f"ERR DB index is out of range: makoredis stores only databases 0 to {DATABASES_MAX - 1}"
)
NOT_POSITIVE: Final = ClientError("ERR value is out of range, must be positive")
NO_KEYS: Final = ClientError("ERR numkeys should be greater than 0")
_NO_COUNT: Final = ClientError("ERR count should be greater than 0")
NAN_OR_INFINITY: Final = ClientError("ERR increment would produce NaN or Infinity")


def int64(raw: bytes | bytearray, error: ClientError = NOT_AN_INTEGER) -> int:
    """Raises: ClientError `ERR value is not an integer or out of range`, or the one given."""
    value = parse_integer(raw)
    if value is None:
        raise error
    return value


def fits_int64(number: int) -> bool:
    return not abs(number) >> 60 or INT64_MIN <= number <= INT64_MAX  # compiled, the first test needs no long integers


def unsigned(raw: bytes | str) -> int:
    """Decimal digits without a sign, leading zeros allowed; -1 for anything else, or for more than `DIGITS_MAX`."""
    return int(raw) if raw.isascii() and raw.isdigit() and len(raw) <= DIGITS_MAX else -1


def double(raw: bytes, error: ClientError = NOT_A_FLOAT) -> float:
    """A double that is in range: `inf` is, 1e400 and 1e-400 are not.

    Raises: ClientError `ERR value is not a valid float`, or the one given.
    """
    value = parse_double(raw)
    if value is None:
        raise error
    return value


def database_number(raw: bytes, count: int) -> int:
    """Raises: ClientError when it is no number of 32 bits, or that of no database."""
    number = ranged(raw, -(2**31), 2**31 - 1)
    if not 0 <= number < count:
        raise DATABASE_OUT_OF_RANGE
    if number >= DATABASES_MAX:
        raise DATABASE_NOT_STORABLE
    return number


def wrong_arity(name: str) -> ClientError:
    """`name` as in the table. Redis shows it as it was registered, which is in capitals for those of search."""
    shown = name if name.startswith("FT.") else name.lower()
    return ClientError(f"ERR wrong number of arguments for '{shown}' command")


def ranged(raw: bytes, minimum: int, maximum: int, error: ClientError | None = None) -> int:
    """An integer within bounds. Raises: `error` if given, for any fault; else Redis's two texts."""
    value = int64(raw, error or NOT_AN_INTEGER)
    if not minimum <= value <= maximum:
        raise error or ClientError(f"ERR value is out of range, value must between {minimum} and {maximum}")
    return value


OTHER: Final = b""
"""Stands in the counts of `each_option` for any word that is no option, or that lacks its values."""
REST: Final = -1
"""As a count, this takes all remaining words."""
Counts = dict[bytes, Any]
"""By option, the number of its values, or a function that finds it from the words and the place of the first value."""


def each_option(
    words: tuple[bytes, ...],
    counts: Counts,
    error_of: Callable[[bytes], ClientError] | None = None,
    name_of: Callable[[bytes], bytes] | None = None,
) -> Iterator[tuple[bytes, tuple[bytes, ...]]]:
    """Yields each option's name with its values. Under the name `OTHER`, the word itself is the first value.

    Args:
        name_of: returns the option that a word means; by default, that is the word in upper case.
    Raises: a syntax error, or `error_of(word)`, on reaching any other word, unless `counts` has `OTHER`.
    """
    at = 0
    while at < len(words):
        name = words[at].upper() if name_of is None else name_of(words[at])
        found: Any = counts.get(name, len(words)) if len(name) > 0 else len(words)
        count: int = found if isinstance(found, int) else found(words, at + 1)
        if at + count < len(words):
            at += 1
        elif OTHER in counts:
            name, count = OTHER, counts[OTHER]
        else:
            raise SYNTAX_ERROR if error_of is None else error_of(words[at])
        end = len(words) if count == REST else at + count
        yield name, words[at:end]
        at = end


def counted(width: int) -> Callable[[tuple[bytes, ...], int], int]:
    """Returns the count of an option that has a number, and `width` values for each unit of that number.

    With a number that is wrong or too high, the option takes all remaining words, so that its command can say why.
    """

    def count(words: tuple[bytes, ...], at: int) -> int:
        if at == len(words):
            return 1
        number = parse_integer(words[at]) or 0
        return 1 + width * number if 0 < width * number < len(words) - at else REST

    return count


def leading_flags(words: tuple[bytes, ...], counts: Counts) -> tuple[set[bytes], tuple[bytes, ...]]:
    """Returns the options before the first other word, and the words from that one on."""
    flags: set[bytes] = set()
    for name, values in each_option(words, counts):
        if name == OTHER:
            return flags, values
        flags.add(name)
    return flags, ()


TIMEOUT_OUT_OF_RANGE: Final = ClientError("ERR timeout is out of range")
_TIMEOUT_NO_INTEGER: Final = ClientError("ERR timeout is not an integer or out of range")
_TIMEOUT_MS_MAX: Final = INT64_MAX - (1 << 42)
"""Behind the time of now it is still a number of 64 bits."""


def timeout_ms(raw: bytes) -> int:
    """Seconds as a decimal fraction → milliseconds, rounded up; 0 = for ever. Raises: ClientError with its fault."""
    seconds = strtod(raw)
    if seconds is None:
        raise ClientError("ERR timeout is not a float or out of range")
    if seconds * 1000 > _TIMEOUT_MS_MAX:
        raise TIMEOUT_OUT_OF_RANGE
    if seconds < 0:
        raise ClientError("ERR timeout is negative")
    return math.ceil(seconds * 1000)


def timeout_in_ms(raw: bytes) -> int:
    """The same where it is given in milliseconds."""
    milliseconds = int64(raw, _TIMEOUT_NO_INTEGER)
    if milliseconds < 0:
        raise ClientError("ERR timeout is negative")
    if milliseconds > _TIMEOUT_MS_MAX:
        raise TIMEOUT_OUT_OF_RANGE
    return milliseconds


def pop_arguments(arguments: tuple[bytes, ...], first: bytes, last: bytes) -> tuple[tuple[bytes, ...], bool, int]:
    """`numkeys key [key …] first|last [COUNT count]`, as LMPOP and ZMPOP have it → keys, whether `first`, count.

    Raises: ClientError.
    """
    key_count = ranged(arguments[0], 1, INT64_MAX, NO_KEYS)
    keys, options = arguments[1 : key_count + 1], arguments[key_count + 1 :]
    end = options[0].upper() if options else b""
    if end not in (first, last) or len(options) == 2 or (len(options) > 2 and options[1].upper() != b"COUNT"):
        raise SYNTAX_ERROR
    count = ranged(options[2], 1, INT64_MAX, _NO_COUNT) if len(options) > 2 else 1
    if len(options) > 3:
        raise SYNTAX_ERROR
    return keys, end == first, count


_PICKS_MAX = 10_000_000


def pick_count(raw: bytes, *, in_pairs: bool = False) -> int:
    """How many random elements to return; negative: with repetitions, so this alone bounds the reply.

    Args:
        in_pairs: each with its value or score.

    Redis would go on until memory is used up; here a count below -10,000,000 is refused.
    """
    count = ranged(raw, INT64_MIN + 1, INT64_MAX)
    if count < -_PICKS_MAX or (in_pairs and count > INT64_MAX // 2):
        raise ClientError("ERR value is out of range")
    return count
