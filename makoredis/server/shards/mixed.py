"""Mixed series, on their clients' node: what sessions have sent for one shard, whatever commands that is, goes to its
leader together (docs/adr/0065, 0067). Each has one batch in it (`batches`), and all may write, or none.

A batch that is not plain is executed in its series or not at all. If the leader declines it, or is lost and has not
executed it, its requests are the session's next ones again, and go the way of `router` one by one.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from makoredis.base.ids import ShardId
from makoredis.cluster.messages import Circumstances
from makoredis.server.equal_requests import MIXED, SERIES_MIN, Series, may_join
from makoredis.server.session import Session, Work
from makoredis.server.shards.batches import Batch, Batches, Done
from makoredis.server.shards.keys import Name
from makoredis.server.shards.scripts import is_unknown, library_digests, text_of
from makoredis.txn.messages import WatchedKey
from makoredis.txn.participant import Participant
from resp.replies import OK, QUEUED

if TYPE_CHECKING:
    from makoredis.server.shards.direct import Direct

REQUESTS_MAX: Final = 16
"""Of a batch."""
BYTES_MAX: Final = 4096
"""Of its arguments: others are not to wait for a long one."""
WATCHED_MAX: Final = 64
"""Keys that its session watches: they are copied for each batch."""
ALONE_SECONDS = 1.0
"""So long a session whose batch was declined has none but plain ones: its next ones are likely to be declined, too."""

_Kind = tuple[int, bool, int, int]
"""What the batches of a series have in common: shard, whether they may write, database and protocol."""


class Members:
    """Of a series."""

    def __init__(self) -> None:
        self.sessions: list[Session] = []
        self.batches: list[Batch] = []

    def series(self, places: Sequence[int]) -> Series:
        """Some of them as one."""
        return Series.of_items(MIXED, self.work(places))

    def work(self, places: Sequence[int]) -> list[Work]:
        """The same, each by itself."""
        return [(self.sessions[place], self.batches[place].requests) for place in places]


class MixedSeries:
    """Runs them among what a turn has read."""

    def __init__(self, direct: "Direct") -> None:
        self.direct = direct
        self.server = direct.server
        self.batches = Batches(direct)
        self.written: tuple[int, int] = (0, 0)
        """If all batches of the last `run` may write and were for one shard: that, and how many they were."""
        self._alone_until: dict[int, float] = {}
        """By session, monotonic seconds."""
        self._watched_before: dict[int, dict[Name, int]] = {}
        """By session, `Session.watch_marks` before its last batch, if that has changed them."""

    def run(self, work: Iterable[Work]) -> list[Work]:
        """Returns what is left to be run."""
        left: list[Work] = []
        found: dict[_Kind, Members] = {}
        for item in work:
            session = item[0]
            batch = self._batch_of(session, item[1])
            shard = 0 if batch is None else self.direct.router.slots.table.shard_of_all(batch.keys)
            if batch is None or not shard:
                left.append(item)
                continue
            kind = (shard, batch.is_write, session.database, session.protocol)
            members = found.get(kind)
            if members is None:
                members = found[kind] = Members()
            members.sessions.append(session)
            members.batches.append(batch)
        self.written = (0, 0)
        for (shard, is_write, _, _), members in found.items():
            places = self._run_in(ShardId(shard), members)
            left += members.work(places)
            if is_write and not places and len(found) == 1:
                self.written = (shard, len(members.sessions))
        return left

    def run_few(self, work: Iterable[Work]) -> Iterable[Work]:
        """The same for too few requests to make a series of. Those that are not plain cost less here all the same."""
        for _, requests in work:
            name = requests[0][0]
            if name not in self.direct.routes and name in self.batches.routes and self.server.series.is_calm():
                return self.run(work)
        return work

    def _batch_of(self, session: Session, requests: Sequence[list[bytes]]) -> Batch | None:
        """None: they go by themselves."""
        if len(requests) > REQUESTS_MAX or not may_join(session) or session.held:
            return None
        size = 0
        for argv in requests:
            for word in argv:
                size += len(word)
        batch = self.batches.of(requests) if size <= BYTES_MAX else None
        if batch is None or batch.is_plain:
            return batch
        is_alone = bool(self._alone_until) and self._alone_until.get(session.id, 0.0) > self.server.node.now()
        if is_alone or len(session.watch_marks) > WATCHED_MAX:
            return None
        for route, argv in zip(batch.routes, requests):
            if route.runs_scripts and is_unknown(self.server, route, argv):
                return None
        waiting = self.direct.router.waiting
        if waiting.waiters and waiting.would_overtake(session.database, batch.routes, batch.keys):
            return None
        if session.watch_marks and batch.first_multi >= 0:
            watches = [WatchedKey(number, key, ts) for (number, key), ts in session.watch_marks.items()]
            is_first = batch.first_multi == int(batch.routes[0].name == "WATCH")
            if not is_first or any(watch.db != session.database for watch in watches):
                return None
            batch.watch(watches)
        return batch if batch.keys else None

    def _run_in(self, shard: ShardId, members: Members) -> Sequence[int]:
        """Has a shard run a series. Returns the places of those that are left."""
        batches, first = members.batches, members.sessions[0]
        everyone = range(len(batches))
        participant = self.direct.serving(shard)
        if participant is None:
            series = members.series(everyone)
            if not self.direct.router.requests.joint.ask(series, shard, self._circumstances(members)):
                return everyone
            for session, batch in zip(members.sessions, batches):
                self._begun(session, batch)
            return ()
        if len(batches) < SERIES_MIN and all(batch.is_plain for batch in batches):
            return everyone
        if not self.direct.owns(participant, [key for batch in batches for key in batch.keys]):
            return everyone
        finish = partial(self._finish, participant, members)
        left = self.batches.run(participant, batches, first.database, first.protocol, first, {}, finish)
        for place in left:
            if batches[place].is_declined:
                self._keep_alone(members.sessions[place])
        return left

    def _circumstances(self, members: Members) -> Circumstances | None:
        """What another node has to know to run them."""
        watches: dict[int, list[WatchedKey]] = {}
        texts: dict[bytes, bytes] = {}
        has_functions = False
        for session, batch in zip(members.sessions, members.batches):
            if batch.watches:
                watches[session.id] = batch.watches
            for route, argv in zip(batch.routes, batch.requests) if batch.has_scripts else ():
                has_functions = has_functions or route.name.startswith("FCALL")
                text = text_of(self.server, route, argv)
                if text is not None:
                    texts[argv[1]] = text
        libraries = library_digests(self.server) if has_functions else None
        return Circumstances(watches, texts, libraries) if watches or texts or has_functions else None

    def _begun(self, session: Session, batch: Batch) -> None:
        """EXEC forgets the watched keys."""
        if batch.is_plain:
            return
        if session.watch_marks:
            self._watched_before[session.id] = dict(session.watch_marks)
            if batch.first_multi >= 0:
                session.watch_marks.clear()
        elif self._watched_before:
            self._watched_before.pop(session.id, None)

    def _finish(self, participant: Participant, members: Members, done: Done) -> None:
        """Answers sessions of this node."""
        direct, shard, series = self.direct, participant.shard, members.series(done.places)
        batches = [members.batches[place] for place in done.places]
        for session, batch in zip(series.sessions, batches):
            self._begun(session, batch)
        if participant.in_place.access.effects and len(batches) > 1:
            direct.finish_together(participant, done.names, series, done.answers, shard)
        elif participant.in_place.access.effects or len(participant.pending):
            for session, batch, data in zip(series.sessions, batches, done.answers):
                names = [(session.database, key) for key in batch.keys] + done.unnamed
                direct.finish(session, participant, names, data, shard, batch.requests)
        else:
            direct.answer(participant, series.sessions, done.answers)
        series.note_last_commands()
        direct.router.requests.accounts.mixed_answered(series, done.micros, done.nulls)
        for session, batch in zip(series.sessions, batches):
            if not batch.is_plain and not batch.is_write:
                names = [(session.database, key) for key in batch.keys]
                self.note_watched(session, batch.requests, participant.in_place.ts_of(names))

    # -- when a batch is over

    def note_all_watched(self, series: Series, ts: int) -> None:
        """`note_watched` for those that have waited for the same."""
        requests, end = series.requests, 0
        for session, count in zip(series.sessions, series.counts):
            if requests[end][0] not in self.direct.routes:
                self.note_watched(session, requests[end : end + count], ts)
            end += count

    def note_watched(self, session: Session, requests: Sequence[list[bytes]], ts: int) -> None:
        """A batch has seen its keys as of this timestamp: so has WATCH, unless EXEC has followed."""
        routes = self.batches.routes
        if routes[requests[0][0]].name == "WATCH" and (len(requests) == 1 or routes[requests[1][0]].is_data):
            for key in requests[0][1:]:
                session.watch_marks.setdefault((session.database, key), ts)

    def hand_back(self, session: Session, requests: list[list[bytes]]) -> None:
        """A batch was not executed, and never will be: the session is as it was before."""
        if any(argv[0] not in self.direct.routes for argv in requests):
            session.watch_marks = self._watched_before.pop(session.id, {})
        session.backlog.extendleft(reversed(requests))
        self._keep_alone(session)
        self.server.reactor.resume(session)

    def _keep_alone(self, session: Session) -> None:
        self._alone_until[session.id] = self.server.node.now() + ALONE_SECONDS

    def failed(self, requests: Sequence[list[bytes]], error: bytes) -> list[bytes]:
        """The replies to requests of which it is not known what has become."""
        replies: list[bytes] = []
        is_in_multi = False
        for argv in requests:
            name = self.server.routes.find(argv).name
            is_in_multi = name == "MULTI" or (is_in_multi and name != "EXEC")
            replies.append(OK.encoded if name == "MULTI" else QUEUED.encoded if is_in_multi else error)
        return replies

    def session_closed(self, session: Session) -> None:
        self._alone_until.pop(session.id, None)
        self._watched_before.pop(session.id, None)
