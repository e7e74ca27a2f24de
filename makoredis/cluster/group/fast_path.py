"""A replica's part in the fast path (`makoredis.fastpath`): its pool on the disk, its votes, and a leader's recovery.

Every replica takes part whatever its node's `fast_path` says, so the setting may differ between nodes and starts.

* A vote leaves when its records are on the disk, and a frozen pool when the term is.
* A leader votes only for requests that are in its log, under a committed configuration. A change of members follows
  them in the log, so a successor has either the requests or the same voters.
* A new leader changes no members before it has proposed what it has recovered.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from makoredis.base import console
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed, wire_decoder, wire_encode
from makoredis.cluster.log.log_owner import LogOwner, Written, nothing
from makoredis.cluster.net.batch_messages import (
    BatchMessage,
    BatchRecorded,
    FreezePool,
    PoolFrozen,
    RecordBatch,
    Result,
)
from makoredis.consensus.types import Entry, EntryKind
from makoredis.fastpath.pool import Pool, Record
from makoredis.fastpath.quorum import VOTERS_MIN
from makoredis.fastpath.recovery import Recovery
from makoredis.storage.engine import Ops, Reader
from makoredis.storage.layout import pool_key, seal, shard_range, unseal
from makoredis.txn.entries import EntryPayload, decode_payload
from makoredis.txn.shard.participant import Participant

_decode_record: Final[Callable[[bytes], Record]] = wire_decoder(Record)


class FastNode:
    """What the replicas of one node share."""

    def __init__(
        self,
        node: NodeId,
        send: Callable[[NodeId, BatchMessage], None],
        replay: Callable[[Participant, list[Record]], int],
        *,
        is_used: bool,
    ) -> None:
        self.node = node
        self.send = send
        """To any node, this one included."""
        self.replay = replay
        """Executes recovered requests, and returns how many the log lacked."""
        self.is_used = is_used
        """Whether this node's setting is other than `never`. Otherwise it reports no recovery that finds nothing."""
        self.recovery_count = 0
        self.replayed_count = 0
        self.last_recovery_seconds = 0.0


class FastReplica:
    """Of one shard on one node."""

    def __init__(self, owner: LogOwner, shared: FastNode, reader: Reader) -> None:
        self.owner = owner
        self.shared = shared
        self.shard: ShardId = owner.shard
        rows = reader.scan(*shard_range(b"f", owner.shard))
        stored = [_decode_record(unseal(key, value, reader.place)) for key, value in rows]
        self.pool = Pool(owner.core.status().term, stored)
        self.is_stirred = False
        """Whether the turn has to write something, or to look at the recovery."""
        self.executed: list[tuple[NodeId, int, list[tuple[Record, Result]]]] = []
        """Leader: by batch, the sender, the timestamp and the requests to vote for once they are in the log."""
        self.recovery: Recovery | None = None
        """Until this leader serves."""
        self._began = self._prepared = 0.0
        self._replayed_count = 0

    def step(self, sender: NodeId, message: RecordBatch | FreezePool | PoolFrozen) -> None:
        """Handles a message of another node."""
        self.is_stirred = True
        if isinstance(message, RecordBatch):
            accepted = [record for record in message.records if self.pool.accept(record)]
            if accepted:
                self._vote(sender, accepted, _vote_for(accepted))
        elif isinstance(message, PoolFrozen):
            self._promised(sender, message.term, message.records)
        elif message.term == self.owner.term:  # the hard state is what keeps the pool frozen across a restart
            frozen = PoolFrozen(self.shard, message.term, self.pool.prepare(message.term))
            self.owner.disk.write([], Written(partial(self.shared.send, sender, frozen), is_awaited=True))

    def tick(self) -> None:
        """Repeats a prepare, and deletes the rows of dropped records if no vote is likely to do that."""
        self._send_prepare()
        if not self.pool.records and (deletions := self._deletions()):
            self.owner.disk.submit(deletions, Written(nothing))

    def committed(self, entry: EntryPayload) -> None:
        """Drops the records that an entry makes obsolete."""
        ids: list[tuple[int, int, int]] = []
        for transaction in entry.transactions:
            request, others = transaction.request, transaction.others
            if request is not None:
                ids.append((request.incarnation, request.session, request.sequence))
            if others is not None:
                ids += [(others.incarnation, *each) for each in zip(others.sessions, others.sequences)]
        self.pool.finish(entry.epoch)
        self.pool.committed(ids, entry.closed_ts)

    def applied(self, entries: Sequence[Entry], *, is_serving: bool) -> None:
        """The same for a leader's own entries. The first of its epoch ends its recovery."""
        for entry in entries:
            if self.pool.records and entry.kind == EntryKind.NORMAL:
                self.committed(decode_payload(entry.payload))
        if is_serving and self.recovery is not None:
            self._finish(self.recovery)

    # -- votes

    def proposed(self) -> None:
        """All that this leader has executed is in its log."""
        executed, self.executed = self.executed, []
        voters = self.owner.core.plain_voters()
        if len(voters) < VOTERS_MIN or self.shared.node not in voters or self.owner.core.is_changing():
            return
        for sender, ts, requests in executed:
            accepted = [each for each in requests if ts <= each[0].last_ts and self.pool.accept(each[0])]
            if accepted:
                records, results = [record for record, _ in accepted], [result for _, result in accepted]
                self._vote(sender, records, changed(_vote_for(records), voters=list(voters), ts=ts, results=results))

    def _vote(self, to: NodeId, records: list[Record], vote: BatchRecorded) -> None:
        ops = self._deletions()
        for record in records:
            key = pool_key(self.shard, *record.id)
            ops.append((key, seal(key, wire_encode(record))))
        self.owner.disk.write(ops, Written(partial(self.shared.send, to, vote), is_awaited=True))

    def _deletions(self) -> Ops:
        return [(pool_key(self.shard, *id), None) for id in self.pool.take_dropped()]

    # -- recovery

    def change_role(self) -> None:
        """The term or the leader has changed. A new leader begins its recovery, beside committing its first entry."""
        owner = self.owner
        self.pool.freeze(owner.term)
        self.executed, self.recovery = [], None
        voters = owner.core.plain_voters() if owner.is_leader else ()
        if len(voters) >= VOTERS_MIN:
            self.recovery, self._began = Recovery(owner.term, voters), owner.now()
            self._promised(self.shared.node, owner.term, self.pool.prepare(owner.term))
            self._send_prepare()
        owner.core.hold_changes(self.recovery is not None)

    def _send_prepare(self) -> None:
        if self.recovery is not None:
            for voter in self.recovery.missing():
                self.shared.send(NodeId(voter), FreezePool(self.shard, self.recovery.term))

    def _promised(self, voter: NodeId, term: int, records: list[Record]) -> None:
        if self.recovery is not None and not self.recovery.is_prepared():
            self.recovery.promised(voter, term, records)
            self._prepared = self.owner.now()

    def is_prepared(self) -> bool:
        """Whether a new leader knows what it has to execute first."""
        return self.recovery is None or self.recovery.is_prepared()

    def repropose(self, participant: Participant) -> None:
        """Executes the recovered requests. They go into the entry that opens the epoch."""
        if self.recovery is not None:
            self._replayed_count = self.shared.replay(participant, self.recovery.chosen())

    def _finish(self, recovery: Recovery) -> None:
        self.recovery, shared = None, self.shared
        self.owner.core.hold_changes(False)
        found_count, now = len(recovery.chosen()), self.owner.now()
        if not (shared.is_used or found_count):
            return
        shared.recovery_count += 1
        shared.replayed_count += self._replayed_count
        shared.last_recovery_seconds = now - self._began
        pools = ", ".join(f"node {voter}: {len(pool)}" for voter, pool in sorted(recovery.pools.items()))
        for line in (
            f"prepare: pools frozen after {1000 * (self._prepared - self._began):.0f} ms; records at {pools}",
            f"accept: {found_count} requests recovered, {self._replayed_count} of them re-proposed",
            f"finish: serving after {1000 * (now - self._began):.0f} ms",
        ):
            console.log("info", f"[JETPACK-RECOVERY] shard {self.shard}, term {recovery.term}: {line}")


def _vote_for(records: list[Record]) -> BatchRecorded:
    sessions, sequences = [each.session for each in records], [each.sequence for each in records]
    return BatchRecorded(records[0].incarnation, sessions, sequences)
