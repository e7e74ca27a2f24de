"""Makes replies of the rows that an aggregation ends with, all at once or some at a time."""

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from makoredis.base.errors import ClientError, ReplyTooLong
from makoredis.base.record import record
from makoredis.commands.search.request import Request
from makoredis.data.json_text import Json, decode
from makoredis.search.aggregation.expressions import MATCHED_TERMS
from makoredis.search.aggregation.steps import EVERYTHING, Progress, Row, Table
from makoredis.search.aggregation.values import MISSING, JsonValues, Value, number_text
from makoredis.search.definition import Definition
from resp.encode import estimated_size
from resp.replies import Double, Map, Reply, Simple

WORDS_CUT: Final = Simple("Max prefix expansions limit was reached")
"""Why documents may be missing."""


@record
class Shown:
    """How rows are shown.

    Attributes:
        hidden: properties that are not.
        is_expanded: whether JSON's arrays and objects are shown as such and not as text.
        has_content: False: rows are empty.
        is_cut: whether documents may be missing, as a part of a word stands for too many words.
    """

    hidden: set[bytes]
    is_expanded: bool
    has_content: bool
    is_cut: bool = False


class Results:
    """Rows, computed as they are read.

    Attributes:
        is_done: whether all were read.
    """

    def __init__(self, table: Table, rows: Iterator[Row], progress: Progress, shown: Shown) -> None:
        self.is_done = False
        self._rows = rows
        self._progress = progress
        self._shown = shown
        self.bytes_max = self._room = table.bytes_max
        """The limit of the next reply."""
        self._hidden = {EVERYTHING, MATCHED_TERMS, *shown.hidden}
        self._places = [(name, place) for name, place in table.places.items() if name not in self._hidden]
        self._everything = table.places.get(EVERYTHING)
        self._further: dict[bytes, None] = {}
        """Fields that only some documents have, in the order in which they were met."""
        self._hidden = (self._hidden | table.places.keys()) - {b""}  # a hash may have a field without a name

    def read(self, count: int | None, protocol: int) -> Reply:
        """The reply with the next rows. Raises: ClientError if there is none because of a fault."""
        total, rows, warnings = self.next_rows(count)
        if protocol == 2:
            return [total, *rows] if self._shown.has_content else [total]
        return Map([
            (Simple("attributes"), []),
            (Simple("format"), Simple("EXPAND" if self._shown.is_expanded else "STRING")),
            (Simple("results"), [self._result(row) for row in rows]),
            (Simple("total_results"), self._progress.total),
            (Simple("warning"), warnings),
        ])  # fmt: skip

    def next_rows(self, count: int | None) -> tuple[int, list[Map], list[Reply]]:
        """The next rows, how many there were when the first was read, and what speaks against taking them for all.

        Raises: ClientError if there is none because of a fault.
        """
        self._progress.total, self._room = 0, self.bytes_max
        rows, fault = [], None
        first = next(self._rows, None)
        total = self._progress.total  # RESP2 says so before it reads on
        if first is not None:
            rows.append(self._row(first))
            try:
                rows += map(self._row, islice(self._rows, None if count is None else count - 1))
            except ReplyTooLong:
                raise
            except ClientError as error:
                fault = error
        self.is_done = fault is not None or count is None or len(rows) < count
        return total, rows, [*[WORDS_CUT] * self._shown.is_cut, *([] if fault is None else [Simple(str(fault))])]

    def _result(self, row: Map) -> Map:
        """A row as RESP3 has it."""
        values: tuple[Reply, Reply] = (Simple("values"), [])
        return Map([(Simple("extra_attributes"), row), values] if self._shown.has_content else [values])

    def _row(self, row: Row) -> Map:
        pairs = [(name, self._value(row[place])) for name, place in self._places if row[place] is not MISSING]
        if self._everything is not None:
            fields = row[self._everything]
            self._further.update(dict.fromkeys(name for name in fields if name not in self._hidden))
            pairs += [(name, fields[name]) for name in self._further if name in fields]
        self._room -= sum([len(value) if type(value) is bytes else estimated_size(value) for _, value in pairs])
        if self._room < 0:
            raise ReplyTooLong
        return Map(pairs)

    def _value(self, value: Value) -> Any:
        if type(value) is bytes or value is None:
            return value
        if type(value) is JsonValues:
            return [expanded(each) for each in decode(value.text)] if self._shown.is_expanded else value.text
        if type(value) is not float:
            return [self._value(each) for each in value]
        if not self._shown.is_expanded:
            return number_text(value)
        return int(value) if value.is_integer() and abs(value) < 2**63 else Double(value)


def expanded(value: Json) -> Any:
    """A part of a JSON document, where booleans are 1 and 0."""
    if type(value) is dict:
        return Map([(name.encode(), expanded(member)) for name, member in value.items()])
    if type(value) is list:
        return [expanded(element) for element in value]
    if type(value) is str:
        return value.encode()
    if (type(value) is float and not value.is_integer()) or (value is not None and not -(2**63) <= value < 2**63):
        return Double(float(value))
    return None if value is None else int(value)


def check_format(definition: Definition, request: Request, protocol: int) -> None:
    """Refuses FORMAT EXPAND where the reply cannot have it. Raises: ClientError."""
    if request.is_expanded and (protocol == 2 or not definition.is_json):
        raise ClientError(f"EXPAND format is only supported with {'RESP3' if protocol == 2 else 'JSON'}")
