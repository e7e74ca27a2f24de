"""Blocking commands (BLPOP and its kin) where there are several shards.

A request that has to wait is tried, as a transaction like any other, and tried again when one of its keys has changed.
Every node hears of that when the entry is chosen, because each one follows all shards.

Requests of one node stand in a *line* for each key and type; between nodes there is no order. Those that read streams
are all tried again. Of those that take elements only the first is, and whoever leaves has the next ones tried: so an
element costs a few tries however many wait for it. A newcomer that would be behind somebody at all its keys is not
tried: the first of the line looks for it.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING

from makoredis.data.values import List, SortedSet, Stream
from makoredis.server.outage import blocking_seconds
from makoredis.server.routes import Route
from makoredis.server.shards.borrowing import Values
from makoredis.server.shards.job import Job
from makoredis.server.shards.keys import Name
from makoredis.server.shards.operations import Blocked, Ran, Run
from makoredis.server.waits import UNBLOCKED
from makoredis.txn.replica import EVERYTHING_TOUCHED
from resp.encode import encode

if TYPE_CHECKING:
    from makoredis.server.server import Server
    from makoredis.server.session import Session
    from makoredis.server.shards.router import Router

_KINDS = {"list": List, "sorted_set": SortedSet, "stream": Stream}
"""By group of commands, what those of them wait for that have a type of their own."""
_TAKERS = ("list", "sorted_set")
"""The groups whose commands take what they have waited for."""
RETRY_SECONDS = 1.0
"""Whose turn it is, is tried again after this even if nothing has been seen to change."""


@dataclass(slots=True, eq=False)
class Waiter:
    """A request that waits for keys; `Session.blocked` while it is not being tried."""

    session: "Session"
    route: Route
    argv: list[bytes]
    asked: list[bytes]
    """As the client has sent it."""
    names: list[Name] = field(default_factory=list)
    """The keys that it stands in line for."""
    is_silent: bool = False
    is_caching: bool = False
    """Whether CLIENT CACHING was said of it."""
    deadline_ms: int = -1
    """0: never; -1: not known yet."""
    on_timeout: bytes = b""
    awaited: list[Name] = field(default_factory=list)
    """Those of its keys that it waits for."""
    has_own_type: bool = False
    """See `Blocked`."""
    has_looked: bool = False
    """Whether its keys were found empty since it came. Until then another type is its error, and it cannot time out."""
    has_met_other_type: bool = False
    """In its last try."""
    is_trying: bool = False
    is_woken: bool = False
    began: float = 0.0
    tried_at: float = 0.0
    micros: int = 0
    """That all tries took."""
    ends_with: bytes | None = None
    """The reply if the present try finds nothing (CLIENT UNBLOCK, time-out)."""


Line = dict[int, Waiter]
"""By session, in order of arrival."""


class Waiting:
    """All requests of this node's clients that wait for keys."""

    def __init__(self, server: "Server", router: "Router") -> None:
        self.server = server
        self.router = router
        self.waiters: dict[int, Waiter] = {}
        """By session, in order of arrival."""
        self._lines: dict[Name, dict[str, Line]] = {}
        """By key and group of commands."""
        self.has_work = False
        """Whether `serve` may have something to do."""

    def start(self, session: "Session", route: Route, argv: list[bytes]) -> None:
        """Tries a request; it waits if it has to."""
        waiter = Waiter(session, route, argv, argv, is_silent=session.reply_mode in ("off", "skip"))
        waiter.began = self.server.node.now()
        keys = [argv[at] for at, spec in route.row.key_positions(argv) if "INSERT" not in spec.flags]
        waiter.names = [(session.database, key) for key in dict.fromkeys(keys)]
        waiter.is_caching = session.tracking is not None and session.tracking.is_caching
        group = route.row.group
        lines = [self._lines.setdefault(name, {}).setdefault(group, {}) for name in waiter.names]
        is_behind = group in _TAKERS and bool(lines) and all(map(_has_rival, lines))
        self.waiters[session.id] = waiter
        for line in lines:
            line[session.id] = waiter
        self.router.shards.snapshot.note_keys(True)
        if is_behind:
            self._line_up(waiter)
        else:
            self._try(waiter)

    def _line_up(self, waiter: Waiter) -> None:
        """Run as if no key were there, a request says how long it waits, or what is wrong with it. Whether there is
        one, the first of each line is to find out."""
        job = self._job_of(waiter)
        waiter.tried_at = self.server.node.now()
        self.router.combining.run_alone(job, Values([]))
        job.finish(job.ran)
        self.note(waiter.names)

    def _try_again(self, waiter: Waiter) -> None:
        tracking = waiter.session.tracking
        if tracking is not None:  # of changes since the last try the client was told, and is told no more
            tracking.is_caching = waiter.is_caching
            self.server.tracking.asks(waiter.session, [(waiter.route, waiter.argv)])
            tracking.is_caching = False
        self._try(waiter)

    def _try(self, waiter: Waiter) -> None:
        waiter.is_trying, waiter.is_woken, waiter.tried_at = True, False, self.server.node.now()
        if not waiter.names:
            self._forget(waiter.session.id)
        self.router.begin(self._job_of(waiter))

    def _job_of(self, waiter: Waiter) -> Job:
        job = self.router.job_of(waiter.session, waiter.route, waiter.argv, lambda ran: self._tried(waiter, ran))
        job.run = Run(job.run.protocol, job.run.commands, False, may_block=True, no_touch=job.run.no_touch)
        return job

    def _tried(self, waiter: Waiter, ran: Ran | None) -> None:
        assert ran is not None
        was_tried, waiter.is_trying = waiter.is_trying, False
        waiter.micros += sum(ran.micros)
        session, blocked = waiter.session, ran.blocked
        is_wrong = ran.replies[0].startswith(b"-WRONGTYPE")
        stays = is_wrong and waiter.has_looked and waiter.has_own_type and not self._may_serve(waiter)
        if (blocked is None and not stays) or waiter.session.id not in self.waiters:
            self.router.publish(session, ran)
            self._end(waiter, ran.replies[0])
            return
        waiter.has_met_other_type = stays
        if blocked is not None:
            self._take_over(waiter, blocked)
        if was_tried:
            waiter.has_looked = True
        if was_tried and waiter.route.row.group in _TAKERS:
            for line in self._lines_of(waiter):
                self._tell_others(waiter, line)
        if waiter.ends_with is not None:
            self._end(waiter, waiter.ends_with)
            return
        self.has_work = self.has_work or waiter.is_woken
        session.blocked = waiter
        session.refresh_special()
        self.router.requests.flush_late(session)
        if session.has_ended:
            self.server.reactor.resume(session)  # to be closed: it may never see what it waits for

    def _tell_others(self, waiter: Waiter, line: Line) -> None:
        """A try has found nothing. That of the first counts for all, if nobody has come since it began. One that has
        met another type says nothing of the others."""
        is_for_all = not waiter.is_woken and next(iter(line.values())) is waiter
        for other in line.values():
            if waiter.has_met_other_type:
                if not other.has_met_other_type:
                    self._wake(other)
            elif is_for_all and not other.has_looked and not other.is_trying:
                other.has_looked = set(other.names) <= set(waiter.names)

    def _may_serve(self, waiter: Waiter) -> bool:
        """Whether a key has what it waits for, as far as it shows here. Then another key's type is its error."""
        kind = _KINDS[waiter.route.row.group]
        return any(isinstance(value, kind) for _, _, value, _ in self.router.snapshot.values(waiter.awaited))

    def _take_over(self, waiter: Waiter, blocked: Blocked) -> None:
        if waiter.deadline_ms < 0:
            waiter.deadline_ms = self.server.now_ms + blocked.timeout_ms if blocked.timeout_ms else 0
            if waiter.deadline_ms:
                self.server.timer.wake_at(waiter.deadline_ms)
        waiter.on_timeout = blocked.on_timeout
        waiter.awaited = [(waiter.session.database, key) for key in blocked.keys]
        waiter.has_own_type = blocked.has_own_type
        if blocked.words is not None:
            waiter.argv = blocked.words

    def _end(self, waiter: Waiter, reply: bytes) -> None:
        self._forget(waiter.session.id)
        self.router.requests.accounts.answered(waiter.session, waiter.route, waiter.asked, reply, waiter.micros)
        if waiter.is_silent:
            reply = b""
        self.router.requests.reply(waiter.session, reply)

    def would_overtake(self, database: int, routes: list[Route], keys: list[bytes]) -> bool:
        """Whether these commands, run together on these keys, might take what somebody has been waiting for."""
        return any("blocking" in route.row.flags for route in routes) and any(
            (database, key) in self._lines for key in keys
        )

    # -- waking

    def note(self, touched: Iterable[Name]) -> None:
        """Keys have changed."""
        for name in touched:
            if name == EVERYTHING_TOUCHED:
                for waiter in self.waiters.values():
                    self._wake(waiter)
            for group, line in self._lines.get(name, {}).items():
                for waiter in self._whose_turn(group, line):
                    self._wake(waiter)

    def _wake(self, waiter: Waiter) -> None:
        waiter.is_woken = self.has_work = True

    def _whose_turn(self, group: str, line: Line) -> Iterator[Waiter]:
        """The first, unless all may have the same. Nobody holds up the others who is stuck at another of its keys: that
        may be of another type, or in a shard that is down."""
        long_ago = self.server.node.now() - self.router.shards.coordinator.prepare_timeout_us / 1e6
        for waiter in line.values():
            yield waiter
            is_stuck = waiter.has_met_other_type or (waiter.is_trying and waiter.tried_at < long_ago)
            if group in _TAKERS and not is_stuck:
                return

    def _pass_on(self, group: str, line: Line) -> None:
        """Somebody has left the line, and there may be more of what it has got. Two are tried for it, so that many
        elements are handed out in few round trips."""
        for waiter in islice((waiter for waiter in line.values() if not waiter.is_trying and not waiter.is_woken), 2):
            self._wake(waiter)
        for waiter in self._whose_turn(group, line):
            self._wake(waiter)

    def _lines_of(self, waiter: Waiter) -> list[Line]:
        return [self._lines[name][waiter.route.row.group] for name in waiter.names]

    def serve(self) -> bool:
        """Tries those again whose keys have changed. Returns whether there were any."""
        if not self.has_work:
            return False
        self.has_work = False
        ready = [waiter for waiter in self.waiters.values() if waiter.is_woken and not waiter.is_trying]
        for waiter in ready:
            self._try_again(waiter)
        return bool(ready)

    def tick(self) -> None:
        """Ends what has waited long enough, and tries again what may have been missed."""
        for waiter in list(self.waiters.values()):
            if waiter.is_trying and self._has_timed_out(waiter):
                self.router.requests.give_up(waiter.session)
            elif 0 < waiter.deadline_ms <= self.server.now_ms:
                if not waiter.has_looked and not waiter.is_trying:  # there may be enough for all
                    self._try_again(waiter)
                if waiter.session.id in self.waiters:
                    self.finish(waiter.session, waiter.on_timeout)
        long_ago = self.server.node.now() - RETRY_SECONDS
        lines = [each for by_group in self._lines.values() for each in by_group.items()]
        for waiter in [waiter for group, line in lines for waiter in self._whose_turn(group, line)]:
            if not waiter.is_trying and waiter.tried_at < long_ago and waiter.session.id in self.waiters:
                self._try_again(waiter)

    def _has_timed_out(self, waiter: Waiter) -> bool:
        """Whether a try outlasts the command's own timeout because a leader is missing."""
        now, own = self.server.node.now(), blocking_seconds(waiter.route.row, waiter.asked)
        is_due = waiter.ends_with is not None or (own is not None and 0 < own <= now - waiter.began)
        is_long = now - waiter.tried_at >= self.server.failover_seconds()
        return is_due and is_long and self.router.lacks_leader(waiter.names)

    def next_deadline_ms(self) -> int | None:
        """When somebody's time is over."""
        return min((waiter.deadline_ms for waiter in self.waiters.values() if waiter.deadline_ms > 0), default=None)

    def key_counts(self) -> tuple[int, int]:
        """As `Blocking` says them: only XREADGROUP wants to hear that its key is gone."""
        lines = (by_group.get("stream", {}).values() for by_group in self._lines.values())
        of_groups = sum(any(waiter.route.name == "XREADGROUP" for waiter in line) for line in lines)
        return len(self._lines), of_groups

    # -- ends

    def finish(self, session: "Session", reply: bytes) -> None:
        """Ends a session's waiting, at once or when the present try is over."""
        waiter = self.waiters[session.id]
        if waiter.is_trying:
            waiter.ends_with = reply
            waiter.deadline_ms = 0
        else:
            self._end(waiter, reply)

    def unblock(self, session: "Session", *, with_error: bool) -> bool:
        """CLIENT UNBLOCK. False: the session does not wait."""
        waiter = self.waiters.get(session.id)
        if waiter is None or waiter.deadline_ms < 0:
            return False
        error = self.server.error_reply(UNBLOCKED) if with_error else None
        self.finish(session, waiter.on_timeout if error is None else encode(error, session.protocol))
        return True

    def _forget(self, session_id: int) -> None:
        waiter = self.waiters.pop(session_id, None)
        if waiter is None:
            return
        group = waiter.route.row.group
        for name, line in zip(waiter.names, self._lines_of(waiter)):
            del line[session_id]
            if not line:
                del self._lines[name][group]
                if not self._lines[name]:
                    del self._lines[name]
            elif group in _TAKERS:
                self._pass_on(group, line)
        if not self.waiters:
            self.router.shards.snapshot.note_keys(False)

    def forget(self, session: "Session") -> None:
        """A client is gone."""
        self._forget(session.id)


def _has_rival(line: Line) -> bool:
    """Whether a try that begins now would be ahead of somebody's, and take an element that is theirs."""
    for waiter in line.values():
        if waiter.has_met_other_type or not waiter.is_trying:
            return not waiter.has_met_other_type
    return False
