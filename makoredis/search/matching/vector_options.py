"""What a query says of how the nearest vectors are to be found. It is checked, and makes no difference."""

from collections.abc import Callable, Sequence
from typing import Final

from makoredis.base.errors import ClientError
from resp.numbers import parse_integer

_UNKNOWN: Final = "Invalid option"
_BAD_VALUE: Final = "Invalid value was given"
_NO_FILTER: Final = "hybrid query attributes were sent for a non-hybrid query"
_POLICIES: Final = ("BATCHES", "ADHOC_BF")
_HISTORIES: Final = ("ON", "OFF", "AUTO")


def check_options(options: Sequence[tuple[str, str]], algorithm: bytes, *, has_filter: bool) -> None:
    """
    Args:
        options: of KNN, by name.
        algorithm: as it was called.
        has_filter: whether not all documents are meant.

    Raises: ClientError with RediSearch's text.
    """
    given: dict[str, str] = {}
    for name, value in options:
        name = name.upper()
        check = _CHECKS.get(name)
        fault = _UNKNOWN if check is None else check(value, algorithm, has_filter)
        if not fault and name in given:
            fault = "Parameter was specified twice"
        _refuse(fault)
        given[name] = value.upper()
    if given.get("HYBRID_POLICY") == "ADHOC_BF":
        _refuse("'batch size' is irrelevant for 'ADHOC_BF' policy" if "BATCH_SIZE" in given else "")
        _refuse("'EF_RUNTIME' is irrelevant for 'ADHOC_BF' policy" if "EF_RUNTIME" in given else "")


def _refuse(fault: str) -> None:
    if fault:
        raise ClientError(f"Error parsing vector similarity parameters: {fault}")


def _count_fault(value: str) -> str:
    number = parse_integer(value.encode(errors="surrogateescape"))
    return _BAD_VALUE if number is None or number < 1 else ""


def _policy_fault(value: str) -> str:
    return "" if value.upper() in _POLICIES else "invalid hybrid policy was given"


def _of(algorithm: bytes, fault: Callable[[str], str]) -> "_Check":
    """A check for what only one algorithm knows."""
    return lambda value, given, has_filter: fault(value) if given == algorithm else _UNKNOWN


_Check = Callable[[str, bytes, bool], str]
_CHECKS: Final[dict[str, _Check]] = {
    "EF_RUNTIME": _of(b"HNSW", _count_fault),
    "EPSILON": lambda value, algorithm, has_filter: (
        _UNKNOWN if algorithm == b"FLAT" else "range query attributes were sent for a non-range query"
    ),
    "SEARCH_WINDOW_SIZE": _of(b"SVS-VAMANA", _count_fault),
    "SEARCH_BUFFER_CAPACITY": _of(b"SVS-VAMANA", _count_fault),
    "USE_SEARCH_HISTORY": _of(b"SVS-VAMANA", lambda value: "" if value.upper() in _HISTORIES else _BAD_VALUE),
    "BATCH_SIZE": lambda value, algorithm, has_filter: _count_fault(value) if has_filter else _NO_FILTER,
    "HYBRID_POLICY": lambda value, algorithm, has_filter: _policy_fault(value) if has_filter else _NO_FILTER,
}
"""By option, what is wrong with a value; empty: nothing."""
