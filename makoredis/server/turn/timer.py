"""What happens though no client has sent anything: deadlines, and the tick."""

import math
from collections.abc import Callable
from typing import Protocol

import trio

from makoredis.base.uptime import monotonic
from makoredis.cluster.node import Node
from makoredis.server.turn.clock import TurnClock

TICK_SECONDS = 0.1
MEMBER_TICK_SECONDS = 0.05
"""A node with peers ticks at least this often. Ticks with the period of a CPU limit would never be late."""
IDLE_TICK_SECONDS = 1.0
"""The same while the groups of this node are quiesced and nothing waits here."""
QUIET_SHARE = 0.85
"""A quiet node ticks at its first beat after this share of that time (docs/adr/0051)."""
SLOW_BEAT_ELECTION_TICKS = 10
"""With an election timeout of at least this many ticks, a quiet node beats at every second one."""


class Schedule(Protocol):
    """What the timer drives."""

    def timer_turn(self, *, is_tick: bool) -> None: ...

    def is_idle(self) -> bool:
        """Whether nothing waits for time to pass, but deadlines."""
        ...

    def is_quiet(self) -> bool:
        """Whether `beat` is enough in place of a tick."""
        ...

    def beat(self) -> None: ...

    def next_deadline_ms(self) -> int | None: ...


class Timer:
    """A task beside the reactor's; each time that it is due is a turn.

    While the reactor is awake it runs what is due by itself (`run_if_due`): with a tick every 50 ms on a node that
    hears its leader as often, waking a task up through trio was a third of what a node without load cost.
    """

    def __init__(self, schedule: Schedule, node: Node, clock: TurnClock) -> None:
        self.schedule = schedule
        self.clock = clock
        self.node = node
        self._scope: trio.CancelScope | None = None
        self.due = 0.0
        """Its deadline; 0: something is being done, or not begun. The reactor looks several times a turn; to ask the
        scope and trio would be slow."""
        self._now: Callable[[], float] = monotonic
        """Trio's clock, as soon as that runs."""
        self._next_tick = 0.0
        self._beat_ticks = 2 if node.settings.election_ticks >= SLOW_BEAT_ELECTION_TICKS else 1
        self._quiet_until = 0.0
        """When a tick is due even if the node is quiet."""
        self.is_idle = False
        """Whether the next tick is far away; whoever has a turn meanwhile looks again."""
        self.has_delays = bool(node.settings.peer_delay_seconds or node.settings.region_delay_seconds)
        """Whether any turn may leave a frame that is due before the next tick."""

    def wake_at(self, when_ms: int) -> None:
        """Makes sure that deadlines are looked at at a moment of `TurnClock.steady_ms`."""
        scope = self._scope
        if scope is not None:
            at = trio.current_time() + self.clock.seconds_until(when_ms)
            self._set_deadline(scope, min(scope.deadline, at))

    async def run(self) -> None:
        """Looks at deadlines when they are due, and ticks."""
        self._next_tick = trio.current_time()
        self._now = trio.lowlevel.current_clock().current_time
        self._scope = trio.CancelScope()
        self.rearm()
        while True:
            with self._scope:
                await trio.sleep_forever()
            self._scope, self.due = trio.CancelScope(), 0.0  # before the turn, which may call `wake_at`
            self.run_if_due()

    def _set_deadline(self, scope: trio.CancelScope, at: float) -> None:
        scope.deadline = at
        self.due = at

    def seconds_left(self) -> float:
        """How long it is until something is due."""
        return max(0.0, self.due - self._now())

    def run_if_due(self) -> bool:
        """What is due, for whoever is awake anyway. Returns whether anything was."""
        if self.due > self._now() or self._scope is None:
            return False
        scope = self._scope
        self._set_deadline(scope, math.inf)
        self._turn()
        self._set_deadline(scope, min(scope.deadline, self._next_wakeup()))
        return True

    def _turn(self) -> None:
        now = trio.current_time()
        is_tick = now >= self._next_tick
        if is_tick:
            self.node.measure_delay(now - self._next_tick)
            self._next_tick = now + self._tick_seconds()
            if now < self._quiet_until and not self.is_idle and self.schedule.is_quiet():
                self._next_tick = now + self._beat_ticks * self._tick_seconds()
                self.schedule.beat()
                return
            self._quiet_until = now + QUIET_SHARE * self._idle_seconds()
        self.schedule.timer_turn(is_tick=is_tick)
        if is_tick and self.schedule.is_idle():
            self.is_idle = True
            self._next_tick = now + self._idle_seconds()
        elif self.is_idle:
            self.look_again()

    def _idle_seconds(self) -> float:
        return min(IDLE_TICK_SECONDS, self.node.quiescence.state_seconds)

    def _tick_seconds(self) -> float:
        return min(MEMBER_TICK_SECONDS if self.node.is_replicated else TICK_SECONDS, self.node.settings.tick_seconds)

    def look_again(self) -> None:
        """After a turn while `is_idle`: something may have come that must not wait."""
        self.is_idle = self.schedule.is_idle()
        if not self.is_idle:
            self._next_tick = min(self._next_tick, trio.current_time() + self._tick_seconds())
        self.rearm()

    def rearm(self) -> None:
        """Something may be due earlier than before."""
        if self._scope is not None:
            self._set_deadline(self._scope, min(self._scope.deadline, self._next_wakeup()))

    def _next_wakeup(self) -> float:
        """The earliest of what is due, in trio's time."""
        now, at = trio.current_time(), self._next_tick
        if self.node.transport is not None:
            due = self.node.transport.next_due()
            at = at if due is None else min(at, now + max(0.0, due - self.node.now()))
        deadline = self.schedule.next_deadline_ms()
        return at if deadline is None else min(at, now + self.clock.seconds_until(deadline))
