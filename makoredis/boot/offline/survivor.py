"""`makoredis --alone`: all other nodes are lost for good, and one stopped node's data goes on as a cluster of its own.

Nobody is left who could agree to that, so somebody has to decide it. In this order:

1. the log of every group here gets one more entry, by which this node is its only member: whatever is in the log before
   counts as committed. The entry has a new cluster id, and declares the other members lost. An entry before it
   closes the group's epochs, as in `makoctl recover` with this node as the only survivor (`identity.evidence`);
2. the directory takes that id, so a node of the old cluster that turns up after all is refused.

What is missing is what the lost nodes had acknowledged without this one. An interrupted run has to be repeated.
Several survivors, none of which need have every shard, use `recovery` instead.
"""

import secrets
import select
import socket
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from makoredis.base import console
from makoredis.base.addresses import Address
from makoredis.base.config import FileConfig, NodeConfig
from makoredis.base.errors import Fatal
from makoredis.base.ids import Index, NodeId, ShardId
from makoredis.base.record import changed
from makoredis.boot.offline.removal import INCOMPLETE, position_ops, stored_mark
from makoredis.boot.setup.member import describes_cluster, founder, read_member, record_alone
from makoredis.cluster.changes.evidence import History, closed_ts_of, closing_entry, gather_evidence, owned_runs
from makoredis.cluster.changes.recovery_plan import (
    Order,
    ReplicaState,
    Survivor,
    has_one_owner_each,
    is_void,
    order_for,
)
from makoredis.cluster.hosting.loader import stored_set, stored_shards
from makoredis.cluster.net.messages import Standing
from makoredis.cluster.topology.members import (
    located,
    notes_of,
    numbered,
    placement_of,
    set_version_of,
    with_notes,
    with_shards,
)
from makoredis.cluster.topology.shard_set import METADATA, first_set, refounded
from makoredis.consensus.quorum import has_quorum
from makoredis.consensus.types import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    decode_configuration,
    encode_configuration,
)
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY, SlotTable
from makoredis.placement.copies import lost_groups
from makoredis.placement.model import Placement
from makoredis.storage.directory import Identity, Intent, read_identity, worker_directories
from makoredis.storage.engine import Ops, Reader
from makoredis.storage.log import ShardLog, hard_state_op, load_hard_states, load_log
from makoredis.storage.state import StateTable
from makoredis.storage.store import Store, open_store
from makoredis.txn.entries import ClosedEpochs, decode_payload
from makoredis.txn.replica.checkpoint import decode_checkpoint, tell_known
from makoredis.txn.replica.replica import Replica
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.upgrade.migration import migrate

PROBE_SECONDS = 1.0
_ADVICE = "start all survivors and run makoctl recover --lost, or restore a backup"


def carry_on(file: FileConfig, node: NodeConfig, path: Path, *, checks_slots: bool = True) -> str:
    """Makes a stopped node's data that of a cluster of its own. Returns what was done.

    Args:
        checks_slots: whether a partial slot migration is refused.
    Raises: Fatal for data that is not this node's, or not whole, and while a majority runs without this node.
    """
    old, member = _identity_of(path), read_member(path)
    is_described = describes_cluster(file, node) or (member is None and bool(file.nodes) and node.id == old.node_id)
    if is_described and old.node_id != node.id:
        raise Fatal(f"--alone: {path} belongs to node {old.node_id}, {node.name} is node {node.id}")
    name = file.cluster if is_described or file.cluster != FileConfig().cluster else old.cluster
    with closing(open_store(path, cluster=old.cluster, node_id=old.node_id, now_ms=0, uses_ballast=True)) as store:
        migrate(store, DataConfig(), partial(console.log, "info"), has_peers=False)
        before = notes_of(cluster := stored_group(store.engine, METADATA)[1])
        address = node.peer_address if is_described else before.addresses.get(old.node_id)
        if address is None:
            raise Fatal(f"--alone: {path} has never had other nodes; start it without this option")
        running = [NodeId(each) for each, at in before.addresses.items() if _is_running(at)]
        if has_quorum(cluster, running) and old.node_id not in running:  # the others never reach a running node's copy
            raise Fatal(
                f"--alone: a majority still runs (nodes {', '.join(map(str, running))}) and may have later writes; "
                "start without this option, or stop those nodes to give their data up"
            )
        ops = _sole_member_ops(store, address, node.name if is_described else str(old.node_id), checks_slots)
        if ops and (mark := stored_mark(path)):  # a shard may lack writes that the position covers
            ops += position_ops(store.engine, mark)
            console.log("warning", INCOMPLETE)
        store.directory.record_intent(Intent.ALONE)
        store.write_ops(ops, sync=True)
        cluster_id = notes_of(stored_group(store.engine, METADATA)[1]).cluster_id or old.cluster_id
        former = old.former_cluster_id if cluster_id == old.cluster_id else old.cluster_id or before.cluster_id
        store.leave_cluster(name, cluster_id, former)
        member = None if is_described else member or founder(file, replace(node, id=old.node_id), *address)
        record_alone(path, member, name, cluster_id)
        store.directory.finish_intent()
    return f"node {old.node_id} continues alone as cluster '{name}'; the other nodes of '{old.cluster}' are refused"


def _is_running(address: Address) -> bool:
    """Returns whether something waits for a hello at a peer address. The proxy of a dead node hangs up."""
    with suppress(OSError), socket.create_connection(address, PROBE_SECONDS) as connection:
        return not select.select([connection], [], [], PROBE_SECONDS)[0]
    return False


def _identity_of(path: Path) -> Identity:
    """Raises: Fatal."""
    identity = read_identity(path)
    if identity is None or (identity.directory_id and identity.standing != Standing.MEMBER):
        raise Fatal(f"--alone: {path} has no data to continue with")
    if worker_directories(path):
        raise Fatal(f"--alone: {path} has several workers; start them, and run makoctl recover --lost")
    return identity


def _sole_member_ops(store: Store, address: Address, name: str, checks_slots: bool) -> Ops:
    """What makes this node the only member of each group; nothing if it is that."""
    own, disks = store.identity.node_id, _replicas_of(store)
    groups = {shard: disk.members for shard, disk in disks.items()}
    if METADATA not in groups or any(own not in its.members() or own in its.witnesses for its in groups.values()):
        raise Fatal(f"--alone: node {name} has no data: it was a witness, or not yet a full member; {_ADVICE}")
    alone = _sole_member(store, groups, address, name)
    survivor = _survey(own, alone, disks)
    orders = {shard: order_for(shard, own, [survivor], survivor.shard_set) for shard in disks}
    shards, first = disks.keys() & survivor.shard_set.replicated(), SlotTable.divided(survivor.shard_set.first)
    runs = (run for shard in shards for run in disks[shard].runs(first, orders))
    if checks_slots and any(each.members() != {own} for each in groups.values()) and not has_one_owner_each(runs):
        raise Fatal(
            f"--alone: node {name} has only a part of a slot migration, so keys would be lost; {_ADVICE}. To save the "
            "other slots without either, run `makoredis salvage DIR --alone --accept-partial-migration`"
        )
    return [op for at in disks if groups[at].members() != {own} for op in disks[at].forcing_ops(orders[at], alone)]


def restore_epochs(stores: list[Store]) -> None:
    """Gives salvaged logs the ends of epochs that only other shards still know. A new leader would contradict them."""
    replicas = [_replicas_of(store) for store in stores]
    survivors = [_survey(store.identity.node_id, Configuration(), disks) for store, disks in zip(stores, replicas)]
    for store, disks, survivor in zip(stores, replicas, survivors):
        for shard, disk in disks.items():
            order = order_for(shard, survivor.node, survivors, survivor.shard_set)
            if disk.members.members() == {survivor.node} and disk.lacks(order.facts):
                store.write_ops(disk.forcing_ops(order, disk.members), sync=True)


def _replicas_of(store: Store) -> "dict[ShardId, _StoredReplica]":
    """Returns a store's replicas. A blank one counts as missing."""
    states, shards = load_hard_states(store.engine), (METADATA, *stored_shards(store.engine))
    disks = {shard: _StoredReplica(store.engine, shard, states.get(shard, HardState())) for shard in shards}
    return {shard: disk for shard, disk in disks.items() if shard in states or disk.members.members()}


class _StoredReplica:
    """What a running node has in memory, read from its disk."""

    def __init__(self, engine: Reader, shard: ShardId, hard: HardState) -> None:
        self._engine, self.shard, self.hard = engine, shard, hard
        self.log, self.members = stored_group(engine, shard)
        stored = StateTable(engine, shard).checkpoint
        self._applied_index = stored.index
        self.saved = decode_checkpoint(stored.blob) if stored.blob else Replica(shard, Keyspace()).checkpoint()

    def _entries(self, after: int = 0) -> list[Entry]:
        """Those behind the checkpoint. They are read anew, so that only one shard's log is in memory."""
        return load_log(self._engine, self.shard, max(after, self._applied_index)).entries

    def history(self) -> History:
        saved = self.saved
        return History(self.shard, saved.facts, [each for _, each in saved.undecided], saved.rows_ts, self._entries())

    def state(self) -> ReplicaState:
        entries = self._entries()
        closed_ts, last_term = closed_ts_of(entries, self.saved.closed_ts), entries[-1].term if entries else 0
        return ReplicaState(self.members, self.hard.term, last_term, self.log.last_index, closed_ts, True, True, False)

    def runs(self, first: SlotTable, orders: dict[ShardId, Order]) -> list[tuple[int, int]]:
        """Returns the runs of positions that it owns once the orders are carried out."""
        rows = StateTable(self._engine, self.shard).rows_of(self._engine, (SLOT_TABLE_DB, 0, SLOT_TABLE_KEY))
        table = next((SlotTable.decode(row[-1]) for row in rows if row[-1]), first)
        return owned_runs(self.history(), table, lambda r: r.cross is None or not is_void(orders, r.cross.dependencies))

    def lacks(self, facts: list[ClosedEpochs]) -> bool:
        """Returns whether these close a later epoch than the log does."""
        logged = (decode_payload(each.payload).facts for each in self._entries() if each.kind == EntryKind.NORMAL)
        own = [fact.last for some in (self.saved.facts, *logged) for fact in some if fact.shard == self.shard]
        return any(fact.last > max(own, default=-1) for fact in facts)

    def forcing_ops(self, order: Order, members: Configuration) -> Ops:
        """What `consensus.force` does in a running node."""
        closing = closing_entry(order, self._entries(self.hard.commit), self.log.last_index, order.replica.closed_ts)
        change = Entry(closing.term, Index(closing.index + 1), EntryKind.CONFIGURATION, encode_configuration(members))
        hard = HardState(closing.term, NodeId(order.node), self.hard.commit)
        return [*self.log.append_ops([closing, change]), hard_state_op(self.shard, hard)]


def _survey(own: NodeId, alone: Configuration, disks: dict[ShardId, _StoredReplica]) -> Survivor:
    """What this node would answer to `makoctl recover` if it were started."""
    of_shards, of_metadata = Knowledge([]), Knowledge([])
    for shard, disk in disks.items():
        knowledge = of_metadata if shard == METADATA else of_shards
        tell_known(disk.saved, knowledge)
        knowledge.learn(disk.saved.facts)
    watermarks, facts = gather_evidence(of_shards, of_metadata, (disk.history() for disk in disks.values()))
    notes = notes_of(alone)
    return Survivor(
        node=own,
        cluster_id=notes.cluster_id,
        running=[],
        lost=notes.lost,
        leaving=[],
        number=notes.number,
        shard_set=notes.shard_set or first_set(max([1, *disks])),
        replicas={shard: disk.state() for shard, disk in disks.items()},
        watermarks=watermarks,
        shown_ts=of_shards.global_ts,
        facts=facts,
    )


def _sole_member(store: Store, groups: dict[ShardId, Configuration], address: Address, name: str) -> Configuration:
    """The configuration for all groups. Raises: Fatal if a shard is missing."""
    own, cluster = store.identity.node_id, groups.get(METADATA, Configuration())
    alone = located(Configuration(voters=(own,)), {own: address}, store.identity.format_version)
    lost, overrides = {**notes_of(cluster).lost, **store.identity.lost}, placement_of(cluster).overrides
    lost |= dict.fromkeys(sorted(cluster.members() - {own}), max(lost.values(), default=0) + 1)
    placement = Placement(overrides=overrides) if overrides else None
    notes = changed(notes_of(alone), cluster_id=secrets.token_hex(16), lost=lost, placement=placement)
    alone = with_notes(alone, notes)
    logged = [notes_of(present).shard_set for present in groups.values()]
    sets = [each for each in (*logged, stored_set(store.engine)) if each is not None]
    if not sets:
        return alone
    newest = max(sets, key=lambda each: each.version)
    missing = [int(shard) for shard in newest.replicated() if shard not in groups]
    if gone := lost_groups(newest.replicated(), groups.keys(), newest.founding):
        raise Fatal(f"--alone: node {name} has no replica of shard {', '.join(map(str, gone))}; {_ADVICE}")
    # A shard follows only what is newer than its own log, which may be ahead of the metadata group's.
    newest = changed(newest, version=max(newest.version, *map(set_version_of, groups.values())))
    latest = max(groups.values(), key=lambda each: notes_of(each).number)
    latest = with_notes(latest, changed(notes_of(latest), last_node=max(notes_of(cluster).last_node, *lost, own)))
    return numbered(latest, with_shards(alone, refounded(newest, missing, own)))


def stored_group(engine: Reader, shard: ShardId) -> tuple[ShardLog, Configuration]:
    """A group's log, and the last configuration on the disk."""
    metadata = StateTable(engine, shard).checkpoint.metadata
    loaded = load_log(engine, shard, 0 if metadata is None else metadata.index)
    present = Configuration() if metadata is None else metadata.configuration
    for entry in loaded.entries:
        if entry.kind == EntryKind.CONFIGURATION:
            present = decode_configuration(entry.payload)
    return loaded.log, present
