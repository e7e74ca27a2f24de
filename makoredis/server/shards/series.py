"""The fastest path where there are several shards: plain commands for one shard, run together by its leader.

As `makoredis.server.series`, with the same limits. Beside series of equal commands with one key there are *mixed* ones:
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
from makoredis.server.shards.performing import CUT_BYTES
from makoredis.server.shards.series_parts import Keys, parts_of
from makoredis.txn.participant import Participant
from resp.encode import encode, encode_runs

if TYPE_CHECKING:
    from makoredis.server.shards.direct import Direct

REPLY_BYTES_MAX = 64 * 1024
"""As long as the replies may be that the log keeps of one transaction."""
MIXED_BYTES_MAX = 4096
"""Of a request in a mixed series: others are not to wait for a long one."""


class Outcome:
    """What a series has done."""

    def __init__(self, answers: list[bytes], micros: list[int], missed: int = 0) -> None:
        """
        Args:
            answers: by session. Of a mixed series, whose answers are long, only the first requests are run.
            micros: how long all commands took; of a mixed series, each.
            missed: how many replies to equal commands are null.
        """
        self.answers = answers
        self.micros = micros
        self.missed = missed


Finish = Callable[[Access, Outcome], bool]
"""Takes what a series has done. False: it is to be taken back."""
_Kind = tuple[ShardId, bool, int, int]
"""What the requests of a mixed series have in common: shard, whether they write, database and protocol."""


class ShardSeries:
    """Runs the series among what a turn has read."""

    def __init__(self, direct: "Direct") -> None:
        self.direct = direct
        self.server = direct.server
        self.mixable = {word: route for word, route in direct.routes.items() if _is_mixable(route)}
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
            if are_few and name in self.mixable and not is_one_kind:
                others += items
            else:
                left += [items[place] for place in self.run_series(self.routes[name], Series.of_items(name, items))]
        return left + self._run_mixed(others)

    def _run_mixed(self, work: list[Work]) -> list[Work]:
        """Runs together what can be of different commands. Returns what is left."""
        left: list[Work] = []
        found: dict[_Kind, list[Work]] = {}
        for item in work:
            own = self._kind_of(*item)
            (left if own is None else found.setdefault(own, [])).append(item)
        for kind, items in found.items():
            series = Series.of_mixed([item[0] for item in items], [item[1][0] for item in items])
            left += [items[place] for place in self._run_in(kind[0], self.mixable[series.requests[0][0]], series)]
        return left

    def _kind_of(self, session: Session, requests: Sequence[list[bytes]]) -> _Kind | None:
        """The mixed series that a session's request may be in; None: there is none."""
        argv = requests[0]
        route = self.route_in_mixed(argv) if len(requests) == 1 else None
        if route is None or not may_join(session) or session.held or sum(map(len, argv)) > MIXED_BYTES_MAX:
            return None
        shard = self.direct.shard_of(route, argv)
        return (ShardId(shard), route.is_write, session.database, session.protocol) if shard else None

    def route_in_mixed(self, argv: list[bytes]) -> Route | None:
        """That of a request, if it may be in a mixed series."""
        route = self.mixable.get(argv[0])
        return route if route is not None and route.row.accepts(len(argv)) else None

    def keys_of(self, series: Series | SubmitSeries, database: int) -> Keys:
        """What a series touches."""
        if not series.mixed:
            assert series.columns is not None
            return Keys(database, series.columns[0], series.counts)
        each = [self.mixable[argv[0]].row.keys(argv) for argv in series.mixed]
        return Keys(database, [key for keys in each for key in keys], [len(keys) for keys in each])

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
            return self._run_in(shard_of(first), route, series)
        owners: dict[bytes, int] = {key: shard_of(key) for key in column}
        shards = set(owners.values())
        if len(shards) == 1:
            return self._run_in(ShardId(shards.pop()), route, series)
        left: list[int] = []
        for shard, places in _by_shard(column, series.counts, owners).items():
            part = series.of_sessions(places)
            if shard != SEVERAL_SHARDS:
                left += [places[at] for at in self._run_in(ShardId(shard), route, part)]
            elif not self.direct.router.requests.joint.coordinate(route, part, owners):
                left += places
        self.shard = ShardId(0)
        return left

    def _run_in(self, shard: ShardId, route: Route, series: Series) -> Collection[int]:
        """Has a shard run a series. Returns whose requests are left, each to be run by itself.

        Args:
            route: of its first command; the others read, or write, as that does.
        """
        everyone = range(len(series.sessions))
        participant = self.serving(shard)
        if participant is None:
            return () if self.direct.router.requests.joint.ask(route, series, shard) else everyone
        database = series.sessions[0].database
        keys = self.keys_of(series, database)
        if not self.owns(participant, keys.names):
            return everyone
        parts = parts_of(participant, route, keys)
        if parts is None:
            return everyone[self._run(route, shard, participant, series, keys.names) :]
        left = parts.locked
        for places in parts.free:
            part = series.of_sessions(places)
            left += places[self._run(route, shard, participant, part, self.keys_of(part, database).names) :]
        return left

    def serving(self, shard: ShardId) -> Participant | None:
        """See `Shards.serving`."""
        if self.server.node.now() >= self.direct.shards.tick_due:
            self.server.node.account_time()
        return self.direct.shards.serving(shard)

    def owns(self, participant: Participant, names: list[Name]) -> bool:
        """Whether a leader has all these keys."""
        shard_of = (participant.space.slot_table or self.direct.router.slots.table).shard_of
        return {shard_of(key) for _, key in names} == {participant.shard}

    def _run(self, route: Route, shard: ShardId, participant: Participant, series: Series, names: list[Name]) -> int:
        """Runs a series here. Returns what `execute` does."""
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
    ) -> int:
        """Runs a series on these keys as one transaction, unless one is locked.

        Args:
            session: see `Direct.begin`.
        Returns: of how many sessions, the first ones. Nothing has happened of the others' requests.
        """
        if participant.in_place.locked(names, is_exclusive=route.is_write):
            return 0
        access = self.direct.begin(participant, names[0][0], protocol, session)
        access.is_replica = bool(participant.locks) and not route.is_write
        count = 0
        try:
            outcome = self._run_each(access, route, series) if series.mixed else self._run_equal(access, route, series)
            if outcome is not None and finish(access, outcome):
                count = len(outcome.answers)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - what goes wrong ends its session alone
            self.server.log_failed_together(route.name)
        finally:
            self.direct.done()
        if not count:
            access.rollback()
        return count

    def _run_each(self, access: Access, route: Route, series: Series | SubmitSeries) -> Outcome:
        """Runs different commands, until their answers are half as long as those of a series may be."""
        outcome, dispatcher = Outcome([], []), self.server.dispatcher
        room = (REPLY_BYTES_MAX if route.is_write else CUT_BYTES) // 2
        started = perf_counter()
        for argv in series.mixed:
            data = encode(dispatcher.invoke(access, self.mixable[argv[0]], argv), access.protocol)
            ended = perf_counter()
            outcome.answers.append(data)
            outcome.micros.append(int((ended - started) * 1e6))
            started, room = ended, room - len(data)
            if room < 0:
                break
        return outcome

    def _run_equal(self, access: Access, route: Route, series: Series | SubmitSeries) -> Outcome | None:
        """Runs equal commands. None: it has to be done request by request."""
        assert route.series is not None and series.columns is not None
        started = perf_counter()
        replies: Sequence[Any] | None = None
        with suppress(ClientError):  # one request's
            replies = route.series(access, *series.columns)
        if replies is None:
            if not route.is_write:
                return None
            access.rollback()  # they have options, for example, that the handler for many does not know
            dispatcher = self.server.dispatcher
            replies = [dispatcher.invoke(access, route, [series.name, *words]) for words in zip(*series.columns)]
        answers = encode_runs(replies, series.counts, access.protocol)
        return Outcome(answers, [int((perf_counter() - started) * 1e6)], replies.count(None))

    def _finish(
        self,
        route: Route,
        shard: ShardId,
        participant: Participant,
        series: Series,
        names: list[Name],
        access: Access,
        outcome: Outcome,
    ) -> bool:
        """Answers sessions of this node."""
        answers = outcome.answers
        if len(answers) < len(series.sessions):
            series = series.of_sessions(range(len(answers)))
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
                keys = {key for argv in own for key in self.direct.routes[argv[0]].row.keys(argv)}
                own_names = [(session.database, key) for key in keys]
                self.direct.finish(session, participant, own_names, data, shard, own)
        else:
            self.direct.answer(participant, series.sessions, answers)
        series.note_last_commands()
        self.direct.router.requests.accounts.series_answered(route, series, answers, outcome.micros, outcome.missed)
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


def _is_mixable(route: Route) -> bool:
    """Whether a plain command may be among others. Slow reads are left to a handler for series, which shares work."""
    shares_work = route.series is not None and not route.is_write and "fast" not in route.row.flags
    return route.may_be_in_series and not shares_work


def _is_fit(route: Route) -> bool:
    """Whether a command has a handler for series and one key, its first argument."""
    row = route.row
    return route.series is not None and row.first_key == row.last_key == 1
