"""Runs searches of the store in a thread, because each may have to pass millions of deleted rows.

The caller blocks for a moment at a time. So a short search has the interpreter to itself and takes one step.
"""

import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from queue import SimpleQueue
from typing import Any, TypeVar

WAIT_SECONDS = 0.005

T = TypeVar("T")
_Search = tuple[Callable[[], Any], Future[Any]]


class Searcher:
    """A thread for a series of searches: a new one for each can take a millisecond. It ends with this object."""

    def __init__(self) -> None:
        self._searches: SimpleQueue[_Search | None] = SimpleQueue()
        self._last: list[Future[Any]] = []
        threading.Thread(target=_serve, args=(self._searches,), name="search", daemon=True).start()

    def __del__(self) -> None:
        self._searches.put(None)

    def start(self, call: Callable[[], T]) -> Future[T]:
        """Queues a search."""
        found: Future[T] = Future()
        self._last = [found]
        self._searches.put((call, found))
        return found

    def is_idle(self) -> bool:
        """Returns whether all searches have ended, after waiting for up to `WAIT_SECONDS`."""
        if self._last and wait(self._last, WAIT_SECONDS).done:
            self._last = []
        return not self._last


def _serve(searches: SimpleQueue[_Search | None]) -> None:
    while _run(searches.get()):
        continue


def _run(search: _Search | None) -> bool:
    if search is not None:
        call, found = search
        try:
            found.set_result(call())
        except Exception as error:  # noqa: BLE001 -- the future raises it in the caller
            found.set_exception(error)
    return search is not None
