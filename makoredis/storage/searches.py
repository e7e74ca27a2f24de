"""Runs searches of the store in a thread, because each may have to pass millions of deleted rows.

The caller blocks for a moment at a time. So a short search has the interpreter to itself and takes one step.
"""

import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Any, TypeVar

WAIT_SECONDS = 0.005
IDLE_SECONDS = 0.2

T = TypeVar("T")


class Searcher:
    """A thread for a series of searches: a new one for each can take a millisecond. It ends when it is idle."""

    def __init__(self) -> None:
        self._searches: SimpleQueue[tuple[Callable[[], Any], Future[Any]]] = SimpleQueue()
        self._last: list[Future[Any]] = []
        self._lock = threading.Lock()
        self._has_thread = False

    def start(self, call: Callable[[], T]) -> Future[T]:
        """Queues a search."""
        found: Future[T] = Future()
        self._last = [found]
        with self._lock:
            self._searches.put((call, found))
            if not self._has_thread:
                threading.Thread(target=self._serve, name="search", daemon=True).start()
                self._has_thread = True
        return found

    def is_idle(self) -> bool:
        """Returns whether all searches have ended, after waiting for up to `WAIT_SECONDS`."""
        if self._last and wait(self._last, WAIT_SECONDS).done:
            self._last = []
        return not self._last

    def _serve(self) -> None:
        while True:
            with suppress(Empty):
                _run(*self._searches.get(timeout=IDLE_SECONDS))
                continue
            with self._lock:
                if self._searches.empty():
                    self._has_thread = False
                    return


def _run(call: Callable[[], T], found: Future[T]) -> None:
    try:
        found.set_result(call())
    except Exception as error:  # noqa: BLE001 -- the future raises it in the caller
        found.set_exception(error)
