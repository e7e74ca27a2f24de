"""From a node's disk to the groups that it takes part in: their cores as of their logs, and what drives them."""

from collections.abc import Callable
from functools import partial
from random import Random, SystemRandom
from zlib import crc32

from makoredis.base.clock import Skew
from makoredis.base.ids import Index, NodeId, ShardId, Term
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.checkpoints.keepers import Keepers
from makoredis.cluster.group.fast_path import FastReplica
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.hosting.replay import LogTail
from makoredis.cluster.log.batched_disk import JointDisk
from makoredis.cluster.log.budget import UNLIMITED
from makoredis.cluster.log.log_owner import Host, Written, nothing
from makoredis.cluster.log.log_size import LogSize
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.stored.cold_rows import attach
from makoredis.cluster.stored.loading import Progress, leftovers, load_replica
from makoredis.cluster.stored.page_store import PageStore
from makoredis.cluster.topology.members import (
    first_group,
    located,
    notes_of,
    preferred_leader,
    with_notes,
    with_placement,
    with_shards,
)
from makoredis.cluster.topology.shard_set import METADATA, ShardSet, decode_set, first_set
from makoredis.cluster.transactions.shards import Shards
from makoredis.consensus.core import CoreConfig, Limits, Outgoing
from makoredis.consensus.raft import Raft
from makoredis.consensus.types import Configuration, SnapshotMetadata
from makoredis.data.keyspace import Keyspace
from makoredis.placement.initial import first_placement
from makoredis.placement.model import Labels
from makoredis.placement.spread import Preference
from makoredis.storage.disk import Durability
from makoredis.storage.engine import Ops, Reader
from makoredis.storage.layout import FORMAT_VERSION, SHARD_SET_KEY, key_shard, table_range, unseal
from makoredis.storage.log import ShardLog, load_hard_state, load_log
from makoredis.storage.state import StateTable
from makoredis.storage.store import Store
from makoredis.storage.without_ranges import WithoutRanges
from makoredis.txn.shard.slot_migration import Program

LOG_BYTES_MAX = 512 * 1024 * 1024
"""Of the log in memory while a live replica is behind or receives a snapshot: half a minute of full load."""
SNAPSHOT_CHUNK_BYTES = 256 * 1024
"""Read and sent within one turn: some milliseconds."""
GATHER_SECONDS = 0.002
"""An entry waits no longer for the next of the clients who have just been answered."""
GATHER_SECONDS_ALONE = 0.0002
"""The same for a node that only writes its own disk. Where writes are not synced they cost less than such a wait."""
COMMIT_AGE_SECONDS = 0.25
"""A stored commit index is so old. With `interval`, entries carry none, and `replay_marks` stores an older one."""


def initialise(store: Store, settings: NodeSettings) -> None:
    """First start: an empty checkpoint of each group says who the first members and which the first shards are,
    so that a file that is edited later does not change them behind the cluster's back."""
    if StateTable(store.engine, METADATA).checkpoint.metadata is None:
        ops: Ops = []
        for shard, members in _first_groups(settings).items():
            ops += _empty_checkpoint(StateTable(store.engine, shard), members)
        store.write_ops(ops, sync=True)


def _first_groups(settings: NodeSettings) -> dict[ShardId, Configuration]:
    """The groups that this node begins with. Every first member computes the same placement from its file."""
    groups = [ShardId(shard) for shard in range(settings.shards + 1)]
    cluster = Configuration(voters=settings.members, witnesses=settings.witnesses)
    cluster = located(cluster, {int(node): at for node, at in settings.addresses.items()}, FORMAT_VERSION)
    if not settings.members:
        return dict.fromkeys([METADATA] if settings.replication_factor else groups, cluster)
    storing = [node for node in settings.members if node not in settings.witnesses]
    labels = {int(node): (settings.first_labels or settings.labels).get(node, Labels()) for node in storing}
    preference = Preference(settings.leader_region, settings.preferred_leader or 0)
    cluster = with_shards(cluster, first_set(settings.shards, settings.first_shards, version=1))
    placement = first_placement(labels, groups[1:], settings.replication_factor, preference)
    cluster = with_placement(cluster, placement)
    cluster = with_notes(cluster, changed(notes_of(cluster), founding=crc32(wire_encode(placement.replicas)) | 1))
    first = {shard: first_group(cluster, shard, settings.awaited_voters) for shard in groups}
    return {shard: each for shard, each in first.items() if shard == METADATA or settings.id in each.members()}


def configure(replica: ShardReplica, settings: NodeSettings, durability: Durability) -> None:
    """Has a replica follow the node's settings, at its start and when a standalone node becomes a member."""
    replica.is_volatile = durability is Durability.MEMORY
    replica.is_synchronous = settings.is_synchronous and replica.shard != METADATA
    replica.reads_by_quorum = not settings.lease_reads
    replica.clock_offset_us = settings.max_clock_offset_ms * 1000 if settings.is_replicated else 0
    replica.roster.skew.ahead_us_max = Skew(replica.clock_offset_us).ahead_us_max  # all clocks share that object
    replica.succession.tick_seconds = settings.tick_seconds
    if durability is Durability.SYNC:
        replica.commit_age_seconds = COMMIT_AGE_SECONDS if settings.is_replicated and replica.shard != METADATA else 0
        replica.gathering.seconds = GATHER_SECONDS if settings.is_replicated else GATHER_SECONDS_ALONE


class GroupLoader:
    """Loads what one node has of its groups."""

    def __init__(
        self,
        store: Store,
        disk: JointDisk,
        durability: Durability,
        settings: NodeSettings,
        send: Callable[[ShardId, list[Outgoing]], None],
        host: Host,
        shards: Shards,
        keepers: Keepers,
        make_space: Callable[[ShardId], Keyspace],
        program: Program,
    ) -> None:
        self.store = store
        self.disk = disk
        self.durability = durability
        self.settings = settings
        self.send = send
        self.host = host
        self.shards = shards
        self.keepers = keepers
        self.make_space = make_space
        self.program = program
        self.rng: Random = SystemRandom()
        """Seeds the groups' generators."""

    def start(self, shard: ShardId, progress: Progress, members: Configuration | None = None) -> ShardCheckpointer:
        """Starts one group's replica, which takes its place in the node's snapshot, and what keeps its log short.

        Args:
            members: the first ones of a replica that is created now; None: it is on the disk.
        """
        settings, shards, engine = self.settings, self.shards, self.store.engine
        reader: Reader = engine if members is None else WithoutRanges(engine)  # all rows of an earlier one are swept
        table, space = StateTable(engine, shard), self.make_space(shard)
        snapshot = shards.definitions if shard == METADATA else shards.snapshot
        sibling = next(iter(snapshot.local.values()), None)
        if sibling is not None:
            space.note_uses_like(sibling.space)
        pages = PageStore(self.store, self.disk, table, self.keepers.cold_reads, reader)
        if shard != METADATA:
            space.shard_count = max(1, len(stored_shards(engine)))
            attach(space, self.store, shard, self.keepers.cold_reads, table.checkpoint.generation)
        is_cold = shard != METADATA and space.config.cold_values
        loaded = load_replica(reader, table, space, snapshot.knowledge, progress, pages if is_cold else None)
        snapshot.local[shard] = loaded
        if members is None:
            for ops in leftovers(engine, table):  # of interrupted checkpoints
                self.store.write_ops(ops, sync=False)
        else:
            self.disk.submit(_empty_checkpoint(table, members), Written(nothing))
        metadata = table.checkpoint.metadata
        assert metadata is not None, "the first start has written one"
        preferred = preferred_leader(metadata.configuration, shard, is_spread=settings.spreads_leaders)
        core, log, log_size = self._core(reader, shard, metadata, preferred)
        fast = None if shard == METADATA else partial(FastReplica, shared=shards.fast_path, reader=reader)
        replica = ShardReplica(
            shard,
            core,
            log,
            self.disk,
            self.send,
            self.host,
            shards.roster,
            snapshot,
            self.program,
            shards.rng,
            fast,
            pages,
        )
        configure(replica, settings, self.durability)
        replica.note_configuration(metadata.configuration)
        replica.log_size, replica.applied_index = log_size, metadata.index
        checkpointer = ShardCheckpointer(replica, self.store, table, self.keepers.retention, pages, self.keepers.queue)
        shards.add(replica)
        self.keepers.add(checkpointer)
        return checkpointer

    def _core(
        self, reader: Reader, shard: ShardId, saved: SnapshotMetadata, preferred: NodeId | None
    ) -> tuple[Raft, ShardLog, LogSize]:
        """Returns a group's core with the end of its log, the log, and its size. `replay` has to follow for a shard."""
        settings, hard_state = self.settings, load_hard_state(reader, shard)
        if shard == METADATA or (settings.is_replicated and not saved.index):  # no snapshot could replace the entries
            tail = LogTail(saved, 0, UNLIMITED)
        elif settings.is_replicated:
            tail = LogTail(saved, hard_state.commit, settings.log_bytes_keep)
        else:  # nobody can overwrite an entry
            tail = LogTail(saved, UNLIMITED, 0)
        loaded = load_log(reader, shard, saved.index, tail.add)
        if loaded.sweep_ops:
            self.store.write_ops(loaded.sweep_ops, sync=False)
        core = Raft(
            CoreConfig(
                settings.id,
                Configuration(),  # the checkpoint has it
                election_rule=settings.election_rule,
                election_ticks=settings.election_ticks,
                rotation=max(0, shard - 1),  # the metadata group follows the first shard
                lease_reads=settings.lease_reads,
                preferred=preferred,
                quiesce_ticks=settings.quiesce_ticks,
                limits=Limits(
                    log_bytes_keep=settings.log_bytes_keep,
                    log_bytes_max=max(LOG_BYTES_MAX, 2 * settings.log_bytes_keep),
                    snapshot_chunk_bytes=SNAPSHOT_CHUNK_BYTES,
                ),
            ),
            Random(self.rng.getrandbits(64)),
            hard_state,
            tail.entries,
            tail.base,
        )
        core.checkpointed(saved.index)
        return core, loaded.log, tail.size


def stored_shards(reader: Reader) -> list[ShardId]:
    """The shards that have a replica on a disk, without the metadata group."""
    return [key_shard(key) for key, _ in reader.scan(*table_range(b"m")) if key_shard(key) != METADATA]


def stored_set(reader: Reader) -> ShardSet | None:
    """The shard set that a node has used last; None before it has known a recorded one."""
    row = reader.get(SHARD_SET_KEY)
    return None if row is None else decode_set(unseal(SHARD_SET_KEY, row, reader.place))


def _empty_checkpoint(table: StateTable, members: Configuration) -> Ops:
    return table.writer().finish(SnapshotMetadata(Index(0), Term(0), members), b"")
