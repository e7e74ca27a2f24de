"""Each rule of the protocol, broken on purpose. A mutation that no seed notices means that a checker is blind."""

from collections.abc import Callable
from typing import Any

from makoredis.base.errors import Fatal
from makoredis.txn.coordinator.coordinator import Coordinator
from makoredis.txn.entries import ClosedEpochs
from makoredis.txn.follower import Snapshot
from makoredis.txn.gate import Gate
from makoredis.txn.messages import Commit, Prepare
from makoredis.txn.replica.dedup_table import AskedLast
from makoredis.txn.shard.commit.inquiry import Inquiry
from makoredis.txn.shard.commit.ordering import Ordering
from makoredis.txn.shard.commit.two_phase import TwoPhaseCommit
from makoredis.txn.shard.commit.voting import Voting
from makoredis.txn.shard.held import Held, Waiting
from makoredis.txn.shard.in_place import InPlace
from makoredis.txn.shard.locks import LockTable
from makoredis.txn.shard.order import Order
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.pending import PendingList
from makoredis.txn.shard.recovery import recover
from makoredis.txn.shard.undecided import Stage
from makoredis.txn.watermark.messages import Watermark
from makoredis.txn.watermark.tracker import Knowledge
from tests.sim.txn.machines import Machines


class AnswersBeforeChosen(Held):
    """Answers before the watermark: a write is shown when it is executed."""

    def _may_show(self, waiting: Waiting) -> bool:
        return True


class ReleasesPendingReads(Held):
    """A read of a pending key is not held back."""

    def _may_show(self, waiting: Waiting) -> bool:
        is_read = bool(waiting.results) and b'"append"' not in waiting.results
        return is_read or super()._may_show(waiting)


def holding(kind: type[Held]) -> Machines:
    """Participants that hold back less than they should."""

    class Broken(Participant):
        def __init__(self, *arguments: Any) -> None:
            super().__init__(*arguments)
            self.held = kind()

    return Machines(participant=Broken)


class CoordinatorAnswersAtOnce(Coordinator):
    """Answers a transaction over several shards when it is committed, before its vector is satisfied."""

    def _is_satisfied(self, transaction: Any) -> bool:
        return True


class PassesUndecided(Participant):
    """Announces a watermark past a prepared, undecided transaction."""

    def _closable_ts(self) -> int:
        return max(self.closed_ts, self.clock.last)


class CommitsLater(Coordinator):
    """Commits a transaction that has locked at its turn with a later timestamp than the agreed one."""

    def _commit_ts(self, transaction: Any) -> int:
        return super()._commit_ts(transaction) + 20_000 * bool(transaction.ts)


class ReleasesEarly(Coordinator):
    """A reader gives up its locks before what it saw is final."""

    def _has_to_await(self, transaction: Any) -> bool:
        return False


class ForgetsReads(Participant):
    """A writer does not wait for the pending transactions that have read its keys."""

    def reads_of(self, names: Any, effects: Any) -> Any:
        return []


class LogsNoReads(Participant):
    """A read of one shard leaves no trace, whatever it shows."""

    def must_log(self, names: Any, seen: Any) -> bool:
        return False


class RunsWhenFixed(Order):
    """A place gets its turn although one that is not fixed may end up before it."""

    def _next(self) -> Any:
        unfixed = [item for item in self._heap if not item[2].is_fixed]
        self._heap = sorted(item for item in self._heap if item[2].is_fixed)
        place = super()._next()
        self._heap = sorted(self._heap + unfixed)
        return place


class PassesPlaces(Order):
    """The watermark passes a place."""

    def closable_ts(self, last_ts: int) -> int:
        return last_ts


class HidesPlaces(Order):
    """A transaction outside the queue runs on the keys of places."""

    def covers(self, names: Any) -> bool:
        return False


class RunsUncovered(Ordering):
    """An independent transaction runs on top of what its vector does not name."""

    def is_covered(self, transaction: Any, ts: int) -> bool:
        return True

    def _seen(self, transaction: Any) -> Any:
        return []

    def new_place(self, transaction: Any) -> Any:
        place = super().new_place(transaction)
        place.origins = []
        return place


class QueuesPastLocks(Ordering):
    """A transaction gets a place although one without a place holds its keys."""

    def queue(self, transaction: Any) -> None:
        self.admit(transaction)


class ReadsNewKeys(Voting):
    """Answers a read at once, however new its keys are."""

    def is_unchanged(self, names: Any, ts: int) -> bool:
        return True


class RunsWhenFrozen(TwoPhaseCommit):
    """Runs an independent transaction on its coordinator's word, after telling another shard that it would not."""

    def step(self, message: Any) -> None:
        transaction = self.state.prepared.get(message.id)
        if type(message) is Commit and transaction is not None and transaction.stage is Stage.FROZEN_PROPOSAL:
            transaction.stage = Stage.PROPOSED
        super().step(message)


def ordered(kind: type[Order]) -> Machines:
    """Participants with a broken queue."""

    class Broken(Participant):
        def __init__(self, *arguments: Any) -> None:
            super().__init__(*arguments)
            self.order = kind(self.shard, self.clock)

    return Machines(participant=Broken)


class MaximumForMinimum(Knowledge):
    """W is the largest watermark."""

    def _raise_global(self) -> None:
        if self.watermarks:
            self.global_ts = max(self.global_ts, max(ts for _, ts in self.watermarks.values()))


class AppliesStragglers(Snapshot):
    """A replica that has waited for long enough takes what is undecided for final."""

    def _pass(self) -> None:
        overdue, self._overdue = self._overdue, {}
        for shard, ts in overdue.items():
            self.local[shard].advance_to(ts, self.knowledge)


class CheckpointsStragglers(Participant):
    """Leaves its stragglers in the keyspace while a checkpoint captures rows."""

    def stragglers(self) -> list[Any]:
        return []


class ShowsWhatWasPassed(Snapshot):
    """Reads a replica that has gone on alone as if it were at the snapshot."""

    def may_read_key(self, shard: int, db: int, key: bytes) -> bool:
        return self.has(shard) and self.local[shard].shows(db, key, self.local[shard].ts)


class RegressingWatermark(Knowledge):
    """The last announcement that arrives counts, and so W goes back."""

    def hear(self, announced: Watermark) -> bool:
        self.learn(announced.closed)
        self.version += 1
        self.watermarks[announced.shard] = (announced.epoch, announced.ts)
        if len(self.watermarks) == len(self.shards):
            self.global_ts = min(ts for _, ts in self.watermarks.values())
        return True


class RelabelledWatermark(Knowledge):
    """Takes the watermark of a new epoch for one of the old epoch too."""

    def is_durable(self, shard: int, epoch: int, ts: int) -> bool:
        return self.watermarks.get(shard, (0, 0))[1] >= ts or super().is_durable(shard, epoch, ts)

    def is_broken(self, vector: Any) -> bool:
        return not self.is_satisfied(vector) and super().is_broken(vector)


class AcceptsOldCommits(TwoPhaseCommit):
    """A new leader takes part under the name of an earlier epoch, and takes commits meant for it."""

    def step(self, message: Any) -> None:
        state = self.state
        if type(message) is Prepare:
            epochs = [(shard, state.epoch if shard == state.shard else epoch) for shard, epoch in message.epochs]
            message = _changed(message, epochs=epochs)
        elif type(message) is Commit:
            if message.epoch < state.epoch and message.id not in state.prepared and message.id not in state.outcomes:
                state.send(message.coordinator, _committed(message, state.shard))
                return
            message = _changed(message, epoch=state.epoch)
        super().step(message)


def _committed(message: Commit, shard: int) -> Any:
    from makoredis.txn.messages import Committed

    return Committed(message.id, shard)


def _changed(message: Any, **changes: Any) -> Any:
    import msgspec

    return msgspec.structs.replace(message, **changes)


class SkipsWatch(Participant):
    """Does not check watched keys."""

    def watches_hold(self, watches: Any) -> bool:
        return True


class UnlocksEarly(Voting):
    """Gives up the locks when it has voted."""

    def vote(self, transaction: Any) -> None:
        super().vote(transaction)
        self.state.unlock(transaction.prepare.id)


class KeepsVoidedRequests(Participant):
    """A voided transaction's request counts as executed."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.pending = _ForgetfulPending(self.space, self.requests, self.replica.ts)


class _ForgetfulPending(PendingList):
    def execute(self, transaction: Any, undo: Any = None) -> None:
        super().execute(transaction, undo)
        if transaction.record.request is not None:
            transaction.undo.pop()


class ServesTooEarly(Participant):
    """Serves before its first entry is chosen."""

    def proposed(self, index: int) -> None:
        super().proposed(index)
        if not self.is_serving:
            self.knowledge.learn(self.proposals._entries[0].payload.facts)
            self._open()


class IgnoresBrokenVectors(PendingList):
    """Never voids."""

    def void(self, knowledge: Knowledge) -> list[Any]:
        return []


class NeverVoids(Participant):
    """Keeps what depends on lost epochs."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.pending = IgnoresBrokenVectors(self.space, self.requests, self.replica.ts)


class LosesVectors(Voting):
    """A transaction does not inherit what the pending writers of its keys depend on."""

    def vote(self, transaction: Any) -> None:
        transaction.vector = {}
        super().vote(transaction)


class AbortsAlone(Inquiry):
    """Gives up a silent coordinator's transaction without asking."""

    def inquire(self, transaction: Any) -> None:
        self.state.abort(transaction.prepare.id, transaction.prepare.started_ts)


class NoLocks(LockTable):
    """Locks nothing."""

    def is_blocked(self, wanted: Any, *, is_brief: bool = False) -> bool:
        return False


class PassesLocks(Participant):
    """Single-shard transactions do not wait behind prepared ones."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.locks = NoLocks()


class StepsDownAsItIs(Participant):
    """A leader that loses its leadership keeps what it has executed."""

    def step_down(self) -> Any:
        self.pending._undo = lambda items: None  # type: ignore[method-assign]
        # Not `items.append`: the list is another one when this is called.
        self.pending._apply_again = lambda item: self.pending.items.append(item)  # type: ignore[method-assign]
        return super().step_down()


class ForgetsUndo(PendingList):
    """Counts what is final as in the snapshot."""

    def keep(self, ts: int) -> None:
        super().keep(1 << 62)


class ForgetsUndoTooEarly(Participant):
    """Cannot take back what is final but not in the snapshot."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.pending = ForgetsUndo(self.space, self.requests, self.replica.ts)


class ForgetsOutcomes(Voting):
    """Does not know what it has committed."""

    def commit(self, transaction: Any, decision: Any) -> bool:
        result = super().commit(transaction, decision)
        self.state.outcomes.clear()
        return result


class CommitsWithoutEffects(Inquiry):
    """Commits on the word of a leader that knows the outcome, but not this shard's effects."""

    def _has_own_effects(self, answer: Any) -> bool:
        return True


class ShowsRowsAsTheyAre(Participant):
    """Captures rows for a checkpoint as if they were of now, whatever is prepared."""

    def row_ts(self, db: int, key: bytes) -> int:
        return self.clock.last


class ExecutesLateCopies(Participant):
    """Executes a late copy of a request whose answer the client has had."""

    def submit(self, ticket: Any, part: Any, request: Any = None, attempt: int = 1, program: Any = None) -> bool:
        self.asked = AskedLast()
        return super().submit(ticket, part, request, attempt, program)

    def _answer_again(self, submission: Any, request: Any) -> bool:
        answer = self.requests.find(request.incarnation, request.session, request.sequence)
        return answer is not None and super()._answer_again(submission, request)


class ForgetsClosedSessions(Participant):
    """Has dropped the answers to a session that is over, and executes a late copy of its requests."""

    def _answer_again(self, submission: Any, request: Any) -> bool:
        is_gone = (request.incarnation, request.session) in self.requests.gone
        return not is_gone and super()._answer_again(submission, request)


class TakesEveryCopy(Participant):
    """Executes a request again that has changed nothing, though its client has the answer and has gone on."""

    def submit(self, ticket: Any, part: Any, request: Any = None, attempt: int = 1, program: Any = None) -> bool:
        self.asked = AskedLast()
        return super().submit(ticket, part, request, attempt, program)


class ForgetsWhatClientsSaw(Participant):
    """Takes its own clock's word for when a client does something, whatever the client has seen in other shards."""

    def submit(self, ticket: Any, part: Any, request: Any = None, attempt: int = 1, program: Any = None) -> bool:
        return super().submit(ticket, _changed(part, after_ts=0), request, attempt, program)

    def step(self, message: Any) -> None:
        is_prepare = isinstance(message, Prepare)
        super().step(_changed(message, part=_changed(message.part, after_ts=0)) if is_prepare else message)


class PassesLocksInPlace(InPlace):
    """What is run in place does not look at locks."""

    def is_free(self, names: Any, *, is_exclusive: bool) -> bool:
        return True


class ShowsInPlaceAtOnce(InPlace):
    """What was run in place is answered when it was executed."""

    def commit(self, names: Any, request: Any = None, others: Any = None) -> Any:
        super().commit(names, request, others)
        gate = Gate()
        gate.open()
        return gate


class ReadsPendingInPlace(InPlace):
    """What was read in place is answered at once, whoever wrote it."""

    def gate_of(self, names: Any) -> Any:
        return None


class RunsCopiesTogether(InPlace):
    """What comes from another node's clients together is run, whether it is known or not."""

    def admit(self, incarnation: int, session: int, sequence: int) -> bool:
        return True


def in_place(kind: type[InPlace]) -> Machines:
    """Participants with a broken way of running in place."""

    class Broken(Participant):
        def __init__(self, *arguments: Any) -> None:
            super().__init__(*arguments)
            self.in_place = kind(self, self.rng)

    return Machines(participant=Broken)


def voting(kind: type) -> Machines:
    """Participants with a broken way of taking part in transactions over several shards."""

    class Broken(Participant):
        def __init__(self, *arguments: Any) -> None:
            super().__init__(*arguments)
            [part] = [each for each in (self.two_phase, *vars(self.two_phase).values()) if type(each) is kind.__base__]
            part.__class__ = kind

    return Machines(participant=Broken)


class SharesGates(Participant):
    """What was run in place and depends on other shards is answered when its own entry is chosen."""

    def settle(self) -> None:
        super().settle()
        for item in self.pending.items:
            if item.gate is not None and 0 < item.index <= self.chosen_index and not item.gate.is_open:
                item.gate.open()


def final_too_high(*arguments: Any) -> Participant:
    """Closes earlier epochs at a timestamp above what was promised."""
    participant = recover(*arguments)
    facts = participant.proposals.facts
    own = facts[0]
    facts[0] = ClosedEpochs(own.shard, own.first, own.last, own.final_ts + 50_000 * bool(own.final_ts))
    return participant


MUTATIONS: dict[str, Callable[[], Machines]] = {
    "answer-before-chosen": lambda: holding(AnswersBeforeChosen),
    "answer-before-watermark": lambda: Machines(coordinator=CoordinatorAnswersAtOnce),
    "release-pending-read": lambda: holding(ReleasesPendingReads),
    "pass-undecided": lambda: Machines(participant=PassesUndecided),
    "commit-after-turn": lambda: Machines(coordinator=CommitsLater),
    "release-early": lambda: Machines(coordinator=ReleasesEarly),
    "invert-timestamps": lambda: Machines(participant=ForgetsReads),
    "invert-by-read": lambda: Machines(participant=LogsNoReads),
    "run-out-of-order": lambda: ordered(RunsWhenFixed),
    "pass-places": lambda: ordered(PassesPlaces),
    "in-place-past-places": lambda: ordered(HidesPlaces),
    "run-uncovered": lambda: voting(RunsUncovered),
    "place-past-locks": lambda: voting(QueuesPastLocks),
    "read-new-keys": lambda: voting(ReadsNewKeys),
    "run-when-frozen": lambda: voting(RunsWhenFrozen),
    "max-for-min": lambda: Machines(knowledge=MaximumForMinimum),
    "apply-stragglers": lambda: Machines(snapshot=AppliesStragglers),
    "checkpoint-stragglers": lambda: Machines(participant=CheckpointsStragglers),
    "show-passed": lambda: Machines(snapshot=ShowsWhatWasPassed),
    "regress-watermark": lambda: Machines(knowledge=RegressingWatermark),
    "relabel-watermark": lambda: Machines(knowledge=RelabelledWatermark),
    "final-too-high": lambda: Machines(recover=final_too_high),
    "commit-in-newer-epoch": lambda: voting(AcceptsOldCommits),
    "skip-watch": lambda: Machines(participant=SkipsWatch),
    "unlock-early": lambda: voting(UnlocksEarly),
    "keep-voided-request": lambda: Machines(participant=KeepsVoidedRequests),
    "serve-too-early": lambda: Machines(participant=ServesTooEarly),
    "never-void": lambda: Machines(participant=NeverVoids),
    "lose-vectors": lambda: voting(LosesVectors),
    "abort-alone": lambda: voting(AbortsAlone),
    "pass-locks": lambda: Machines(participant=PassesLocks),
    "step-down-as-is": lambda: Machines(participant=StepsDownAsItIs),
    "forget-undo": lambda: Machines(participant=ForgetsUndoTooEarly),
    "forget-outcomes": lambda: voting(ForgetsOutcomes),
    "commit-without-effects": lambda: voting(CommitsWithoutEffects),
    "row-past-vote": lambda: Machines(participant=ShowsRowsAsTheyAre),
    "late-copy": lambda: Machines(participant=ExecutesLateCopies),
    "late-copy-of-gone": lambda: Machines(participant=ForgetsClosedSessions),
    "late-copy-of-nothing": lambda: Machines(participant=TakesEveryCopy),
    "forget-what-clients-saw": lambda: Machines(participant=ForgetsWhatClientsSaw),
    "in-place-past-locks": lambda: in_place(PassesLocksInPlace),
    "in-place-shown-at-once": lambda: in_place(ShowsInPlaceAtOnce),
    "in-place-pending-read": lambda: in_place(ReadsPendingInPlace),
    "in-place-late-copies": lambda: in_place(RunsCopiesTogether),
    "in-place-shared-gate": lambda: Machines(participant=SharesGates),
    "checkpoint-too-early": lambda: Machines(is_checkpoint_early=True),
}


_FAILOVERS = {"crash_every_us": 100_000, "cut_every_us": 150_000, "loss": 0.0, "delay_us": 1000, "slow_us": 0}
_PASSING = _FAILOVERS | {"shards": 3, "patience_seconds": 0.005, "checkpoints": 0.2, "is_synchronous": False}
_ORDERED = {"shards": 3, "is_synchronous": False, "refusals": 0.0, "chosen_us": 1000}
CALM = _ORDERED | {"crash_every_us": 0, "cut_every_us": 0, "deafen_every_us": 0, "slow_us": 0, "delay_us": 300}
_INVERTING = CALM | {"shards": 2, "loss": 0.0, "skew_us": 20_000, "commit_delay_us": 15_000, "gathers": 0.0}
FOCUS: dict[str, dict[str, Any]] = {
    # A shard whose clock is behind has to hear of a decision late, while clients go on at the other one.
    "invert-timestamps": _INVERTING,
    **dict.fromkeys(["commit-after-turn", "run-out-of-order", "in-place-past-places"], CALM),
    **dict.fromkeys(["place-past-locks", "read-new-keys"], CALM),
    "pass-places": _ORDERED | _FAILOVERS,
    # Participants have to ask each other while the decision is on its way.
    "run-when-frozen": CALM | {"loss": 0.2, "resolve_after_us": 10_000, "commit_delay_us": 15_000},
    # Replicas have to go on alone during a failover.
    "apply-stragglers": _PASSING,
    "checkpoint-stragglers": _PASSING,
    "show-passed": _PASSING,
    # A shard has to say no, fail over, and be asked again, while the coordinator still hopes.
    "commit-in-newer-epoch": {
        "shards": 3,
        "loss": 0.3,
        "delay_us": 1000,
        "crash_every_us": 60_000,
        "cut_every_us": 0,
        "resolve_after_us": 10_000,
        "chosen_us": 1000,
        "is_synchronous": False,
    },
    # A shard has to miss a commit, and the leader that has it to fail over before it is asked.
    "commit-without-effects": _FAILOVERS | {"shards": 3, "misses_commits": True, "cut_every_us": 0, "chosen_us": 1000},
    # A session has to go from shard to shard faster than their leaders' clocks differ, and readers to look meanwhile.
    "forget-what-clients-saw": {
        "shards": 3,
        "loss": 0.0,
        "skew_us": 20_000,
        "delay_us": 300,
        "crash_every_us": 0,
        "cut_every_us": 0,
        "chosen_us": 1000,
        "slow_us": 0,
        "is_synchronous": False,
    },
    # A copy of a request has to arrive after the client is gone and its session is closed.
    "late-copy-of-gone": {
        "shards": 1,
        "hang_up": 0.5,
        "duplication": 0.5,
        "slow_us": 60_000,
        "chosen_us": 1000,
        "delay_us": 1000,
    },
    # A copy has to arrive when a register has got the value that the request waited for.
    "late-copy-of-nothing": {"others": 3, "duplication": 0.3, "slow_us": 60_000, "delay_us": 1000},
}
"""Options with which a rule matters often enough in the model. Without the broken rule all is well with them too."""


def is_noticed(name: str, seed: int) -> bool:
    """Whether a run with this mutation ends in a violation, or stops itself because of one."""
    return bool(verdict(name, seed))


def focus_of(name: str) -> dict[str, Any]:
    """The options for a run with a mutation. Clients end their sessions only where it is about that; lists and accounts
    are enough to notice it."""
    return {"hang_up": 0.0, "others": 0} | FOCUS.get(name, {})


def verdict(name: str, seed: int) -> str:
    """What a run with this mutation ends with: a checker's verdict or a failed assertion; empty if all seems well.

    An accident, such as a key that is missing somewhere, is no verdict and ends the test.
    """
    from tests.sim.txn.run import Simulation

    focus = focus_of(name)
    simulation = Simulation(seed, MUTATIONS[name](), focus=focus)
    try:
        return "".join(simulation.run()[:1])
    except Fatal as error:
        return str(error)
