"""The fastest path where there are several shards: equal commands for one shard, run together by its leader.

As `makoredis.server.series`, with the same limits, for commands with one key. What another node leads goes there
together, too (`joint_requests`). What several sessions write is one transaction. Where transactions over several shards
are in the way, a series falls into parts:

* Who wants a key that is locked is left to `Direct`, or submitted for the other node, and waits for the lock.
* The others are one transaction for each set of shards whose unfinished work they see; mostly there is none. So no
  client waits on another's account for a shard that is down.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from time import perf_counter
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError, Fatal
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed, record, wire_encode
from makoredis.cluster.messages import SeriesSubmitted, Submit, SubmitSeries
from makoredis.cluster.shards import Shards, Ticket
from makoredis.data.access import Access
from makoredis.server.equal_requests import SERIES_MIN, Series, by_command, part_of, requests_in
from makoredis.server.routes import Route
from makoredis.server.session import SEVERAL_SHARDS, Session, Work
from makoredis.server.shards.keys import Name, locks_on
from makoredis.server.shards.operations import Run
from makoredis.server.shards.performing import CUT_BYTES
from makoredis.txn.gate import Gate
from makoredis.txn.messages import Part
from makoredis.txn.participant import Participant
from makoredis.txn.pending import NO_SHARDS
from makoredis.txn.requests import JointAnswers
from resp.encode import encode_runs

if TYPE_CHECKING:
    from makoredis.server.shards.direct import Direct

REPLY_BYTES_MAX = 64 * 1024
"""As long as the replies may be that the log keeps of one transaction."""

Finish = Callable[[Access, Sequence[Any], list[bytes], float], bool]
"""Takes what equal commands have done: their replies, the same encoded for each session, and when they began. False: it
is to be taken back."""


@record
class Parts:
    """Sessions of a series, by their places in it."""

    locked: list[int]
    """They want a key that is."""
    free: list[list[int]]
    """The others, by the shards that they will wait for; the fewest first, since later ones may see what these do."""


class AnswerElsewhere:
    """What clients of another node are answered, at its gate."""

    def __init__(self, shards: Shards, node: NodeId, message: SubmitSeries, answer: SeriesSubmitted) -> None:
        self.shards = shards
        self.node = node
        self.message = message
        self.answer = answer

    def wait_at(self, gate: Gate | None) -> None:
        """Leaves when that opens; None: at once."""
        if gate is None or gate.is_open:
            self.release()
        else:
            gate.waiters.append(self)

    def release(self) -> None:
        """The gate has opened."""
        self.shards.send(self.node, self.answer)

    def turn_away(self) -> None:
        """It never will. Whether the requests are executed, the shard's next leader knows."""
        for session, sequence in zip(self.message.sessions, self.message.sequences):
            self.shards.turn_away(Ticket(self.node, self.message.incarnation, session, sequence))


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
        participant = self._serving(shard)
        if participant is None:
            return () if self.direct.router.requests.joint.ask(route, series, shard) else everyone
        if not self._owns(participant, keys):
            return everyone
        assert series.columns is not None
        database = series.sessions[0].database
        names = [(database, key) for key in keys]
        parts = _parts(participant, route, names, series.columns[0], series.counts)
        if parts is None:
            return () if self._run(route, shard, participant, series, names) else everyone
        left = parts.locked
        for places in parts.free:
            part = series.of_sessions(places)
            assert part.columns is not None
            if not self._run(route, shard, participant, part, _names(database, part.columns[0])):
                left += places
        return left

    def _serving(self, shard: ShardId) -> Participant | None:
        if self.server.node.now() >= self.direct.shards.tick_due:
            self.server.node.account_time()
        return self.direct.shards.serving(shard)

    def _owns(self, participant: Participant, keys: list[bytes]) -> bool:
        """Whether a leader has all these keys."""
        shard_of = (participant.space.slot_table or self.direct.router.slots.table).shard_of
        return {shard_of(key) for key in keys} == {participant.shard}

    def _run(self, route: Route, shard: ShardId, participant: Participant, series: Series, names: list[Name]) -> bool:
        """Runs a series here. False: nothing has happened."""
        session = series.sessions[0]
        assert series.columns is not None
        finish = partial(self._finish, route, shard, participant, series, names)
        return self._execute(
            participant, route, names, series.columns, series.counts, session.protocol, session, finish
        )

    def _execute(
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

    # -- other nodes

    def serve(self, sender: NodeId, message: SubmitSeries) -> None:
        """Runs a series for clients of another node: together what can be, and the other requests one by one."""
        for left in self._serve_together(sender, message):
            for submit in self._apart(left):
                self.direct.shards.asked(sender, submit)

    def _serve_together(self, sender: NodeId, message: SubmitSeries) -> list[SubmitSeries]:
        """Returns what is left."""
        shard, route = ShardId(message.shard), self.routes.get(message.name)
        replica = self.direct.shards.replicas.get(shard)
        participant = self._serving(shard) if replica is not None and replica.term == message.term else None
        if participant is None or route is None or not self.server.series.is_calm():
            return [message]
        is_new = participant.in_place.may_run_first(message.incarnation, message.sessions, message.sequences)
        if not is_new or not self._owns(participant, message.columns[0]):
            return [message]
        names = _names(message.database, message.columns[0])
        parts = _parts(participant, route, names, message.columns[0], message.counts)
        if parts is None:
            return [] if self._run_elsewhere(sender, message, route, participant, names, is_part=False) else [message]
        if not message.takes_parts:
            return [message]
        left = [part_of(message, parts.locked)] if parts.locked else []
        for places in parts.free:
            part = part_of(message, places)
            names = _names(part.database, part.columns[0])
            if not self._run_elsewhere(sender, part, route, participant, names, is_part=True):
                left.append(part)
        return left

    def _run_elsewhere(
        self,
        sender: NodeId,
        message: SubmitSeries,
        route: Route,
        participant: Participant,
        names: list[Name],
        *,
        is_part: bool,
    ) -> bool:
        finish = partial(self._finish_elsewhere, sender, message, route, participant, names, is_part)
        return self._execute(
            participant, route, names, message.columns, message.counts, message.protocol, None, finish
        )

    def _finish_elsewhere(
        self,
        sender: NodeId,
        message: SubmitSeries,
        route: Route,
        participant: Participant,
        names: list[Name],
        is_part: bool,
        access: Access,
        replies: Sequence[Any],
        answers: list[bytes],
        started: float,
    ) -> bool:
        """Answers sessions of another node."""
        in_place, has_written = participant.in_place, bool(access.effects)
        if sum(map(len, answers)) > (REPLY_BYTES_MAX if has_written else CUT_BYTES) or (
            has_written and not route.is_write
        ):
            return False
        joint = JointAnswers(message.incarnation, message.sessions, message.sequences, answers)
        gate = in_place.run_first(names, joint, message.after_ts)
        micros = int((perf_counter() - started) * 1e6)
        name = (message.incarnation, message.sessions[0], message.sequences[0])
        answer = SeriesSubmitted(*name, answers, participant.clock.last, micros, replies.count(None))
        if is_part:
            answer = changed(answer, sessions=message.sessions, sequences=message.sequences)
        AnswerElsewhere(self.direct.shards, sender, message, answer).wait_at(gate)
        return True

    def _apart(self, message: SubmitSeries) -> Iterable[Submit]:
        """The requests in a series, as if each had been asked alone.

        This node may not know the command, if the other one is of a newer version: `Router.run_part` says so.
        """
        route = self.routes.get(message.name)
        is_read_only = route is not None and not route.is_write
        for session, sequence, commands in requests_in(message):
            words = [(message.database, argv) for argv in commands]
            run = Run(message.protocol, words, is_read_only, may_cut=is_read_only)
            locks = locks_on([(message.database, argv[1]) for argv in commands], is_exclusive=not is_read_only)
            part = Part(wire_encode(run), locks, after_ts=message.after_ts)
            yield Submit(message.shard, message.term, message.incarnation, session, sequence, part, 1)


def _names(database: int, column: Sequence[bytes]) -> list[Name]:
    return [(database, key) for key in dict.fromkeys(column)]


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


def _parts(
    participant: Participant, route: Route, names: list[Name], column: Sequence[bytes], counts: list[int]
) -> Parts | None:
    """How a series on these keys falls apart; None: nothing is in its way."""
    in_place = participant.in_place
    locked = {key for _, key in in_place.locked(names, is_exclusive=route.is_write)}
    awaited = {key: shards for (_, key), shards in in_place.awaited_shards(names).items()}
    if not locked and not awaited:
        return None
    waiting: list[int] = []
    free: dict[frozenset[int], list[int]] = {}
    end = 0
    for place, count in enumerate(counts):
        shards, is_locked = NO_SHARDS, False
        for at in range(end, end + count):
            is_locked = is_locked or column[at] in locked
            more = awaited.get(column[at])
            if more is not None:
                shards = shards | more if shards else more
        end += count
        (waiting if is_locked else free.setdefault(shards, [])).append(place)
    return Parts(waiting, [free[shards] for shards in sorted(free, key=len)])


def _is_fit(route: Route) -> bool:
    """Whether a command has a handler for series and one key, its first argument."""
    row = route.row
    return route.series is not None and row.first_key == row.last_key == 1
