"""Keeps a client's next command behind the blocked clients that its last request has woken (docs/adr/0086).

Redis serves a blocked client right behind the push. One that waits for keys of several shards is only woken, and its
try may need those shards. The push is answered without them. Its session then asks the leaders of the changed keys to
respond when the tries have ended. It runs nothing until they have, unless a leader is lost or they take too long.
"""

from collections.abc import Callable
from typing import Final

from makoredis.base.ids import ShardId
from makoredis.server.execute.operations import AWAIT_TRIES
from makoredis.server.lookup.keys import Name
from makoredis.server.lookup.reach import BLOCKING
from makoredis.server.request.in_flight import Requests
from makoredis.server.sessions.connection import OPEN
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Job
from makoredis.txn.messages import Part

LOOK_MS: Final = 100
"""A waiting session checks this often whether the leader is still heard."""
_MOVES: Final = frozenset(("BLMOVE", "BRPOPLPUSH"))


class _Hold(Job):
    """A session that was answered waits for the tries on some keys, in one shard after the other."""

    def __init__(self, requests: Requests, session: Session, names: list[Name]) -> None:
        self._requests = requests
        self._session = session
        self._names = names
        self._alarm_ms = self._ends_ms = 0

    def begin(self) -> None:
        requests, session = self._requests, self._session
        if session.connection.phase is not OPEN:
            return
        self._ends_ms = requests.leader.clock.steady_ms + int(1000 * requests.config.request_timeout_seconds / 2)
        session.request.continue_with(self.recall)  # an error of the operation is no reply to any command
        self._go_on()
        session.wait.set_job(self)
        self._set_alarm()

    def _set_alarm(self) -> None:
        self._alarm_ms = min(self._ends_ms, self._requests.leader.clock.steady_ms + LOOK_MS)
        self._requests.waits.set_alarm(self._session, self._alarm_ms)

    def _go_on(self) -> None:
        if self._names:
            _ask(self._requests, self._session, self._names[0][1], self._names, 0, self._go_on, follows_commit=False)
        else:
            self.recall()

    def recall(self) -> None:
        self._session.request.take_back()
        self._requests.clients.reply(self._session, b"")

    def has_alarm(self, when_ms: int) -> bool:
        return when_ms == self._alarm_ms

    def on_alarm(self, when_ms: int) -> None:
        if when_ms < self._ends_ms and self._requests.shards.leaders.answers(ShardId(self._session.request.shard)):
            self._set_alarm()
        elif not self._requests.drop_if_abandoned(self._session):
            self.recall()


def awaits_tries(requests: Requests, session: Session) -> bool:
    """Looks at the keys whose waiters a request has woken. Returns whether its reply waits; it ends again then.

    Only a move that was itself woken does that, because its pusher's next command waits for its end.
    """
    request, job = session.request, session.wait.job
    names = request.own_notes().awaited
    if not names or (request.routes[0].kind == BLOCKING and request.routes[0].name not in _MOVES):
        return False  # a pop wakes nobody
    if job is not None and job.has_waited():
        # The leader of its source is asked first, and so learns that the tries behind this one may run.
        _await_in_move(requests, session, request.commands[0][1], names)
        return True
    session.follow_reply(_Hold(requests, session, list(names)).begin)
    return False


def _await_in_move(requests: Requests, session: Session, key: bytes, names: list[Name]) -> None:
    """Ends a move behind the tries that it has caused. A client that was woken earlier may be waiting for this one."""

    def go_on() -> None:
        if names:
            _await_in_move(requests, session, names[0][1], names)
        else:
            requests.end(session)

    _ask(requests, session, key, names, session.seen_ts, go_on, follows_commit=True)


def _ask(
    requests: Requests,
    session: Session,
    key: bytes,
    names: list[Name],
    since_ts: int,
    then: Callable[[], None],
    *,
    follows_commit: bool,
) -> None:
    """Asks the leader of a key, and removes the keys of its shard from `names`."""
    table = requests.shards.slots.table
    shard = table.shard_of(key)
    own = [name for name in names if table.shard_of(name[1]) == shard]
    names[:] = [name for name in names if table.shard_of(name[1]) != shard]
    part = Part(AWAIT_TRIES, [], after_ts=since_ts, names=own)
    requests.ask(session, shard, part, lambda reply: then(), then, follows_commit=follows_commit)
