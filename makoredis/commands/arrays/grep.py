"""ARGREP: the indexes of an array's elements that match some texts and patterns."""

from collections.abc import Callable
from itertools import islice

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import SYNTAX_ERROR, each_option
from makoredis.commands.arrays import regex
from makoredis.commands.arrays.arguments import array_at, index_reply, parse_index, parse_limit
from makoredis.commands.glob import matcher
from makoredis.commands.registry import command
from makoredis.data.access import Access
from resp.replies import Reply

PREDICATES_MAX = 250
REGEX_BYTES_MAX = 2048
"""Both limits are those of Redis."""

Predicate = Callable[[bytes], object]

_OPTIONS = {
    b"EXACT": 1, b"MATCH": 1, b"GLOB": 1, b"RE": 1, b"LIMIT": 1, b"AND": 0, b"OR": 0, b"WITHVALUES": 0, b"NOCASE": 0,
}  # fmt: skip


class _Query:
    """The options of one ARGREP. Of AND and OR, and of several limits, the last one counts."""

    def __init__(self, words: tuple[bytes, ...]) -> None:
        """Raises: ClientError."""
        self.limit: int | None = None
        self._combine = any
        flags, patterns = set[bytes](), list[tuple[bytes, bytes]]()
        for option, values in each_option(words, _OPTIONS):
            if option == b"LIMIT":
                self.limit = parse_limit(values[0])
            elif option in (b"AND", b"OR"):
                self._combine = all if option == b"AND" else any
            elif not values:
                flags.add(option)
            elif len(patterns) == PREDICATES_MAX:
                raise ClientError(f"ERR too many predicates, maximum is {PREDICATES_MAX}")
            elif option == b"RE" and len(values[0]) > REGEX_BYTES_MAX:
                raise ClientError(f"ERR regular expression is too long, maximum is {REGEX_BYTES_MAX} bytes")
            else:
                patterns.append((option, values[0]))
        if not patterns:
            raise SYNTAX_ERROR
        self.has_values, self._ignores_case = b"WITHVALUES" in flags, b"NOCASE" in flags
        self._predicates = [self._predicate(*each) for each in patterns]

    def _predicate(self, kind: bytes, pattern: bytes) -> Predicate:
        if kind == b"RE":
            return regex.searcher(pattern, ignores_case=self._ignores_case)
        text = pattern.lower() if self._ignores_case else pattern
        if kind == b"GLOB":
            return matcher(text)
        return text.__eq__ if kind == b"EXACT" else lambda element: text in element

    def matches(self, element: bytes) -> bool:
        text = element.lower() if self._ignores_case else element
        return self._combine(predicate(text) for predicate in self._predicates)


@command("ARGREP", "Returns the indexes of the elements in a range of an array that match texts or patterns.")
def argrep(access: Access, key: bytes, start: bytes, end: bytes, *words: bytes) -> Reply:
    bounds = [None if raw == b"+" else 0 if raw == b"-" else parse_index(raw) for raw in (start, end)]
    query, value = _Query(words), array_at(access, key)
    if value is None:
        return []
    items = value.items(*[value.span() - 1 if bound is None else bound for bound in bounds])
    found = islice((item for item in items if query.matches(item[1])), query.limit)
    return [[index_reply(index), element] if query.has_values else index_reply(index) for index, element in found]
