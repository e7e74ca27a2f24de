"""Ends every request at its one deadline, whatever it waits for (docs/adr/0006).

The deadline is `request-timeout-ms` after `WaitEntry.since`. Nothing here asks why a request is stuck. Only progress
moves the deadline:

* The time starts again when a step of the request has its result, or a leader reports that an index is being built.
* The time stands still while this node's loop is blocked, while one of its leaders executes a long command, while a
  long value is in transit, and while a checkpoint that writers wait for is being written.

A pause, a command or a transfer is *long* if it alone lasts for `LONG_SHARE` of the timeout. Shorter ones are the
ordinary load of a busy or starved node, and would otherwise add up to a deadline that never comes.

A blocked client's deadline stands still at zero while its leaders are there.

An outage or a long command may hold up thousands of clients. So a tick looks only at those whose deadline is near, and
at the others when a leader's state changes, or after another `LONG_SHARE` of the timeout.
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
        self._router = router
        self._node = router.node
        self._clients = router.clients
        self._requests = router.requests
        self._scheduler = router.scheduler
        self._ticked_at = router.node.now()
        self._write_count = 0
        self._waits = router.clients.waits
        self._leaderless: set[ShardId] = set()
        self._watched_at = 0.0
        """The blocked clients were last compared with those shards at this time."""
        self._working: set[int] = set()
        self._unexcused = 0.0
        """Those peers have worked, or writers have waited for memory, for this long since the deadlines last moved."""
        self._near: list[Session] = []
        """The deadlines of these sessions are near."""
        self._oldest_since = 0.0
        """No other deadline counts from an earlier time."""

    def note_progress(self) -> None:
        """Moves the deadlines. It precedes the node's tick, in which the coordinator looks at its own."""
        node, now = self._node, self._node.now()
        elapsed, self._ticked_at = now - self._ticked_at, now
        timeout = self._requests.config.request_timeout_seconds
        long_seconds = LONG_SHARE * timeout
        blocked_seconds = max(0.0, elapsed - max(long_seconds, 2 * node.settings.tick_seconds))
        working = node.inbox.long_work.busy_peers(now, long_seconds)
        if self._waits.count(Wait.KEYS) > 0:
            self._watch_blocked(now, long_seconds)
        if working != self._working and self._unexcused:
            self._excuse(now, 0.0)
        self._working = working
        if not (blocked_seconds or len(working) > 0 or self._waits.count(Wait.MEMORY) > 0):
            self._unexcused, self._write_count = 0.0, node.disk.write_count
            return
        self._unexcused += elapsed
        is_near = len(self._near) > 0 or self._oldest_since <= now - timeout + long_seconds
        if blocked_seconds or is_near or self._unexcused >= long_seconds:
            self._excuse(now, blocked_seconds)

    def _watch_blocked(self, now: float, long_seconds: float) -> None:
        """Starts the deadlines of the blocked clients that lack a leader, and stops those of the others."""
        slots, leaders = self._node.shards.slots, self._node.shards.leaders
        leaderless = {shard for shard in slots.shards if not leaders.reachable(shard)[0]}
        if leaderless == self._leaderless and (len(leaderless) == 0 or now < self._watched_at + long_seconds):
            return
        self._leaderless, self._watched_at = leaderless, now
        for session in self._waits.row(Wait.KEYS):
            waiter, state = waiter_of(session), session.request.state
            if waiter is None or (state is not State.IDLE and state is not State.PARKED):
                continue
            if leaderless.isdisjoint(shards_for(slots, waiter.names())):
                session.wait.restart()
            else:
                self._waits.start_deadline(session)

    def _excuse(self, now: float, blocked_seconds: float) -> None:
        elapsed, working, self._unexcused = self._unexcused, self._working, 0.0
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
        self._write_count = self._node.disk.write_count

    def tick(self) -> None:
        """Ends the requests that were overdue at `note_progress`."""
        timeout, sessions = self._requests.config.request_timeout_seconds, self._near
        expired, now = self._ticked_at - timeout, self._node.shards.turn_began
        if self._oldest_since <= expired + LONG_SHARE * timeout:
            sessions, self._oldest_since = self._waits.prune(), now
        if len(sessions) == 0:
            return
        near_since = expired + 2 * LONG_SHARE * timeout
        self._near = [each for each in sessions if 0 < each.wait.since <= near_since]
        later = [each.wait.since for each in sessions if each.wait.since > near_since]
        self._oldest_since = min([self._oldest_since, *later])
        overdue = [each for each in self._near if self._requests.is_overdue(each, self._ticked_at)]
        overdue = [each for each in overdue if _is_watched(each)]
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
        elif wait is Wait.RETRY:
            self._router.time_out_held(session)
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
