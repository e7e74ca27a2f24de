"""A request at its home, and a loan for several of them (`home_last`)."""

from typing import Final

from makoredis.base.record import wire_encode
from makoredis.data.slot_table import SlotTable
from makoredis.server.crossshard.delta_fetch import Borrowing
from makoredis.server.execute.leader import Batch
from makoredis.server.execute.operations import Fetch
from makoredis.server.execute.waiters import Try
from makoredis.server.lookup.keys import Name, locks_on
from makoredis.server.lookup.reach import BLOCKING, SCRIPT
from makoredis.txn.messages import Part
from makoredis.txn.shard.order import Passes
from makoredis.txn.shard.participant import Participant

Kind = tuple[int, tuple[int, ...], bool, frozenset[int] | None]
"""What the guests of a loan have in common: the home, the lenders, whether they have scripts, and `Guest.further`."""
ANY_LENDERS: Final = (0,)
"""The tries of blocked clients share a loan whatever their lenders, because they have to run in order anyway."""
NO_ID: Final = (0, 0)
"""Of a loan without lenders."""


class Guest:
    """One attempt of a request, from its arrival at its home to its result."""

    def __init__(self, participant: Participant, batch: Batch, tried: Try | None) -> None:
        self.participant = participant
        self.tried = tried
        """The try of a blocked client that the home has woken behind others has its place in their queue here."""
        self.batch = batch
        """Has the request alone."""
        self.request = batch.requests[0]
        self.blocked_at = 0.0
        """Its own keys were first found to be taken at this monotonic time; 0: never."""
        self.passes = Passes(participant.order)
        self.names = self.request.names()
        """With those that a run has lacked."""
        self.has_lacked = False
        self.own: list[Name] = []
        self.lent: dict[int, list[Name]] = {}
        """The other keys, by shard."""
        self.loan_count = 0
        """How many loans it has been in."""
        self.may_borrow = True
        """Whether large values may be those of this node's replicas (`delta_fetch`)."""
        self.further: frozenset[int] | None = None
        """The further shards that it had seen when it was set apart (`loan_exposure`); None: it never was."""

    def divide(self, table: SlotTable) -> Kind:
        """Finds the shard of each key. The home's own table decides what is here; the node's may be behind or ahead."""
        home, own_table = self.participant.shard, self.participant.space.slot_table or table
        self.own, self.lent = [], {}
        for name in self.names:
            shard = own_table.shard_of(name[1])
            if shard == home:
                self.own.append(name)
            else:
                known = table.shard_of(name[1])
                self.lent.setdefault(shard if known == home else known, []).append(name)
        if self.tried is not None:
            return home, ANY_LENDERS, True, self.further
        return home, tuple(sorted(self.lent)), self.request.kinds & SCRIPT != 0, self.further

    def is_wanted(self) -> bool:
        """Whether its client has neither left nor sent a later attempt."""
        request = self.request
        return self.participant.asked.is_last(self.batch.incarnation, request.id, request.sequence, request.attempt)

    def is_behind(self, beside: set[Try]) -> bool:
        """Returns whether it has to wait for another try, apart from these, which run before it in the same loan."""
        ahead = None if self.tried is None else self.tried.waits_for()
        return ahead is not None and ahead not in beside

    def has_lost_place(self) -> bool:
        """Returns whether it is a try that the home no longer waits for. Its client may be gone."""
        return self.request.routes[0].kind == BLOCKING if self.tried is None else self.tried.is_over

    def is_free(self) -> bool:
        return self.participant.in_place.is_free(self.own, is_exclusive=True)


class Loan:
    """Guests that become one transaction. It is its own ticket at the coordinator."""

    def __init__(self, kind: Kind, guests: list[Guest]) -> None:
        self.kind = kind
        self.participant = guests[0].participant
        self.guests = guests
        """Empty once they have been run, or handed on."""
        self.lenders: dict[Name, int] = {}
        """The shard of each lent key."""
        for guest in guests:
            for shard, names in guest.lent.items():
                for name in names:
                    self.lenders[name] = shard

    def parts(self, borrowing: Borrowing) -> dict[int, Part]:
        """What each lender is asked for. A block does without its large values, because it can run at the shards."""
        parts: dict[int, Part] = {}
        may_borrow = all(guest.may_borrow for guest in self.guests)
        watches = [watch for guest in self.guests for watch in guest.request.watches]
        for shard in sorted(set(self.lenders.values())):
            names = [name for name, lender in self.lenders.items() if lender == shard]
            own = [watch for watch in watches if self.lenders.get((watch.db, watch.key)) == shard]
            known_ts = borrowing.known_ts(shard) if may_borrow else 0
            fetch = Fetch(names, False, True, known_ts, watches=own, refuses_large=not self.kind[2])
            parts[shard] = Part(wire_encode(fetch), locks_on(names, is_exclusive=True))
        return parts
