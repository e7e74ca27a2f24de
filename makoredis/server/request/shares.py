"""Which keys DBSIZE, KEYS, RANDOMKEY and SCAN cover on this node (docs/adr/0115).

A plain client asks one node and means all keys. A cluster client asks every master and adds up the replies, so each
node answers for its *share*: the shards that it is shown to lead.

Such a client keeps one SCAN cursor per node. The share is fixed when the scan begins and named in the upper bits of the
cursor, so leaders and slots may move during the scan.
"""

from makoredis.cluster.node import Node
from makoredis.data.slot_table import HASH_BITS, HASH_MAX, POSITION_MAX
from makoredis.server.sessions.session import Session
from makoredis.server.state.topology import covered_shards, is_cluster_client, slots_of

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
        self._by_tag: dict[int, Ranges] = {}
        self._last_tag = node.shards.incarnation % TAGS_MAX
        """It begins at random, so that a cursor from before a restart is unlikely to name another share."""

    def shards_of(self, session: Session) -> list[int]:
        """The shards whose keys a client means by all."""
        return [*covered_shards(self._node, session)]

    def scan(self, session: Session, cursor: int) -> tuple[int, Ranges, int]:
        """Takes a SCAN's cursor apart.

        Returns: what to add to a position to make the next cursor; the keys to cover; the position to go on at.
        """
        if not is_cluster_client(self._node, session):
            return 0, ALL_KEYS, cursor
        tag = cursor >> POSITION_BITS
        if 0 < tag <= TAGS_MAX:
            # If the share is forgotten, no key is missed: SCAN may return one twice.
            return tag << POSITION_BITS, self._by_tag.get(tag, ALL_KEYS), cursor & POSITION_MAX
        shards = covered_shards(self._node, session, is_scan=True)
        ranges = ALL_KEYS
        if len(shards) < len(self._node.shards.slots.shards):
            slots = slots_of(self._node, shards)
            ranges = tuple((first << HASH_BITS, last << HASH_BITS | HASH_MAX) for first, last in slots)
        return self._tag(ranges) << POSITION_BITS, ranges, cursor

    def _tag(self, ranges: Ranges) -> int:
        for tag, known in self._by_tag.items():
            if known == ranges:
                return tag
        self._last_tag = self._last_tag % TAGS_MAX + 1
        self._by_tag[self._last_tag] = ranges
        return self._last_tag
