"""Loads every checkpoint that reaches a simulated disk, replays the log behind it, and compares that with memory.

A real restart shows a wrong checkpoint only if it comes before the next one, which rewrites the rows of hot keys.
"""

from makoredis.base.record import wire_encode
from makoredis.cluster.stored.loading import load_replica
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.types import EntryKind
from makoredis.data.digest import key_terms, total
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY
from makoredis.storage.layout import checkpoint_key
from makoredis.storage.log import read_entries
from makoredis.storage.state import StateTable, load_checkpoint
from makoredis.txn.entries import decode_payload
from makoredis.txn.follower import replica_of
from makoredis.txn.replica.checkpoint import known_facts
from makoredis.txn.replica.replica import LoggedTransaction
from makoredis.txn.watermark.tracker import Knowledge

END_OF_TIME = 1 << 61


def digests_of(space):
    names = [(database.id, key) for database in space.by_id for key in list(database.keys())]
    digests = {name: total(key_terms(space, *name)) for name in [*names, (SLOT_TABLE_DB, SLOT_TABLE_KEY)]}
    return digests | {(-1, b"libraries"): space.libraries, (-1, b"catalog"): space.catalog}


def differing(first, second):
    return sorted(name for name in first.keys() | second.keys() if first.get(name) != second.get(name))


class RestartChecker:
    """Watches the disk of one node."""

    def __init__(self, process):
        self.process = process
        self.count = 0
        """It counts the checked checkpoints of data shards."""
        self._checked = {}

    def look(self):
        """Checks the records that have changed. One waits while its log is not yet on the disk."""
        process = self.process
        for shard, group in process.node.shards.groups.items():
            record = process.rows.get(checkpoint_key(shard))
            if record is not self._checked.get(shard) and self._is_comparable(shard, group):
                local = group.snapshot.local[shard]
                space = self._restart(shard, local, group.snapshot.knowledge)
                if space is not None:
                    self._checked[shard], self.count = record, self.count + (shard != METADATA)
                    keys = differing(digests_of(space), digests_of(local.space))
                    assert not keys, f"a restart of node {process.id} would load other data in shard {shard}: {keys}"

    def _is_comparable(self, shard, group):
        local, knowledge = group.snapshot.local[shard], group.snapshot.knowledge
        if group.is_witness() or group.is_volatile or self.process.node.keepers.of[shard].receiver.is_installing:
            return False
        if group.participant and any(knowledge.is_broken(item.vector) for item in local.pending.items):
            return False
        index = replica_of(local).index
        return local.is_whole and load_checkpoint(self.process.rows, shard).index <= index <= _persisted(group)

    def _restart(self, shard, local, live):
        """Returns the keyspace of a restart that has got as far as memory is, or None if the rows are further."""
        rows, knowledge = self.process.rows, Knowledge(live.shards)
        space = Keyspace(len(local.space.by_id))
        loaded = load_replica(rows, StateTable(rows, shard), space, knowledge, print)
        loaded.before_apply = lambda record: _check_marks(space)  # a later DEL would hide one
        is_follower = local is replica_of(local)
        if is_follower and local.ts < loaded.rows_ts:
            return None
        first, last = loaded.index + 1, replica_of(local).index
        for entry in read_entries(rows, shard, first, last, 1 << 40) if first <= last else ():
            if entry.kind == EntryKind.NORMAL:
                loaded.take(entry.index, decode_payload(entry.payload), knowledge)
        if is_follower:
            waiting = {wire_encode(record) for record in local.unsettled()}
            loaded.undecided = [each for each in loaded.undecided if wire_encode(each.record) not in waiting]
        else:
            ahead = [item for item in local.pending.items if not 0 < item.index <= last]
            loaded.undecided += [LoggedTransaction(last + 1, item.record) for item in ahead]
        loaded.pass_to(loaded.rows_ts, knowledge)  # as a new leader does, with what the disk alone knows
        knowledge.learn(known_facts(live))
        loaded.closed_ts = END_OF_TIME
        loaded.advance_to(END_OF_TIME, knowledge)
        return space


def _check_marks(space):
    marked = {key: marker.reason for database in space.used() for key, marker in database.marked.items()}
    assert not marked, f"a restart would mark keys as damaged: {marked}"


def _persisted(group):
    return group.core.status().persisted_index


class RowTimeChecker:
    """Checks that a row could be captured after any turn of a leader: no later write is at or below its timestamp.

    Replay would skip such a write. Only a transaction that waits can run with an old timestamp.
    """

    NAMES_MAX = 24

    def __init__(self, process):
        self.process = process
        self._by_shard = {}

    def look(self):
        for shard, group in self.process.node.shards.replicas.items():
            if (leader := group.participant) is None:
                continue
            owner, seen, claims = self._by_shard.get(shard, (None, {}, {}))
            if owner != (leader, leader.voided_count):
                seen, claims = {}, {}
            records = {id(item.record): item.record for item in leader.pending.items}
            for record in (records[each] for each in records if each not in seen):
                for name in dict.fromkeys((each.db, each.key) for each in record.effects if each.key is not None):
                    assert claims.pop(name, 0) < record.ts, f"a restart could skip a write: {name} in shard {shard}"
                    claims[name] = 0
                if any(each.key is None for each in record.effects):
                    claims = {}
            if len(claims) > self.NAMES_MAX:
                claims = dict(list(claims.items())[-self.NAMES_MAX :])
            if leader.order.places or leader.prepared:
                claims = {name: leader.row_ts(*name) for name in claims}
            self._by_shard[shard] = (leader, leader.voided_count), records, claims
