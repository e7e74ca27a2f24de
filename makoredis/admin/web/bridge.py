"""Runs functions on the node's event loop on behalf of the HTTP thread.

The node's state belongs to its loop. A function waits in a queue, an eventfd wakes the reactor, and the function runs
inside the next turn, so whatever it sends leaves with that turn.
"""

import os
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, TypeVar

import trio

from makoredis.base.tls import READABLE, Poller

T = TypeVar("T")


class Bridge:
    """Created and closed on the node's thread; `call` is for the HTTP thread."""

    def __init__(self, poller: Poller) -> None:
        self._poller = poller
        self._queue: dict[Future[Any], Callable[[], object]] = {}
        """At most one entry per HTTP connection."""
        self._fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        poller.watch(self._fd, READABLE, self._run_queued)

    async def call(self, function: Callable[[], T]) -> T:
        """Returns or raises what the function does. After a cancellation it may or may not have run."""
        future: Future[T] = Future()
        done, token = trio.Event(), trio.lowlevel.current_trio_token()
        future.add_done_callback(lambda _: call_soon(token, done.set))
        self._queue[future] = function
        os.eventfd_write(self._fd, 1)
        try:
            await done.wait()
        finally:
            self._queue.pop(future, None)
        return future.result()

    def close(self) -> None:
        self._poller.unwatch(self._fd)
        os.close(self._fd)

    def _run_queued(self, event: int) -> None:
        with suppress(BlockingIOError):
            os.eventfd_read(self._fd)
        for future, function in self._queue.copy().items():
            if future.done():
                continue
            try:
                future.set_result(function())
            except Exception as error:  # noqa: BLE001 - it belongs to the request, and must not stop the node
                future.set_exception(error)


def call_soon(token: trio.lowlevel.TrioToken, function: Callable[[], object]) -> None:
    """The way back: schedules a function on the HTTP thread, unless that has ended."""
    with suppress(trio.RunFinishedError):
        token.run_sync_soon(function)
