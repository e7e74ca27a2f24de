"""What a workload is, and what several of them share."""

from bisect import bisect
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import accumulate
from random import Random
from typing import Any, ClassVar, Protocol
from zlib import crc32

from makobench.database import Database
from makobench.request import Request

Checks = dict[str, str]
"""By condition, its first violation; empty if it holds."""


@dataclass
class Outcomes:
    """What clients know of their transactions since the load, by kind."""

    acknowledged: Counter[str] = field(default_factory=Counter)
    in_doubt: Counter[str] = field(default_factory=Counter)
    """Attempts that may or may not have taken effect."""

    def violation(self, kind: str, found: int, each: int = 1) -> str:
        """Checks that `found` effects are those of all acknowledged transactions, `each` apiece, and of no others."""
        low = self.acknowledged[kind] * each
        high = low + self.in_doubt[kind] * each
        if low <= found <= high and found % each == 0:
            return ""
        return f"found {found}, expected {low}" + (f" to {high}" if high > low else "")


class Workload(Protocol):
    """A frozen dataclass. Its fields are its command-line options, and its docstring is their help."""

    __dataclass_fields__: ClassVar[dict[str, Any]]

    def __hash__(self) -> int: ...

    @property
    def name(self) -> str: ...

    @property
    def scripts(self) -> tuple[str, ...]:
        """The Lua sources that its requests call."""

    @property
    def is_repeatable(self) -> bool:
        """Whether a request may be sent more than once, so that a fixed number can be prepared in advance."""

    def rows(self) -> Iterable[Request]:
        """Idempotent requests that load the initial data."""

    def requests(self, stream: int) -> Iterator[Request]:
        """Endless transactions. The same stream number gives the same ones."""

    def check(self, database: Database, outcomes: Outcomes) -> Checks:
        """Reads the data back while no transaction runs."""


def option(default: Any, text: str, low: float = 1, high: float = float("inf"), choices: str = "") -> Any:
    """A field of a workload, with its help text and its valid values."""
    return field(default=default, metadata={"help": text, "low": low, "high": high, "choices": choices})


def zipf(rng: Random, count: int, exponent: float) -> Callable[[], int]:
    """Draws numbers below `count`, 0 most often. With the exponent 0 they are uniform."""
    if exponent == 0:
        return lambda: rng.randrange(count)
    sums = list(accumulate(rank**-exponent for rank in range(1, count + 1)))
    return lambda: bisect(sums, rng.random() * sums[-1], hi=count - 1)


def scrambled_zipf(rng: Random, count: int) -> Callable[[], int]:
    """YCSB's request distribution: a rank among ten billion items, exponent 0.99, hashed to a number below `count`.

    So the hottest number has 3.8 % of the draws whatever `count` is. Ranks are drawn as in Gray et al., "Quickly
    Generating Billion-Record Synthetic Databases" (SIGMOD 1994).
    """
    items, exponent = 10**10, 0.99
    zeta, zeta_of_two = 26.469028, 1 + 2**-exponent  # the sums of rank ** -exponent up to `items`, and up to 2
    eta = (1 - (2 / items) ** (1 - exponent)) / (1 - zeta_of_two / zeta)

    def draw() -> int:
        uniform = rng.random()
        if uniform * zeta < zeta_of_two:
            rank = int(uniform * zeta >= 1)
        else:
            rank = int(items * (eta * uniform - eta + 1) ** (1 / (1 - exponent)))
        return crc32(rank.to_bytes(8, "little")) % count

    return draw


def total(replies: Iterable[bytes | None]) -> int:
    """The sum of counters, a missing one being 0."""
    return sum(int(reply or 0) for reply in replies)


def first(violations: Iterable[str]) -> str:
    return next(iter(violations), "")
