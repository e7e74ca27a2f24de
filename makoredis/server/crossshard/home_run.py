"""The step in which a home runs the guests of a loan, and commits them (`home_last`).

They run in a `workspace` with the lent values and the leader's own. A guest that cannot finish is rolled back alone.
"""

import traceback
from collections.abc import Mapping

from makoredis.base import console
from makoredis.base.errors import Fatal
from makoredis.base.marks import rare_branch
from makoredis.server.crossshard.delta_fetch import Values
from makoredis.server.crossshard.fetching import Fetching
from makoredis.server.crossshard.home_keys import HomeKeys
from makoredis.server.crossshard.loan import Guest, Loan
from makoredis.server.crossshard.loan_exposure import Exposure
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.execute import limits
from makoredis.server.execute.leader import Batch, Leader
from makoredis.server.execute.operations import decode_surveyed
from makoredis.server.lookup.keys import Name
from makoredis.server.sessions.request import Request
from makoredis.txn.dedup.records import JointAnswers
from makoredis.txn.messages import Commit, Prepared, TransactionId
from makoredis.txn.shard.commit.home import Run


class HomeRun:
    """One run. Each guest ends up in one of three lists, unless it is answered at once or no longer wanted."""

    def __init__(self, leader: Leader, fetching: Fetching, loan: Loan) -> None:
        self.leader = leader
        self.fetching = fetching
        self.scripting = fetching.scripting
        self.loan = loan
        self.participant = loan.participant
        self.done: list[Guest] = []
        self.later: list[Guest] = []
        self.declined: list[Guest] = []
        self._lacked: set[Name] = set()
        self._exposure: Exposure | None = None

    def run(self, id: TransactionId, votes: Mapping[int, Prepared], guests: list[Guest]) -> Commit | None:
        """Returns the decision; None if nothing was committed."""
        values = self._values(votes, guests)
        if values is None:
            return None
        fetching, participant, clock = self.fetching, self.participant, self.fetching.clock
        keys = values.home = HomeKeys(participant, self.scripting, values.awaited)
        if len(guests) > 1:
            self._exposure = Exposure(participant, votes, guests)
            keys.is_shareable = self._exposure.is_shareable
        node = fetching.node
        scratch = Scratch(node, fetching.handlers, self.loan.lenders, values, node.rng, fetching.snapshot.guess, {})
        scratch.access.count_receivers = fetching.pubsub.count_receivers
        participant.clock.observe(max([guest.batch.ts for guest in guests]))
        clock.advance()
        scratch.access.read_clock(participant.clock, clock.wall_us)
        self.scripting.bounds = keys
        try:
            self._run_all(guests, scratch, keys)
        finally:
            self.scripting.bounds = None
            scratch.close()
        if self.done and not fetching.oversize.takes((scratch.effects, scratch.notices)):
            self.declined, self.done = self.declined + self.done, []
        return self._commit(id, votes, scratch, keys.used) if self.done else None

    def _values(self, votes: Mapping[int, Prepared], guests: list[Guest]) -> Values | None:
        """What the lenders have sent; None if it is of no use."""
        surveys = {shard: decode_surveyed(vote.results) for shard, vote in votes.items() if vote.results}
        is_refused = any(each.error or each.refusal is not None for each in surveys.values())
        if is_refused or len(surveys) < len(votes) or self.leader.needs_checks(self.participant):
            self.declined = guests
            return None
        values = self.fetching.borrowing.values(surveys, self.loan.lenders)
        if values is None:
            self.later = guests
            for guest in guests:
                guest.may_borrow = False
        return values

    def _run_all(self, guests: list[Guest], scratch: Scratch, keys: HomeKeys) -> None:
        now = self.fetching.node.now
        latest = now() + limits.SECONDS_MAX
        for guest in guests:
            if not guest.is_wanted():
                continue
            if (self.done and now() > latest) or guest.is_behind(set()) or guest.has_lost_place():
                guest.loan_count -= 1
                self.later.append(guest)
            elif not guest.is_free():
                rare_branch("loan: the home's key is taken at the run")
                self.later.append(guest)
            elif self._exposure is not None and self._exposure.sets_apart(guest):
                rare_branch("loan: guests have seen different shards")
                self.later.append(guest)
            elif guest.request.watches and not self._watches_hold(guest.request, scratch):
                guest.request.fail_watch()
                guest.batch.wait_at(None, 0)
            else:
                self._run_one(guest, scratch, keys)

    def _watches_hold(self, request: Request, scratch: Scratch) -> bool:
        own = [watch for watch in request.watches if (watch.db, watch.key) not in self.loan.lenders]
        return scratch.watches_hold(request.watches) and self.participant.watches_hold(own)

    def _run_one(self, guest: Guest, scratch: Scratch, keys: HomeKeys) -> None:
        request, missing, is_void = guest.request, scratch.missing, True
        keys.is_crossed, now = False, self.fetching.node.now
        latest = now() + self.participant.resolve_after_us / 1e6
        self.scripting.hold()
        try:
            scratch.run(request, None)
            is_late = len(self.loan.lenders) > 0 and now() > latest  # they may have given up, as in every retry
            is_void = bool(missing) or keys.is_crossed or is_late or not (request.count or request.blocked_on)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - a request ends here, and its node runs into the same
            console.log("error", f"a command failed:\n{traceback.format_exc()}")
            missing.clear()
        finally:
            self.scripting.let_go(is_void=is_void)
        if not is_void:
            self.done.append(guest)
            keys.used += guest.own
            if guest.tried is not None:
                guest.tried.is_over = True
            return
        # Names that are made of a counter change with each guest that commits. A group commit finds them all at once.
        has_rival = guest.has_lacked and not self._lacked.isdisjoint(missing.names)
        self._lacked.update(missing.names)
        if len(missing.names) > 0 and not missing.needs_all_shards() and not has_rival:
            guest.names, guest.has_lacked = [*guest.names, *missing.names], True
            self.later.append(guest)
        else:
            self.declined.append(guest)
        scratch.discard_last()

    def _commit(self, id: TransactionId, votes: Mapping[int, Prepared], scratch: Scratch, used: list[Name]) -> Commit:
        participant, shards = self.participant, self.leader.shards
        home, lenders = participant.shard, {name[1]: shard for name, shard in self.loan.lenders.items()}
        effects = scratch.effects_by_shard(lambda key: lenders.get(key, home), ())
        batches = self._batches()
        answers = [each for each in map(_answers, batches) if each.sessions]
        run = Run(used, effects, scratch.notices, answers)
        decision, item = participant.two_phase.home.commit(id, shards.node, votes, run)
        participant.in_place.access.now_ms = scratch.access.now_ms
        participant.in_place.access.note_uses(used)
        for batch in batches:
            batch.wait_at(participant.gate_of_item(item), decision.ts)
        return decision

    def _batches(self) -> list[Batch]:
        """The requests that have run, by their nodes."""
        batches: dict[int, Batch] = {}
        for guest in self.done:
            batch = batches.setdefault(guest.batch.incarnation, guest.batch)
            if batch is not guest.batch:
                batch.requests.append(guest.request)
        return list(batches.values())


def _answers(batch: Batch) -> JointAnswers:
    """What the deduplication table keeps. A read may run again."""
    writes = [request for request in batch.requests if request.is_write]
    sessions, sequences = [each.id for each in writes], [each.sequence for each in writes]
    return JointAnswers(batch.incarnation, sessions, sequences, [each.logged() for each in writes])
