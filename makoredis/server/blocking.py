"""Requests that wait for keys (BLPOP and its kin).

A parked request stands in the queue of each of its keys. When a transaction has changed such a key, the requests in its
queue run again in order of arrival, as transactions of their own, right after the one that woke them: first come, first
served, and nothing can take the element in between.
"""

import traceback
from collections.abc import Sequence
from heapq import heappop, heappush
from itertools import count
from time import perf_counter
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import Fatal
from makoredis.commands.registry import WouldBlock
from makoredis.data.effects import WAKES_NOBODY, Effect
from makoredis.server.request import INTERNAL_ERROR
from makoredis.server.routes import Route
from makoredis.server.session import Session
from resp.replies import Error

if TYPE_CHECKING:
    from makoredis.server.server import Server

Key = tuple[int, bytes]
"""Database number and key."""


class Parked:
    """One waiting request."""

    __slots__ = (
        "again_ms",
        "argv",
        "block",
        "database",
        "deadline_ms",
        "given",
        "is_done",
        "keys",
        "route",
        "seconds",
        "session",
        "since_ms",
    )

    def __init__(self, session: Session, route: Route, argv: list[bytes], block: WouldBlock, seconds: float) -> None:
        self.session = session
        self.route = route
        self.given = argv
        """As the client said it; `argv` is how it is repeated."""
        self.argv = block.argv or argv
        self.seconds = seconds
        """Spent running it, as often as it ran."""
        self.block = block
        self.database = session.database
        self.keys: list[Key] = [(session.database, key) for key in dict.fromkeys(block.keys)]
        self.since_ms = 0
        """When its time began, perhaps on another leader."""
        self.deadline_ms = 0
        self.again_ms = 0
        """When it will run again, whatever happens; 0 = not planned."""
        self.is_done = False


_POSTPONED_MS = 1000
"""What would run again while nothing may be written waits so much longer."""


class Blocking:
    """All parked requests of this node."""

    def __init__(self, server: "Server") -> None:
        self.server = server
        self.queues: dict[Key, dict[int, Parked]] = {}
        """Per key the parked requests by session id, in order of arrival."""
        self.count = 0
        self.ready: dict[Key, None] = {}
        """Keys that were changed since `serve`, in the order of the changes."""
        self._deadlines: list[tuple[int, int, Parked]] = []
        self._numbers = count()
        """Tell requests with the same deadline apart."""
        self._is_serving = False

    def park(self, session: Session, route: Route, argv: list[bytes], block: WouldBlock, seconds: float = 0.0) -> None:
        """Makes a session wait; its further requests go to its backlog. `seconds`: how long it ran."""
        server = self.server
        parked = Parked(session, route, argv, block, seconds)
        for key in parked.keys:
            self.queues.setdefault(key, {})[session.id] = parked
        parked.since_ms = server.now_ms - (0 if session.proxy is None else session.proxy.waited_ms)
        if block.timeout_ms > 0:
            parked.deadline_ms = parked.since_ms + block.timeout_ms
            self._look_at(parked, parked.deadline_ms)
        self._plan(parked, block.again_ms)
        session.blocked = parked
        self.count += 1
        session.refresh_special()
        server.refresh_observers()

    def _look_at(self, parked: Parked, when_ms: int) -> None:
        heappush(self._deadlines, (when_ms, next(self._numbers), parked))
        self.server.timer.wake_at(when_ms)

    def _plan(self, parked: Parked, again_ms: int) -> None:
        """Has a request run again at a moment, unless its time is over by then or it will run before."""
        is_in_time = again_ms > 0 and (not parked.deadline_ms or again_ms < parked.deadline_ms)
        if is_in_time and (not parked.again_ms or again_ms < parked.again_ms):
            parked.again_ms = again_ms
            self._look_at(parked, again_ms)

    def note(self, effects: Sequence[Effect]) -> None:
        """Remembers which waited-for keys a transaction changed."""
        numbers = self.server.node.host.space.numbers()
        for effect in effects:
            if type(effect) in WAKES_NOBODY:
                continue
            key = effect.key
            if key is None:
                self.ready.update(dict.fromkeys(self.queues))
            else:
                name = (numbers[effect.db], key)
                if name in self.queues:
                    self.ready[name] = None

    def serve(self) -> None:
        """Runs what became ready, and what that makes ready in turn."""
        if self._is_serving:
            return
        self._is_serving = True
        try:
            while self.ready:
                ready, self.ready = self.ready, {}
                for name in ready:
                    for parked in list(self.queues.get(name, {}).values()):
                        if not parked.is_done and self._may_serve(parked, name):
                            self._retry(parked)
        finally:
            self._is_serving = False

    def _may_serve(self, parked: Parked, name: Key) -> bool:
        kinds = parked.block.wakes_for
        if not kinds:
            return True
        value = self.server.node.host.space.databases[name[0]].get(name[1])
        return isinstance(value, kinds)

    def _retry(self, parked: Parked) -> None:
        server = self.server
        started = perf_counter()
        try:
            reply, gate = server.dispatcher.call_data(parked.session, parked.route, parked.argv)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - the fault is this client's, whoever has woken it
            server.log("error", f"a command of client {parked.session.address} failed:\n{traceback.format_exc()}")
            server.node.host.access.rollback()
            self.finish(parked.session, INTERNAL_ERROR)
            return
        parked.seconds += perf_counter() - started
        if isinstance(reply, WouldBlock):
            self._plan(parked, reply.again_ms)
        else:
            request = server.dispatcher.present_request(parked.session, [parked.argv])
            if request is not None:
                request.may_block = True
            self.unpark(parked.session)
            self._count(parked)
            server.dispatcher.answer_late(parked.session, reply, gate, request)

    def _count(self, parked: Parked) -> None:
        """A request that had to wait is counted when it ends."""
        self.server.dispatcher.count(parked.session, parked.route, parked.given, parked.seconds)

    def key_counts(self) -> tuple[int, int]:
        """How many keys are waited for, and how many by requests that also want to hear that the key is gone."""
        waited = (queue.values() for queue in self.queues.values())
        return len(self.queues), sum(any(not parked.block.wakes_for for parked in queue) for queue in waited)

    def is_parked(self, session: Session) -> bool:
        """Whether a session waits for keys (and not for the end of a pause)."""
        return isinstance(session.blocked, Parked)

    def parked(self, session: Session) -> Parked:
        """The request with which such a session waits."""
        parked = session.blocked
        assert isinstance(parked, Parked)
        return parked

    def unpark(self, session: Session) -> None:
        """Takes a session out of all queues; its backlog goes on."""
        parked = self.parked(session)
        parked.is_done = True
        for key in parked.keys:
            queue = self.queues[key]
            del queue[session.id]
            if not queue:
                del self.queues[key]
        session.blocked = None
        if session.tracking is not None:
            session.tracking.is_caching = False  # that was about this request
        self.count -= 1
        session.refresh_special()
        self.server.refresh_observers()
        self.server.reactor.resume(session)

    def finish(self, session: Session, reply: Any) -> None:
        """Ends a session's waiting with this reply (a timeout, CLIENT UNBLOCK)."""
        parked = self.parked(session)
        self.unpark(session)
        if isinstance(reply, Error):
            parked.route.failed += 1
        self._count(parked)
        self.server.dispatcher.answer_late(session, reply)

    def refuse(self, session: Session, error: Error) -> None:
        """Ends a session's waiting as if its request had been refused at once."""
        self.parked(session).route.rejected += 1
        self.unpark(session)
        self.server.dispatcher.answer_late(session, error)

    def expire(self, now_ms: int) -> None:
        """Answers the requests whose time is over, and runs those again for which there may be something now."""
        deadlines = self._deadlines
        while deadlines and deadlines[0][0] <= now_ms:
            when_ms, _, parked = heappop(deadlines)
            if parked.is_done:
                continue
            if when_ms == parked.deadline_ms:
                self.finish(parked.session, parked.block.on_timeout)
            elif when_ms == parked.again_ms:
                parked.again_ms = 0
                if self.server.expiry.may_delete() and self.server.node.host.is_complete():
                    self.ready.update(dict.fromkeys(parked.keys))  # others who wait for them may have come before
                    self.serve()
                else:
                    self._plan(parked, now_ms + _POSTPONED_MS)

    def next_deadline_ms(self) -> int | None:
        """When `expire` has something to do next."""
        while self._deadlines and self._deadlines[0][2].is_done:
            heappop(self._deadlines)
        return self._deadlines[0][0] if self._deadlines else None
