"""Large values do not travel to the coordinator of a transaction: it borrows those of its own replicas (docs/adr/0141).

The coordinator says up to which timestamp its replica of a shard goes. The leader answers with the effects on the key
since then (`makoredis.txn.shard.history`). The coordinator applies those that it still lacks to the replica's very
value, runs the commands, and takes back all of it before anything else happens on its node (`Scratch.close`). If it
leads the shard itself, the value is the present one, and under the transaction's lock.

Whatever is in the way, on either side, the value is sent whole instead.
"""

from collections.abc import Callable, Collection, Container, Mapping

from makoredis.base.errors import Unreadable
from makoredis.cluster.node import Node
from makoredis.data.damage import mark_failed
from makoredis.data.effects import Effect, Undo
from makoredis.data.effects.base import NOTHING
from makoredis.data.encoding import decode_value, weight
from makoredis.data.keyspace import Keyspace
from makoredis.server.crossshard.home_keys import HomeKeys
from makoredis.server.execute.operations import Difference, Fetched, Surveyed
from makoredis.server.execute.values import WEIGHT_MIN, Stored, stored_in
from makoredis.server.lookup.keys import Name
from makoredis.txn.messages import WatchedKey
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.participant import Participant

CHANGES_MANY = 32
"""With more to apply, the node's snapshot is asked to catch up."""
_PRESENT_TS = 1 << 61
"""Up to where the leader itself has a shard."""


class Values:
    """What commands are run on."""

    def __init__(self, rows: dict[Name, Stored], surveys: Collection[Surveyed] = ()) -> None:
        """
        Args:
            rows: the keys that exist.
            surveys: what is known of all keys: every shard's, or nothing.
        """
        self.rows = rows
        self.surveys = surveys
        self.changes: list[Effect] = []
        """To be applied to them first."""
        self.awaited: dict[Name, None] = {}
        """The keys that clients wait for. A pipeline stops behind a step that changes one."""
        self.changed: set[WatchedKey] = set()
        """The leaders have found that these watches do not hold."""
        self.use_counts: dict[Name, int] = {}
        """The LFU counters that the leaders have sent."""
        self.are_borrowed = False
        """Whether some are a replica's own, so that whatever is done to them has to be taken back."""
        self.read_other: Callable[[Name], Stored | None] | None = None
        """Gives value and deadline of any other key (`escalation`); None: other keys have to be fetched."""
        self.home: HomeKeys | None = None
        """The keys that need not be fetched, because their leader runs the commands."""

    def apply_changes(self, space: Keyspace) -> list[Undo]:
        """Brings the values in a workspace up to date, and returns the inverses.

        If an effect does not fit, the replica here is wrong. The key is marked in the workspace, so its commands get
        an error. The replica marks it too when its log gets to that effect.
        """
        undos: list[Undo] = []
        for at, effect in enumerate(self.changes):
            try:
                undos.append(effect.apply(space))
            except Exception as error:  # noqa: BLE001 - it costs the effect's key, or is raised again
                for earlier in range(at - 1, -1, -1):
                    if (self.changes[earlier].db, self.changes[earlier].key) == (effect.db, effect.key):
                        undos[earlier].apply(space)
                        undos[earlier] = NOTHING
                mark_failed(effect, space, error)
                undos.append(NOTHING)
        return undos


class Borrowing:
    """The coordinator's side."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.shards = node.shards
        self.borrowed = 0
        """Large values that did not travel."""
        self.copied = 0
        """Those that did."""

    def known_ts(self, shard: int) -> int:
        """Up to which timestamp this node has a shard; 0: it has nothing to borrow."""
        local = self.shards.snapshot.local.get(shard)
        if local is None:
            return 0
        if not isinstance(local, Replica):
            return _PRESENT_TS
        return local.ts if local.is_whole and not local.has_stragglers and self.shards.holds(shard) else 0

    def values(self, fetched: Mapping[int, Surveyed], locked: Container[Name]) -> Values | None:
        """What the shards have answered for the keys that are locked, by shard. None: a replica here lacks what a
        difference or a delta builds on.

        If there are differences among it, the locks have to be held, and no vote known to be void: what is here may
        lack the lost transactions that a difference builds on (`Coordinator`).
        """
        values = Values({}, [survey for survey in fetched.values() if survey.sizes])
        for shard, survey in fetched.items():
            for name in survey.awaited:
                values.awaited[name] = None
            values.changed.update(survey.changed)
            delta = survey.delta
            if delta is not None and delta.base_ts and not self._has_base(shard, delta.epoch, delta.base_ts):
                return None
            for row in survey.values:
                name = row.database, row.key
                if name not in locked:
                    continue
                if row.use_count is not None:
                    values.use_counts[name] = row.use_count
                if row.difference is None:
                    value = decode_value(row.encoded)
                    self.copied += weight(value) >= WEIGHT_MIN
                    values.rows[name] = value, row.deadline_ms
                elif not self._borrow(values, shard, row, row.difference):
                    return None
        if len(values.changes) > CHANGES_MANY:
            self.shards.freshness.hurry(self.node.now())
        return values

    def _has_base(self, shard: int, epoch: int, base_ts: int) -> bool:
        local, known_ts = self.shards.snapshot.local.get(shard), self.known_ts(shard)
        return known_ts > 0 and known_ts >= base_ts and not (isinstance(local, Participant) and local.epoch != epoch)

    def _borrow(self, values: Values, shard: int, row: Fetched, since: Difference) -> bool:
        if not self._has_base(shard, since.epoch, since.base_ts):
            return False
        name, known_ts = (row.database, row.key), self.known_ts(shard)
        try:
            stored = stored_in(self.shards.snapshot.local[shard].space, name)
        except Unreadable:
            return False
        changes = [effect for ts, effect in since.changes if ts > known_ts]
        if stored is not None:
            values.rows[name] = stored
        elif not changes:  # nothing creates the key, so this replica has lost it
            return False
        values.changes += changes
        values.are_borrowed = True
        self.borrowed += 1
        return True
