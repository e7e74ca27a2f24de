"""Runs the HTTP port's coroutines from the callbacks of an epoll, so that a request stays on the node's loop.

trio gets a turn only every 50 to 100 ms there, and a second thread costs two switches for each look at the node.
A task may be resumed spuriously, so each wait repeats its own check. Deadlines and sleeps end at the next `Tasks.tick`.
"""

import socket
import traceback
from collections.abc import Callable, Coroutine, Generator
from math import inf
from types import coroutine
from typing import Any

from makoredis.base import console
from makoredis.base.tls import READABLE, WRITABLE, Poller
from makoredis.base.uptime import uptime_seconds

STEP_SECONDS = 0.0003
"""A task that has run for this long pauses at its next `share`."""

Defer = Callable[[Callable[[], None]], None]
"""Has a function called soon, after the input that is ready."""


class Timeout(Exception):
    """A task's deadline has passed. Its present wait raises this."""


@coroutine
def suspend() -> Generator[None, None, None]:
    """Waits for `Task.resume`."""
    yield


class Tasks:
    """All tasks and their sockets. One thread at a time uses them."""

    def __init__(self, poller: Poller, defer: Defer) -> None:
        self.poller = poller
        self.defer = defer
        self.live: dict[Task, None] = {}
        self.channels: dict[Channel, None] = {}

    def move(self, poller: Poller, defer: Defer) -> None:
        """Continues on another loop. The present one has stopped for good."""
        self.poller, self.defer = poller, defer
        for channel in self.channels:
            channel.watch(channel.events)

    def tick(self) -> None:
        """Ends the waits whose time has come. A task first gets the input that came while the loop was held up."""
        now = uptime_seconds()
        for task in list(self.live):
            if now >= min(task.deadline, task.wakes_at):
                task.resume()
            if now >= task.deadline:
                task.resume(Timeout())


class Task:
    """One coroutine, with its deadline in seconds of uptime."""

    def __init__(self, tasks: Tasks, run: Callable[["Task"], Coroutine[Any, Any, None]]) -> None:
        """The task begins at the first `resume`."""
        self.tasks = tasks
        self.deadline = self.wakes_at = inf
        self._coroutine = run(self)
        self._is_running = False
        self._resumed_at = 0.0
        tasks.live[self] = None

    def resume(self, error: Exception | None = None) -> None:
        """Runs the task up to its next wait. It has no effect on a task that is running or over."""
        if self._is_running or self not in self.tasks.live:
            return
        self._is_running, self._resumed_at = True, uptime_seconds()
        try:
            self._coroutine.send(None) if error is None else self._coroutine.throw(error)
        except StopIteration, Timeout:
            del self.tasks.live[self]
        except Exception:  # noqa: BLE001 - a fault in one connection must not stop the node
            del self.tasks.live[self]
            console.log("error", f"internal error on the HTTP port:\n{traceback.format_exc()}")
        finally:
            self._is_running = False

    def wake(self) -> None:
        """Has the task resumed soon, outside of the caller."""
        if not self._is_running:
            self.tasks.defer(self.resume)

    def cancel(self) -> None:
        """Ends a task that is not running. Its `finally` clauses run, and must not wait."""
        self.tasks.live.pop(self, None)
        self._coroutine.close()

    def allow(self, seconds: float) -> None:
        """Sets the deadline."""
        self.deadline = uptime_seconds() + seconds

    async def pause(self) -> None:
        """Lets the node's clients go first."""
        self.tasks.defer(self.resume)
        await suspend()

    async def share(self) -> None:
        """Pauses between two steps of a long response, once they have taken `STEP_SECONDS`."""
        if uptime_seconds() - self._resumed_at > STEP_SECONDS:
            await self.pause()

    async def sleep(self, seconds: float) -> None:
        self.wakes_at = uptime_seconds() + seconds
        try:
            while uptime_seconds() < self.wakes_at:
                await suspend()
        finally:
            self.wakes_at = inf


class TimeLimit:
    """Ends a `with` block silently after some seconds, unless the task's own deadline comes first."""

    def __init__(self, task: Task, seconds: float) -> None:
        self._task = task
        self._outer = task.deadline
        self._deadline = uptime_seconds() + seconds

    def __enter__(self) -> None:
        self._task.deadline = min(self._outer, self._deadline)

    def __exit__(self, kind: type | None, *ignored: object) -> bool:
        self._task.deadline = self._outer
        return kind is Timeout and self._deadline < self._outer


class Slots:
    """A semaphore. Tasks get their slots in the order in which they came."""

    def __init__(self, count: int) -> None:
        self._count = count
        self.holders: set[Task] = set()
        self._queue: dict[Task, None] = {}

    async def acquire(self, task: Task) -> None:
        """`release` has to follow, even if this raises."""
        if len(self.holders) < self._count:
            self.holders.add(task)
            return
        self._queue[task] = None
        while task not in self.holders:
            await suspend()

    def release(self, task: Task) -> None:
        self._queue.pop(task, None)
        self.holders.discard(task)
        if self._queue and len(self.holders) < self._count:
            first = next(iter(self._queue))
            del self._queue[first]
            self.holders.add(first)
            first.wake()


class Channel:
    """A task's non-blocking socket. Its methods raise OSError.

    It stays registered between waits, because most requests wait for the same event again.
    """

    def __init__(self, task: Task, sock: socket.socket) -> None:
        sock.setblocking(False)
        self.sock = sock
        self.fd = sock.fileno()
        self.events = 0
        """The poller watches for these; 0: for none."""
        self._task = task
        self._is_awaited = False
        task.tasks.channels[self] = None

    def watch(self, events: int) -> None:
        self.events = events
        if events:
            self._task.tasks.poller.watch(self.fd, events, self._on_event)
        else:
            self._task.tasks.poller.unwatch(self.fd)

    def _on_event(self, event: int) -> None:
        if self._is_awaited:
            self._task.resume()
        else:
            self.watch(0)

    @coroutine
    def wait(self, events: int) -> Generator[None, None, None]:
        """Waits until the socket is likely to be readable or writable."""
        if self.events != events:
            self.watch(events)
        self._is_awaited = True
        try:
            yield
        finally:
            self._is_awaited = False

    async def receive(self, size: int, flags: int = 0) -> bytes:
        """Returns the next bytes; none at the end. It always waits first, so a turn reads a socket once."""
        while True:
            await self.wait(READABLE)
            try:
                return self.sock.recv(size, flags)
            except BlockingIOError:
                continue

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        while True:
            try:
                sent = self.sock.send(data)
            except BlockingIOError:
                sent = 0
            if sent == len(data):
                return
            data = memoryview(data)[sent:]
            await self.wait(WRITABLE)

    def close(self) -> None:
        self.watch(0)
        del self._task.tasks.channels[self]
        self.sock.close()
