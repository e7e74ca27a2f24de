"""Expressions over numbers, for all documents at once (needs numpy)."""

from collections.abc import Callable, Mapping
from typing import Any, Final

import numpy as np

from makoredis.search.aggregation.expressions import Call, Inverted, Literal, Node, Operation, Predicate, Property
from makoredis.search.arrays import Floats

_OPERATIONS: Final[dict[bytes, Callable[..., Any]]] = {
    b"+": np.add, b"-": np.subtract, b"*": np.multiply, b"/": np.divide, b"%": np.fmod, b"^": np.power,
    b"==": np.equal, b"!=": np.not_equal, b"<": np.less, b"<=": np.less_equal, b">": np.greater,
    b">=": np.greater_equal, b"&&": np.logical_and, b"||": np.logical_or,
}  # fmt: skip
_FUNCTIONS: Final[dict[bytes, Callable[..., Any]]] = {
    b"floor": np.floor, b"ceil": np.ceil, b"abs": np.abs, b"sqrt": np.sqrt, b"exp": np.exp, b"log": np.log,
    b"log2": np.log2,
    b"minute": lambda seconds: _rounded(seconds, 60),
    b"hour": lambda seconds: _rounded(seconds, 3600),
    b"day": lambda seconds: _rounded(seconds, 86_400),
}  # fmt: skip


def numbers_of(node: Node, columns: Mapping[bytes, Floats]) -> Floats | None:
    """An expression's value for each document; None if it is no matter of numbers alone, or has none for some.

    Args:
        columns: by name, those of its properties that are numbers.
    """
    with np.errstate(all="ignore"):
        found = _compute(node, columns)
    return None if found is None or np.ndim(found) == 0 or np.isnan(found).any() else found.astype(np.float64)


def _compute(node: Node, columns: Mapping[bytes, Floats]) -> Any:
    """None: it cannot be done, or something is missing for some documents."""
    if isinstance(node, Literal):
        return node.value if type(node.value) is float else None
    if isinstance(node, Property):
        column = columns.get(node.name)
        return None if column is None or np.isnan(column).any() else column
    run: Callable[..., Any] = np.logical_not
    if isinstance(node, Inverted):
        parts = [_compute(node.node, columns)]
    elif isinstance(node, Operation | Predicate):
        parts, run = [_compute(node.left, columns), _compute(node.right, columns)], _OPERATIONS[node.sign]
    elif isinstance(node, Call) and node.name in _FUNCTIONS:
        parts, run = [_compute(node.arguments[0], columns)], _FUNCTIONS[node.name]
    else:
        return None
    if any(part is None or np.isnan(part).any() for part in parts):  # rows compare NaN differently
        return None
    return np.asarray(run(*parts), np.float64)  # numpy adds booleans as a logical or


def _rounded(seconds: Any, unit: int) -> Any:
    """To the beginning of a minute and the like; before 1970 there is none."""
    whole = np.floor(seconds)
    return np.where(seconds < 0, np.nan, whole - whole % unit)
