"""HIGHLIGHT and SUMMARIZE: how the texts among a document's fields look."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError, printable
from makoredis.commands.search.request import Excerpts, Marks, Request
from makoredis.commands.search.returning import Fields
from makoredis.search.definition import Definition, Kind
from makoredis.search.query.nodes import Node

if TYPE_CHECKING:
    from makoredis.search.index import SearchIndex

_WITHOUT_PLACES = (b"NOOFFSETS", b"NOHL")


def check_highlights(definition: Definition, request: Request) -> None:
    """Raises: ClientError if that cannot be done."""
    if not request.is_highlighted:
        return
    if definition.is_json:
        raise ClientError("HIGHLIGHT/SUMMARIZE is not supported with JSON indexes")
    if any(option in definition.options for option in _WITHOUT_PLACES):
        raise ClientError("Cannot use HIGHLIGHT/SUMMARIZE because NOOFSETS was specified at index level")
    if not request.has_content:
        return
    for shown in request.shown.values():
        is_plain = not (request.marks or request.excerpts or shown.marks or shown.excerpts)
        if not is_plain and definition.attribute(shown.path) is None:
            if shown.is_returned:
                raise ClientError(f"Property `{printable(shown.name)}` is not in schema")
            raise ClientError(f"No such property `{printable(shown.name)}`")


def highlighter(index: "SearchIndex", node: Node, request: Request) -> Callable[[Fields, str], None]:
    """What changes the fields of a document, which is in a language."""
    from makoredis.search.fragments import Marker, Summary

    marker = Marker(index, node)

    def show(fields: Fields, name: bytes, language: str, marks: Marks | None, excerpts: Excerpts | None) -> None:
        text = fields.get(name)
        if text is not None and (marks or excerpts):
            tags = None if marks is None else (marks.before, marks.behind)
            summary = None if excerpts is None else Summary(excerpts.length, excerpts.count, excerpts.separator)
            fields[name] = marker.show(name, text, language, tags, summary)

    def change(fields: Fields, language: str) -> None:
        if not request.shown:
            for name in list(fields):
                show(fields, name, language, request.marks, request.excerpts)
        for name, shown in request.shown.items():
            attribute = index.definition.attribute(shown.path)
            if attribute is None or attribute.kind != Kind.NUMERIC or not shown.is_returned:
                show(fields, name, language, shown.marks or request.marks, shown.excerpts or request.excerpts)

    return change
