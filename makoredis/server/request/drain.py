"""Answers everything that has been executed before a node stops, so that a clean stop loses no job (docs/adr/0216).

1. The node pauses its clients, withdraws their blocking commands from the leaders, and finishes their requests.
2. It stays until its replicas' logs are quiet. The other nodes may be stopping too, and need it for their first step.
   If they go on sending requests, its leaders turn those away.
"""

from collections.abc import Callable
from math import inf
from typing import Final

from makoredis.cluster.group.log_owner import nothing
from makoredis.server.request.pause import Pause
from makoredis.server.request.waiting import Waiting

STEP_ELECTIONS: Final = 2
"""The time for each step, in election timeouts."""
WRITES_SECONDS_MAX: Final = 5.0
"""The first step waits so long for writes, while all leaders answer. The machine or its disk may be busy."""
QUIET_SECONDS: Final = 0.2
"""A busy node takes up to half of this time to notice its own signal (`reactor.VISIT_SECONDS`)."""


class Drain:
    """The steps of one node's stop. Its caller polls them at each tick."""

    def __init__(self, pause: Pause, waiting: Waiting) -> None:
        self._pause = pause
        self._waiting = waiting
        self._router = waiting.router
        self._node = node = waiting.node
        self._election_seconds = node.settings.election_ticks * node.settings.tick_seconds
        self.stop_siblings: Callable[[], None] = nothing
        """A worker sets this to have its supervisor stop the other workers at the same time."""
        self._began = self._led_at = self._lingers_since = inf
        self._last_indexes: list[int] = []
        self._active_at = -inf

    def begin(self) -> None:
        """Begins the first step, unless that has been done. It may be called between turns."""
        if self._began != inf:
            return
        self._began = self._led_at = self._node.now()
        self._note_activity()
        self._pause.start_for_stop()
        for waiter in self._waiting.waiters():
            waiter.recall()
        self._router.clients.defer(nothing)

    def cancel(self) -> None:
        """Serves clients again, because the stop was refused."""
        self._began = self._lingers_since = inf
        self._router.leader.is_stopping = self._router.scripting.is_signalled = False
        self._pause.cancel_stop()

    def has_answered_clients(self) -> bool:
        """Returns whether the first step is over."""
        now, shards, sessions = self._node.now(), self._node.shards, self._router.clients.by_id.values()
        self._note_activity()
        if not shards.leaders.silent():
            self._led_at = now
        asking = self._router.clients.waits.requesting()
        if now < self._began + STEP_ELECTIONS * self._election_seconds:
            is_busy = len(asking) > 0 or self._router.is_waiting() or len(shards.coordinator) > 0
            return not is_busy and not any(each.connection.pending_bytes() for each in sessions)
        is_late = now >= min(self._began + WRITES_SECONDS_MAX, self._led_at + self._election_seconds)
        return is_late or not any(each.request.is_write for each in asking)

    def is_over(self) -> bool:
        """Returns whether both steps are over."""
        if not self.has_answered_clients():
            return False
        node, now = self._node, self._node.now()
        if now >= self._active_at + QUIET_SECONDS or not any(map(node.is_connected, node.shards.peers())):
            return True
        self._lingers_since = min(self._lingers_since, now)
        self._router.leader.is_stopping = now >= self._lingers_since + self._election_seconds
        return now >= self._lingers_since + STEP_ELECTIONS * self._election_seconds

    def _note_activity(self) -> None:
        statuses = [replica.core.status() for replica in self._node.shards.replicas.values()]
        last_indexes = [int(each.last_index) for each in statuses]
        is_active = last_indexes != self._last_indexes or any(each.commit_index < each.last_index for each in statuses)
        self._last_indexes = last_indexes
        if is_active and not all(each.is_quiesced for each in statuses):
            self._active_at = self._node.now()
