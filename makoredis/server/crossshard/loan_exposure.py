"""Which guests of a loan may run together, so that none waits for a shard that only another has seen (`home_run`).

A loan has one vector, and the lenders' records pass it on to all lent keys. So it may name only those *further* shards,
other than its home and lenders, whose pending work shows on keys of every guest.
"""

from collections.abc import Mapping

from makoredis.server.crossshard.loan import Guest
from makoredis.server.lookup.keys import Name
from makoredis.txn.messages import Prepared
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.pending import NO_SHARDS, vector_of


class Exposure:
    """The further shards of one loan, at its run."""

    def __init__(self, participant: Participant, votes: Mapping[int, Prepared], guests: list[Guest]) -> None:
        self._participant = participant
        self._own = {participant.shard, *votes}
        self._lent: dict[Name, frozenset[int]] = {}
        """The further shards of each exposed key of a lender."""
        voted = NO_SHARDS
        for vote in votes.values():
            further = frozenset([row[0] for row in vote.vector]).difference(self._own)
            self._lent.update(dict.fromkeys(vote.exposed, further))
            voted |= further
        self._seen = {guest: self._of_guest(guest) for guest in guests}
        self._common = self._seen[guests[0]].intersection(*self._seen.values())
        self._is_usable = voted <= self._common

    def sets_apart(self, guest: Guest) -> bool:
        """Whether a guest must not run in this loan. It then shares a later one only with guests that saw the same."""
        seen = self._seen[guest]
        if self._is_usable and seen == self._common:
            return False
        guest.further = seen
        return True

    def is_shareable(self, name: Name) -> bool:
        """Whether a run may use a key of the home."""
        return self._at_home([name]) <= self._common

    def _of_guest(self, guest: Guest) -> frozenset[int]:
        further = self._at_home(guest.own)
        if len(self._lent) > 0:
            further = further.union(*[self._lent[name] for name in guest.names if name in self._lent])
        return further

    def _at_home(self, names: list[Name]) -> frozenset[int]:
        pending = self._participant.pending
        seen = pending.seen_on(names, is_write=True) if pending.has_bound else []
        if len(seen) == 0:
            return NO_SHARDS
        return frozenset([shard for shard, _ in vector_of(seen, self._participant.knowledge)]).difference(self._own)
