"""VSIM and VLINKS: the elements of a vector set whose vectors are the most similar to another one.

Every search goes over all vectors and finds exactly the nearest (`data.values.vectors`), so `EF` and `NOTHREAD`
change nothing. A `FILTER` is tried on the nearest elements until enough of them match, with `TRUTH` on all.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from makoredis.base.errors import ClientError
from makoredis.base.record import record
from makoredis.commands.arguments import INT64_MAX, double, each_option, ranged, wrong_arity
from makoredis.commands.module_values import get
from makoredis.commands.registry import command
from makoredis.commands.vectors.arguments import fitted, parse_vector
from makoredis.commands.vectors.filter import Filter
from makoredis.commands.vectors.sets import EFFORT_MAX, INVALID_EF
from makoredis.data.access import Access
from makoredis.data.values.vector_set import Vector, VectorSet
from resp.replies import Double, Map, Reply

if TYPE_CHECKING:
    from makoredis.data.values.vectors import Floats

_COUNT_DEFAULT: Final = 10
_EFFORT_PER_RESULT: Final = 100
_DISTANCE_MAX: Final = 2.0
_SYNTAX_ERROR: Final = ClientError("ERR syntax error in VSIM command")
_OPTIONS = dict.fromkeys((b"WITHSCORES", b"WITHATTRIBS", b"TRUTH", b"NOTHREAD"), 0)
_OPTIONS |= dict.fromkeys((b"COUNT", b"EPSILON", b"EF", b"FILTER-EF", b"FILTER"), 1)

Found = tuple[int, float]
"""A row, and how similar it is: 1 the same direction, 0 the opposite one."""


@record
class _Search:
    """What is wanted of the nearest elements."""

    count: int
    epsilon: float
    """The distance, from 0 to 1, beyond which nothing is wanted."""
    filter: Filter | None
    filter_effort: int
    """How many nodes Redis would visit to find so many that match."""
    flags: frozenset[bytes]


def _parse_search(words: tuple[bytes, ...]) -> _Search:
    count, epsilon, effort, filter = _COUNT_DEFAULT, _DISTANCE_MAX, 0, None
    flags = set()
    for option, values in each_option(words, _OPTIONS, lambda _: _SYNTAX_ERROR):
        if option == b"COUNT":
            count = ranged(values[0], 1, INT64_MAX, ClientError("ERR invalid COUNT"))
        elif option == b"EPSILON":
            epsilon = double(values[0], ClientError("ERR invalid EPSILON"))
            if epsilon <= 0:
                raise ClientError("ERR invalid EPSILON")
        elif option == b"EF":
            ranged(values[0], 1, EFFORT_MAX, INVALID_EF)
        elif option == b"FILTER-EF":
            effort = ranged(values[0], 1, INT64_MAX, ClientError("ERR invalid FILTER-EF"))
        elif option == b"FILTER":
            filter = Filter(values[0].decode("utf-8", "surrogateescape"))
        else:
            flags.add(option)
    return _Search(count, epsilon, filter, effort or count * _EFFORT_PER_RESULT, frozenset(flags))


@command("VSIM", "Returns the elements that are the most similar to a vector or an element.")
def vsim(access: Access, key: bytes, *rest: bytes) -> Reply:
    from makoredis.data.values import vectors  # brings numpy

    value = get(access, key, VectorSet)
    if value is None:
        return []
    query, search = _parse_request(value, rest)
    return _reply(access, value, _nearest(access, value, vectors.distances(value, query), search), search.flags)


def _parse_request(value: VectorSet, rest: tuple[bytes, ...]) -> tuple[Vector, _Search]:
    """What VSIM looks for in a vector set, from behind the key."""
    from makoredis.data.values import vectors

    if rest[0].upper() == b"ELE":
        row = value.rows.get(rest[1])
        if row is None:
            raise ClientError("ERR element not found in set")
        vector, used = vectors.restored(value, row), 2
    else:
        vector, used = parse_vector(rest)
        if len(vector) != value.form.dimension:
            vector = fitted(vector, value)
    return vectors.quantize(vector, value.form.quantization), _parse_search(rest[used:])


def _nearest(access: Access, value: VectorSet, distances: "Floats", search: _Search) -> list[Found]:
    """The rows that are wanted, the most similar first."""
    from makoredis.data.values import vectors

    tried = search.count
    if search.filter is not None:
        tried = len(value) if b"TRUTH" in search.flags else search.filter_effort * value.form.links
    found: list[Found] = []
    for row, distance in vectors.nearest(distances, tried):
        if distance / 2 > search.epsilon or len(found) == search.count:
            break
        if search.filter is None or search.filter.matches(value.attributes.get(value.names[row])):
            found.append((row, 1.0 - distance / 2))
    return found


def _reply(access: Access, value: VectorSet, found: Iterable[Found], flags: frozenset[bytes]) -> Reply:
    """Elements, with what else is wanted of them: a map in RESP3, a flat array in RESP2."""
    columns: list[list[Reply]] = []
    if b"WITHSCORES" in flags:
        columns.append([Double(similarity) for _, similarity in found])
    if b"WITHATTRIBS" in flags:
        columns.append([value.attributes.get(value.names[row]) for row, _ in found])
    names = [value.names[row] for row, _ in found]
    if not columns:
        return names
    if len(columns) == 1:
        return Map(list(zip(names, columns[0])))
    if access.protocol == 3:
        return Map([(name, list(pair)) for name, *pair in zip(names, *columns)])
    return [part for parts in zip(names, *columns) for part in parts]


@command("VLINKS", "Returns the neighbors of an element.")
def vlinks(access: Access, key: bytes, element: bytes, *options: bytes) -> Reply:
    """Where Redis tells the links of its graph, level by level, there is one level with as many of the nearest."""
    if len(options) > 1 or (options and options[0].upper() != b"WITHSCORES"):
        raise wrong_arity("VLINKS")
    value = get(access, key, VectorSet)
    row = None if value is None else value.rows.get(element)
    if value is None or row is None:
        return None
    from makoredis.data.values import vectors

    search = _Search(value.form.links + 1, _DISTANCE_MAX, None, 0, frozenset())
    distances = vectors.distances(value, value.vector(row))
    found = [each for each in _nearest(access, value, distances, search) if each[0] != row]
    flags = frozenset((b"WITHSCORES",)) if options else frozenset()
    return [_reply(access, value, found[: value.form.links], flags)]
