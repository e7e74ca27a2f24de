"""Any world with `cold-values always`: every value is dropped as soon as it may be, and read back after a delay."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from typing import Any
from unittest.mock import patch

from makoredis.cluster.state.cold_rows import ColdRows, LoopReader
from makoredis.cluster.state.page_store import PageStore
from makoredis.server.memory import prefetch
from tests.sim.cluster.disk import MemoryEngine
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


class Cold:
    """Runs a world of some kind, and counts the values and pages that its nodes have read back."""

    def __init__(self, kind: Callable[..., Any], seed: int, shards: int | None = None) -> None:
        self.read_count = 0
        with self.installed():
            self.world = kind(seed, shards)
        self.clock, self.story = self.world.clock, self.world.story

    def run(self) -> None:
        with self.installed():
            self.world.run()

    @contextmanager
    def installed(self) -> Iterator[None]:
        note_loaded, part = ColdRows.note_loaded, PageStore.part

        def counted(*arguments: Any) -> None:
            self.read_count += 1
            note_loaded(*arguments)

        def counted_page(*arguments: Any) -> bytes:
            self.read_count += 1
            return part(*arguments)

        with (
            everything_cold(),
            patch.object(ColdRows, "note_loaded", counted),
            patch.object(PageStore, "part", counted_page),
        ):
            yield


@contextmanager
def everything_cold() -> Iterator[None]:
    start = Process.start

    def start_cold(process: Process) -> None:
        process.parameters["cold-values"] = "always"
        start(process)

    with ExitStack() as stack:
        stack.enter_context(patch.object(Process, "start", start_cold))
        stack.enter_context(patch.object(prefetch, "ReadThreads", ReadEvents))
        stack.enter_context(patch.object(MemoryEngine, "kept_open", lambda self: nullcontext(True), create=True))
        # One world closes a store while its log goes on, which no full disk does. Reads would be errors meanwhile.
        stack.enter_context(patch.object(LoopReader, "get", lambda self, key: self._store.engine.get(key)))
        yield
