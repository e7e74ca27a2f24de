"""The mode *home last*: a request runs at the leader of its hottest key, on keys that the other shards lend it.

    guest ─▶ its own keys are free ─▶ a loan ─▶ all lenders have voted ─▶ run and commit ─▶ gate ─▶ result
      ▲                                                                     │
      └──────────── it has lacked a key, or one of its own is taken ────────┘

The home's keys are never locked (protocol.md, "Home last"). A home has one loan in flight for each set of lenders,
so loans grow with the load. It never waits while it has a loan: a guest that cannot run goes into a later one.
The tries of blocked clients that a push has woken together are guests too. They run in the order of their queue.

A guest is *declined* if it needs its client's node or has tried for too long. Its node then locks all its keys, which
holds up the other guests, so that is the last resort.
"""

from collections.abc import Mapping
from functools import partial
from typing import Final

from makoredis.base.ids import ShardId
from makoredis.base.marks import rare_branch
from makoredis.cluster.net.batch_messages import Stop
from makoredis.server.crossshard.fetching import Fetching
from makoredis.server.crossshard.home_run import HomeRun
from makoredis.server.crossshard.loan import ANY_LENDERS, NO_ID, Guest, Kind, Loan
from makoredis.server.crossshard.member import NAMES_MAX
from makoredis.server.execute.leader import Leader
from makoredis.server.execute.waiters import Try
from makoredis.server.lookup.reach import BLOCKING
from makoredis.server.sessions.request import NO_NANOS
from makoredis.txn.coordinator.attempt import Finished, Verdict
from makoredis.txn.messages import Commit, Prepared, TransactionId
from makoredis.txn.shard.slot_routing import decode_moved

LOANS_MAX = 10
"""A guest that has been in so many is declined."""
PATIENCE_SECONDS: Final = 0.5
"""So is one that has waited so long for its own keys."""


class HomeLast:
    """The guests of the shards that this node leads."""

    def __init__(self, leader: Leader, fetching: Fetching) -> None:
        self.leader = leader
        self.fetching = fetching
        self.shards = leader.shards
        self.coordinator = leader.shards.coordinator
        self.committed_loans = 0
        self.committed_requests = 0
        self.rivals_until = 0.0
        """Kept by `homes`: until when this node's clients use group commits on hot keys, which are then never free."""
        self._waiting: dict[Kind, list[Guest]] = {}
        self._in_flight: dict[Kind, Loan] = {}
        """Those that wait for their lenders' votes."""
        self._has_changed = False
        """Whether a loan may have become due."""

    def has_work(self) -> bool:
        return self._has_changed or len(self.leader.guests) > 0

    def has_guests(self) -> bool:
        """Whether `begin` has to look at every turn: no event says that a guest's keys have become free."""
        return len(self._waiting) > 0

    def begin(self) -> None:
        """Begins the loans that need not wait."""
        arrived, self.leader.guests = self.leader.guests, []
        for participant, batch in arrived:
            waiters = self.leader.waiters.get(participant.shard)
            tried = None if waiters is None else waiters.try_of((batch.incarnation, batch.requests[0].id))
            self._queue(Guest(participant, batch, tried if batch.requests[0].kinds == BLOCKING else None))
        self._has_changed = False
        for kind in [each for each in self._waiting if each not in self._in_flight]:
            ready = self._ready_of(kind)
            if ready:
                self._lend(Loan(kind, ready))

    def _queue(self, guest: Guest) -> None:
        if guest.loan_count >= LOANS_MAX or len(guest.names) > NAMES_MAX or not guest.request.routes:
            self._decline(guest)
        else:
            self._waiting.setdefault(guest.divide(self.shards.slots.table), []).append(guest)
            self._has_changed = True

    def _ready_of(self, kind: Kind) -> list[Guest]:
        """Takes the guests of the next loan from those that wait, and those that can wait no longer."""
        participant, ready, later = self.shards.leading(ShardId(kind[0])), list[Guest](), list[Guest]()
        is_possible = participant is not None and not self.leader.needs_checks(participant)
        guests, name_count, tries = self._waiting.pop(kind), 0, set[Try]()
        liveness = self.coordinator.liveness
        if kind[1] == ANY_LENDERS:
            guests.sort(key=_place_of)
        for guest in guests:
            if guest.participant is not participant:
                self.shards.turn_away(guest.batch.ticket(guest.request))
            elif not guest.is_wanted():
                continue
            elif not (is_possible and liveness.hears(guest.lent)) or _is_outdated(guest) or guest.has_lost_place():
                self._decline(guest)
            elif name_count >= NAMES_MAX or guest.is_behind(tries):
                later.append(guest)
            elif guest.is_free():
                ready.append(guest)
                name_count += len(guest.names)
                if guest.tried is not None:
                    tries.add(guest.tried)
            elif self._is_overdue(guest):
                self._decline(guest)
            else:
                later.append(guest)
        if later:
            self._waiting[kind] = later
        return ready

    def _is_overdue(self, guest: Guest) -> bool:
        """Whether a guest had better not wait any longer. Its keys may have moved away, too."""
        now, in_place = self.shards.turn_began, guest.participant.in_place
        guest.blocked_at = guest.blocked_at or now
        if now < self.rivals_until or now - guest.blocked_at > PATIENCE_SECONDS or guest.passes.are_too_many(guest.own):
            return True
        return len(in_place.locked(guest.own, is_exclusive=True)) == 0

    def _lend(self, loan: Loan) -> None:
        for guest in loan.guests:
            guest.loan_count += 1
        participant = loan.participant
        if len(loan.lenders) == 0:  # a run finds out which keys it lacks
            self._conclude(loan, NO_ID, self.coordinator.now_us, {})
            return
        self._in_flight[loan.kind] = loan
        parts, home = loan.parts(self.fetching.borrowing), (participant.shard, participant.epoch)
        self.coordinator.borrow(loan, parts, home, partial(self._conclude, loan), is_shared=len(loan.guests) > 1)

    def _conclude(self, loan: Loan, id: TransactionId, started_ts: int, votes: Mapping[int, Prepared]) -> Commit | None:
        """All lenders have voted (`Conclude`)."""
        guests, participant = self._take_guests(loan), loan.participant
        is_home = self.shards.leading(ShardId(participant.shard)) is participant
        is_allowed = is_home and not any(map(_is_outdated, guests))
        if not is_allowed or not participant.two_phase.home.begin(id, started_ts, votes.values()):
            self._hand_on(guests, [])
            return None
        run = HomeRun(self.leader, self.fetching, loan)
        decision = run.run(id, votes, guests)
        self._hand_on(run.later, run.declined)
        if decision is not None:
            self.committed_loans += 1
            self.committed_requests += len(run.done)
            self.shards.announcer.participating(participant.shard, decision)
        return decision

    def finished(self, loan: Loan, result: Finished) -> None:
        """A loan is over. If its guests have run, their gates answer them."""
        guests = self._take_guests(loan)
        for shard, moved in result.results.items() if result.verdict is Verdict.MOVED else ():
            rare_branch("loan: a lender's key has moved")
            self.shards.slots.follow_redirection(shard, decode_moved(moved))
        self._hand_on([] if result.is_contended else guests, guests if result.is_contended else [])

    def _take_guests(self, loan: Loan) -> list[Guest]:
        guests, loan.guests = loan.guests, []
        if self._in_flight.get(loan.kind) is loan:
            del self._in_flight[loan.kind]
            self._has_changed = self._has_changed or loan.kind in self._waiting
        return guests

    def _hand_on(self, later: list[Guest], declined: list[Guest]) -> None:
        for guest in later:
            self._queue(guest)
        for guest in declined:
            self._decline(guest)

    def _decline(self, guest: Guest) -> None:
        """Nothing of it has run, or will: this was its latest attempt, or its node ignores the result."""
        guest.request.set_result(b"", 0, NO_NANOS, Stop.DECLINED)
        guest.batch.wait_at(None, 0)


def _place_of(guest: Guest) -> int:
    return 0 if guest.tried is None else guest.tried.number


def _is_outdated(guest: Guest) -> bool:
    """Returns whether the home's authority floor has passed a guest since its arrival."""
    return guest.participant.floor.refuses(guest.batch.authority)
