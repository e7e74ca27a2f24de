"""SORT and SORT_RO: the elements of a list, set or sorted set, ordered by themselves or by values at other keys.

`BY` and `GET` read keys that the request does not name, as Redis does without a cluster: patterns like `weight_*` or
`object_*->field`, in which the first star stands for the element.
"""

from typing import Any

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import SYNTAX_ERROR, each_option, int64
from makoredis.commands.long_ranges import check_list
from makoredis.commands.registry import command
from makoredis.data import events
from makoredis.data.access import WRONG_TYPE, Access
from makoredis.data.effects import Delete, PutValue
from makoredis.data.encoding import encode_value
from makoredis.data.values import Hash, List, Set, SortedSet
from resp.encode import estimated_size
from resp.numbers import parse_double

NOT_DOUBLES = ClientError("ERR One or more scores can't be converted into double")

_SPACES = b" \t\n\v\f\r"

Sortable = List | Set | SortedSet | None


class _Options:
    def __init__(
        self,
        is_descending: bool,
        is_alphabetic: bool,
        start: int,
        count: int,
        by: bytes | None,
        gets: list[bytes],
        store: bytes | None,
    ) -> None:
        self.is_descending = is_descending
        self.is_alphabetic = is_alphabetic
        self.start = start
        self.count = count
        """Negative: all."""
        self.by = by
        self.gets = gets
        self.store = store

    @property
    def keeps_order(self) -> bool:
        """BY with a constant: nothing to sort by."""
        return self.by is not None and b"*" not in self.by


@command("SORT", "Sorts the elements in a list, a set, or a sorted set, optionally storing the result.")
def sort(access: Access, key: bytes, *words: bytes) -> int | list[Any]:
    options = _parse(words, may_store=True)
    result = _sort(access, key, options)
    return result if options.store is None else _store(access, options.store, result)


@command("SORT_RO", "Returns the sorted elements of a list, a set, or a sorted set.")
def sort_ro(access: Access, key: bytes, *words: bytes) -> list[Any]:
    return _sort(access, key, _parse(words, may_store=False))


def _parse(words: tuple[bytes, ...], may_store: bool) -> _Options:
    is_descending = is_alphabetic = False
    start, count = 0, -1
    by = store = None
    gets: list[bytes] = []
    counts = {b"ASC": 0, b"DESC": 0, b"ALPHA": 0, b"LIMIT": 2, b"BY": 1, b"GET": 1, b"STORE": 1}
    for option, values in each_option(words, counts):
        if option in (b"ASC", b"DESC"):
            is_descending = option == b"DESC"
        elif option == b"ALPHA":
            is_alphabetic = True
        elif option == b"LIMIT":
            start, count = int64(values[0]), int64(values[1])
        elif option == b"BY":
            by = values[0] if by is None or b"*" in by else by  # A constant overrides all patterns.
        elif option == b"GET":
            gets.append(values[0])
        elif may_store:
            store = values[0]
        else:
            raise SYNTAX_ERROR
    return _Options(is_descending, is_alphabetic, start, count, by, gets, store)


def _sort(access: Access, key: bytes, options: _Options) -> list[Any]:
    """The elements in order, or what GET says of them."""
    value = access.get(key)
    if value is not None and not isinstance(value, List | Set | SortedSet):
        raise WRONG_TYPE
    if isinstance(value, SortedSet):
        value.is_skiplist = True  # Redis converts it; only OBJECT ENCODING and DUMP tell
    length = 0 if value is None else len(value)
    start = min(max(options.start, 0), length)
    stop = length if options.count < 0 else min(start + options.count, length)
    if isinstance(value, List) and value.is_paged and (start < stop or not options.keeps_order):
        first, last = (length - stop, length - start) if options.is_descending else (start, stop)
        check_list(access, value, first if options.keeps_order else 0, last if options.keeps_order else length)
    # A set has no order of its own: what is stored or goes to a script must not depend on chance.
    needs_order = isinstance(value, Set) and (options.store is not None or access.in_script)
    if not options.keeps_order:
        elements = _ordered(access, list(value or ()), options)[start:stop]
    elif needs_order:
        elements = sorted(value or (), reverse=options.is_descending)[start:stop]
    else:
        elements = _as_they_are(access, value, start, stop, options.is_descending)
    if not options.gets:
        return elements
    patterns = [_Pattern(text) for text in options.gets]
    found: list[bytes | None] = []
    size = 0
    for element in elements:
        for pattern in patterns:
            found.append(pattern.look_up(access, element))
            if options.store is None:
                size += estimated_size(found[-1])
                access.check_reply(size)
    return found


def _as_they_are(access: Access, value: Sortable, start: int, stop: int, is_descending: bool) -> list[bytes]:
    if value is None or start >= stop:
        return []
    if isinstance(value, Set):
        config = access.space.config
        return value.listed(config)[start:stop] if value.encoding(config) == b"intset" else value.between(start, stop)
    length = len(value)
    first, last = (length - stop, length - start) if is_descending else (start, stop)
    chosen = value.slice(first, last) if isinstance(value, List) else value.members(first, last)
    return chosen[::-1] if is_descending else chosen


def _ordered(access: Access, elements: list[bytes], options: _Options) -> list[bytes]:
    by = options.by
    if by is None and options.is_alphabetic:
        return sorted(elements, reverse=options.is_descending)
    pattern = _Pattern(b"#" if by is None else by)
    weights = [pattern.look_up(access, element) for element in elements]
    order = list(range(len(elements)))
    if options.is_alphabetic:
        keyed: list[Any] = [(weight is not None, weight or b"") for weight in weights]
    else:  # two stable sorts by one key each are faster than one of pairs
        keyed = [0.0 if weight is None else _score(weight) for weight in weights]
        if len(set(keyed)) < len(keyed):
            order.sort(key=elements.__getitem__, reverse=options.is_descending)
    order.sort(key=keyed.__getitem__, reverse=options.is_descending)
    return [elements[at] for at in order]


def _score(raw: bytes) -> float:
    """What C's strtod makes of a whole text.

    Raises: ClientError when it isn't a number, or one out of range.
    """
    if (value := parse_double(raw)) is not None:
        return value
    text = raw.partition(b"\x00")[0]
    if not text:
        return 0.0
    value = parse_double(text.lstrip(_SPACES))
    if value is None:
        raise NOT_DOUBLES
    return value


class _Pattern:
    """Names a string, or a field of a hash, for each element. `#` is the element itself."""

    def __init__(self, text: bytes) -> None:
        prefix, star, rest = text.partition(b"*")
        suffix, _, field = rest.partition(b"->")
        self._is_element, self._has_star = text == b"#", len(star) > 0
        self._prefix, self._suffix, self._field = prefix, suffix if field else rest, field

    def look_up(self, access: Access, element: bytes) -> bytes | None:
        if not self._has_star:
            return element if self._is_element else None
        value, field = access.get(self._prefix + element + self._suffix), self._field
        if len(field) > 0:
            return value.get(field) if isinstance(value, Hash) and not access.is_field_expired(value, field) else None
        return value if isinstance(value, bytes) else bytes(value) if isinstance(value, bytearray) else None


def _store(access: Access, destination: bytes, result: list[Any]) -> int:
    """Makes the result a list; what was missing becomes an empty string."""
    access.notes_misses = access.counts_lookups = False
    if result:
        old = access.find(destination, is_use=True)
        elements = [b"" if element is None else element for element in result]
        access.apply(PutValue(access.database.id, destination, encode_value(List(elements))))
        access.notify_overwritten(destination, old, List)
        access.notify(events.LIST, b"sortstore", destination)
    elif access.find(destination, is_use=True) is not None:
        access.apply(Delete(access.database.id, destination))
        access.notify(events.GENERIC, b"del", destination)
    return len(result)
