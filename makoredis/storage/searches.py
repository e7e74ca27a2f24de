"""Runs a search of the store in a thread, because it may have to pass millions of deleted rows.

The caller blocks for a moment at a time. So a short search has the interpreter to itself and takes one step.
"""

import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Generic, TypeVar

WAIT_SECONDS = 0.005

T = TypeVar("T")


class Search(Generic[T]):
    """One call in a thread of its own."""

    def __init__(self, call: Callable[[], T]) -> None:
        self._found: Future[T] = Future()
        threading.Thread(target=self._run, args=(call,), name="search", daemon=True).start()

    def _run(self, call: Callable[[], T]) -> None:
        try:
            self._found.set_result(call())
        except Exception as error:  # noqa: BLE001 -- the thread ends here; `result` raises it
            self._found.set_exception(error)

    def is_done(self) -> bool:
        """Waits for up to `WAIT_SECONDS`."""
        return bool(wait([self._found], WAIT_SECONDS).done)

    def result(self) -> T:
        """Returns or raises what the call did."""
        return self._found.result()
