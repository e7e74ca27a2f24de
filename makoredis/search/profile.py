"""What each part of a query finds by itself, for FT.PROFILE.

Redis tells how often it looked at a part; here a part is looked at once, so its count is that of its documents.
"""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final

from makoredis.base.record import Wire, field
from makoredis.search.query import nodes
from makoredis.search.query.nodes import Node
from makoredis.search.words import without_backslashes

if TYPE_CHECKING:
    from makoredis.search.matching import Matching
    from makoredis.search.matching.expansion import Words


class Part(Wire):
    """A part of a query.

    Attributes:
        count: of its documents.
        label: more about it, such as ("Term", b"hello").
        parts: those that it is made of.
        has_many: whether there could be more than one of them.
    """

    kind: str
    count: int
    label: tuple[str, bytes] | None = None
    parts: list["Part"] = field(default_factory=list)
    has_many: bool = False


def profile(matching: "Matching", node: Node) -> Part:
    """What a query finds, and each of its parts. Raises: ClientError."""
    return _PROFILES[type(node)](matching, node, _count(matching, node))


def _count(matching: "Matching", node: Node) -> int:
    return len(matching.find(node))


def _label(name: str, text: str) -> tuple[str, bytes]:
    return name, text.encode(errors="surrogateescape")


def _leaf(kind: str) -> "_Profile":
    return lambda matching, node, count: Part(kind, count)


def _all(matching: "Matching", within: Iterable[Node]) -> list[Part]:
    return [profile(matching, node) for node in within]


def _either(parts: list[Part], count: int, label: str, text: str | None = None) -> Part:
    """Parts of which any will do; those that find nothing are not looked at.

    Args:
        text: what they were looked for by, where that is no word. Then one of them is shown as several are.
    """
    found = [part for part in parts if part.count]
    if not found:
        return Part("EMPTY", 0)
    if text is not None:
        label = f"{label} - {text}"
    elif len(found) == 1:
        return found[0]
    return Part("UNION", count, _label("Query type", label), found, True)


def _words(label: str) -> "_Profile":
    """Of one word in a text, which any of several entries stand for."""

    def run(matching: "Matching", node: "Words", count: int) -> Part:
        from makoredis.search.matching.expansion import entries_of

        parts = [
            Part("TEXT", _count(matching, nodes.Term(entry, node.fields, is_verbatim=True)), _label("Term", entry))
            for entry in entries_of(matching.index, node)
        ]
        text = without_backslashes(node.pattern) if isinstance(node, nodes.Wildcard) else node.text
        return _either(parts, count, label, None if isinstance(node, nodes.Term) else text)

    return run


def _tags(matching: "Matching", node: nodes.Tags, count: int) -> Part:
    parts = []
    for value in node.values:
        text = value.pattern if isinstance(value, nodes.Wildcard) else value.text
        parts.append(Part("TAG", _count(matching, nodes.Tags(node.field, (value,))), _label("Term", text)))
    return _either(parts, count, "TAG")


def _range(matching: "Matching", node: nodes.Range, count: int) -> Part:
    return Part("NUMERIC", count, _label("Term", f"{node.low:g} - {node.high:g}"))


def _nearest(matching: "Matching", node: nodes.Nearest, count: int) -> Part:
    is_everything = isinstance(node.node, nodes.Everything)
    return Part("VECTOR", count, None, [] if is_everything else [profile(matching, node.node)])


_Profile = Callable[["Matching", Any, int], Part]
_PROFILES: Final[dict[type, _Profile]] = {
    nodes.Term: _words("UNION"),
    nodes.Affix: _words("PREFIX"),
    nodes.Wildcard: _words("WILDCARD"),
    nodes.Fuzzy: _words("FUZZY"),
    nodes.Phrase: lambda matching, node, count: Part("INTERSECT", count, None, _all(matching, node.words), True),
    nodes.Intersection: lambda matching, node, count: Part("INTERSECT", count, None, _all(matching, node.nodes), True),
    nodes.Union: lambda matching, node, count: _either(_all(matching, node.nodes), count, "UNION"),
    nodes.Not: lambda matching, node, count: Part("NOT", count, None, [profile(matching, node.node)]),
    nodes.Optional: lambda matching, node, count: Part("OPTIONAL", count, None, [profile(matching, node.node)]),
    nodes.Everything: _leaf("WILDCARD"),
    nodes.Nothing: _leaf("EMPTY"),
    nodes.Tags: _tags,
    nodes.Range: _range,
    nodes.Circle: _leaf("GEO"),
    nodes.Shape: _leaf("GEOSHAPE"),
    nodes.Missing: _leaf("MISSING"),
    nodes.Keys: _leaf("ID-LIST"),
    nodes.Near: _leaf("METRIC - VECTOR DISTANCE"),
    nodes.Nearest: _nearest,
}
