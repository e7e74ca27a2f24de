"""A survivor's part in `makoctl recover`: it describes its replicas, and carries out the orders of the `plan`."""

from collections.abc import Iterator, Mapping

from makoredis.base import console
from makoredis.base.errors import ClientError
from makoredis.base.ids import Index, NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.changes.evidence import History, closed_ts_of, closing_entry, gather_evidence, owned_runs
from makoredis.cluster.changes.recovery_plan import SLOT_TABLE, Audit, Order, ReplicaState, Survivor, Transaction
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.identity.registry import without_lost
from makoredis.cluster.net.messages import Standing
from makoredis.cluster.node import Node
from makoredis.cluster.topology.members import notes_of, numbered, wanted_members, with_notes, with_shards
from makoredis.cluster.topology.reports import group_name
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.force import force
from makoredis.consensus.types import Configuration, Entry, EntryKind
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY
from makoredis.txn.entries import TransactionRecord, decode_payload
from makoredis.txn.follower import replica_of

KEYS_MAX = 4096
"""Of a transaction, so many keys are listed for each shard. It may be a group commit of many clients."""
ENTRIES_PER_HEARTBEAT = 256
"""A search of the log lets the node's followers know this often that it lives."""


def survey(node: Node) -> Survivor:
    """What the plan needs to know of this node. Raises: ClientError."""
    shards, identity = node.shards, node.identity
    for group in shards.replicas.values():
        if group.is_unreplayed:  # its history would lack the entries that are only on the disk
            raise ClientError(f"ERR {group_name(group.shard)} has not replayed its log yet; run the command again")
    histories = [_history_of(node, group) for group in shards.groups.values()]
    watermarks, facts = gather_evidence(shards.knowledge, shards.definitions.knowledge, histories)
    cluster, lost = shards.cluster(), identity.lost()
    pending = {each for each, number in lost.items() if notes_of(cluster).lost.get(each, 0) < number}
    return Survivor(
        node.settings.id,
        identity.cluster_id,
        [hello.node for hello in identity.callers() if hello.credentials.standing is Standing.MEMBER],
        lost,
        sorted(pending | (cluster.members() - wanted_members(cluster)).intersection(lost)),
        max(notes_of(core.state.configuration).number for core in node.cores().values()),
        shards.slots.set,
        {shard: _state_of(group) for shard, group in shards.groups.items()},
        watermarks,
        shards.knowledge.global_ts,
        facts,
    )


def _history_of(node: Node, group: ShardReplica) -> History:
    local = group.snapshot.local[group.shard]
    replica = replica_of(local)
    if not _state_of(group).has_data:
        return History(group.shard, [], [], local.rows_ts, [])
    return History(group.shard, replica.facts, local.unsettled(), local.rows_ts, _entries(node, group, replica.index))


def _state_of(group: ShardReplica) -> ReplicaState:
    state = group.core.state
    log, members = state.log, changed(state.configuration, notes=b"")
    closed_ts = closed_ts_of(log.entries, group.snapshot.local[group.shard].complete_to)
    has_data = bool(log.last_index) and not state.is_barred and state.node not in members.witnesses
    return ReplicaState(
        members, state.term, log.last_term, log.last_index, closed_ts, has_data, state.may_vote, group.is_settled()
    )


def audit(node: Node, closed_ts: Mapping[int, int]) -> Audit:
    """The cross-shard transactions in this node's logs that depend on what some shards may lack.

    Args:
        closed_ts: by such shard, up to where it has all.
    """
    transactions, since_ts, runs = [], {}, {}
    for shard, group in node.shards.replicas.items():
        if not _state_of(group).has_data:
            continue
        log, local = group.core.state.log, group.snapshot.local[shard]
        first = next((entry for entry in log.entries if entry.kind == EntryKind.NORMAL), None)
        begins_ts = local.complete_to if first is None else decode_payload(first.payload).closed_ts
        since_ts[int(shard)] = begins_ts if log.base_index else 0
        runs[int(shard)] = owned_runs(_history_of(node, group), local.space.slot_table or node.shards.slots.first_table)
        for record in _records(node, group):
            cross = record.cross
            if cross is None or cross.id is None:
                continue
            if any(ts > closed_ts.get(other, ts) for other, _, ts in cross.dependencies):
                keys = [*dict.fromkeys(effect.key for effect in record.effects if effect.key is not None)][:KEYS_MAX]
                names = [repr(key[:200])[2:-1] for key in keys]
                if any(effect.key == SLOT_TABLE_KEY and effect.db == SLOT_TABLE_DB for effect in record.effects):
                    names = [SLOT_TABLE, *(name for name in names if name != SLOT_TABLE_KEY.decode())]
                transactions.append(Transaction(cross.id, record.ts, shard, cross.dependencies, names))
    return Audit(transactions, since_ts, runs)


def _records(node: Node, group: ShardReplica) -> Iterator[TransactionRecord]:
    yield from group.snapshot.local[group.shard].unsettled()
    for entry in _entries(node, group, 0):
        if entry.kind == EntryKind.NORMAL:
            yield from decode_payload(entry.payload).transactions


def _entries(node: Node, group: ShardReplica, after: int) -> Iterator[Entry]:
    log = group.core.state.log
    for entry in log.entries[max(0, after - log.base_index) :]:
        if not entry.index % ENTRIES_PER_HEARTBEAT:
            node.keep_alive()
        yield entry


def carry_out(node: Node, order: Order) -> None:
    """Makes this node's replica the only voter of its group. Raises: ClientError."""
    group = node.shards.groups.get(ShardId(order.shard))
    if group is None or order.node != node.settings.id or not node.identity.lost():
        raise ClientError("ERR this order is not for this node, or no node was declared lost")
    state, seen = group.core.state, order.replica
    # A surviving leader may go on appending until it notices that it has no majority.
    has_changed = state.log.last_term != seen.last_term or state.log.last_index < seen.last_index
    if has_changed or state.term >= order.term or state.installing is not None:
        raise ClientError(f"ERR {group_name(group.shard)} has changed since the plan was made; run the command again")
    uncommitted = state.log.entries[state.log.commit_index - state.log.base_index :]
    closing = closing_entry(order, uncommitted, state.log.last_index, _state_of(group).closed_ts)
    keep = Index(closing.index - 1)
    current = state.membership.at(keep)
    members = _forced_cluster(node, current, order) if group.shard == METADATA else _forced_shard(current, order)
    group.announce()
    force(state, closing.term, keep, closing.payload, members)
    console.log("warning", f"{group_name(group.shard)} has lost its majority, and continues from this node's replica")


def _forced_shard(current: Configuration, order: Order) -> Configuration:
    """Its number is reset, so that it follows the metadata group back to a full set of voters."""
    own = NodeId(order.node)
    learners = current.members().intersection(order.survivors).difference(current.witnesses, [own])
    members = Configuration(voters=(own,), learners=tuple(sorted(learners)))
    return with_notes(members, changed(notes_of(current), goal=[], number=0))


def _forced_cluster(node: Node, current: Configuration, order: Order) -> Configuration:
    """The lost nodes stay learners until every shard is without them. A witness cannot be a learner, and is dropped."""
    own, notes = NodeId(order.node), notes_of(current)
    others = current.members().difference(current.witnesses, [own])
    members = Configuration(voters=(own,), learners=tuple(sorted(others)))
    placement = notes.placement
    if placement is not None and own in placement.labels:
        labels = {**placement.labels, own: changed(placement.labels[own], is_observer=False)}
        placement = changed(placement, labels=labels, leaving=[each for each in placement.leaving if each != own])
    goal = sorted({own, *members.members().intersection(notes.goal)}) if notes.goal else []
    base = with_notes(members, changed(notes, goal=[], number=order.number, placement=placement))
    target = with_notes(base, changed(notes_of(base), goal=goal))
    if notes.shard_set is not None and order.shard_set.version > notes.shard_set.version:
        target = with_shards(target, order.shard_set)
    return numbered(base, without_lost(target, node.identity.lost()))
