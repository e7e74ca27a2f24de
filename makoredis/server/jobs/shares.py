"""Which keys DBSIZE, KEYS, RANDOMKEY and SCAN cover on this node (docs/adr/0087).

A plain client asks one node and means all keys. A cluster client asks every master and adds up the replies, so each
node answers for its *share*: the shards that it is shown to lead.

Such a client keeps one SCAN cursor per node. The share is fixed when the scan begins and named in the upper bits of the
cursor, so leaders and slots may move during the scan.
"""

from makoredis.cluster.node import Node
from makoredis.data.slot_table import POSITION_MAX
from makoredis.server.sessions.session import Session
from makoredis.server.state.topology import alive_nodes, shown_leader

Ranges = tuple[tuple[int, int], ...]
"""First and last positions, in order."""

ALL_KEYS: Ranges = ((0, POSITION_MAX),)
POSITION_BITS = POSITION_MAX.bit_length()
TAGS_MAX = 127
"""Different shares that are remembered; a new one replaces the oldest. With so few a cursor stays below 2^53, which
clients in JavaScript need."""


class Shares:
    """The shares of one node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._shards = shards = node.shards
        self._by_tag: dict[int, Ranges] = {}
        self._last_tag = shards.incarnation % TAGS_MAX
        """It begins at random, so that a cursor from before a restart is unlikely to name another share."""

    def shards_of(self, session: Session) -> list[int]:
        """The shards whose keys a client means by all."""
        shards, settings = self._shards, self._node.settings
        leaders: dict[int, int] = {shard: shards.leaders.of(shard)[0] for shard in shards.slots.shards}
        master: int = shards.node
        if session.is_cluster_client:
            # As in CLUSTER SLOTS, the first node stands for a leader that is yet to be elected.
            alive = alive_nodes(self._node)
            first = min(alive.difference(settings.witnesses), default=shards.node)
            leaders = {shard: leader if leader in alive else first for shard, leader in leaders.items()}
            if session.reads_here and master not in leaders.values():
                master = shown_leader(self._node) or first  # CLUSTER NODES shows this node as its replica
        elif not settings.redirects or session.reads_here or session.is_internal:
            return list(leaders)
        return [shard for shard, leader in leaders.items() if leader == master]

    def scan(self, session: Session, cursor: int) -> tuple[int, Ranges, int]:
        """Takes a SCAN's cursor apart.

        Returns: what to add to a position to make the next cursor; the keys to cover; the position to go on at.
        """
        tag = cursor >> POSITION_BITS
        if session.is_cluster_client and 0 < tag <= TAGS_MAX:
            # If the share is forgotten, no key is missed: SCAN may return one twice.
            return tag << POSITION_BITS, self._by_tag.get(tag, ALL_KEYS), cursor & POSITION_MAX
        shards = set(self.shards_of(session))
        ranges = ALL_KEYS
        if len(shards) < len(self._shards.slots.shards):
            ranges = tuple((first, last) for first, last, shard in self._shards.slots.table.runs() if shard in shards)
        return self._tag(ranges) << POSITION_BITS if session.is_cluster_client else 0, ranges, cursor

    def _tag(self, ranges: Ranges) -> int:
        for tag, known in self._by_tag.items():
            if known == ranges:
                return tag
        self._last_tag = self._last_tag % TAGS_MAX + 1
        self._by_tag[self._last_tag] = ranges
        return self._last_tag
