"""A series of many clients for a shard that another node leads: one message, and mostly one answer. And pipelines for
several shards: one transaction over them.

To each client it is a request of its own, under its own name. While all goes well nothing is kept for any of them. One
that the leader answers by itself is *taken out*: it has its place among its session's replies then, and is one of
`Requests.waiting` like any other. If a client has sent more, or the leader is gone, all are (`spread`).

The leader's side is in `makoredis.server.shards.served_series`.
"""

from collections.abc import Iterator, Mapping, Set
from itertools import accumulate, compress
from typing import TYPE_CHECKING

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.messages import Circumstances, SeriesSubmitted
from makoredis.cluster.shards import ANY_ATTEMPT, Logged, Ticket
from makoredis.server.equal_requests import MESSAGE_COMMANDS_MAX, Series, request_of
from makoredis.server.outage import UNKNOWN_OUTCOME
from makoredis.server.request import INTERNAL_ERROR, ForwardKind
from makoredis.server.routes import Route
from makoredis.server.session import SEVERAL_SHARDS, Held, Session, Work
from makoredis.server.shards.accounts import NULLS, series_answered
from makoredis.server.shards.operations import RunSeries, decode_ran
from makoredis.txn.coordinator import Finished, Verdict
from makoredis.txn.gate import Gate
from makoredis.txn.messages import KeyLock, Part
from makoredis.txn.output import Reply
from resp.encode import encode
from resp.replies import Error

if TYPE_CHECKING:
    from makoredis.server.shards.requests import Requests

QUEUE_SECONDS = 0.1
"""So long writes wait for those before them."""
QUEUED_BYTES_MAX = 2 * 1024 * 1024
"""Of arguments that go together after that. With less, 500 clients that write values of a kilobyte have half the rate:
each of these transactions takes its time, however small it is."""
DECLINED_MAX = 3
"""So often pipelines of several clients are tried together, of fewer of them each time."""
FEWEST_COMMANDS = 256
"""So many of different clients go together at most where transactions always want the same keys."""
NO_ANSWER = encode(INTERNAL_ERROR, 2)
"""Where a shard has fewer answers than commands: running them has failed."""


def _number(series: Series, joint: "JointRequest | JointTransaction", shard: int) -> int:
    """Has the sessions of a series, which wait for nothing, wait for their next requests together.

    Returns: the timestamp that what they do now has to be behind.
    """
    series.note_last_commands()
    after_ts = 0
    for session in series.sessions:
        session.sequence = sequence = session.sequence + 1
        joint.sequences.append(sequence)
        session.held_shard = shard
        session.joint = joint
        if session.seen_ts > after_ts:
            after_ts = session.seen_ts
    return after_ts


def _answer(session: Session, data: bytes, ts: int) -> None:
    """Hands out what a session is answered that waits for nothing else."""
    session.joint = None
    if session.closed_reason is None:
        if ts > session.seen_ts:
            session.seen_ts = ts
        session.out.append(data)
        session.want_flush()


class JointRequest:
    """Requests for one shard, under way; `Session.joint` of each client while that is all it waits for."""

    def __init__(self, requests: "Requests", series: Series, shard: int, asked: tuple[int, int], since: float) -> None:
        """
        Args:
            asked: the leader and its term.
            since: monotonic seconds.
        """
        self.requests = requests
        self.series = series
        self.shard = shard
        self.asked = asked
        self.since = since
        self.sequences: list[int] = []
        """The number of each session's request."""
        self.is_divided = False
        """Whether it is known that no answer to all of them will come."""
        self.left: dict[int, list[list[bytes]]] | None = None
        """By session, the commands of those that still wait here; None: all do."""

    def name(self) -> tuple[int, int]:
        """Session and sequence of the first request."""
        return self.series.sessions[0].id, self.sequences[0]

    def leave(self, session: Session) -> list[list[bytes]]:
        """A session waits here no longer. Returns its commands."""
        if self.left is None:
            self.left = {each.id: commands for each, commands in self.series.by_session()}
        session.joint = None
        commands = self.left.pop(session.id)
        self.forget_if_over()
        return commands

    def forget_if_over(self) -> None:
        """It is under way as long as somebody waits here, or an answer to all may come."""
        if self.is_divided and self.left == {}:
            self.requests.joint.under_way.pop(self.name(), None)

    def take_out(self, session: Session) -> None:
        """Has a session wait by itself."""
        commands = self.leave(session)
        if session.closed_reason is None:
            for argv in commands:
                self.requests.server.routes.find(argv).calls += 1
            held = session.hold_place(Gate(0), request_of(session, session.sequence, commands, ForwardKind.SINGLE))
            outstanding = self.requests.await_batch(session, held, self.shard, self.since)
            outstanding.asked, outstanding.attempt = self.asked, 1

    def spread(self) -> None:
        """Has each session wait by itself."""
        for session in self.series.sessions:
            if session.joint is self:
                self.take_out(session)

    def answer(self, message: SeriesSubmitted) -> None:
        """The leader has run them together, and all still wait here."""
        for session, data in zip(self.series.sessions, message.replies):
            _answer(session, data, message.ts)
        self.note_answered(self.series, message)

    def note_answered(self, series: Series, message: SeriesSubmitted) -> None:
        """Takes note of all of them, or of a part."""
        server = self.requests.server
        assert server.router is not None
        if not series.mixed:
            series_answered(server.routes.direct[series.name], series.total, message.micros, message.missed)
            for at, micros in message.slow:
                server.series.note_slow(series, at, micros)
            return
        self.requests.accounts.mixed_answered(series, message.mixed_micros or [0] * series.total, message.mixed_nulls)
        server.router.direct.mixed.note_all_watched(series, message.ts)


class JointTransaction:
    """Pipelines for several shards, which are one transaction: so each client's commands take effect in their order.
    `Session.joint` as `JointRequest` is."""

    def __init__(self, requests: "Requests", route: Route, series: Series, owners: Mapping[bytes, int]) -> None:
        """
        Args:
            owners: the shards of all keys.
        """
        assert series.columns is not None
        self.requests = requests
        self.route = route
        self.series = series
        self.shards = [owners[key] for key in series.columns[0]]
        """By command."""
        self.sequences: list[int] = []
        self.after_ts = _number(series, self, SEVERAL_SHARDS)
        self.places: list[Held] | None = None
        """Once it is spread, where the answers of each session belong."""
        self.declined = 0
        """How often something was in the way."""

    def kind(self) -> tuple[bytes, int, int, int]:
        """Transactions of one kind may go together."""
        session, series = self.series.sessions[0], self.series
        return series.name, len(series.columns or ()), session.database, session.protocol

    def spread(self) -> None:
        """Has each session keep the place of its answers."""
        if self.places is not None:
            return
        self.places = []
        for session in self.series.sessions:
            session.joint = None
        for (session, commands), sequence in zip(self.series.by_session(), self.sequences):
            request = request_of(session, sequence, commands, ForwardKind.SINGLE)
            self.places.append(session.hold_place(Gate(0), request))

    def answer(self, following: Mapping[int, Iterator[bytes]], ts: int) -> None:
        """Hands out the answers.

        Args:
            following: by shard, the replies from this transaction's first on.
        """
        replies = [next(following[shard], NO_ANSWER) for shard in self.shards]
        ends = list(accumulate(self.series.counts))
        own = [replies[end - count : end] for end, count in zip(ends, self.series.counts)]
        if self.places is None:
            self.route.missed += sum(map(replies.count, NULLS))
            for session, each in zip(self.series.sessions, own):
                _answer(session, b"".join(each), ts)
            return
        for session, held, each in zip(self.series.sessions, self.places, own):
            if session.closed_reason is None:
                self.requests.note_ts(session, ts)
                self.requests.fill(session, held, each)

    def run_apart(self, blocked: Set[bytes] = frozenset()) -> bool:
        """Nothing was done, because something was in the way: so that nobody waits for what concerns another, each
        session's commands are a transaction by themselves.

        Args:
            blocked: what is in the way, if it is these keys. Sessions that want none of them can begin anew together.

        Returns: whether any are left for that.
        """
        self.spread()
        assert self.places is not None and self.series.columns is not None
        column, ends = self.series.columns[0], accumulate(self.series.counts)
        spans = [slice(end - count, end) for end, count in zip(ends, self.series.counts)]
        self.declined += 1
        left: list[int] = []
        if blocked and self.declined < DECLINED_MAX:
            left = [place for place, span in enumerate(spans) if blocked.isdisjoint(column[span])]
        for place in sorted(set(range(len(spans))).difference(left)):
            session, span = self.series.sessions[place], spans[place]
            self.route.calls += self.series.counts[place]
            if session.closed_reason is None:
                held, shards = self.places[place], self.shards[span]
                self.requests.coordinate_batch(session, held, shards, has_met_locks=bool(blocked))
        self.shards = [shard for place in left for shard in self.shards[spans[place]]]
        self.sequences = [self.sequences[place] for place in left]
        self.places = [self.places[place] for place in left]
        self.series = self.series.of_sessions(left)
        return bool(left)

    def fail(self, error: Error) -> None:
        """Answers each command with an error."""
        self.route.calls += self.series.total
        replies = [encode(error, self.series.sessions[0].protocol)] * len(self.shards)
        self.answer({shard: iter(replies) for shard in self.shards}, 0)


class JointRequests:
    """All that clients of this node wait for together."""

    def __init__(self, requests: "Requests") -> None:
        self.requests = requests
        self.under_way: dict[tuple[int, int], JointRequest] = {}
        """By session and sequence of the first request in each."""
        self.transactions: dict[tuple[int, int], list[JointTransaction]] = {}
        """The same for what goes to several shards; those in a list are one transaction."""
        self._queue: list[JointTransaction] = []
        """Writes that wait for the one under way: it holds its locks, and they can go together when it is over."""
        self._writing: tuple[int, int] | None = None
        """The name of that one."""
        self._writing_since = 0.0
        self._commands_max = MESSAGE_COMMANDS_MAX
        """Of those that go together: fewer where transactions often want the same keys."""

    def ask(self, series: Series, shard: ShardId, circumstances: Circumstances | None = None) -> bool:
        """Has a shard's leader run a series of sessions that wait for nothing. False: nothing has happened."""
        requests = self.requests
        shards, node = requests.shards, requests.server.node
        leader, term = shards.leaders.of(shard)
        if leader in (0, shards.node) or not node.is_connected(NodeId(leader)) or node.settings.redirects:
            return False
        if series.mixed and (node.transport is None or leader not in node.transport.callers.take_batches):
            return False
        shards.replicas[shard].core.wake()  # the leader may be gone, and nobody have noticed
        for portion in series.portions():
            joint = JointRequest(requests, portion, shard, (leader, term), node.now())
            after_ts = _number(portion, joint, shard)
            self.under_way[joint.name()] = joint
            message = portion.message(shard, term, shards.incarnation, joint.sequences, after_ts)
            if circumstances is not None:
                message = changed(message, circumstances=circumstances)
            shards.send(NodeId(leader), message)
            requests.server.forwarding.forwarded_count += 1
        return True

    def coordinate(self, route: Route, series: Series, owners: Mapping[bytes, int]) -> bool:
        """Has several shards run series of sessions that wait for nothing. False: nothing has happened.

        Args:
            owners: the shards of all keys.
        """
        requests = self.requests
        if requests.server.node.settings.redirects or not requests.shards.coordinator.hears(owners.values()):
            return False
        for portion in series.portions(self._commands_max):
            transaction = JointTransaction(requests, route, portion, owners)
            if route.is_write and self._writing is not None:
                self._queue.append(transaction)
            else:
                self._begin([transaction])
        return True

    def _begin(self, transactions: list[JointTransaction]) -> None:
        """Begins transactions of one kind as one."""
        shards, route = self.requests.shards, transactions[0].route
        session, series = transactions[0].series.sessions[0], transactions[0].series
        name = (session.id, transactions[0].sequences[0])
        self.transactions[name] = transactions
        if route.is_write:
            self._writing, self._writing_since = name, self.requests.server.node.now()
        columns: dict[int, list[list[bytes]]] = {}
        for each in transactions:
            assert each.series.columns is not None
            for shard in set(each.shards):
                flags = [one == shard for one in each.shards]
                own = [list(compress(column, flags)) for column in each.series.columns]
                columns[shard] = [old + new for old, new in zip(columns[shard], own)] if shard in columns else own
        after_ts = max([each.after_ts for each in transactions])
        parts: dict[int, Part] = {}
        for shard, own in columns.items():
            run = RunSeries(session.protocol, session.database, series.name, own, not route.is_write)
            locks = [KeyLock(session.database, key, route.is_write) for key in set(own[0])]
            parts[shard] = Part(wire_encode(run), locks, after_ts=after_ts)
        ticket = Ticket(shards.node, shards.incarnation, *name, 0)
        shards.coordinator.begin(ticket, parts, is_read_only=not route.is_write, is_tentative=True)

    def _begin_queued(self) -> None:
        """Begins the next writes, as many as may go together."""
        queue, kind = self._queue, self._queue[0].kind()
        chosen: list[JointTransaction] = []
        count = size = 0
        for each in queue:
            count += each.series.total
            size += each.series.size()
            is_much = count > self._commands_max or size > QUEUED_BYTES_MAX
            if each.kind() != kind or (chosen and is_much):
                break
            chosen.append(each)
        self._queue = queue[len(chosen) :]
        self._begin(chosen)

    def finished(self, result: Finished) -> bool:
        """A transaction is over. Returns whether it was one of these."""
        ticket = result.ticket
        assert isinstance(ticket, Ticket)
        name = (ticket.session, ticket.sequence)
        transactions = self.transactions.pop(name, None)
        if transactions is None:
            return False
        is_done = result.verdict is Verdict.DONE  # else the results may say where keys are
        ran = {shard: decode_ran(each) for shard, each in result.results.items()} if is_done else {}
        if is_done and not any(each.is_cut for each in ran.values()):
            self._commands_max = min(self._commands_max + FEWEST_COMMANDS // 8, MESSAGE_COMMANDS_MAX)
            seconds = sum([sum(each.micros) for each in ran.values()]) / 1e6
            transactions[0].route.ran(seconds, sum([each.series.total for each in transactions]))
            following = {shard: iter(each.replies) for shard, each in ran.items()}
            for transaction in transactions:
                transaction.answer(following, result.ts)
        elif result.verdict is Verdict.UNKNOWN:
            for transaction in transactions:
                transaction.fail(UNKNOWN_OUTCOME)
        else:
            blocked = {lock.key for lock in result.blocked if lock.key is not None}
            self._commands_max = max(self._commands_max // 2, FEWEST_COMMANDS)
            left = [transaction for transaction in transactions if transaction.run_apart(blocked)]
            if left and left[0].route.is_write:
                self._queue[:0] = left
            elif left:
                self._begin(left)
        if name == self._writing:
            self._writing = None
            if self._queue:
                self._begin_queued()
        return True

    def answered(self, message: SeriesSubmitted) -> None:
        """A leader has run them together, or some of them."""
        if message.incarnation != self.requests.shards.incarnation:
            return  # an earlier process of this node has asked, whose clients had the same numbers
        name = (message.session, message.sequence)
        if message.sessions:
            self.answered_apart(name)
            self._hand_out(message, 1)
            return
        joint = self.under_way.pop(name, None)
        if joint is not None and joint.left is None:
            joint.answer(message)
        elif joint is not None:
            sessions = [session.id for session in joint.series.sessions]
            self._hand_out(changed(message, sessions=sessions, sequences=joint.sequences), 1)

    def logged(self, found: Logged) -> None:
        """A log has their answers, before its leader knows that they are final."""
        answers = found.answers
        first = (answers.incarnation, answers.sessions[0], answers.sequences[0])
        message = SeriesSubmitted(*first, answers.replies, found.ts, 0, 0, answers.sessions, answers.sequences)
        self._hand_out(message, ANY_ATTEMPT)

    def _hand_out(self, message: SeriesSubmitted, attempt: int) -> None:
        """Answers the requests that it names, wherever each waits."""
        requests, by_id = self.requests, self.requests.server.by_id
        joint: JointRequest | None = None
        answered: list[Work] = []
        for id, sequence, data in zip(message.sessions, message.sequences, message.replies):
            session = by_id.get(id)
            own = None if session is None or session.sequence != sequence else session.joint
            if session is not None and isinstance(own, JointRequest):
                joint = own
                answered.append((session, own.leave(session)))
                _answer(session, data, message.ts)
            elif (id, sequence) in requests.waiting:
                ticket = Ticket(requests.shards.node, message.incarnation, id, sequence, attempt)
                requests.answered(Reply(ticket, data, message.ts))
        if joint is not None:
            if len(answered) < len(message.sessions):  # it is not known which are whose
                message = changed(message, mixed_micros=[], mixed_nulls=[], slow=[])
            joint.note_answered(Series.of_items(joint.series.name, answered), message)

    def answered_apart(self, name: tuple[int, int]) -> None:
        """A leader has answered a request, and not all of its series. The first one's answer stands for that."""
        joint = self.under_way.get(name)
        if joint is not None:
            joint.is_divided = True
            joint.forget_if_over()

    def session_closed(self, session: Session) -> None:
        """A client is gone."""
        if isinstance(session.joint, JointRequest):
            session.joint.leave(session)

    def end_turn(self) -> None:
        """Each is asked anew by itself where another node leads by now."""
        for name, joint in list(self.under_way.items()):
            if joint.asked != self.requests.shards.leaders.of(ShardId(joint.shard)):
                self._give_up(name)

    def peer_connected(self, node: int) -> None:
        """What was said to a node, or by it, may be lost."""
        for name, joint in list(self.under_way.items()):
            if joint.asked[0] == node:
                self._give_up(name)

    def tick(self, latest: float) -> None:
        """Gives up on what was asked before, monotonic seconds: each says so to its client."""
        if self._queue and self.requests.server.node.now() - self._writing_since > QUEUE_SECONDS:
            self._begin_queued()
        for name, joint in list(self.under_way.items()):
            if joint.since <= latest:
                self._give_up(name)

    def _give_up(self, name: tuple[int, int]) -> None:
        self.under_way.pop(name).spread()
