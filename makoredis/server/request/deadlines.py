"""Ends every request at its one deadline, whatever it waits for (docs/adr/0207).

The deadline is `request-timeout-ms` after `WaitEntry.since`. Nothing here asks why a request is stuck. Only progress
moves the deadline:

* The time starts again when a step of the request has its result, or a leader reports that an index is being built.
* The time stands still while this node's loop is blocked, while one of its leaders executes a long command, while a
  long value is in transit, and while a checkpoint that writers wait for is being written.

A pause, a command or a transfer is *long* if it alone lasts for `LONG_SHARE` of the timeout. Shorter ones are the
ordinary load of a busy or starved node, and would otherwise add up to a deadline that never comes.

A blocked client's deadline stands still at zero while its leaders are there. A tick looks at sessions only when the
oldest deadline may have passed, when time has to be excused, or while a shard has no leader.
"""

from typing import Final

from makoredis.base.ids import ShardId
from makoredis.server.lookup.keys import shards_for
from makoredis.server.request.router import Router
from makoredis.server.request.waiting import waiter_of
from makoredis.server.sessions.client_request import State
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import RULES, Ending, Wait

LONG_SHARE: Final = 0.1


class Deadlines:
    """Watches the requests of this node's clients, and the commands that are parked before they become requests."""

    def __init__(self, router: Router) -> None:
        self._node = router.node
        self._clients = router.clients
        self._requests = router.requests
        self._scheduler = router.scheduler
        self._ticked_at = router.node.now()
        self._write_count = 0
        self._waits = router.clients.waits
        self._has_outage = False
        self._oldest_since = 0.0
        """No deadline counts from an earlier time."""

    def note_progress(self) -> None:
        """Moves the deadlines. It precedes the node's tick, in which the coordinator looks at its own."""
        node, now = self._node, self._node.now()
        elapsed, self._ticked_at = now - self._ticked_at, now
        long_seconds = LONG_SHARE * self._requests.config.request_timeout_seconds
        blocked_seconds = max(0.0, elapsed - max(long_seconds, 2 * node.settings.tick_seconds))
        working = node.inbox.long_work.busy_peers(now, long_seconds)
        if self._waits.count(Wait.KEYS) > 0:
            self._watch_blocked()
        if blocked_seconds or len(working) > 0 or self._waits.count(Wait.MEMORY) > 0:
            self._excuse(now, elapsed, blocked_seconds, working)
        self._write_count = node.disk.write_count

    def _watch_blocked(self) -> None:
        """Starts the deadlines of the blocked clients that lack a leader, and stops those of the others."""
        slots, leaders = self._node.shards.slots, self._node.shards.leaders
        leaderless = {shard for shard in slots.shards if not leaders.reachable(shard)[0]}
        had_outage, self._has_outage = self._has_outage, len(leaderless) > 0
        for session in self._waits.row(Wait.KEYS) if had_outage or self._has_outage else []:
            waiter, state = waiter_of(session), session.request.state
            if waiter is None or (state is not State.IDLE and state is not State.PARKED):
                continue
            if leaderless.isdisjoint(shards_for(slots, waiter.names())):
                session.wait.restart()
            else:
                self._waits.start_deadline(session)

    def _excuse(self, now: float, elapsed: float, blocked_seconds: float, working: set[int]) -> None:
        delays_us: dict[int, int] = {}
        for session in self._waits.prune():
            before = session.wait.since
            if before and _is_watched(session):
                excused = elapsed if self._progresses(session, working) else blocked_seconds
                session.wait.restart(min(now, before + excused))
                if session.request.state is State.SCHEDULED and session.wait.since > before:
                    delays_us[session.id] = int(1e6 * (session.wait.since - before))
        if delays_us:
            self._scheduler.postpone(delays_us)

    def tick(self) -> None:
        """Ends the requests that were overdue at `note_progress`."""
        if self._oldest_since > self._ticked_at - self._requests.config.request_timeout_seconds:
            return
        sessions, now = self._waits.prune(), self._node.shards.turn_began
        self._oldest_since = min([each.wait.since or now for each in sessions], default=now)
        overdue = [each for each in sessions if self._requests.is_overdue(each, self._ticked_at) and _is_watched(each)]
        scheduled = [each for each in overdue if each.request.state is State.SCHEDULED]
        self._scheduler.give_up(scheduled, self._requests.time_out)
        for session in overdue:
            self._end(session)

    def _progresses(self, session: Session, working: set[int]) -> bool:
        if session.request.state is State.SENT:
            return session.request.leader in working
        if session.request.state is State.SCHEDULED and len(working) > 0:
            leaders, needed = self._node.shards.leaders, shards_for(self._node.shards.slots, session.request.names())
            others = [shard for shard in needed if leaders.of(shard)[0] not in working]
            return len(others) < len(needed) and all(leaders.answers(shard) for shard in others)
        if session.wait.reason is Wait.MEMORY:
            return self._node.disk.write_count != self._write_count
        return session.wait.reason is Wait.LONG_VALUE and len(working) > 0

    def _end(self, session: Session) -> None:
        wait = session.wait.reason
        if wait is None:
            return
        if wait is Wait.REPLY or session.request.state is not State.IDLE:
            if session.request.state is not State.SCHEDULED:
                self._requests.give_up(session)
        elif RULES[wait].ending is not Ending.ERROR_AT_DEADLINE:
            self._clients.close_now(session, "no leader answered in time")
        else:
            session.note_timeout(self._stalled_by(wait))
            self._clients.release(session)

    def _stalled_by(self, wait: Wait) -> list[ShardId]:
        """A long value cannot be replicated. For any other wait, the dispatcher refuses what it would park again."""
        return list(self._node.shards.slots.shards) if wait is Wait.LONG_VALUE else []


def _is_watched(session: Session) -> bool:
    """Returns False for a session whose reply a stage of this node prepares, under a timeout of its own."""
    reason = session.wait.reason
    return reason is not None and (reason is not Wait.REPLY or session.request.state is not State.IDLE)
