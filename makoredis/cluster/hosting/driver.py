"""Decides which shards have a replica on this node (docs/adr/0100).

A replica is created as soon as the committed placement wants it here, and its group's leader fills it. It is destroyed
only when the placement no longer wants it *and* that leader has released it: the group has committed a configuration
without this node. The placement alone is not enough, since the group may need the old replica to commit the move.

A *blank* replica has no members, log or term. It stays silent until this process has once caught up with the metadata
group. Before that the shard set may be an old one, replayed to a repaired node, and the replica could found a shard a
second time or vote in one that is removed.
"""

from makoredis.base import console
from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.hosting.local_replicas import LocalReplicas
from makoredis.cluster.net.messages import Released, ReleaseRequest
from makoredis.cluster.topology.members import notes_of, placement_of, wanted_group, wanted_members
from makoredis.cluster.topology.shard_set import ShardSet
from makoredis.cluster.transactions.shards import Shards
from makoredis.consensus.types import Configuration, HardState

ASK_SECONDS = 0.25
"""Between two requests to be released."""


class Hosting:
    """Keeps one node's replicas in line with the shard set and the placement."""

    def __init__(self, shards: Shards, replicas: LocalReplicas, replication_factor: int) -> None:
        """
        Args:
            replication_factor: the file's, which counts until the node has heard of the cluster's.
        """
        self._shards = shards
        self._replicas = replicas
        self._replication_factor = replication_factor
        self.is_caught_up = False
        """Whether this process has at some time applied all that a metadata leader had."""
        self._cluster = Configuration()
        """The metadata group's configuration that the next two were derived from."""
        self._missing: set[ShardId] = set()
        self._unwanted: set[ShardId] = set()
        self._ask_due = 0.0

    def is_busy(self) -> bool:
        return bool(self._missing or self._unwanted) or self._replicas.is_sweeping

    def adopt(self, new: ShardSet) -> None:
        """Creates and destroys what another shard set asks for, before the node uses it."""
        self._compare(new)
        for shard in self._shards.all_groups():
            if new.is_removed(shard) and shard not in self._shards.replicas:
                self._replicas.forget(shard)
        for shard, replica in list(self._shards.replicas.items()):
            # Above `last` is what this node's file has added to the cluster's shards.
            if new.is_removed(shard) or (shard > new.last and replica.is_blank()):
                self._replicas.destroy(shard)
                console.log("info", f"shard {shard} was removed: this node deleted its replica")
        self._create(new)

    def caught_up(self) -> None:
        """Lets blank replicas take part, as founders if the set says so."""
        self.is_caught_up = True
        known = self._shards.slots.set
        for shard, replica in list(self._shards.replicas.items()):
            if replica.is_silent and self._is_founder(known, shard):
                self._replicas.found(shard, known.founders_of(shard))
            else:
                replica.is_silent = False

    def discard_first_replicas(self) -> bool:
        """For a node that has taken part in no group: destroys the replicas that its file has made it a voter of.

        Returns: whether they are gone from the disk.
        """
        if not self._replicas.is_available:
            return False
        for shard, replica in list(self._shards.replicas.items()):
            if not replica.is_blank():
                self._replicas.destroy(shard)
                self._compare(self._shards.slots.set)
        return not self._replicas.is_sweeping

    def tick(self, now: float) -> None:
        shards = self._shards
        if shards.cluster() != self._cluster:
            self._compare(shards.slots.set)
        if self._missing:
            self._create(shards.slots.set)
        if self._unwanted and self.is_caught_up and now >= self._ask_due:
            self._ask_due = now + ASK_SECONDS
            for shard in sorted(self._unwanted):
                self._ask(shard)

    def _compare(self, known: ShardSet) -> None:
        shards = self._shards
        cluster = self._cluster = shards.cluster()
        wanted = {shard for shard in known.replicated() if self._is_wanted(known, shard)}
        self._missing = wanted.difference(shards.replicas)
        is_staying = shards.node in wanted_members(cluster)  # a removed node keeps its directory as it is
        self._unwanted = (shards.replicas.keys() & known.replicated()) - wanted if is_staying else set()

    def _is_wanted(self, known: ShardSet, shard: ShardId) -> bool:
        cluster, node = self._cluster, self._shards.node
        recorded = notes_of(cluster).shard_set
        if not self._has_factor() or known.founders_of(shard).votes(node):
            return True
        # The set may have come from a peer, ahead of the placement of its new shards.
        return recorded is not None and shard <= recorded.last and node in wanted_group(cluster, shard).members()

    def _has_factor(self) -> bool:
        cluster = self._cluster
        return bool(placement_of(cluster).replication_factor if cluster.members() else self._replication_factor)

    def _is_founder(self, known: ShardSet, shard: ShardId) -> bool:
        return self.is_caught_up and known.founders_of(shard).votes(self._shards.node)

    def _create(self, known: ShardSet) -> None:
        is_replaying = self._has_factor() and not self.is_caught_up  # the placement may be an old one
        for shard in () if is_replaying else sorted(filter(self._replicas.can_create, self._missing)):
            self._missing.remove(shard)
            members = known.founders_of(shard) if self._is_founder(known, shard) else Configuration()
            self._replicas.create(shard, members)
            verb = "placed here" if self._has_factor() else "added"
            console.log("info", f"shard {shard} was {verb}: this node now has a replica of it")
        for replica in self._shards.replicas.values():
            replica.is_silent = not self.is_caught_up and replica.is_blank()

    # -- giving a replica up

    def _ask(self, shard: ShardId) -> None:
        shards = self._shards
        leader, _ = shards.leaders.of(shard)
        if shards.replicas[shard].is_blank():
            self._destroy(shard, None)
        elif leader not in (0, shards.node):
            shards.send(NodeId(leader), ReleaseRequest(shard))

    def asked(self, sender: NodeId, request: ReleaseRequest) -> None:
        """Leader: releases a node that is no member for good, and of whose log nothing is remembered."""
        replica = self._shards.replicas.get(ShardId(request.shard))
        if replica is None or not replica.is_settled():
            return
        status = replica.core.status()
        if sender not in status.peers and status.configuration_index <= status.commit_index:
            self._shards.send(sender, Released(request.shard, status.term, status.commit_index, status.last_index))

    def released(self, release: Released) -> None:
        """Destroys a replica, unless its group may have taken it back since the release."""
        shard = ShardId(release.shard)
        if shard not in self._unwanted or not self._replicas.is_available:
            return
        state = self._shards.replicas[shard].core.state
        has_later_leader = state.term > release.term and state.leader is not None
        if has_later_leader or (state.log.last_term, state.log.last_index) > (release.term, release.last_index):
            return
        vote = state.vote if state.term >= release.term else None
        forgotten_index = max(state.forgotten_index, release.commit_index)
        self._destroy(shard, HardState(max(state.term, release.term), vote, forgotten_index=forgotten_index))

    def _destroy(self, shard: ShardId, kept: HardState | None) -> None:
        self._unwanted.remove(shard)
        self._replicas.destroy(shard, kept)
        console.log("info", f"shard {shard} is placed on other nodes: this node deleted its replica")
