"""What a coordinator keeps of a transaction: its plan, its present attempt, and in the end its verdict."""

from collections.abc import Callable, Hashable, Mapping
from enum import IntEnum
from typing import Final

from makoredis.data.effects import Effect
from makoredis.txn.messages import Commit, Part, Prepare, Prepared, Proposed, TransactionId, Way
from makoredis.txn.watermark.vectors import Vector, WireVector

Combine = Callable[[Mapping[int, bytes]], dict[int, list[Effect]] | None]
"""Works out every shard's effects from the results of all; None: the transaction is not to be; empty: the shards
commit what they have prepared. It is never given results that this node knows to be void. It is not called for a
transaction that runs without votes."""
Conclude = Callable[[TransactionId, int, Mapping[int, Prepared]], Commit | None]
"""Gets a loan's id, its `started_ts` and the lenders' votes, and commits at the home (`shard.commit.home`).
Returns the decision; None: the loan is returned unused. It is never given votes that this node knows to be void."""
_NO_SHARDS: Final[frozenset[int]] = frozenset()


class Verdict(IntEnum):
    """How a transaction ended."""

    DONE = 0
    WATCH_FAILED = 1
    """Nothing was done, because a watched key was written."""
    NOT_DONE = 2
    """It could not be prepared in time; it has no effect."""
    UNKNOWN = 3
    """It may have happened, or may still."""
    MOVED = 4
    """Nothing was done, because some keys are in other shards than was thought; the results say in which."""
    DECLINED = 5
    """Nothing was done: whoever combines the results has seen that nothing may be, or it was a tentative one."""
    OUTDATED = 6
    """Nothing was done, because a shard's authority floor is above the version of its requests."""


class Finished:
    """The answer to a `begin`."""

    def __init__(self, ticket: Hashable, verdict: Verdict, results: dict[int, bytes], ts: int = 0) -> None:
        self.ticket = ticket
        self.verdict = verdict
        self.results = results
        self.ts = ts
        """Of the transaction; what a later read of a snapshot must have seen."""
        self.is_late = False
        """Whether it was declined because a response was late."""
        self.blocked: list[tuple[int, bytes]] = []
        """The keys whose locks were the cause of that, if any."""
        self.is_contended = False
        """Whether it is a loan that was declined because others keep using its keys."""
        self.exposed: list[tuple[int, bytes]] = []
        """The keys through which it depends on further shards, or would have, if it has asked for them."""
        self.further = _NO_SHARDS
        """Those keys together show pending work of these shards."""


class Phase(IntEnum):
    """Of an attempt. One that needs no order goes from PREPARING to its decision.

    PREPARING ──all proposals──▶ LOCKING ──all votes──▶ COMMITTING
         │                          └── it only reads, and saw what is not final ──▶ AWAITING ──▶ COMMITTING
         └── all proposals of an independent transaction ──▶ RUNNING
    """

    PAUSING = 0
    PREPARING = 1
    LOCKING = 2
    AWAITING = 3
    COMMITTING = 4
    RUNNING = 5


class Plan:
    """One transaction, with all that outlasts an attempt. `Coordinator.begin` explains the options."""

    def __init__(
        self, ticket: Hashable, parts: Mapping[int, Part], is_read_only: bool, combine: Combine | None
    ) -> None:
        self.ticket = ticket
        self.parts = parts
        self.is_read_only = is_read_only
        self.combine = combine
        self.is_independent = False
        self.is_tentative = False
        self.is_mixed = False
        self.uses_time = False
        self.wants_exposed = False
        self.avoids_exposed = False
        self.author = 0
        self.set_version = 0
        self.authority: int | None = None
        self.session = 0
        """See `Prepare`."""
        self.give_up_us = 0
        self.is_large = False
        """Whether its messages or its work cost too much for a repeat at every tick. Then it sends `Renew`."""
        self.may_be_late = True
        """Whether its responses should take no longer than the usual ones."""
        self.conflict_count = 0
        """How often a shard has refused an attempt for a lock."""
        self.was_refused = False
        """Whether a shard has declined an attempt for now, as it does for keys that wait for a failed shard."""
        self.home: tuple[int, int] | None = None
        """Of a loan: the shard and epoch that decides it. The parts are the lenders'."""
        self.conclude: Conclude | None = None


class Attempt:
    """One try of a plan, under an id of its own."""

    def __init__(self, plan: Plan, way: Way) -> None:
        self.plan = plan
        self.way = way
        self.id: TransactionId = (0, 0)
        self.started_ts = 0
        self.replaces: TransactionId | None = None
        self.known_ts = 0
        self.is_wide = False
        self.epochs: list[tuple[int, int]] = []
        """For these, see `Prepare`."""
        self.asked_first: frozenset[int] = frozenset()
        """Shards that were silent or late when it began: nobody else is asked before they have answered."""
        self.phase = Phase.PAUSING
        self.phase_ends_us = 0
        self.phase_us = 0
        """The phase ends when a shard that it waits for has been silent for this long."""
        self.resend_us = 0
        self.quiet_ticks = 0
        """This many more repeats of a large attempt are left out. Progress of one of its shards resets the count."""
        self.proposals: dict[int, Proposed] = {}
        self.withheld: dict[int, list[tuple[int, bytes]]] = {}
        """The shards that have said that a proposal will follow, with the keys that they wait for."""
        self.votes: dict[int, Prepared] = {}
        self.committed: set[int] = set()
        self.results: dict[int, bytes] = {}
        self.ts = 0
        self.vector: Vector = {}
        self.dependencies: WireVector = []
        """The vector as it is sent."""
        self.awaited: WireVector = []
        """Those of them that are not known to be satisfied."""
        self.facts_seen = -1
        """`Knowledge.facts_version` when the vector was last found not to be broken."""
        self.effects: list[tuple[int, list[Effect]]] = []
        self.notices: list[tuple[int, bytes, bytes, int]] = []
        self.shown_us = 0
        """For these, see `Commit`."""
        self.exposed: list[tuple[int, bytes]] = []
        self.further = _NO_SHARDS
        """For these, see `Finished`."""
        self.may_be_partial = False
        """Whether a recovery from a lost majority may keep its effects on some shards only."""

    def enter(self, phase: Phase, now_us: int, phase_us: int) -> None:
        """The only place where the phase changes."""
        self.phase, self.phase_us, self.phase_ends_us = phase, phase_us, now_us + phase_us

    def prepare_for(self, shard: int, node: int, latest_authority: int) -> Prepare:
        """Returns the message that asks a shard to take part. `node` is the coordinator's."""
        plan = self.plan
        return Prepare(
            self.id,
            node,
            self.epochs if plan.home is None else [*self.epochs, plan.home],
            self.started_ts,
            plan.parts[shard],
            plan.is_read_only,
            self.may_wait_at(shard),
            0,
            self.replaces,
            int(self.has_answered(shard)),
            False,
            plan.set_version,
            int(self.way),
            self.known_ts,
            plan.is_independent,
            self.is_wide,
            plan.session,
            False,
            plan.wants_exposed,
            latest_authority if plan.authority is None else plan.authority,
        )

    def is_undecided(self) -> bool:
        """Whether it may be aborted."""
        return self.phase is Phase.PREPARING or self.phase is Phase.LOCKING or self.phase is Phase.AWAITING

    def may_wait_at(self, shard: int) -> bool:
        """Whether a lender may wait for its keys: only while the loan holds nothing, so there is no deadlock."""
        return self.way is Way.LEND and len(self.votes) == 0 and self.asked_first == {shard}

    def asks(self, shard: int) -> bool:
        """Returns whether it repeats a prepare until a shard responds."""
        if self.phase is Phase.PAUSING:
            return shard in self.plan.parts
        is_first = len(self.asked_first) == 0 or shard in self.asked_first
        return self.phase is Phase.PREPARING and is_first and shard in self.plan.parts and not self.has_answered(shard)

    def may_have_written(self) -> bool:
        return self.phase >= Phase.COMMITTING and not self.plan.is_read_only

    def has_answered(self, shard: int) -> bool:
        """Whether a shard has sent what this phase waits for."""
        if self.phase is Phase.RUNNING:
            return shard in self.results
        return shard in (self.proposals if self.phase is Phase.PREPARING and self.way is Way.QUEUE else self.votes)

    def needed_shards(self) -> list[int]:
        """Returns its participants, and the shards whose watermarks it waits for."""
        return [*self.plan.parts, *[shard for shard, _, _ in self.awaited]]

    def describe(self) -> str:
        """Returns what it waits for, as a phrase for the log."""
        if self.phase is Phase.PAUSING:
            return "a shard has refused its transaction, which is retried"
        shards, what = self.missing(), "a lock" if self.phase is Phase.LOCKING or self.withheld else "a response"
        if len(shards) == 0:
            shards, what = sorted({shard for shard, _, _ in self.awaited or self.dependencies}), "the watermark"
        return f"a transaction waits for {what} of shard {', '.join([str(shard) for shard in shards])}"

    def missing(self) -> list[int]:
        """The other shards, in ascending order."""
        return [shard for shard, _ in self.epochs if not self.has_answered(shard)]
