"""The figures of INFO that take longer with more clients or data.

Some client libraries send INFO on every new connection, and monitoring asks all the time. So a job measures these
figures, and INFO, the metrics and the console have its last results. `INFO memory` and `INFO mako` measure at once.
"""

from collections import deque
from collections.abc import Callable, Iterator
from math import inf
from time import thread_time
from typing import Any, Generic, TypeVar

from makoredis.cluster.jobs import WAIT, Steps
from makoredis.cluster.node import Node
from makoredis.commands.lua.engine import ScriptEngine
from makoredis.server.info.section_text import SectionText
from makoredis.server.memory.clients import held_bytes, session_bytes
from makoredis.server.memory.eviction import Eviction
from makoredis.server.request.waiting import Waiting
from makoredis.server.sessions.clients import ClientTable
from makoredis.storage.layout import table_range

AT_ONCE_MAX = 64
"""With up to this many clients, their figures are counted for each request."""
PAUSE_SECONDS_MIN = 1.0
TIME_SHARE = 500
"""A measurement is repeated after this multiple of its CPU time, so a large heap is walked less often."""
CLIENTS_PER_SECOND = 2000
"""With more clients than this, the pause between two passes over them grows in proportion."""
WANTED_SECONDS = 300.0
"""A measurement is repeated for this long after the last request for it."""

T = TypeVar("T")


class Reading(Generic[T]):
    """A measurement that cannot be divided into steps."""

    def __init__(self, measure: Callable[[], T], now: Callable[[], float]) -> None:
        self._measure = measure
        self._now = now
        self._value: T
        self._due = self._wanted_until = -inf

    def get(self) -> T:
        """Returns the last result. Only the first request after a long time measures."""
        if self._now() > self._wanted_until:
            self._refresh()
        self._wanted_until = self._now() + WANTED_SECONDS
        return self._value

    def forget(self) -> None:
        """Has the next request measure."""
        self._wanted_until = -inf

    def keep_current(self) -> bool:
        """Returns whether it was due to be measured."""
        if not self._due <= self._now() <= self._wanted_until:
            return False
        try:
            self._refresh()
        except OSError:  # no descriptor is free: the next request measures, and gets the error
            self.forget()
        return True

    def _refresh(self) -> None:
        started = thread_time()
        self._value = self._measure()
        self._due = self._now() + max(PAUSE_SECONDS_MIN, TIME_SHARE * (thread_time() - started))


class ClientFigures:
    """The result of one pass over the clients. Sizes are in bytes."""

    def __init__(self, blocking_keys: tuple[int, int] = (0, 0)) -> None:
        self.input_max = self.output_max = self.memory = 0
        self.blocking_keys = blocking_keys
        """See `Waiting.key_counts`."""


class Census:
    """Keeps one node's costly figures current."""

    def __init__(
        self, node: Node, clients: ClientTable, waiting: Waiting, eviction: Eviction, engine: ScriptEngine
    ) -> None:
        self._now = now = node.now
        self._store = node.store
        self._engine = engine
        self._collected = (-1, 0, 0)
        """The Lua state's bytes, scripts and functions behind its last full collection."""
        self._sessions = clients.by_id
        self._connected = clients.connected
        self._waiting = waiting
        self._eviction = eviction
        self._clients = ClientFigures()
        self._is_exact = False
        self.peak_bytes = sum(eviction.data_bytes())
        """The highest `used_bytes` that was seen."""
        self._buffers = Reading(self._measure_buffers, now)
        self.script_bytes = Reading(self._measure_scripts, now)
        self.disk_bytes = Reading(self._measure_disk, now)
        """The store's size, and the logs' part of it."""
        self._by_section: dict[str, list[Reading[Any]]] = {
            "memory": [self.script_bytes, self._buffers],
            "mako": [self.disk_bytes],
        }
        self._texts: dict[str, SectionText] = {}
        node.jobs.start("census", self._steps())

    def text_of(self, title: str) -> SectionText:
        """Returns what this node has last shown of a section."""
        if title not in self._texts:
            self._texts[title] = SectionText(title)
        return self._texts[title]

    def forget(self, section: str) -> None:
        """Has a section of INFO that is requested by its name measured at once."""
        for reading in self._by_section.get(section, ()):
            reading.forget()
        self._is_exact |= section == "memory"

    def used_bytes(self) -> int:
        """Returns INFO's `used_memory`: the present count of the data, plus the buffers at the last reading."""
        used = self._eviction.counted_bytes() + sum(self._buffers.get().values())
        self.note_used(used)
        return used

    def note_used(self, used: int) -> int:
        """Returns the highest `used_memory` so far, this one included."""
        self.peak_bytes = max(self.peak_bytes, used)
        return self.peak_bytes

    def accounts(self) -> dict[str, int]:
        return self._eviction.by_account(self._buffers.get())

    def _measure_buffers(self) -> dict[str, int]:
        """Only a pass at once finds the messages that many subscribers share."""
        is_at_once, self._is_exact = self._is_exact or len(self._sessions) <= AT_ONCE_MAX, False
        client_bytes = held_bytes(self._connected()) if is_at_once else self._clients.memory
        return self._eviction.accounts.buffers(client_bytes)

    def _measure_scripts(self) -> int:
        """A full collection takes long, and a state that has not changed since the last one has no garbage."""
        engine = self._engine
        scripts, functions = len(engine.scripts), engine.libraries.function_count
        if (engine.interpreter.allocated_bytes(), scripts, functions) != self._collected:
            self._collected = (engine.interpreter.memory_bytes(), scripts, functions)
        return self._collected[0]

    def _measure_disk(self) -> tuple[int, int]:
        store_bytes, journal_bytes = self._store.disk_bytes()
        table_bytes = self._store.engine.approximate_size(*table_range(b"l")) if self._store.is_open else 0
        return store_bytes, table_bytes + journal_bytes

    def clients(self) -> ClientFigures:
        if len(self._sessions) <= AT_ONCE_MAX:
            deque(self._count_clients(), maxlen=0)
        return self._clients

    def _steps(self) -> Steps:
        due = 0.0
        while True:
            if len(self._sessions) > AT_ONCE_MAX and self._now() >= due:
                yield from self._count_clients()
                due = self._now() + max(PAUSE_SECONDS_MIN, len(self._sessions) / CLIENTS_PER_SECOND)
            for readings in self._by_section.values():
                for reading in readings:
                    if reading.keep_current():
                        yield None
            yield WAIT

    def _count_clients(self) -> Iterator[None]:
        figures = ClientFigures(self._waiting.key_counts())
        for session in self._connected():
            figures.input_max = max(figures.input_max, session.connection.parser.held_bytes)
            figures.output_max = max(figures.output_max, session.connection.unsent.size)
            figures.memory += session_bytes(session)
            yield
        self._clients = figures
