"""The operating system under the simulated nodes: clocks, randomness, epoll, sockets, disk and memory.

makoredis has no hooks for the simulation. While one runs, every global of its modules that is a way to the operating
system is replaced (`_SUBSTITUTES`). They are found by identity, so it does not matter which module imports what. The
substitutes act for `System.current`, the node whose code runs. One simulation exists at a time.

Compiled modules reach `socket.socket` and the like without their globals, so for them the library modules are changed.
"""

import atexit
import gc
import os
import random
import select
import socket
import sys
import time
from collections.abc import Callable
from functools import cache
from math import inf
from pkgutil import iter_modules, walk_packages
from types import SimpleNamespace
from typing import Any, ClassVar

import trio

from makoredis.base import console
from makoredis.base.own_user import is_own_user
from makoredis.base.uptime import monotonic, uptime_seconds
from makoredis.cluster.jobs import Slice
from makoredis.cluster.net.keepalives import Keepalives
from makoredis.server.memory.meter import mapped_bytes, resident_bytes
from makoredis.server.net.peer_guard import exposure
from makoredis.storage.disk import DiskThread
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.separating_engine import SeparatingEngine
from makoredis.storage.space import DiskSpace
from makoredis.version import build_kind
from tests.sim.cluster.disk import MemoryEngine, SimulatedDisk
from tests.sim.cluster.keepalives import SimulatedKeepalives
from tests.sim.cluster.sockets import Epoll, Idle, PeerSocket
from tests.sim.compiled import clocks

IS_COMPILED = build_kind() == "compiled"
GC_THRESHOLDS = (50_000, 5, 5)
"""A real server also collects seldom. With Python's defaults, the collector takes up to a fifth of a run."""
_REAL_GC_THRESHOLDS = gc.get_threshold()


class System:
    """What is installed, and for whom."""

    current: ClassVar[Any] = None
    processes: ClassVar[list[Any]] = []
    _places: ClassVar[list[tuple[dict[str, Any], str, Any, Any]]] = []
    """The globals to replace: a module's namespace, the name, the real value and its substitute."""
    _scanned: ClassVar[set[str]] = set()

    @classmethod
    def install(cls) -> None:
        """Replaces the globals, also of modules that were imported since the last call."""
        gc.set_threshold(*GC_THRESHOLDS)
        if IS_COMPILED and not cls._places:
            cls._places += _library_places()
        for name in sys.modules.keys() - cls._scanned:
            cls._scanned.add(name)
            if name.startswith("makoredis."):
                names = vars(sys.modules[name])
                cls._places += [(names, key, *_BY_ID[id(value)]) for key, value in names.items() if id(value) in _BY_ID]
        for names, key, _, substitute in cls._places:
            names[key] = substitute

    @classmethod
    def shut_down(cls) -> None:
        """Ends the simulation: removes the nodes' directories and restores the globals."""
        if cls.processes:
            cls.install()  # a module that was imported meanwhile may have copied a substitute
            while cls.processes:
                cls.processes.pop().remove()
            for names, key, real, _ in cls._places:
                names[key] = real
            cls.current = None
            gc.set_threshold(*_REAL_GC_THRESHOLDS)


class _Module:
    """A module with some names replaced."""

    def __init__(self, real: Any, **names: Any) -> None:
        constants = {name: value for name, value in vars(real).items() if name.isupper()}  # `__getattr__` is slow
        vars(self).update(constants | names, _real=real, _replaced=names)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)


# -- time


def _seconds() -> float:
    return System.current.uptime_us() / 1e6


def _wall_seconds() -> float:
    return System.current.wall_us() / 1e6


def _wall_nanoseconds() -> int:
    return System.current.wall_us() * 1000


def _sleep(seconds: float) -> None:
    System.current.stall(seconds)


class _Slice(Slice):
    """Time stands still within a turn, so the node's random numbers decide after how many steps a slice is over."""

    def is_over(self) -> bool:
        if 0 < self.until < inf and System.current.rng.random() < 0.05:
            self.until = 0.0
        return not self.until


_TIME = {
    "thread_time": _seconds,
    "process_time": lambda: System.current.stalled_us / 1e6,
    "time": _wall_seconds,
    "time_ns": _wall_nanoseconds,
    "sleep": _sleep,
}

# -- trio: `Process` drives the reactor's and the timer's coroutines


class _Scope:
    """Its deadline has no effect: `Process` calls `Timer.run_if_due`."""

    deadline = inf

    def cancel(self) -> None:
        System.current.wake()

    def __enter__(self) -> "_Scope":
        return self

    def __exit__(self, *error: object) -> None:
        """Nothing is caught."""


class _Forever:
    def __await__(self) -> Any:
        yield


async def _wait(seconds: float) -> None:
    """Only a wait before the first poll returns: it is the one that the node has just been woken from."""
    if System.current.epoll.has_polled:
        raise Idle(seconds)


_TRIO = _Module(
    trio,
    CancelScope=_Scope,
    current_time=_seconds,
    sleep=_wait,
    sleep_forever=_Forever,
    lowlevel=SimpleNamespace(
        checkpoint=lambda: _wait(0),
        wait_readable=lambda fd: _wait(inf),
        current_clock=lambda: SimpleNamespace(current_time=_seconds),
    ),
)

# -- disk space


class _Space(DiskSpace):
    def free_bytes(self) -> int:
        return System.current.free_bytes


def _listed_once(find: Callable[..., Any]) -> Callable[..., Any]:
    """Each start of a node lists the modules of all commands, which takes a tenth of its time."""
    listed = cache(lambda path, prefix: list(find(path, prefix)))
    return lambda path, prefix: listed(tuple(path), prefix)


_SUBSTITUTES = [
    *((find, _listed_once(find)) for find in (iter_modules, walk_packages)),
    (time, _Module(time, **_TIME)),
    *((getattr(time, name), substitute) for name, substitute in _TIME.items()),
    (uptime_seconds, lambda: System.current.uptime_us() / 1e6),
    (monotonic, lambda: System.current.uptime_us() / 1e6),
    (Slice, _Slice),
    (trio, _TRIO),
    (random.SystemRandom, lambda: random.Random(System.current.rng.random())),
    (select, _Module(select, epoll=lambda: Epoll(System.current))),
    (socket, _Module(socket, socket=lambda *kind: PeerSocket(System.current))),
    (os, _Module(os, fsync=lambda fd: None, fdatasync=lambda fd: None)),
    (LevelDbEngine, lambda path, **options: MemoryEngine(System.current.rows, path)),
    (SeparatingEngine, lambda path, **options: MemoryEngine(System.current.rows, path)),
    (DiskThread, lambda store, durability: SimulatedDisk(System.current, store, durability)),
    (Keepalives, lambda timeout_seconds, now, log: SimulatedKeepalives(System.current, timeout_seconds)),
    (exposure, lambda listen, secret, table: ""),  # all simulated nodes are one user's, on one machine
    (is_own_user, lambda sock: True),
    (DiskSpace, _Space),
    (resident_bytes, lambda: 0),
    (mapped_bytes, lambda: 0),
    (console.log, lambda level, text: System.current.log(level, text)),
]
_BY_ID = {id(value): pair for pair in _SUBSTITUTES for value in pair}


def _library_places() -> list[tuple[dict[str, Any], str, Any, Any]]:
    assert clocks["time"] is not time.time, "the compiled build is simulated by `python -m tests.sim`"
    places = []
    for real, substitute in _SUBSTITUTES:
        if isinstance(substitute, _Module):
            names = clocks if real is time else vars(real)
            places += [(names, key, names[key], value) for key, value in substitute._replaced.items()]
    return places


atexit.register(System.shut_down)
