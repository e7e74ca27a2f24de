"""Lock escalation: a request with too many unnamed keys, or new ones in every run, locks all shards (docs/adr/0141).

A locked shard does not change, so the request can read any key without another run. The values come from this node's
replicas. Each leader sends only the keys that were written after the replica's timestamp; a leader that cannot list
them, or whose shard has no usable replica here, sends all its keys.
"""

from collections.abc import Callable, Mapping

from makoredis.cluster.transactions.shards import Shards
from makoredis.data.copying import copy_value
from makoredis.data.encoding import decode_value, weight
from makoredis.data.keyspace import Keyspace
from makoredis.server.execute.operations import Fetched, Surveyed
from makoredis.server.execute.values import WEIGHT_MIN, Stored, stored_in
from makoredis.server.lookup.keys import Name


class LockedShards:
    """Every key of every shard, for as long as the locks are held."""

    def __init__(self, shards: Shards, surveys: Mapping[int, Surveyed], owner: Callable[[bytes], int]) -> None:
        """
        Args:
            surveys: by shard; this node has the replicas that their deltas build on (`Borrowing.values`).
            owner: the shard of a key.
        """
        self._replicas: dict[int, Keyspace] = {}
        """By shard, the local keyspace that its `delta` builds on; none for a shard sent whole."""
        self._owner = owner
        self._sent: dict[Name, Fetched] = {}
        self._outdated: set[Name] = set()
        """Keys whose local value is not the leader's."""
        for shard, survey in surveys.items():
            if survey.delta is not None:
                self._sent.update({(row.database, row.key): row for row in survey.delta.values})
                self._outdated.update(survey.delta.written)
                if survey.delta.base_ts:
                    self._replicas[shard] = shards.snapshot.local[shard].space

    def read(self, name: Name) -> Stored | None:
        """A key's value and deadline; None if it does not exist. A large value is the replica's own, so changes to it
        have to be rolled back."""
        row = self._sent.get(name)
        if row is not None:
            return decode_value(row.encoded), row.deadline_ms
        space = self._replicas.get(self._owner(name[1]))
        stored = None if space is None or name in self._outdated else stored_in(space, name)
        return stored if stored is None or weight(stored[0]) >= WEIGHT_MIN else (copy_value(stored[0]), stored[1])
