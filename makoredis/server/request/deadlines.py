"""Ends every request at its one deadline, whatever it waits for (docs/adr/0207).

The deadline is `request-timeout-ms` after `Session.since`. Nothing here asks why a request is stuck. Only progress
moves the deadline:

* The time starts again when a step of the request has its result, or a leader reports that an index is being built.
* The time stands still while this node's loop is blocked, while the request's leader executes a long command, while a
  long value is in transit, and while a checkpoint that writers wait for is being written.
"""

from makoredis.base.ids import ShardId
from makoredis.server.request.router import Router
from makoredis.server.sessions.session import ENDINGS, Ending, Session, State, Wait


class Deadlines:
    """Watches the requests of this node's clients, and the commands that are parked before they become requests."""

    def __init__(self, router: Router) -> None:
        self._node = router.node
        self._clients = router.clients
        self._requests = router.requests
        self._scheduler = router.scheduler
        self._ticked_at = router.node.now()
        self._write_count = 0

    def tick(self) -> None:
        node, clients, now = self._node, self._clients, self._node.now()
        elapsed, self._ticked_at = now - self._ticked_at, now
        blocked_seconds = max(0.0, elapsed - 2 * node.settings.tick_seconds)
        working = {int(peer) for peer, until in node.inbox.working_until.items() if until >= now}
        clients.parked = {session: wait for session, wait in clients.parked.items() if session.blocked is wait}
        overdue: list[Session] = []
        for session in [*clients.parked, *self._requests.in_flight()]:
            excused = elapsed if self._progresses(session, working) else blocked_seconds
            session.since = min(now, (session.since or now) + excused)
            if self._requests.is_overdue(session, now):
                overdue.append(session)
        self._write_count = node.disk.write_count
        self._scheduler.give_up([each for each in overdue if each.state is State.SCHEDULED], self._requests.time_out)
        for session in overdue:
            self._end(session)

    def _progresses(self, session: Session, working: set[int]) -> bool:
        if session.state is State.PARKED:  # it waits for keys, as its client has asked
            return self._node.shards.leaders.is_there(session.leader)
        if session.state is State.SENT:
            return session.leader in working
        if session.blocked is Wait.MEMORY:
            return self._node.disk.write_count != self._write_count
        return session.blocked is Wait.LONG_VALUE and len(working) > 0

    def _end(self, session: Session) -> None:
        wait = self._clients.parked.get(session)
        if wait is None:
            if session.state is not State.SCHEDULED:
                self._requests.give_up(session)
        elif ENDINGS[wait] is Ending.CLOSED_AT_DEADLINE:
            self._clients.close(session, "no leader answered in time")
        else:
            session.note_timeout(self._stalled_by(wait))
            self._clients.release(session)

    def _stalled_by(self, wait: Wait) -> list[ShardId]:
        """A long value cannot be replicated. For any other wait, the dispatcher refuses what it would park again."""
        return list(self._node.shards.slots.shards) if wait is Wait.LONG_VALUE else []
