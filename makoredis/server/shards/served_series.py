"""Series that other nodes have sent to the leader of a shard (`joint_requests`): run as those of its own clients are.

What cannot be run together is submitted request by request, as if each had come alone.
"""

from collections.abc import Iterable
from contextlib import suppress
from functools import partial

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import wire_encode
from makoredis.cluster.messages import SeriesSubmitted, Submit, SubmitSeries
from makoredis.cluster.shards import Shards, Ticket
from makoredis.data.access import Access
from makoredis.server.equal_requests import part_of, requests_in
from makoredis.server.routes import Route
from makoredis.server.shards.keys import Name, locks_on
from makoredis.server.shards.operations import Run
from makoredis.server.shards.performing import CUT_BYTES
from makoredis.server.shards.series import REPLY_BYTES_MAX, Outcome, ShardSeries
from makoredis.server.shards.series_parts import parts_of
from makoredis.txn.gate import Gate
from makoredis.txn.messages import Part
from makoredis.txn.participant import Participant
from makoredis.txn.requests import JointAnswers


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


class ServedSeries:
    """The leader's side."""

    def __init__(self, series: ShardSeries) -> None:
        self.series = series
        self.server = series.server
        self.shards = series.direct.shards

    def serve(self, sender: NodeId, message: SubmitSeries) -> None:
        """Runs a series for clients of another node: together what can be, and the other requests one by one."""
        for left in self._serve_together(sender, message):
            for submit in self._apart(left):
                self.shards.asked(sender, submit)

    def _serve_together(self, sender: NodeId, message: SubmitSeries) -> list[SubmitSeries]:
        """Returns what is left."""
        shard, route = ShardId(message.shard), self._route_of(message)
        replica = self.shards.replicas.get(shard)
        participant = self.series.serving(shard) if replica is not None and replica.term == message.term else None
        if participant is None or route is None or not self.server.series.is_calm():
            return [message]
        keys = self.series.keys_of(message, message.database)
        is_new = participant.in_place.may_run_first(message.incarnation, message.sessions, message.sequences)
        if not is_new or not self.series.owns(participant, keys.names):
            return [message]
        parts = parts_of(participant, route, keys)
        if parts is None:
            return self._run(sender, message, route, participant, keys.names, is_part=False)
        if not message.takes_parts:
            return [message]
        left = [part_of(message, parts.locked)] if parts.locked else []
        for places in parts.free:
            part = part_of(message, places)
            names = self.series.keys_of(part, part.database).names
            left += self._run(sender, part, route, participant, names, is_part=True)
        return left

    def _route_of(self, message: SubmitSeries) -> Route | None:
        """That of the first command, if this node runs all of them in a series: the other may be of a newer version."""
        if not message.mixed:
            return self.series.routes.get(message.name)
        routes = [self.series.route_in_mixed(argv) for argv in message.mixed]
        return None if None in routes else routes[0]

    def _run(
        self,
        sender: NodeId,
        message: SubmitSeries,
        route: Route,
        participant: Participant,
        names: list[Name],
        *,
        is_part: bool,
    ) -> list[SubmitSeries]:
        """Returns what is left."""
        finish = partial(self._finish, sender, message, route, participant, names, is_part)
        count = self.series.execute(participant, route, names, message, message.protocol, None, finish)
        return [part_of(message, range(count, len(message.sessions)))] if count < len(message.sessions) else []

    def _finish(
        self,
        sender: NodeId,
        message: SubmitSeries,
        route: Route,
        participant: Participant,
        names: list[Name],
        is_part: bool,
        access: Access,
        outcome: Outcome,
    ) -> bool:
        """Answers sessions of another node."""
        answers, has_written = outcome.answers, bool(access.effects)
        if sum(map(len, answers)) > (REPLY_BYTES_MAX if has_written else CUT_BYTES) or (
            has_written and not route.is_write
        ):
            return False
        if len(answers) < len(message.sessions):
            message, is_part = part_of(message, range(len(answers))), True
        joint = JointAnswers(message.incarnation, message.sessions, message.sequences, answers)
        gate = participant.in_place.run_first(names, joint, message.after_ts)
        answer = SeriesSubmitted(
            message.incarnation,
            message.sessions[0],
            message.sequences[0],
            answers,
            participant.clock.last,
            sum(outcome.micros),
            outcome.missed,
            message.sessions if is_part else [],
            message.sequences if is_part else [],
            outcome.micros if message.mixed else [],
        )
        AnswerElsewhere(self.shards, sender, message, answer).wait_at(gate)
        return True

    def _apart(self, message: SubmitSeries) -> Iterable[Submit]:
        """The requests in a series, as if each had been asked alone.

        This node may not know the command, if the other one is of a newer version: `Router.run_part` says so.
        """
        for session, sequence, commands in requests_in(message):
            keys: list[bytes] = []
            is_read_only = False
            with suppress(ClientError):
                row = self.server.routes.find_any_arity(commands[0]).row
                keys, is_read_only = [key for argv in commands for key in row.keys(argv)], not row.is_write
            words = [(message.database, argv) for argv in commands]
            run = Run(message.protocol, words, is_read_only, may_cut=is_read_only)
            locks = locks_on([(message.database, key) for key in keys], is_exclusive=not is_read_only)
            part = Part(wire_encode(run), locks, after_ts=message.after_ts)
            yield Submit(message.shard, message.term, message.incarnation, session, sequence, part, 1)

