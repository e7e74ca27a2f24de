"""Which of many words a query means by a part of them or by a pattern."""

import re
from collections.abc import Callable

from makoredis.search.query.nodes import Affix, Wildcard


def byte_length(text: str) -> int:
    return len(text.encode(errors="surrogateescape"))


def matcher(node: Affix | Wildcard, normalized: Callable[[str], str]) -> Callable[[str], object]:
    """What says whether a word is meant.

    Args:
        normalized: makes of the query's text what words are compared with, such as lower case.
    """
    if isinstance(node, Wildcard):
        return re.compile(_expression(normalized(node.pattern)), re.DOTALL).fullmatch
    text = normalized(node.text)
    if node.has_before and node.has_behind:
        return lambda word: text in word
    return (lambda word: word.endswith(text)) if node.has_before else (lambda word: word.startswith(text))


def _expression(pattern: str) -> str:
    """`*` is anything, `?` is one letter. A backslash makes no difference, as in RediSearch."""
    first, *rest = (".".join(map(re.escape, part.split("?"))) for part in pattern.replace("\\", "").split("*"))
    # The earliest match of a part between two stars is always right. Trying the others takes exponential time.
    return first + "".join(f"(?>.*?{part})" for part in rest[:-1]) + (f".*{rest[-1]}" if rest else "")
