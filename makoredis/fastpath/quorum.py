"""How many voters have to accept a request, and the count of their votes at the client's node."""

from collections.abc import Collection
from typing import Generic, TypeVar

VOTERS_MIN = 3
"""Smaller groups have no fast path."""

T = TypeVar("T")


def majority(voters: int) -> int:
    return voters // 2 + 1


def fast_quorum(voters: int) -> int:
    """The fewest voters that make up more than half of every majority: f + ⌈f/2⌉ + 1 of 2f + 1."""
    return voters - majority(voters) + majority(majority(voters))


class Tally(Generic[T]):
    """The votes for one request. A request is recorded only once, so they are all for the same term."""

    def __init__(self) -> None:
        self._accepted: set[int] = set()
        self._voters: Collection[int] = ()
        self._result: T | None = None

    def lead(self, voters: Collection[int], result: T) -> None:
        """The leader has executed the request, and says whose votes count."""
        self._voters, self._result = voters, result

    def accept(self, node: int) -> T | None:
        """Counts a vote. Returns the leader's result if the request is durable now."""
        self._accepted.add(node)
        count = len(self._accepted.intersection(self._voters))
        return self._result if count >= fast_quorum(len(self._voters)) else None
