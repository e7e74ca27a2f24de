"""Which of many words a query means by a part of them or by a pattern."""

import re
from collections.abc import Callable

from makoredis.search.index import SearchIndex
from makoredis.search.query.nodes import Affix, Node, Wildcard


def is_too_short(node: Node, index: SearchIndex) -> bool:
    """Returns whether a node is an affix below the index's minimum, which finds nothing."""
    return isinstance(node, Affix) and len(node.text.encode(errors="surrogateescape")) < index.affix_min


def matcher(node: Affix | Wildcard, normalized: Callable[[str], str]) -> tuple[str, Callable[[str], object]]:
    """Returns the prefix of all tags that a node means, and a test for them.

    Args:
        normalized: makes of the query's text what words are compared with, such as lower case.
    """
    if isinstance(node, Wildcard):
        pattern = normalized(node.pattern).replace("\\", "")  # a backslash makes no difference, as in RediSearch
        return re.split(r"[*?]", pattern)[0], re.compile(_expression(pattern), re.DOTALL).fullmatch
    text = normalized(node.text)
    if not node.has_before:
        return text, lambda word: True
    return "", (lambda word: text in word) if node.has_behind else (lambda word: word.endswith(text))


def _expression(pattern: str) -> str:
    """`*` is anything, `?` is one letter."""
    first, *rest = (".".join(map(re.escape, part.split("?"))) for part in pattern.split("*"))
    # The earliest match of a part between two stars is always right. Trying the others takes exponential time.
    return first + "".join(f"(?>.*?{part})" for part in rest[:-1]) + (f".*{rest[-1]}" if rest else "")
