"""Tasks in simulated time, and substitutes with which the real tools run as such tasks.

A task is a greenlet that only events of the simulated clock resume, so a seed repeats exactly.
"""

import concurrent.futures
import secrets
import signal
import sys
import threading
from math import ceil, inf
from types import SimpleNamespace
from unittest.mock import patch

from greenlet import GreenletExit, getcurrent, greenlet

from tests.sim.cluster.node import BOOT_US, EPOCH_US
from tests.sim.cluster.system import System

PROGRAMS = tuple(f"makoredis.{name}" for name in ("admin", "boot", "web", "copying", "health", "client"))
"""The packages above the server."""


class Program:
    """Stands for a process outside the nodes, which has right clocks and its own output."""

    def __init__(self, world, scheduler, streams):
        self.world, self.rng, self.scheduler, self.streams = world, world.rng, scheduler, streams
        self.tasks, self.sockets, self.is_killed = {}, {}, False

    def uptime_us(self):
        return BOOT_US + self.world.clock.now

    def wall_us(self):
        return EPOCH_US + self.world.clock.now

    def stall(self, seconds):
        Event().wait(seconds)

    def log(self, level, text):
        print(level, text, file=self.streams[1])

    def kill(self):
        self.is_killed = True
        for socket in list(self.sockets):
            socket.close()
        for task in list(self.tasks):
            task.wake()


class Task(greenlet):
    def __init__(self, program, function, *arguments):
        super().__init__(parent=program.scheduler)
        self.program, self._call, self._future, self._waits = program, lambda: function(*arguments), Future(), 0
        program.tasks[self] = None
        self.wake()

    def run(self):
        try:
            self._future.set_result(None if self.program.is_killed else self._call())
        except Exception:
            if not self.program.is_killed:
                raise
        finally:
            del self.program.tasks[self]

    def get(self):
        return self._future.result()

    def wake(self, seconds=0):
        """Ends the present wait after some time, unless it has ended by then."""
        waits = self._waits
        self.program.world.clock.after(max(1, ceil(seconds * 1e6)), lambda: waits == self._waits and self.resume())

    def resume(self):
        self._waits += 1
        streams, System.current = (sys.stdout, sys.stderr), self.program
        sys.stdout, sys.stderr = self.program.streams
        try:
            self.switch()
        finally:
            sys.stdout, sys.stderr = streams

    def suspend(self):
        if not self.program.is_killed:
            self.parent.switch()
        if self.program.is_killed:
            raise GreenletExit


class Event:
    def __init__(self):
        self._is_set, self._waiting = False, []

    def is_set(self):
        return self._is_set

    def set(self):
        self._is_set = True
        for task in self._waiting:
            task.wake()

    def wait(self, timeout=None):
        if not self._is_set:
            self._waiting.append(task := getcurrent())
            if timeout not in (None, inf):
                task.wake(timeout)
            task.suspend()
            self._waiting.remove(task)
        return self._is_set


class Future(concurrent.futures.Future):
    def result(self, timeout=None):
        wait([self], timeout)
        return super().result(0)


class _Waited(tuple):
    done = property(lambda self: self[0])
    not_done = property(lambda self: self[1])


def wait(futures, timeout=None, return_when=concurrent.futures.ALL_COMPLETED):
    futures, enough = list(futures), Event()
    quantifier = all if return_when == concurrent.futures.ALL_COMPLETED else any
    for each in futures:
        each.add_done_callback(lambda _: quantifier(each.done() for each in futures) and enough.set())
    if futures:
        enough.wait(timeout)
    return _Waited(({each for each in futures if each.done()}, {each for each in futures if not each.done()}))


class Thread:
    def __init__(self, target, args=(), **options):
        self._call = lambda: target(*args)

    def start(self):
        self._task = Task(getcurrent().program, self._call)

    def join(self, timeout=None):
        self._task.get()


class Pool:
    def __init__(self, size):
        self._futures = []

    def submit(self, function, *arguments):
        def work():
            try:
                future.set_result(function(*arguments))
            except Exception as error:  # noqa: BLE001 - the future raises it
                future.set_exception(error)

        future = Future()
        self._futures = [*(each for each in self._futures if not each.done()), future]
        Thread(work).start()
        return future

    def shutdown(self, **options):
        wait(self._futures if options.get("wait", True) else ())


def substitute_threads(stack, rng):
    """Replaces the threads, signals and random names in the modules of the tools."""
    substitutes = {
        id(threading.Thread): Thread,
        id(threading.Event): Event,
        id(threading.Timer): lambda *_: SimpleNamespace(start=list, cancel=list),
        id(concurrent.futures.Future): Future,
        id(concurrent.futures.ThreadPoolExecutor): Pool,
        id(concurrent.futures.wait): wait,
    }
    for module in [each for name, each in sys.modules.items() if name.startswith(PROGRAMS)]:
        for name, value in list(vars(module).items()):
            if id(value) in substitutes:
                stack.enter_context(patch.object(module, name, substitutes[id(value)]))
    stack.enter_context(patch.object(signal, "signal", lambda *_: None))
    stack.enter_context(patch.object(secrets, "token_bytes", rng.randbytes))
