"""Which requests over several shards run *home last*, and where (docs/internals/protocol.md, "The choice of a way").

A group commit locks all keys of its scripts for a round trip, and is cheapest per request. A loan costs more, and never
locks its home's keys. So a script goes to a home only if it has a hot key, as this node's own clients show. Where
the other shards' keys are often hot too, loans would lock those for one request each, and group commits are better.
"""

from typing import Final

from makoredis.cluster.node import Node
from makoredis.server.crossshard.home_last import HomeLast
from makoredis.server.lookup.keys import Name
from makoredis.server.lookup.reach import BLOCKING, CENSUS, OPEN, OTHER, SCRIPT, TIED, WATCH
from makoredis.server.sessions.session import Session

WINDOW_KEYS: Final = 8192
"""After so many keys all counts are halved."""
HOT_COUNT = 4
"""A key is hot with this count."""
RIVAL_FACTOR: Final = 8
"""A lender's key that was named before is a *rival*, unless the hottest key has so many times its count."""
RIVAL_SHARE_MAX = 0.08
"""Of requests with a hot key. Two keys by Zipf's law have 0.2, and TPC-C has less than 0.01."""
RIVALS_SECONDS: Final = 0.5
"""So long after the last rival, scripts go to homes again."""
AVERAGED_REQUESTS: Final = 256
_NEVER: Final = BLOCKING | CENSUS | OPEN | OTHER | TIED | WATCH


class Homes:
    """How often this node's clients have lately named each key in scripts."""

    def __init__(self, node: Node, home_last: HomeLast) -> None:
        self._home_last = home_last
        self._node = node
        self._shards = node.shards
        self._counts: dict[int, int] = {}
        """By the hash of a key, which may be long."""
        self._key_count = 0
        self._rival_share = 0.0
        self._averaged = AVERAGED_REQUESTS // 8
        """The first requests count for more."""

    def note(self, names: list[Name]) -> None:
        """Counts the keys of a request once, when it has been cut and sent."""
        counts = self._counts
        for name in names[:WINDOW_KEYS]:
            hashed = hash(name[1])
            counts[hashed] = counts.get(hashed, 0) + 1
        self._key_count += len(names)
        if self._key_count >= WINDOW_KEYS:
            self._counts = {hashed: count // 2 for hashed, count in counts.items() if count > 1}
            self._key_count = 0

    def choose(self, session: Session, *, is_bound: bool) -> int:
        """The home of a request that has keys in several shards, named or not; 0: it has none.

        Args:
            is_bound: whether any key will do, hot or not.
        """
        request, job = session.request, session.wait.job
        if is_bound and job is not None and (key := job.home_key()) is not None:
            return self._shards.slots.table.shard_of(key) if self.may_leave(session) else 0
        if not (request.kinds & SCRIPT or request.watches) or request.kinds & _NEVER or request.before is not None:
            return 0
        if not request.is_write or not self.may_leave(session):  # a read has no home, because a loan is logged
            return 0
        table, names = self._shards.slots.table, request.names()
        counts = self._counts_with(names)
        most = max(counts, default=-1)
        if most < (0 if is_bound else HOT_COUNT):
            return 0
        shards = [table.shard_of(name[1]) for name in names]
        if not self._shards.coordinator.liveness.hears(shards):
            return 0
        # Of keys that are about as hot, all nodes should pick the same, or two homes would lend to each other.
        home = min([shards[at] for at, count in enumerate(counts) if 2 * count > most] or shards)
        if is_bound:
            return home
        lent = max([count for at, count in enumerate(counts) if shards[at] != home], default=0)
        has_rival = lent > 1 and RIVAL_FACTOR * lent >= most
        return 0 if self._has_rivals(is_one=has_rival) else home

    def _counts_with(self, names: list[Name]) -> list[int]:
        """Returns the counts that a request's keys will have once it is noted."""
        hashes, counts = [hash(name[1]) for name in names], dict[int, int]()
        for hashed in hashes:
            counts[hashed] = (counts.get(hashed, 0) or self._counts.get(hashed, 0)) + 1
        return [counts[hashed] for hashed in hashes]

    def _has_rivals(self, *, is_one: bool) -> bool:
        """Counts a request. Loans and groups on the same keys hold each other up, so the answer must not flicker."""
        now, home_last = self._shards.turn_began, self._home_last
        if 0 < home_last.rivals_until <= now:
            home_last.rivals_until, self._rival_share, self._averaged = 0.0, 0.0, AVERAGED_REQUESTS // 8
        self._averaged = min(self._averaged + 1, AVERAGED_REQUESTS)
        self._rival_share += (float(is_one) - self._rival_share) / self._averaged
        if is_one and self._rival_share > (RIVAL_SHARE_MAX / 2 if home_last.rivals_until else RIVAL_SHARE_MAX):
            home_last.rivals_until = now + RIVALS_SECONDS
        return home_last.rivals_until > 0

    def may_leave(self, session: Session) -> bool:
        """Returns whether a client's requests may run at a home."""
        if session.tracking is not None:  # a home's record does not name the client, and no reads are noted for it
            return False
        return not (session.caller.no_touch or len(session.unfenced) > 0 or self._node.settings.is_synchronous)
