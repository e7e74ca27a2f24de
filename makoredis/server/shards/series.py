"""The fastest path where there are several shards: commands with one key, run together by the leader of its shard.

As `makoredis.server.series`, with the same limits. Beside series of equal commands there are *mixed* ones: quick
commands of any kind, one of each session, all reads or all writes (docs/adr/0065). What another node leads goes there
together, too (`joint_requests`). What several sessions write is one transaction, unless transactions over several
shards are in the way (`series_parts`).
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from time import perf_counter
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError, Fatal
from makoredis.base.ids import ShardId
from makoredis.cluster.messages import SubmitSeries
from makoredis.data.access import Access
from makoredis.server.equal_requests import SERIES_MIN, UNMIXED_MIN, Series, by_command, may_join
from makoredis.server.routes import Route
from makoredis.server.session import SEVERAL_SHARDS, Session, Work
from makoredis.server.shards.keys import Name
from makoredis.server.shards.series_parts import distinct_names, parts_of
from makoredis.txn.participant import Participant
from resp.encode import encode_runs

if TYPE_CHECKING:
    from makoredis.server.shards.direct import Direct

REPLY_BYTES_MAX = 64 * 1024
"""As long as the replies may be that the log keeps of one transaction."""
MIXED_BYTES_MAX = 4096
"""Of a request in a mixed series: others are not to wait for a long one."""

Finish = Callable[[Access, Sequence[Any], list[bytes], float], bool]
"""Takes what a series has done: their replies, the same encoded for each session, and when they began. False: it
is to be taken back."""


class ShardSeries:
    """Runs the series among what a turn has read."""

    def __init__(self, direct: "Direct") -> None:
        self.direct = direct
        self.server = direct.server
        self.quick = {word: route for word, route in direct.routes.items() if _is_quick(route)}
        """What may be in a mixed series."""
        self.routes = {word: route for word, route in direct.routes.items() if _is_fit(route)}
        """What may be in one of equal commands."""
        self.shard = ShardId(0)
        """Where all of the last series has run, if that is here; else 0."""

    def run(self, work: Iterable[Work]) -> Iterable[Work]:
        """Executes the series in `work`, while `SeriesRunner.is_calm`. Returns what is left to be run."""
        by_name, others = by_command(work, self.routes, have_none_held=True)
        is_one_kind = len(by_name) == 1 and not others
        left: list[Work] = []
        for name, items in by_name.items():
            are_few = len(items) < UNMIXED_MIN and all(len(requests) == 1 for _, requests in items)
            if are_few and name in self.quick and not is_one_kind:
                others += items
            else:
                left += [items[place] for place in self.run_series(self.routes[name], Series.of_items(name, items))]
        return left + self._run_mixed(others)

    def _run_mixed(self, work: list[Work]) -> list[Work]:
        """Runs together what can be of different commands. Returns what is left."""
        left: list[Work] = []
        found: dict[tuple[ShardId, bool, int, int], list[Work]] = {}
        slots = self.direct.router.slots
        for item in work:
            session, requests = item
            argv = requests[0]
            route = self.route_in_mixed(argv) if len(requests) == 1 else None
            if route is None or sum(map(len, argv)) > MIXED_BYTES_MAX or not may_join(session) or session.held:
                left.append(item)
            else:
                kind = (slots.shard_of(argv[1]), route.is_write, session.database, session.protocol)
                found.setdefault(kind, []).append(item)
        for kind, items in found.items():
            series = Series.of_mixed([item[0] for item in items], [item[1][0] for item in items])
            keys = list(dict.fromkeys([argv[1] for argv in series.requests]))
            left += [items[place] for place in self._run_in(kind[0], self.quick[series.requests[0][0]], series, keys)]
        return left

    def route_in_mixed(self, argv: list[bytes]) -> Route | None:
        """That of a request, if it may be in a mixed series: it is quick, and its first argument is its only key."""
        route = self.quick.get(argv[0])
        if route is None or not route.row.accepts(len(argv)):
            return None
        return route if route.row.last_key == 1 or len(argv) == 2 else None

    def run_series(self, route: Route, series: Series) -> Collection[int]:
        """Runs what can be of equal commands, shard by shard. Returns whose are left: places in `series.sessions`."""
        self.shard = ShardId(0)
        everyone = range(len(series.sessions))
        if series.total < SERIES_MIN or not series.columns or not route.row.accepts(len(series.columns) + 1):
            return everyone
        column = series.columns[0]
        first = column[0]
        shard_of = self.direct.router.slots.shard_of
        if column[-1] == first and column.count(first) == len(column):  # often it is one key
            return self._run_in(shard_of(first), route, series, [first])
        owners: dict[bytes, int] = {key: shard_of(key) for key in column}
        shards = set(owners.values())
        if len(shards) == 1:
            return self._run_in(ShardId(shards.pop()), route, series, list(owners))
        left: list[int] = []
        for shard, places in _by_shard(column, series.counts, owners).items():
            part = series.of_sessions(places)
            assert part.columns is not None
            if shard != SEVERAL_SHARDS:
                keys = list(dict.fromkeys(part.columns[0]))
                left += [places[at] for at in self._run_in(ShardId(shard), route, part, keys)]
            elif not self.direct.router.requests.joint.coordinate(route, part, owners):
                left += places
        self.shard = ShardId(0)
        return left

    def _run_in(self, shard: ShardId, route: Route, series: Series, keys: list[bytes]) -> Collection[int]:
        """Has a shard run a series. Returns whose requests are left, each to be run by itself.

        Args:
            route: of its first command; the others read, or write, as that does.
        """
        everyone = range(len(series.sessions))
        participant = self.serving(shard)
        if participant is None:
            return () if self.direct.router.requests.joint.ask(route, series, shard) else everyone
        if not self.owns(participant, keys):
            return everyone
        assert series.columns is not None
        database = series.sessions[0].database
        names = [(database, key) for key in keys]
        parts = parts_of(participant, route, names, series.columns[0], series.counts)
        if parts is None:
            return () if self._run(route, shard, participant, series, names) else everyone
        left = parts.locked
        for places in parts.free:
            part = series.of_sessions(places)
            assert part.columns is not None
            if not self._run(route, shard, participant, part, distinct_names(database, part.columns[0])):
                left += places
        return left

    def serving(self, shard: ShardId) -> Participant | None:
        """See `Shards.serving`."""
        if self.server.node.now() >= self.direct.shards.tick_due:
            self.server.node.account_time()
        return self.direct.shards.serving(shard)

    def owns(self, participant: Participant, keys: list[bytes]) -> bool:
        """Whether a leader has all these keys."""
        shard_of = (participant.space.slot_table or self.direct.router.slots.table).shard_of
        return {shard_of(key) for key in keys} == {participant.shard}

    def _run(self, route: Route, shard: ShardId, participant: Participant, series: Series, names: list[Name]) -> bool:
        """Runs a series here. False: nothing has happened."""
        session = series.sessions[0]
        finish = partial(self._finish, route, shard, participant, series, names)
        return self.execute(participant, route, names, series, session.protocol, session, finish)

    def execute(
        self,
        participant: Participant,
        route: Route,
        names: list[Name],
        series: Series | SubmitSeries,
        protocol: int,
        session: Session | None,
        finish: Finish,
    ) -> bool:
        """Runs a series on these keys as one transaction, unless one is locked. False: nothing has happened.

        Args:
            session: see `Direct.begin`.
        """
        if participant.in_place.locked(names, is_exclusive=route.is_write):
            return False
        access = self.direct.begin(participant, names[0][0], protocol, session)
        access.is_replica = bool(participant.locks) and not route.is_write
        started = perf_counter()
        try:
            replies = self._replies(access, route, series)
            answers = [] if replies is None else encode_runs(replies, series.counts, protocol)
            is_done = replies is not None and finish(access, replies, answers, started)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - what goes wrong ends its session alone
            self.server.log_failed_together(route.name)
            is_done = False
        finally:
            self.direct.done()
        if not is_done:
            access.rollback()
        return is_done

    def _replies(self, access: Access, route: Route, series: Series | SubmitSeries) -> Sequence[Any] | None:
        """Runs the commands. None: it has to be done request by request."""
        dispatcher = self.server.dispatcher
        if series.mixed:
            return [dispatcher.invoke(access, self.quick[argv[0]], argv) for argv in series.mixed]
        assert route.series is not None and series.columns is not None
        with suppress(ClientError):  # one request's
            replies: Sequence[Any] | None = route.series(access, *series.columns)
            if replies is not None:
                return replies
        if not route.is_write:
            return None
        access.rollback()  # they have options, for example, that the handler for many does not know
        return [dispatcher.invoke(access, route, [series.name, *arguments]) for arguments in zip(*series.columns)]

    def _finish(
        self,
        route: Route,
        shard: ShardId,
        participant: Participant,
        series: Series,
        names: list[Name],
        access: Access,
        replies: Sequence[Any],
        answers: list[bytes],
        started: float,
    ) -> bool:
        """Answers sessions of this node."""
        self.shard = shard
        is_together = bool(access.effects) and len(series.sessions) > 1
        if access.effects and sum(map(len, answers)) > REPLY_BYTES_MAX:
            return False
        if is_together and not route.is_write:
            return False  # a read that deletes what has expired is somebody's transaction
        if is_together:
            self.direct.finish_together(participant, names, series, answers, shard)
        elif access.effects or len(participant.pending):
            for (session, own), data in zip(series.by_session(), answers):
                own_names = [(session.database, key) for key in {argv[1] for argv in own}]
                self.direct.finish(session, participant, own_names, data, shard, own)
        else:
            self.direct.answer(participant, series.sessions, answers)
        series.note_last_commands()
        accounts = self.direct.router.requests.accounts
        accounts.series_answered(route, series, answers, perf_counter() - started, replies.count(None))
        return True


def _by_shard(column: Sequence[bytes], counts: list[int], owners: Mapping[bytes, int]) -> dict[int, list[int]]:
    """The places of the sessions by the shard of their keys, or `SEVERAL_SHARDS`."""
    found: dict[int, list[int]] = {}
    end = 0
    for place, count in enumerate(counts):
        shard = owners[column[end]]
        if count > 1 and any(owners[key] != shard for key in column[end : end + count]):
            shard = SEVERAL_SHARDS
        end += count
        found.setdefault(shard, []).append(place)
    return found


def _is_quick(route: Route) -> bool:
    """Whether a command takes little time, and has its keys in front."""
    row = route.row
    is_fast = "fast" in row.flags or route.name == "SET"
    return route.is_in_series and is_fast and row.first_key == 1 and row.last_key in (1, -1)


def _is_fit(route: Route) -> bool:
    """Whether a command has a handler for series and one key, its first argument."""
    row = route.row
    return route.series is not None and row.first_key == row.last_key == 1
