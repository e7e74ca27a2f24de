"""Keeps Python's cyclic garbage collector away from the data.

A collection follows every reference of every container in its generations, and the node stops meanwhile: 0.1 s for a
million keys or members. Data has no cycles, and reference counts free it. So new objects are collected once, in small
portions, and their survivors are frozen before a collection of all of them becomes slow. A cycle that is alive at that
moment is never freed. So whatever outlasts a turn, such as a leadership, has to break its cycles when it ends.
tests/swarm/test_cycles.py checks that.

Live objects are never listed (`gc.get_objects`). The list would hold a tuple that another thread is still building,
and that thread would fail with SystemError when it resizes the tuple.
"""

import gc
from collections.abc import Callable
from time import thread_time

_NEVER = 1 << 30
THRESHOLDS = (40_000, _NEVER, _NEVER)
"""Python starts only young collections by itself. They matter where no `Collector` ticks, as during the start."""
SURVIVORS_SECONDS_MAX = 0.004
"""Survivors are frozen when their collection takes this much CPU time."""
GROWTH_BYTES_MAX = 16 << 20
"""Survivors are collected after the data has grown by this much, because a container grows without a new object."""


def tame() -> None:
    """Sets up the process. What exists now stays, and is not looked at again."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(*THRESHOLDS)


class Collector:
    """Runs the collections of a serving node, between its turns."""

    def __init__(self, cpu_seconds: Callable[[], float] = thread_time) -> None:
        self._cpu_seconds = cpu_seconds
        self._young_seconds = 0.0
        """The time of the young collections since the last full one. Their survivors take at most as long again."""
        self._least_bytes = 0
        """The least size of the data since the last full collection."""

    def tick(self, data_bytes: int) -> None:
        """Collects the objects that are new since the last tick, and all survivors if they may be many."""
        self._young_seconds += self._timed_collection(0)
        self._least_bytes = min(self._least_bytes, data_bytes)
        if self._young_seconds > 2 * SURVIVORS_SECONDS_MAX or data_bytes > self._least_bytes + GROWTH_BYTES_MAX:
            self._least_bytes = data_bytes
            self.collect()

    def collect(self) -> None:
        """Collects all that is not frozen."""
        self._young_seconds = 0.0
        if self._timed_collection(2) > SURVIVORS_SECONDS_MAX:
            gc.freeze()

    def _timed_collection(self, generation: int) -> float:
        began = self._cpu_seconds()
        gc.collect(generation)
        return self._cpu_seconds() - began
