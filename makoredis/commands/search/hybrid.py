"""FT.HYBRID: documents whose words fit, or whose vectors are near, in one order; then steps as FT.AGGREGATE has them.

Each shard finds the first ones of both searches, and reads of them what the steps need (`find`); one node puts them in
one order and has them go through the steps (`show`).
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING, Any, Final

from makoredis.base.errors import ClientError, printable
from makoredis.base.record import Wire
from makoredis.commands.search.engine import index_of, searched
from makoredis.commands.search.hybrid_request import HybridRequest, VectorSearch, parse_hybrid
from makoredis.commands.search.meaning import meaning_of
from makoredis.commands.search.questions import Asker, question
from makoredis.commands.search.ranking import payload_reader, yardstick_of
from makoredis.commands.search.request import Request
from makoredis.commands.search.results import Results, Shown
from makoredis.commands.search.rows import SCORE, Reader, with_arrays
from makoredis.data.access import Access
from makoredis.search.aggregation.packed import PackedColumn
from makoredis.search.aggregation.steps import NESTED_STEPS_MAX, Arrange, Load, Origin, Progress, Row, Source, Table
from makoredis.search.definition import Definition, Kind, VectorForm
from makoredis.search.query import nodes
from makoredis.search.query.nodes import Node
from resp.replies import Double, Map, Reply, Simple

if TYPE_CHECKING:
    from makoredis.search.arrays import Floats, Places
    from makoredis.search.index import SearchIndex

_KEY: Final = b"__key"
_TEXT, _VECTOR, _BOTH = b"text", b"vector", b"both"
_DISTANCE: Final = b"distance"


class Found(Wire):
    """What a shard has found.

    Attributes:
        columns: how well the texts of documents fit, how far their vectors are away, and what they have of each
            property that the steps need.
        is_cut: whether a part of a word stands for more words than were looked for.
    """

    columns: list[PackedColumn]
    is_cut: bool = False


class _Plan:
    """The steps for one index.

    Attributes:
        documents: which properties the rows have before the first step.
        results: those behind the last one.
    """

    def __init__(self, definition: Definition, request: HybridRequest, chance: Random, bytes_max: int) -> None:
        """Raises: ClientError."""
        self.documents = table = Table(definition, bytes_max)
        steps = request.aggregation.steps
        loads = [step for step in steps if isinstance(step, Load)] or [Load([(_KEY, _KEY), (SCORE, SCORE)])]
        if request.score_name:
            _put(table, request.score_name, _TEXT)
        for load in loads:
            for path, name in load.fields or ():
                if path == name == SCORE:
                    if not request.combined_name:
                        table.put(SCORE, Source(Origin.QUERY, _BOTH))
                else:
                    table.load(path, name)
            if load.fields is None:
                load.bind(table, chance)
        if request.vector.score_name:
            _put(table, request.vector.score_name, _VECTOR)
        if request.combined_name:
            _put(table, request.combined_name, _BOTH)
        self._runs = []
        for step in steps:
            if not isinstance(step, Load):
                table, run = step.bind(table, chance)
                self._runs.append((run, isinstance(step, Arrange)))
        self.results = table

    def run(self, documents: Iterator[Row]) -> tuple[int, Iterator[Row]]:
        """Has documents go through all steps. Returns how many the last LIMIT has met, and the results."""
        rows: Any = documents
        total = 0
        for number, (run, is_limit) in enumerate(self._runs, 1):
            if not number % NESTED_STEPS_MAX:
                rows = iter(list(rows))
            if is_limit:
                rows = [*rows]
                total = len(rows)
            rows = run(iter(rows), Progress())
        return total, iter(rows)


def _put(table: Table, name: bytes, what: bytes) -> None:
    """A property that has a score."""
    if name in table.places or (table.definition and table.definition.attribute(name)):
        raise ClientError(f"Property `{printable(name)}` already exists in schema")
    table.put(name, Source(Origin.QUERY, what))


# -- what a shard does


def find(access: Access, definition: Definition, words: Sequence[bytes]) -> Found:
    """The first documents of both searches that are here. Raises: ClientError."""
    import numpy as np

    from makoredis.search.aggregation.documents import Numbers
    from makoredis.search.matching import Matching
    from makoredis.search.scoring import scores
    from makoredis.search.sorting import smallest

    request = parse_hybrid(words)
    query, window = request.aggregation.query, request.fusion.window
    node, near = _meaning(definition, query, "SEARCH"), _vector_meaning(definition, request)
    matching = Matching(index_of(access, definition))
    index = matching.index
    fitting = index.ordered(matching.find(node))
    payload_of = payload_reader(searched(access), definition)
    yardstick = replace(yardstick_of(query, payload_of), counts_tags=False)
    worth = scores(matching, node, fitting, yardstick)
    best = smallest(-worth, window)
    close, distances = _closest(index, near, window)
    places = np.union1d(fitting[best], close)
    order = index.tie_order(places)
    columns = [_spread(places, fitting[best], worth[best])[order], _spread(places, close, distances)[order]]
    places = places[order]
    reader = Reader(access, matching, node, query)
    sources = _Plan(definition, request, Random(0), access.reply_bytes_max()).documents.sources
    packed = [Numbers(column).pack() for column in columns]
    loaded = reader.columns([source for source in sources if source and not _is_score(source)], places)
    packed += [column.pack() for column in loaded if column is not None]
    return Found(packed, matching.is_cut)


def _is_score(source: Source) -> bool:
    return source.origin is Origin.QUERY and source.path in (_TEXT, _VECTOR, _BOTH)


def _spread(places: "Places", some: "Places", numbers: "Floats") -> "Floats":
    """Numbers of some places; NaN for the others."""
    import numpy as np

    found = np.full(len(places), np.nan)
    found[np.searchsorted(places, some)] = numbers
    return found


def _closest(index: "SearchIndex", node: Node, count: int) -> "tuple[Places, Floats]":
    """Documents whose vectors are meant, the nearest so many, and how far they are away."""
    from makoredis.search.matching import Matching
    from makoredis.search.sorting import smallest

    matching = Matching(index)
    places = index.ordered(matching.find(node))
    distances = matching.distances[_DISTANCE][places]
    first = smallest(distances, count)
    return places[first], distances[first]


def _meaning(definition: Definition, query: Request, clause: str) -> Node:
    """What a query without vectors means. Raises: ClientError."""
    node = meaning_of(definition, query)
    if any(isinstance(part, nodes.Nearest | nodes.Near) for part in _parts(node)):
        raise ClientError(f"Vector expressions are not allowed in FT.HYBRID {clause}")
    return node


def _parts(node: Node) -> Iterator[Node]:
    """A node, and all within it."""
    yield node
    if isinstance(node, nodes.Intersection | nodes.Union):
        for each in node.nodes:
            yield from _parts(each)
    elif isinstance(node, nodes.Not | nodes.Optional):
        yield from _parts(node.node)


def _vector_meaning(definition: Definition, request: HybridRequest) -> Node:
    """What VSIM means. Raises: ClientError."""
    search, query = request.vector, request.aggregation.query
    _vector_form(definition, search)
    vector = (query.parameters or {}).get(search.parameter)
    if vector is None:
        raise ClientError(f"No such parameter `{printable(search.parameter)}`")
    modifiers = nodes.Modifiers(distance_name=_DISTANCE)
    among = _meaning(definition, replace(query, query=search.filter, scorer=None), "VSIM FILTER")
    if any(part.modifiers.weight != 1 for part in _parts(among) if not isinstance(part, nodes.Keys)):
        raise ClientError("Weight attributes are not allowed in FT.HYBRID VSIM FILTER")
    if search.radius is not None:
        return nodes.Intersection((among, nodes.Near(search.name, search.radius, vector, modifiers)))
    count = min(search.count, request.fusion.window)
    return nodes.Nearest(among, search.name, count, vector, tuple(search.options), modifiers)


def _vector_form(definition: Definition, search: VectorSearch) -> VectorForm:
    """How the vectors are that are compared. Raises: ClientError."""
    attribute = definition.attribute(search.name)
    if attribute is None:
        raise ClientError(f"Unknown field `{printable(search.name)}`")
    if attribute.kind != Kind.VECTOR or attribute.vector is None:
        raise ClientError(f"Expected a VECTOR field `{printable(search.name)}`")
    return attribute.vector


# -- what one node does


def show(definition: Definition, words: Sequence[bytes], found: list[Found], asker: Asker) -> Reply:
    """The reply. Raises: ClientError."""
    request = parse_hybrid(words)
    query = request.aggregation.query
    plan = _Plan(definition, request, Random(asker.now_ms), asker.reply_bytes_max)
    total, rows = plan.run(_documents(plan, definition, request, found))
    hidden = definition.hidden_fields()
    is_cut = any(each.is_cut for each in found)
    shown = Shown(hidden, is_expanded=query.is_expanded, has_content=True, is_cut=is_cut)
    _, results, warnings = Results(plan.results, rows, Progress(), shown).next_rows(None)
    return Map([
        (Simple("total_results"), total),
        (Simple("results"), results),
        (Simple("warnings"), warnings),
        (Simple("execution_time"), Double(0.0)),  # commands know no clock
    ])  # fmt: skip


def _documents(plan: _Plan, definition: Definition, request: HybridRequest, found: list[Found]) -> Iterator[Row]:
    """What all shards have found, in one order."""
    import numpy as np

    from makoredis.search.aggregation.documents import Column, Columns, Numbers, unpack
    from makoredis.search.fusion import among_first, fuse, similarities
    from makoredis.search.sorting import smallest

    texts, distances, *columns = [unpack(each) for each in zip(*(each.columns for each in found))]
    assert isinstance(texts, Numbers)
    assert isinstance(distances, Numbers)
    fusion, search, metric = request.fusion, request.vector, _vector_form(definition, request.vector).metric
    close = fusion.window if search.radius is not None else min(search.count, fusion.window)
    fits, near = -among_first(-texts.array, fusion.window), among_first(distances.array, close)
    both = fuse(fusion, fits, near, metric)
    scores = {_TEXT: fits, _VECTOR: similarities(near, metric), _BOTH: both}
    rest, all_columns = iter(columns), list[Column | None]()
    has_arrays = definition.is_json and request.aggregation.query.has_arrays
    for source in plan.documents.sources:
        if source is None:
            all_columns.append(None)
        elif _is_score(source):
            all_columns.append(Numbers(scores[source.path]))
        else:
            all_columns.append(with_arrays(next(rest), source) if has_arrays else next(rest))
    chosen = np.flatnonzero(~(np.isnan(fits) & np.isnan(near)))
    chosen = chosen[smallest(-both[chosen], len(chosen))]
    return Columns(all_columns, len(both), len(both)).take(chosen).rows(Progress())


question("FT.HYBRID", "Searches an index for words and for near vectors at once, and combines both.", find, show, Found)
