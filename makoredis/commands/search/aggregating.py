"""FT.AGGREGATE: rows of what a query finds, filtered, computed, grouped and sorted.

Each shard reads of its documents what the steps need (`find`); one node has the rows go through them (`show`).
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from random import Random
from typing import TYPE_CHECKING, Final

from makoredis.base.errors import ClientError, printable
from makoredis.base.record import Wire
from makoredis.commands.search.aggregate_request import Aggregation, parse_aggregation
from makoredis.commands.search.cursors import open_cursor
from makoredis.commands.search.engine import index_of
from makoredis.commands.search.meaning import meaning_of
from makoredis.commands.search.questions import Asker, question
from makoredis.commands.search.results import Results, Shown, check_format
from makoredis.commands.search.rows import SCORE, Reader, with_arrays
from makoredis.data.access import Access
from makoredis.search.aggregation.packed import PackedColumn
from makoredis.search.aggregation.steps import (
    NESTED_STEPS_MAX,
    Apply,
    Arranged,
    Count,
    Filter,
    Group,
    Load,
    Origin,
    Progress,
    Row,
    Rows,
    Run,
    Source,
    Step,
    Table,
    one_by_one,
)
from makoredis.search.definition import Definition
from makoredis.search.query.nodes import Nearest, distance_name
from resp.replies import Reply

if TYPE_CHECKING:
    from makoredis.search.aggregation.documents import Column, Columns
    from makoredis.search.arrays import Places

_AT_ONCE: Final = 1000
"""So many documents are filtered at first, to see whether they are enough."""


class Sought(Wire):
    """The so many documents that are nearest to a vector, by a distance of this name."""

    distance: bytes
    count: int


class Found(Wire):
    """What a shard has found.

    Attributes:
        total: how many documents.
        count: of how many the columns are.
        distances: the names of properties that say how far vectors are away.
        columns: for each property what the documents have of it.
        is_cut: whether a part of a word stands for more words than were looked for.
        passed: which of the documents have passed the leading steps, if the shard has run those (`windows`). The
            columns are then of these documents, and of the places that are still needed.
    """

    total: int
    count: int
    distances: list[bytes]
    columns: list[PackedColumn]
    nearest: Sought | None = None
    is_cut: bool = False
    passed: bytes | None = None


class Plan:
    """An aggregation's steps for one index.

    Attributes:
        documents: which properties the rows have before the first step.
        results: those behind the last one.
        leading: how many steps at the beginning look at one row at a time.
    """

    def __init__(
        self,
        definition: Definition,
        aggregation: Aggregation,
        distances: Iterable[bytes],
        chance: Random,
        bytes_max: int,
    ) -> None:
        """Raises: ClientError."""
        self.documents = table = Table(definition, bytes_max)
        for name in distances:
            if definition.attribute(name):
                raise ClientError(f"Property `{printable(name)}` already exists in schema")
            table.put(name, Source(Origin.QUERY, name))
        if aggregation.has_scores:
            table.put(SCORE, Source(Origin.QUERY, SCORE))
        self._steps: list[tuple[Step, Run]] = []
        self._read: list[set[int]] = []
        """By step, the places of the documents that it reads."""
        for step in aggregation.steps:
            self.documents.read = set()
            table, run = step.bind(table, chance)
            self._steps.append((step, run))
            self._read.append(self.documents.read)
        self.results = table
        self.has_arrays = definition.is_json and aggregation.query.has_arrays
        self.leading = len([*takewhile(lambda step: isinstance(step, Load | Apply | Filter), aggregation.steps)])

    def readable(self, columns: "Iterable[Column | None]") -> "list[Column | None]":
        """Returns the documents' columns, by place, as the steps want them."""
        pairs = zip(columns, self.documents.sources)
        return [with_arrays(each, source) if self.has_arrays and source and each else each for each, source in pairs]

    def following(self) -> Run | None:
        """The step behind the leading ones."""
        return self._steps[self.leading][1] if self.leading < len(self._steps) else None

    def is_grouping(self) -> bool:
        """Whether the reply shows nothing of the documents themselves."""
        return any(isinstance(step, Group | Count) for step, _ in self._steps)

    def read_by_leading(self) -> set[int]:
        return set[int]().union(*self._read[: self.leading])

    def needed(self, first: int) -> set[int]:
        """The places of the documents that the steps from this one on read, or that the reply shows."""
        return set(() if self.is_grouping() else self.documents.places.values()).union(*self._read[first:])

    def choice(self) -> tuple[Arranged, int] | None:
        """The first step that wants so many documents, and how many steps are before it.

        None: there is none, or it needs more than the documents to tell which.
        """
        before: set[type] = set()
        for number, (step, run) in enumerate(self._steps):
            if isinstance(step, Count):
                return None if Filter in before else (Arranged(None, 0, 0), 0)
            if isinstance(run, Arranged):
                return (run, number if Filter in before else 0) if run.keys is None or not before else None
            if isinstance(step, Group):
                return None
            if not isinstance(step, Load):
                before.add(type(step))
        return None

    def run(self, documents: Rows, progress: Progress, count: int | None = None, first: int = 0) -> Iterator[Row]:
        """Has documents go through all steps, or some of them."""
        rows = documents
        for number, (_, run) in enumerate(self._steps[first:count], 1):
            rows = run(rows, progress)
            if not number % NESTED_STEPS_MAX and isinstance(rows, Iterator):
                rows = iter(list(rows))
        return one_by_one(rows, progress)


# -- what a shard does


def find(access: Access, definition: Definition, words: Sequence[bytes]) -> Found:
    """What the steps need of the documents that are here. Raises: ClientError."""
    import numpy as np

    from makoredis.search.matching import Matching

    aggregation = parse_aggregation(words)
    node = meaning_of(definition, aggregation.query)
    matching = Matching(index_of(access, definition))
    places = matching.index.ordered(matching.find(node))
    reader, total, nearest = Reader(access, matching, node, aggregation.query), len(places), None
    if isinstance(node, Nearest):
        nearest = Sought(distance_name(node), node.count)
        places = places[np.argsort(matching.distances[nearest.distance][places], kind="stable")]
    plan = Plan(definition, aggregation, matching.distances, Random(0), access.reply_bytes_max())
    choice = plan.choice()
    if matching.index.is_bounded and nearest is None and (choice is None or choice[0].end != 0):
        from makoredis.commands.search.windows import Windows

        windows = Windows(access, reader, plan, matching.index.keys, places)
        if (passed := windows.read(is_cursor=aggregation.cursor is not None)) is not None:
            return Found(total, passed[0], [*matching.distances], passed[2], None, matching.is_cut, passed[1])
        places = windows.places
    if choice is not None and (nearest is None or access.space.slot_table is None):
        places = _chosen(reader, plan, *choice, places)
    columns = [each.pack() for each in reader.columns(plan.documents.sources, places) if each is not None]
    return Found(total, len(places), [*matching.distances], columns, nearest, matching.is_cut)


def _chosen(reader: Reader, plan: Plan, choice: Arranged, filters: int, places: "Places") -> "Places":
    """The documents that a first step leaves.

    Args:
        filters: through so many steps they have to go before; 0: none of them leaves out any.
    """
    import numpy as np

    from makoredis.search.aggregation.documents import Columns

    if choice.end is None or choice.end >= len(places):
        return places
    if choice.keys is None:
        return _until(reader, plan, choice.end, filters, places) if filters else places[: choice.end]
    keys = {place for place, _ in choice.keys}
    sources = enumerate(plan.documents.sources)
    columns = reader.columns([source if place in keys else None for place, source in sources], places)
    first = Columns(columns, len(places), len(places)).first_places(choice.keys, choice.end)
    return places if first is None else places[np.sort(first)]  # their present order decides between equal keys


def _until(reader: Reader, plan: Plan, wanted: int, filters: int, places: "Places") -> "Places":
    """The first documents, as many as it takes until enough have passed some steps."""
    from makoredis.search.aggregation.documents import Columns

    end, count, passed = 0, _AT_ONCE, 0
    while passed < wanted and end < len(places):
        some = places[end : end + count]
        columns = plan.readable(reader.columns(plan.documents.sources, some))
        end, count = end + len(some), 2 * count
        try:
            passed += sum(1 for _ in plan.run(Columns(columns, len(some), len(some)), Progress(), filters))
        except ClientError:
            break  # who shows the rows will meet it again
    return places[:end]


# -- what one node does


def show(definition: Definition, words: Sequence[bytes], found: list[Found], asker: Asker) -> Reply:
    """The reply. Raises: ClientError."""
    aggregation, progress = parse_aggregation(words), Progress()
    query = aggregation.query
    check_format(definition, query, asker.protocol)
    plan = Plan(definition, aggregation, found[0].distances, Random(asker.now_ms), asker.reply_bytes_max)
    if any(each.passed is not None for each in found):
        from makoredis.commands.search.windows import documents

        rows = plan.run(documents(plan, found), progress, first=plan.leading)
    else:
        rows = plan.run(_documents(plan, found), progress)
    hidden = definition.hidden_fields()
    is_cut = any(each.is_cut for each in found)
    shown = Shown(hidden, is_expanded=query.is_expanded, has_content=query.has_content, is_cut=is_cut)
    results = Results(plan.results, rows, progress, shown)
    if aggregation.cursor is None:
        return results.read(None, asker.protocol)
    return open_cursor(definition, results, aggregation.cursor, asker)


def _documents(plan: Plan, found: list[Found]) -> "Columns":
    """What all shards have found, as it was before the first step."""
    from makoredis.search.aggregation.documents import Columns, unpack

    packed = zip(*(each.columns for each in found))
    columns = plan.readable([None if source is None else unpack(next(packed)) for source in plan.documents.sources])
    documents = Columns(columns, sum(each.count for each in found), sum(each.total for each in found))
    nearest = found[0].nearest
    if nearest is None or len(found) == 1:
        return documents
    return documents.nearest(found[0].distances.index(nearest.distance), nearest.count)


question("FT.AGGREGATE", "Searches an index and runs aggregations on what it finds.", find, show, Found)
