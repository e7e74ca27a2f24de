"""Any world with `cold-values always`: every value is dropped as soon as it may be, and read back after a delay."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any
from unittest.mock import patch

from makoredis.cluster.stored.cold_rows import LoopReader
from makoredis.server.memory import prefetch
from tests.sim.cluster.node import Process
from tests.sim.cluster.system import System

READ_US = (50, 8000)


class ReadEvents:
    """In place of the threads. The row is read at one moment, and the loop hears of it at a later one."""

    def __init__(self, reactor: Any) -> None:
        self._process = System.current
        self._reactor = reactor

    def submit(self, job: prefetch.Job) -> None:
        self._later(lambda: self._later(partial(self._process.deliver, job())))

    def close(self) -> None:
        """No thread has to end."""

    def _later(self, action: Callable[[], object]) -> None:
        process = self._process

        def act() -> None:
            if process.is_up and process.server.reactor is self._reactor:
                System.current = process
                action()

        process.world.clock.after(process.rng.randint(*READ_US), act)


@contextmanager
def everything_cold() -> Iterator[None]:
    start = Process.start

    def start_cold(process: Process) -> None:
        process.parameters["cold-values"] = "always"
        start(process)

    with ExitStack() as stack:
        stack.enter_context(patch.object(Process, "start", start_cold))
        stack.enter_context(patch.object(prefetch, "ReadThreads", ReadEvents))
        # One world closes a store while its log goes on, which no full disk does. Reads would be errors meanwhile.
        stack.enter_context(patch.object(LoopReader, "get", lambda self, key: self._store.engine.get(key)))
        yield
