"""Learns the cluster's shard set, and drives a change of it (docs/adr/0083).

A node uses the newest set that it has seen, in the metadata group's log or from a peer. All of them were committed by
the metadata group, so only the versions have to be compared. A shard's log has the version alone.

The leader of a leaving shard knows when the next step is safe, and sends it to the metadata leader until that has
committed it. Nothing is remembered outside the logs, so any leader continues the change.
"""

from collections.abc import Callable
from contextlib import suppress

from makoredis.base.errors import ClientError, Retryable
from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.hosting.driver import Hosting
from makoredis.cluster.hosting.local_replicas import LocalReplicas
from makoredis.cluster.membership.driver import Membership
from makoredis.cluster.net.messages import ShardSetNews
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.stored.loading import Progress
from makoredis.cluster.topology.members import notes_of, with_shards
from makoredis.cluster.topology.shard_set import ShardSet, closed, closing, founded, grown, recorded
from makoredis.cluster.transactions.shards import Shards
from makoredis.consensus.types import Configuration
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.txn.shard.participant import Participant
from makoredis.txn.watermark.messages import Watermark

CLOSING_ELECTIONS = 4
"""A closing shard stays for this many election timeouts behind its last transaction, so that requests that were sent to
it get their answers, and all healthy nodes have shown its changes."""


class Resizer:
    """One node's part in adding and removing shards."""

    def __init__(
        self,
        settings: NodeSettings,
        shards: Shards,
        membership: Membership,
        replicas: LocalReplicas,
        has_caught_up: Callable[[], bool],
    ) -> None:
        """
        Args:
            has_caught_up: whether this process has at some time applied all that a metadata leader had.
        """
        self._settings = settings
        self._shards = shards
        self._membership = membership
        self._replicas = replicas
        self._has_caught_up = has_caught_up
        self.hosting = Hosting(shards, replicas, settings.replication_factor)
        self._closing: tuple[Watermark, float] | None = None
        """The last watermark of a closing shard that was led here, and when it was taken; monotonic seconds."""

    def start(self, progress: Progress) -> None:
        """Loads the stored replicas, and applies the newest set on the disk."""
        newest = self._newest(self._replicas.stored_set())
        self._shards.knowledge.note_version(newest.version)  # `W` must not be taken over the local shards alone
        self._replicas.load(progress)
        self._adopt(newest)

    def tick(self, now: float) -> None:
        """A heartbeat has passed."""
        shards, metadata = self._shards, self._membership.metadata
        news, shards.set_news = shards.set_news, {}
        if not self._replicas.is_available:
            return
        newest = self._newest(*(each.known for each in news.values()))
        if newest.version > shards.slots.set.version:
            self._adopt(newest)
        if not self.hosting.is_caught_up and (metadata.is_settled() or self._has_caught_up()):
            self.hosting.caught_up()
        self.hosting.tick(now)
        self._exchange(news)
        step = self._removal_step(now)
        if metadata.is_settled():
            self._lead([step, *(each.proposed for each in news.values())])
        elif step is not None and metadata.leader is not None and not metadata.is_leader:
            shards.send(metadata.leader, ShardSetNews(shards.slots.set, step))

    def is_busy(self) -> bool:
        """Whether a change is under way, as far as this node knows."""
        shards, known = self._shards, self._shards.slots.set
        if known.is_changing or shards.set_news or shards.knowledge.is_outdated or self.hosting.is_busy():
            return True
        return any(replica.is_leader and replica.set_version < known.version for replica in shards.replicas.values())

    # -- learning the set

    def _newest(self, *heard: ShardSet | None) -> ShardSet:
        newest = self._shards.slots.set
        for each in (notes_of(self._shards.cluster()).shard_set, *heard):
            if each is not None and each.version > newest.version:
                newest = each
        return newest

    def _exchange(self, news: dict[NodeId, ShardSetNews]) -> None:
        """Asks all peers if a newer set is known to exist, and answers those that have an older one."""
        shards, known = self._shards, self._shards.slots.set
        behind = [peer for peer, each in news.items() if each.known.version < known.version]
        for peer in shards.peers() if shards.knowledge.is_outdated else behind:
            shards.send(peer, ShardSetNews(known))

    def _adopt(self, new: ShardSet) -> None:
        if new.version:
            self._replicas.store_set(new)
        self.hosting.adopt(new)
        self._shards.adopt(new)

    # -- changing it

    def _removal_step(self, now: float) -> ShardSet | None:
        """The next set, if the leaving shard is led here and ready for it."""
        known = self._shards.slots.set
        replica = self._shards.replicas.get(ShardId(known.leaving))
        # With this version in its log, no later leader of the shard accepts what the version rules out.
        if replica is None or replica.set_version != known.version or not replica.is_serving():
            return None
        participant = replica.participant
        assert participant is not None
        if known.draining:
            table = participant.space.slot_table
            return closing(known, list(table.runs())) if table is not None and _is_empty(participant) else None
        if self._closing is None or self._closing[0].shard != replica.shard:
            is_shown = not participant.waiting_count() and participant.ts <= self._shards.snapshot.ts
            if participant.prepared or not is_shown:
                return None
            facts = list(participant.knowledge.closed.get(replica.shard, []))
            self._closing = (Watermark(replica.shard, participant.epoch, participant.pending.kept_ts, facts), now)
        watermark, since = self._closing
        seconds = CLOSING_ELECTIONS * self._settings.election_ticks * self._settings.tick_seconds
        return closed(known, watermark) if now - since >= seconds else None

    def _lead(self, proposed: list[ShardSet | None]) -> None:
        """Metadata leader: proposes the next set, if there is one. What is refused is tried again at the next tick."""
        known = self._shards.slots.set
        is_due = not known.version or known.founding or self._settings.shards > known.last
        if not is_due and not any(each is not None for each in proposed):
            return
        configuration = self._membership.metadata.core.status().configuration
        latest = notes_of(configuration).shard_set
        if (0 if latest is None else latest.version) != known.version:
            return
        with suppress(Retryable, ClientError):
            target = self._next(known, configuration, proposed)
            if target is not None:
                self._membership.change(with_shards(configuration, target))

    def _next(self, known: ShardSet, members: Configuration, proposed: list[ShardSet | None]) -> ShardSet | None:
        if not known.version:
            # In earlier formats the number of shards is in the file alone.
            return recorded(known)
        if known.founding:
            has_spread = all(self._membership.set_versions.get(each, 0) >= known.version for each in known.replicated())
            return founded(known) if has_spread else None
        if known.leaving:
            return next((each for each in proposed if each is not None and each.version == known.version + 1), None)
        return grown(known, self._settings.shards, members) if self._settings.shards > known.last else None


def _is_empty(participant: Participant) -> bool:
    """Whether a shard has no slots, and none can come back by a commit or a roll-back."""
    table = participant.space.slot_table
    if table is None or participant.shard in table.shards or participant.pending.handovers:
        return False
    locks = [lock for prepared in participant.prepared.values() for lock in prepared.locks]
    return not any(lock.db == SLOT_TABLE_DB and lock.is_exclusive for lock in locks)
