"""The fastest path where there are several shards: equal commands, run together by their shard's leader.

As `makoredis.server.series`, with the same limits. What another node leads goes there together, too (`joint_requests`).
What several sessions write is one transaction, unless transactions over several shards are in the way (`series_parts`).
What else a turn has read may be in `mixed` series.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from time import perf_counter
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError, Fatal
from makoredis.base.ids import ShardId
from makoredis.cluster.messages import SubmitSeries
from makoredis.data.access import Access
from makoredis.server.equal_requests import SERIES_MIN, UNMIXED_MIN, Series, by_command
from makoredis.server.routes import Route
from makoredis.server.session import SEVERAL_SHARDS, Session, Work
from makoredis.server.shards.accounts import series_answered
from makoredis.server.shards.batches import REPLY_BYTES_MAX
from makoredis.server.shards.series_parts import Keys, parts_of
from makoredis.txn.participant import Participant
from resp.encode import encode_runs

if TYPE_CHECKING:
    from makoredis.server.shards.direct import Direct

COLUMNS_MAX = 32
"""Arguments of a command in a series, unless it has one key and a handler for series. One with more may take long, and
what is around it matters little."""


class Outcome:
    """What a series has done."""

    def __init__(self, answers: list[bytes], micros: int, missed: int, slow: list[tuple[int, int]]) -> None:
        """
        Args:
            answers: by session.
            micros: how long all commands took.
            missed: how many replies are null.
            slow: see `Series`.
        """
        self.answers = answers
        self.micros = micros
        self.missed = missed
        self.slow = slow


Finish = Callable[[Access, Outcome], bool]
"""Takes what a series has done. False: it is to be taken back."""


class ShardSeries:
    """Runs the series among what a turn has read."""

    def __init__(self, direct: "Direct") -> None:
        self.direct = direct
        self.server = direct.server
        self.routes = {word: route for word, route in direct.routes.items() if _is_fit(route)}
        """What may be in one."""
        self.shard = ShardId(0)
        """Where all of the last series has run, if that is here; else 0."""

    def run(self, work: Iterable[Work]) -> Iterable[Work]:
        """Executes the series in `work`, while `SeriesRunner.is_calm`. Returns what is left to be run."""
        by_name, others = by_command(work, self.routes, have_none_held=True)
        is_one_kind = len(by_name) == 1 and not others
        left: list[Work] = []
        for name, items in by_name.items():
            route = self.routes[name]
            is_mixed = not is_one_kind and len(items) < UNMIXED_MIN and _may_be_mixed(route, items)
            series = None if is_mixed else Series.of_items(name, items)
            if series is None or not _is_even(route, series):
                others += items
            else:
                left += [items[place] for place in self.run_series(route, series)]
        return left + self.direct.mixed.run(self.direct.reads.run(others))

    def run_series(self, route: Route, series: Series) -> Collection[int]:
        """Runs what can be of equal commands, shard by shard. Returns whose are left: places in `series.sessions`."""
        self.shard = ShardId(0)
        everyone = range(len(series.sessions))
        if not _is_even(route, series):
            return everyone
        keys = keys_of(route, series, series.sessions[0].database)
        table = self.direct.router.slots.table
        only = table.shard_of_all(keys.column)
        if only:
            return self._run_in(ShardId(only), route, series, keys)
        owners: dict[bytes, int] = {key: table.shard_of(key) for key in keys.column}
        left: list[int] = []
        for shard, places in _by_shard(keys.column, keys.counts, owners).items():
            part = series.of_sessions(places)
            if shard != SEVERAL_SHARDS:
                found = self._run_in(ShardId(shard), route, part, keys_of(route, part, keys.database))
                left += [places[at] for at in found]
            elif not (_is_simple(route) and self.direct.router.requests.joint.coordinate(route, part, owners)):
                left += places
        self.shard = ShardId(0)
        return left

    def _run_in(self, shard: ShardId, route: Route, series: Series, keys: Keys) -> Collection[int]:
        """Has a shard run a series. Returns whose requests are left, each to be run by itself."""
        everyone = range(len(series.sessions))
        participant = self.direct.serving(shard)
        if participant is None:
            return () if self.direct.router.requests.joint.ask(series, shard) else everyone
        if not self.direct.owns(participant, keys.column):
            return everyone
        parts = parts_of(participant, keys, is_exclusive=route.is_write)
        if parts is None:
            return () if self._run(route, shard, participant, series, keys) else everyone
        left = parts.locked
        for places in parts.free:
            part = series.of_sessions(places)
            if not self._run(route, shard, participant, part, keys_of(route, part, keys.database)):
                left += places
        return left

    def _run(self, route: Route, shard: ShardId, participant: Participant, series: Series, keys: Keys) -> bool:
        """Runs a series here. Returns what `execute` does."""
        session = series.sessions[0]
        finish = partial(self._finish, route, shard, participant, series, keys)
        return self.execute(participant, route, keys, series, session.protocol, session, finish)

    def execute(
        self,
        participant: Participant,
        route: Route,
        keys: Keys,
        series: Series,
        protocol: int,
        session: Session | None,
        finish: Finish,
    ) -> bool:
        """Runs a series on these keys as one transaction. They are free, unless the part before has locked them.

        Args:
            session: see `Direct.begin`.
        Returns: False if nothing has happened.
        """
        if participant.is_synchronous and participant.in_place.locked(keys.names, is_exclusive=route.is_write):
            return False
        access = self.direct.begin(participant, keys.database, protocol, session)
        access.is_replica = bool(participant.locks) and not route.is_write
        is_done = False
        try:
            is_done = finish(access, self._run_equal(access, route, series))
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - what goes wrong ends its session alone
            self.server.log_failed_together(route.name)
        finally:
            self.direct.done()
        if not is_done:
            access.rollback()
        return is_done

    def _run_equal(self, access: Access, route: Route, series: Series) -> Outcome:
        assert series.columns is not None
        started = perf_counter()
        replies: Sequence[Any] | None = None
        if route.series is not None:
            with suppress(ClientError):  # one request's
                replies = route.series(access, *series.columns)
        if replies is None:  # or they have options, for example, that the handler for many does not know
            access.rollback()
            replies = self.server.series.each(access, route, series)
        answers = encode_runs(replies, series.counts, access.protocol)
        return Outcome(answers, int((perf_counter() - started) * 1e6), replies.count(None), series.slow)

    def _finish(
        self,
        route: Route,
        shard: ShardId,
        participant: Participant,
        series: Series,
        keys: Keys,
        access: Access,
        outcome: Outcome,
    ) -> bool:
        """Answers sessions of this node."""
        answers = outcome.answers
        self.shard = shard
        is_together = bool(access.effects) and len(series.sessions) > 1
        if access.effects and sum(map(len, answers)) > REPLY_BYTES_MAX:
            return False
        if is_together and not route.is_write:
            return False  # a read that deletes what has expired is somebody's transaction
        if is_together:
            self.direct.finish_together(participant, keys.names, series, answers, shard)
        elif access.effects or len(participant.pending):
            for (session, own), data in zip(series.by_session(), answers):
                names = [(keys.database, key) for argv in own for key in route.row.keys(argv)]
                self.direct.finish(session, participant, names, data, shard, own)
        else:
            self.direct.answer(participant, series.sessions, answers)
        series.note_last_commands()
        series_answered(route, series.total, outcome.micros, outcome.missed)
        return True


def keys_of(route: Route, series: Series | SubmitSeries, database: int) -> Keys:
    """What a series touches."""
    columns, row = series.columns, route.row
    assert columns is not None
    last = row.last_key if row.last_key > 0 else len(columns) + 1 + row.last_key
    named = columns[row.first_key - 1 : last : row.key_step]
    if len(named) == 1:
        return Keys(database, named[0], series.counts)
    return Keys(database, list(chain.from_iterable(zip(*named))), [count * len(named) for count in series.counts])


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


def _may_be_mixed(route: Route, items: list[Work]) -> bool:
    """Whether a few of them may as well be among other commands. A handler for series shares work among slow reads, and
    within a pipeline."""
    is_quick = route.is_write or "fast" in route.row.flags
    return route.series is None or (is_quick and all(len(requests) == 1 for _, requests in items))


def _is_fit(route: Route) -> bool:
    """Whether a command may be in a series, and how many arguments it has tells which of them are keys."""
    return route.is_in_series and route.row.first_key > 0


def _is_simple(route: Route) -> bool:
    """Whether a command has a handler for series and one key, its first argument."""
    row = route.row
    return route.series is not None and row.first_key == row.last_key == 1


def _is_even(route: Route, series: Series) -> bool:
    """Whether there are enough requests, all with the same number of arguments, and that is right."""
    count = len(series.columns or ())
    is_right = count > 0 and route.row.accepts(count + 1) and (count <= COLUMNS_MAX or _is_simple(route))
    return is_right and series.total >= SERIES_MIN
