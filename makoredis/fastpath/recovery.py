"""A new leader's search for the requests that its predecessor may have acknowledged without committing them.

1. *Prepare.* Each voter freezes its pool and sends it. An acknowledged request is in more than half of the pools of
   any majority (`quorum`), and no request that conflicts with it is.
2. *Accept.* The leader executes what it has found, in the first entry of its epoch. It serves when a majority has that.
3. *Finish.* A voter that sees the entry committed drops the records of earlier terms (`Pool.finish`).

Jetpack has an accept round of its own before it re-proposes. Here one round does both: if the entry is lost, nobody
has seen its effects and the pools are intact, so the next leader starts over.
"""

from collections import Counter
from collections.abc import Collection

from makoredis.fastpath.pool import Record
from makoredis.fastpath.quorum import majority


class Recovery:
    """The prepare phase of one term."""

    def __init__(self, term: int, voters: Collection[int]) -> None:
        self.term = term
        self.voters = voters
        self.pools: dict[int, list[Record]] = {}
        """By voter; of the first majority that has responded."""

    def is_prepared(self) -> bool:
        return len(self.pools) == majority(len(self.voters))

    def missing(self) -> list[int]:
        """The voters to which the prepare is sent, or sent again."""
        return [] if self.is_prepared() else [voter for voter in self.voters if voter not in self.pools]

    def promised(self, voter: int, term: int, records: list[Record]) -> None:
        """A voter has frozen its pool for a term."""
        if term == self.term and voter in self.missing():
            self.pools[voter] = records

    def chosen(self) -> list[Record]:
        """The requests to execute unless the log has them, each session's in its order. No two share a key."""
        counts = Counter(record.id for pool in self.pools.values() for record in pool)
        records = {record.id: record for pool in self.pools.values() for record in pool}
        return [records[id] for id in sorted(counts) if counts[id] >= majority(len(self.pools))]
