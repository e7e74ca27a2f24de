"""One shard's replica beside those of others on its node."""

from random import Random
from types import SimpleNamespace
from typing import Any

from makoredis.base.ids import Index, NodeId, ShardId, Term
from makoredis.base.record import wire_encode
from makoredis.cluster.group.replica import Roster, ShardReplica
from makoredis.cluster.log.log_owner import Host
from makoredis.consensus.ready import Ready
from makoredis.consensus.types import Configuration, Entry, EntryKind, SnapshotMetadata
from makoredis.data.effects import SetString
from makoredis.data.keyspace import Keyspace
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import EntryPayload, TransactionRecord
from makoredis.txn.follower import Snapshot
from makoredis.txn.replica.checkpoint import ShardCheckpoint
from makoredis.txn.replica.replica import Replica
from makoredis.txn.watermark.messages import Watermark
from makoredis.txn.watermark.tracker import Knowledge

SHARD, OTHER = ShardId(1), ShardId(2)


def test_a_snapshot_of_the_leader_shows_what_the_other_shards_show() -> None:
    """It begins at 50, so it has what came by 90 as undecided; the others here show everything up to 90."""
    knowledge = Knowledge([SHARD, OTHER])
    snapshot = Snapshot([Replica(SHARD, Keyspace()), Replica(OTHER, Keyspace())], knowledge)
    for shard in (SHARD, OTHER):
        snapshot.local[shard].closed_ts = 90  # type: ignore[attr-defined]
        knowledge.hear(Watermark(shard, 1, 90, []))
    snapshot.advance()
    unused: Any = None
    replica = ShardReplica(SHARD, Core(), unused, unused, unused, Host(), Roster(unused), snapshot, unused, Random(1))
    records = [(7, TransactionRecord(ts, [SetString(0, b"key", b"%d" % ts)])) for ts in (80, 95)]
    saved = ShardCheckpoint(7, 50, 50, 100, 100, records, [], [], [], [])
    metadata = SnapshotMetadata(Index(7), Term(1), Configuration(voters=(NodeId(1),)))
    replica.take_state(replica.new_loader(metadata, wire_encode(saved)), metadata)
    assert snapshot.is_whole and snapshot.may_read_key(SHARD, 0, b"key")
    assert snapshot.local[SHARD].space.by_id[0].get(b"key") == b"80"


class Core:
    """Has one chosen entry."""

    state = SimpleNamespace(log=SimpleNamespace(commit_index=0), term=0, vote=None, forgotten_index=0)

    def __init__(self) -> None:
        payload = encode_payload(EntryPayload(1, 20, [TransactionRecord(20, [SetString(0, b"key", b"value")])]))
        self.chosen = [Entry(Term(1), Index(1), EntryKind.NORMAL, payload)]
        self.applied_index = 0

    def has_ready(self) -> bool:
        return bool(self.chosen)

    def take_ready(self) -> Ready:
        chosen, self.chosen = self.chosen, []
        return Ready(None, [], [], [], chosen, None, [], [], [], [], [], None)

    def applied(self, index: int) -> None:
        self.applied_index = index


def test_a_follower_takes_in_what_is_chosen_behind_what_its_leader_waits_for() -> None:
    knowledge = Knowledge([SHARD])
    snapshot = Snapshot([Replica(SHARD, Keyspace())], knowledge)
    core, unused = Core(), None
    replica = ShardReplica(SHARD, core, *[unused] * 3, Host(), Roster(unused), snapshot, unused, Random(1))
    replica.perform()
    assert not core.has_ready() and (core.applied_index, replica.applied_index) == (0, 0)
    replica.follow()
    assert (core.applied_index, replica.applied_index, snapshot.local[SHARD].waiting_count()) == (1, 1, 1)
