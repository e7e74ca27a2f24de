"""INCREX: an increment within bounds that also sets the key's deadline, as rate limiters need it (Redis 8.8)."""

from collections.abc import Callable

from makoredis.base.errors import ClientError
from makoredis.base.record import record
from makoredis.commands import long_doubles
from makoredis.commands.arguments import INT64_MAX, INT64_MIN, NOT_A_FLOAT, NOT_AN_INTEGER, SYNTAX_ERROR, each_option
from makoredis.commands.deadlines import KEYWORDS, deadline_from
from makoredis.commands.long_doubles import Number
from makoredis.commands.registry import command
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import Delete, SetString
from resp.numbers import parse_integer
from resp.replies import Raw, Reply

_OPTIONS = dict.fromkeys((b"BYINT", b"BYFLOAT", b"LBOUND", b"UBOUND", *KEYWORDS), 1)
_OPTIONS |= dict.fromkeys((b"SATURATE", b"PERSIST", b"ENX"), 0)
_EXCLUSIVE = ({b"BYINT", b"BYFLOAT"}, {*KEYWORDS, b"PERSIST"}, {b"PERSIST", b"ENX"})


@record
class _Arithmetic:
    """How the numbers of BYINT or of BYFLOAT are read, added and written."""

    parse: Callable[[bytes], Number | None]
    add: Callable[[Number, Number], Number]
    text: Callable[[Number], bytes]
    lowest: int
    highest: int
    invalid: ClientError
    overflow: ClientError
    event: bytes

    def number(self, raw: bytes, name: str) -> Number:
        """Raises: ClientError, with the name of the argument."""
        number = self.parse(raw)
        if number is None:
            raise ClientError(self.invalid.text.replace("value", name, 1))
        return number


_INTEGERS = _Arithmetic(
    parse_integer, lambda first, second: first + second, lambda number: b"%d" % int(number), INT64_MIN, INT64_MAX,
    NOT_AN_INTEGER, ClientError("ERR applied increment would overflow"), b"incrby",
)  # fmt: skip
_FLOATS = _Arithmetic(
    long_doubles.parse_number, long_doubles.add, long_doubles.decimal_text, -long_doubles.LARGEST, long_doubles.LARGEST,
    NOT_A_FLOAT, ClientError("ERR applied increment would be Infinity"), b"incrbyfloat",
)  # fmt: skip
_KINDS = {b"BYINT": _INTEGERS, b"BYFLOAT": _FLOATS}


@command("INCREX", "Increments the number at a key within bounds, and sets its expiration time.")
def increx(access: Access, key: bytes, *words: bytes) -> Reply:
    """Returns the new number and the increment that was applied. A result out of bounds changes nothing."""
    options = _options(words)
    kind = _FLOATS if b"BYFLOAT" in options else _INTEGERS
    amount, low, high = _amount_and_bounds(kind, options)
    deadline_ms = _deadline(access, options)
    stored = access.string(key)
    old = 0 if stored is None else kind.number(bytes(stored), "value")
    if isinstance(old, float):
        raise ClientError("ERR value cannot be Infinity")
    total = kind.add(old, amount)
    if isinstance(total, float) or not low <= total <= high:
        if b"SATURATE" not in options:
            return _reply(access, kind, old, 0)
        total = min(max(total, low), high)
    applied = total if isinstance(total, float) else kind.add(total, -old)
    if not kind.lowest <= applied <= kind.highest:
        raise kind.overflow
    old_deadline_ms = 0 if stored is None else access.deadline(key)
    if deadline_ms is None or (b"ENX" in options and old_deadline_ms):
        _store(access, key, kind.text(total), old_deadline_ms, kind.event)
    elif deadline_ms and access.has_passed(deadline_ms):
        if stored is not None:
            access.apply(Delete(access.database.id, key))
            access.notify(events.GENERIC, b"del", key)
    else:
        _store(access, key, kind.text(total), deadline_ms, kind.event)
        if deadline_ms or old_deadline_ms:
            access.notify(events.GENERIC, b"expire" if deadline_ms else b"persist", key)
    return _reply(access, kind, total, applied)


def _options(words: tuple[bytes, ...]) -> dict[bytes, bytes]:
    """Returns each option with its argument. Raises: ClientError."""
    options: dict[bytes, bytes] = {}
    for option, values in each_option(words, _OPTIONS):
        if option in options or any(option in each and not each.isdisjoint(options) for each in _EXCLUSIVE):
            raise SYNTAX_ERROR
        options[option] = values[0] if values else b""
        if option in _KINDS and isinstance(_KINDS[option].number(values[0], "Increment"), float):
            raise ClientError("ERR BYFLOAT increment cannot be Infinity")
    return options


def _amount_and_bounds(kind: _Arithmetic, options: dict[bytes, bytes]) -> tuple[Number, Number, Number]:
    amount = kind.number(options.get(b"BYFLOAT", options.get(b"BYINT", b"1")), "Increment")
    low = kind.number(options[b"LBOUND"], "LBOUND") if b"LBOUND" in options else kind.lowest
    high = kind.number(options[b"UBOUND"], "UBOUND") if b"UBOUND" in options else kind.highest
    if low > high:
        raise ClientError("ERR LBOUND can't be greater than UBOUND")
    return amount, low, high


def _deadline(access: Access, options: dict[bytes, bytes]) -> int | None:
    """Returns the new deadline, 0 for PERSIST, and None if the old one stays. Raises: ClientError."""
    for keyword in KEYWORDS.intersection(options):
        return deadline_from(access, keyword, options[keyword], "increx")
    if b"ENX" in options:
        raise ClientError("ERR ENX flag requires an expiration")
    return 0 if b"PERSIST" in options else None


def _store(access: Access, key: bytes, text: bytes, deadline_ms: int, event: bytes) -> None:
    access.apply(SetString(access.database.id, key, text, deadline_ms))
    access.notify(events.STRING, event, key)


def _reply(access: Access, kind: _Arithmetic, *numbers: Number) -> Reply:
    if kind is _INTEGERS:
        return [int(number) for number in numbers]
    return [text if access.protocol == 2 else Raw(b",%b\r\n" % text) for text in map(kind.text, numbers)]
