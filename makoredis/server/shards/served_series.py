"""Series that other nodes have sent to the leader of a shard (`joint_requests`): run as those of its own clients are.

What cannot be run together is submitted request by request, as if each had come alone; or declined, if it is not plain.
"""

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import wire_encode
from makoredis.cluster.messages import SeriesSubmitted, Submit, SubmitSeries
from makoredis.cluster.shards import Shards, Ticket
from makoredis.data.access import Access
from makoredis.server.equal_requests import Series, part_of, requests_in
from makoredis.server.routes import Route
from makoredis.server.shards.batches import REPLY_BYTES_MAX, Batch, Done
from makoredis.server.shards.keys import Name, locks_on
from makoredis.server.shards.operations import WAS_IT_EXECUTED, Run
from makoredis.server.shards.performing import CUT_BYTES
from makoredis.server.shards.scripts import library_digests
from makoredis.server.shards.series import Outcome, keys_of
from makoredis.server.shards.series_parts import Keys, parts_of
from makoredis.txn.gate import Gate
from makoredis.txn.messages import Part
from makoredis.txn.participant import Participant
from makoredis.txn.requests import JointAnswers

if TYPE_CHECKING:
    from makoredis.server.shards.direct import Direct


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

    def __init__(self, direct: "Direct") -> None:
        self.direct = direct
        self.server = direct.server
        self.shards = direct.shards

    def serve(self, sender: NodeId, message: SubmitSeries) -> None:
        """Runs a series for clients of another node: together what can be, and the other requests one by one."""
        for left in self._serve_together(sender, message):
            for submit in self._apart(left):
                self.shards.asked(sender, submit)

    def _serve_together(self, sender: NodeId, message: SubmitSeries) -> list[SubmitSeries]:
        """Returns what is left."""
        shard = ShardId(message.shard)
        replica = self.shards.replicas.get(shard)
        participant = self.direct.serving(shard) if replica is not None and replica.term == message.term else None
        if participant is None or not self.server.series.is_calm():
            return [message]
        if not participant.in_place.may_run_first(message.incarnation, message.sessions, message.sequences):
            return [message]
        return (self._serve_mixed if message.mixed else self._serve_equal)(sender, message, participant)

    # -- equal commands

    def _serve_equal(self, sender: NodeId, message: SubmitSeries, participant: Participant) -> list[SubmitSeries]:
        """Returns what is left."""
        route = self.direct.series.routes.get(message.name)
        if route is None:
            return [message]
        keys = keys_of(route, message, message.database)
        if not self.direct.has_all(participant, keys.column):
            return [message]
        parts = parts_of(participant, keys, is_exclusive=route.is_write)
        if parts is None:
            return [] if self._run(sender, message, route, participant, keys, is_part=False) else [message]
        if not message.takes_parts:
            return [message]
        left = [part_of(message, parts.locked)] if parts.locked else []
        for places in parts.free:
            part = part_of(message, places)
            if not self._run(sender, part, route, participant, keys_of(route, part, part.database), is_part=True):
                left.append(part)
        return left

    def _run(
        self,
        sender: NodeId,
        message: SubmitSeries,
        route: Route,
        participant: Participant,
        keys: Keys,
        *,
        is_part: bool,
    ) -> bool:
        """False: nothing has happened."""

        def finish(access: Access, outcome: Outcome) -> bool:
            size_max = REPLY_BYTES_MAX if access.effects else CUT_BYTES
            if sum(map(len, outcome.answers)) > size_max or (access.effects and not route.is_write):
                return False
            self._answer(sender, message, participant, keys.names, outcome, None, is_part=is_part)
            return True

        series = Series(message.name, [], message.counts, message.columns)  # its sessions are not here
        return self.direct.series.execute(participant, route, keys, series, message.protocol, None, finish)

    # -- batches

    def _serve_mixed(self, sender: NodeId, message: SubmitSeries, participant: Participant) -> list[SubmitSeries]:
        """Returns what is left."""
        batches, known = self._batches_in(message), message.circumstances
        if not batches or not self.direct.has_all(participant, [key for batch in batches for key in batch.keys]):
            return [message]
        if known is not None and known.libraries is not None and known.libraries != library_digests(self.server):
            return [message]
        texts, finish = {} if known is None else known.scripts, partial(self._finish, sender, message, participant)
        runner = self.direct.mixed.batches
        left = runner.run(participant, batches, message.database, message.protocol, None, texts, finish)
        return [part_of(message, left)] if left else []

    def _batches_in(self, message: SubmitSeries) -> list[Batch]:
        """None at all if this node would not have made such a series: the other may be of another version."""
        watches = {} if message.circumstances is None else message.circumstances.watches
        batches: list[Batch] = []
        for session, _, commands in requests_in(message):
            batch = self.direct.mixed.batches.of(commands)
            if batch is None or (batches and batch.is_write != batches[0].is_write):
                return []
            if session in watches:
                batch.watch(watches[session])
            batches.append(batch)
        return batches

    def _finish(self, sender: NodeId, message: SubmitSeries, participant: Participant, done: Done) -> None:
        is_part = len(done.places) < len(message.sessions)
        part = part_of(message, done.places) if is_part else message
        outcome = Outcome(done.answers, sum(done.micros), len(done.nulls), [])
        self._answer(sender, part, participant, done.names, outcome, done, is_part=is_part)

    # -- either

    def _answer(
        self,
        sender: NodeId,
        message: SubmitSeries,
        participant: Participant,
        names: list[Name],
        outcome: Outcome,
        mixed: Done | None,
        *,
        is_part: bool,
    ) -> None:
        """Makes a transaction of what was run for all sessions of a message, and answers them."""
        in_place = participant.in_place
        may_watch = mixed is not None and not in_place.access.effects
        joint = JointAnswers(message.incarnation, message.sessions, message.sequences, outcome.answers)
        gate = in_place.run_first(names, joint, message.after_ts)
        answer = SeriesSubmitted(
            message.incarnation,
            message.sessions[0],
            message.sequences[0],
            outcome.answers,
            in_place.ts_of(names) if may_watch else participant.clock.last,
            outcome.micros,
            outcome.missed,
            message.sessions if is_part else [],
            message.sequences if is_part else [],
            [] if mixed is None else mixed.micros,
            [] if mixed is None else mixed.nulls,
            outcome.slow,
        )
        AnswerElsewhere(self.shards, sender, message, answer).wait_at(gate)

    def _apart(self, message: SubmitSeries) -> Iterable[Submit]:
        """The requests in a series, as if each had been asked alone."""
        for session, sequence, commands in requests_in(message):
            part = self._part_of(message, commands)
            yield Submit(message.shard, message.term, message.incarnation, session, sequence, part, 1)

    def _part_of(self, message: SubmitSeries, commands: list[list[bytes]]) -> Part:
        keys: list[bytes] = []
        is_read_only = True
        for argv in commands:
            try:
                row = self.server.routes.find_any_arity(argv).row
            except ClientError:  # the other node may be of a newer version; `Router.run_part` says so
                is_read_only = False
                continue
            if argv[0] not in self.direct.routes:
                return WAS_IT_EXECUTED
            keys += row.keys(argv)
            is_read_only = is_read_only and not row.is_write
        run = Run(message.protocol, [(message.database, argv) for argv in commands], is_read_only, may_cut=is_read_only)
        locks = locks_on([(message.database, key) for key in keys], is_exclusive=not is_read_only)
        return Part(wire_encode(run), locks, after_ts=message.after_ts)
