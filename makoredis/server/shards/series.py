"""The fastest path where there are several shards: equal commands for one shard, run together by its leader.

As `makoredis.server.series`, with the same limits, for commands with one key. What another node leads goes there
together, too (`joint_requests`). What several sessions write is one transaction, unless
transactions over several shards are in the way (`series_parts`).
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from time import perf_counter
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError, Fatal
from makoredis.base.ids import ShardId
from makoredis.data.access import Access
from makoredis.server.equal_requests import SERIES_MIN, Series, by_command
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

Finish = Callable[[Access, Sequence[Any], list[bytes], float], bool]
"""Takes what equal commands have done: their replies, the same encoded for each session, and when they began. False: it
is to be taken back."""


class ShardSeries:
    """Runs the series among what a turn has read."""

    def __init__(self, direct: "Direct") -> None:
        self.direct = direct
        self.server = direct.server
        self.routes = {word: route for word, route in direct.routes.items() if _is_fit(route)}
        self.shard = ShardId(0)
        """Where all of the last series has run, if that is here; else 0."""

    def run(self, work: Iterable[Work]) -> Iterable[Work]:
        """Executes the series in `work`, while `SeriesRunner.is_calm`. Returns what is left to be run."""
        by_name, left = by_command(work, self.routes, have_none_held=True)
        for name, items in by_name.items():
            left += [items[place] for place in self.run_series(self.routes[name], Series.of_items(name, items))]
        return left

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
        """Has a shard run a series. Returns whose requests are left, each to be run by itself."""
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
        assert series.columns is not None
        finish = partial(self._finish, route, shard, participant, series, names)
        return self.execute(
            participant, route, names, series.columns, series.counts, session.protocol, session, finish
        )

    def execute(
        self,
        participant: Participant,
        route: Route,
        names: list[Name],
        columns: Sequence[Sequence[bytes]],
        counts: Sequence[int],
        protocol: int,
        session: Session | None,
        finish: Finish,
    ) -> bool:
        """Runs equal commands on these keys as one transaction, unless one is locked. False: nothing has happened.

        Args:
            session: see `Direct.begin`.
        """
        if participant.in_place.locked(names, is_exclusive=route.is_write):
            return False
        assert route.series is not None
        access = self.direct.begin(participant, names[0][0], protocol, session)
        access.is_replica = bool(participant.locks) and not route.is_write
        started = perf_counter()
        try:
            replies = route.series(access, *columns)
            is_done = replies is not None and finish(access, replies, encode_runs(replies, counts, protocol), started)
        except Fatal:
            raise
        except ClientError:  # one request's
            is_done = False
        except Exception:  # noqa: BLE001 - what goes wrong ends its session alone
            self.server.log_failed_together(route.name)
            is_done = False
        finally:
            self.direct.done()
        if not is_done:
            access.rollback()
        return is_done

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
        words = [series.name]
        for session in series.sessions:
            session.last_command = words
        route.missed += replies.count(None)
        route.ran(perf_counter() - started, series.total)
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


def _is_fit(route: Route) -> bool:
    """Whether a command has a handler for series and one key, its first argument."""
    row = route.row
    return route.series is not None and row.first_key == row.last_key == 1
