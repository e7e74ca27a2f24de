"""`makoredis --alone`: all other nodes are lost for good, and one stopped node's data goes on as a cluster of its own.

Nobody is left who could agree to that, so somebody has to decide it. In this order:

1. the log of every group here gets one more entry, by which this node is its only member: whatever is in the log before
   counts as committed. The entry has a new cluster id, and declares the other members lost. In a shard, an entry
   before it says how far the other shards know it to have come;
2. the directory takes that id, so a node of the old cluster that turns up after all is refused.

What is missing is what the lost nodes had acknowledged without this one. What was interrupted is simply begun again.
Several survivors, none of which need have every shard, use `recovery` instead.
"""

import secrets
from collections.abc import Iterable
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path

from makoredis.admin.member import describes_cluster, forget_member, founder, read_member, write_member
from makoredis.base import console
from makoredis.base.addresses import Address
from makoredis.base.config import FileConfig, NodeConfig
from makoredis.base.errors import Fatal
from makoredis.base.ids import Index, ShardId, Term
from makoredis.base.record import changed
from makoredis.cluster.directory.shard_set import METADATA, refounded
from makoredis.cluster.group.loader import stored_set, stored_shards
from makoredis.cluster.identity.evidence import first_contradiction, learn_from_log
from makoredis.cluster.identity.plan import TERMS_AHEAD
from makoredis.cluster.membership.members import (
    located,
    notes_of,
    numbered,
    placement_of,
    set_version_of,
    with_notes,
    with_shards,
)
from makoredis.cluster.net.messages import Standing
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
from makoredis.placement.model import Placement
from makoredis.storage.directory import DataDirectory, Identity, worker_directories
from makoredis.storage.engine import Ops
from makoredis.storage.log import ShardLog, hard_state_op, load_hard_states, load_log
from makoredis.storage.state import StateTable
from makoredis.storage.store import Store, open_store
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import EntryPayload, decode_payload
from makoredis.txn.state.checkpoint import ShardCheckpoint, decode_checkpoint, tell_known
from makoredis.txn.state.replica import Replica
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.upgrade.migration import migrate


def carry_on(file: FileConfig, node: NodeConfig, path: Path) -> str:
    """Makes a stopped node's data that of a cluster of its own. Returns what was done.

    Raises: Fatal for data that is not this node's, or not whole.
    """
    old, member = _identity_of(path), read_member(path)
    is_described = describes_cluster(file, node) or (member is None and bool(file.nodes) and node.id == old.node_id)
    if is_described and old.node_id != node.id:
        raise Fatal(f"--alone: {path} belongs to node {old.node_id}, {node.name} is node {node.id}")
    name = file.cluster if is_described or file.cluster != FileConfig().cluster else old.cluster
    with closing(open_store(path, cluster=old.cluster, node_id=old.node_id, now_ms=0)) as store:
        migrate(store, DataConfig(), partial(console.log, "info"), has_peers=False)
        before = notes_of(_stored_group(store, METADATA)[1])
        address = node.peer_address if is_described else before.addresses.get(old.node_id)
        if address is None:
            raise Fatal(f"--alone: {path} has never had other nodes; start it without this option")
        store.write_ops(_sole_member_ops(store, address, node.name if is_described else str(old.node_id)), sync=True)
        cluster_id = notes_of(_stored_group(store, METADATA)[1]).cluster_id or old.cluster_id
        former = old.former_cluster_id if cluster_id == old.cluster_id else old.cluster_id or before.cluster_id
        store.change_identity(replace(store.identity, cluster=name, cluster_id=cluster_id, former_cluster_id=former))
        if is_described:
            forget_member(path)
        else:
            member = member or founder(file, replace(node, id=old.node_id), *address)
            member.cluster_id, member.peers, member.seeds, member.observer = cluster_id, {}, [], False
            member.keys = {**member.keys, "cluster": name}
            write_member(path, member)
    return f"node {old.node_id} continues alone as cluster '{name}'; the other nodes of '{old.cluster}' are refused"


def _identity_of(path: Path) -> Identity:
    """Raises: Fatal."""
    identity = None
    if path.exists():
        with closing(DataDirectory(path)) as directory:
            identity = directory.read_identity()
    if identity is None or (identity.directory_id and identity.standing != Standing.MEMBER):
        raise Fatal(f"--alone: {path} has no data to continue with")
    if worker_directories(path):
        raise Fatal(f"--alone: {path} has several workers; start them, and run makoctl recover --lost")
    return identity


def _sole_member_ops(store: Store, address: Address, name: str) -> Ops:
    """What makes this node the only member of each group; nothing if it is that."""
    own, states = store.identity.node_id, load_hard_states(store.engine)
    groups = {shard: _stored_group(store, shard) for shard in (METADATA, *stored_shards(store.engine))}
    # A blank replica has no data to lose: the shard is founded again.
    groups = {shard: group for shard, group in groups.items() if shard in states or group[1].members()}
    if any(own not in present.members() or own in present.witnesses for _, present in groups.values()):
        raise Fatal(f"--alone: node {name} has no data: it was a witness or not a member")
    alone = _sole_member(store, {shard: present for shard, (_, present) in groups.items()}, address, name)
    ops: Ops = []
    knowledge = _stored_knowledge(store, groups.keys() - {METADATA})
    for shard, (log, present) in groups.items():
        if present.members() == alone.members():
            continue
        state = states.get(shard, HardState())
        term, index, entries = Term(state.term + 1), Index(log.last_index + 1), []
        if shard != METADATA:
            entries = [_closing_entry(store, shard, knowledge, term, index)]
            term, index = entries[0].term, Index(entries[0].index + 1)
        ops += log.append_ops([*entries, Entry(term, index, EntryKind.CONFIGURATION, encode_configuration(alone))])
        ops.append(hard_state_op(shard, HardState(term, own, state.commit)))
    return ops


def _stored_knowledge(store: Store, shards: Iterable[ShardId]) -> Knowledge:
    knowledge = Knowledge([])
    for shard in shards:
        saved, entries = _stored_shard(store, shard)
        tell_known(saved, knowledge)
        learn_from_log(knowledge, shard, saved.facts, [record for _, record in saved.undecided], entries)
    return knowledge


def _closing_entry(store: Store, shard: ShardId, knowledge: Knowledge, term: Term, index: Index) -> Entry:
    """Brings a log up to what the other shards know of it. It has at least this term, and at most this index."""
    saved, entries = _stored_shard(store, shard)
    facts = knowledge.closed.get(shard, [])
    watermarks = [(epoch, ts) for (each, epoch), ts in knowledge.proven.items() if each == shard]
    ends = [*watermarks, *((fact.last, fact.final_ts) for fact in facts)]
    last = next((entry for entry in reversed(entries) if entry.kind == EntryKind.NORMAL), None)
    closed_ts = saved.closed_ts if last is None else decode_payload(last.payload).closed_ts
    final_ts = max(closed_ts, saved.rows_ts, knowledge.global_ts, *(ts for _, ts in ends))
    term = Term(max([term, *(epoch for epoch, _ in ends)]) + TERMS_AHEAD)
    payload = encode_payload(EntryPayload(term, final_ts, [], facts=facts))
    return Entry(term, first_contradiction(entries, shard, facts, watermarks) or index, EntryKind.NORMAL, payload)


def _stored_shard(store: Store, shard: ShardId) -> tuple[ShardCheckpoint, list[Entry]]:
    """A shard's checkpoint, and the entries behind it."""
    stored = StateTable(store.engine, shard).checkpoint
    saved = decode_checkpoint(stored.blob) if stored.blob else Replica(shard, Keyspace()).checkpoint()
    return saved, [entry for entry in load_log(store.engine, shard).entries if entry.index > stored.index]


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
    if placement_of(cluster).replicas and (gone := sorted({*missing} - {*newest.founding})):
        raise Fatal(
            f"--alone: node {name} has no replica of shard {', '.join(map(str, gone))}; start all survivors and run "
            "makoctl recover --lost, or restore a backup"
        )
    # A shard follows only what is newer than its own log, which may be ahead of the metadata group's.
    newest = changed(newest, version=max(newest.version, *map(set_version_of, groups.values())))
    latest = max(groups.values(), key=lambda each: notes_of(each).number)
    latest = with_notes(latest, changed(notes_of(latest), last_node=max(notes_of(cluster).last_node, *lost, own)))
    return numbered(latest, with_shards(alone, refounded(newest, missing, own)))


def _stored_group(store: Store, shard: ShardId) -> tuple[ShardLog, Configuration]:
    """A group's log, and the last configuration on the disk."""
    loaded = load_log(store.engine, shard)
    metadata = StateTable(store.engine, shard).checkpoint.metadata
    present = Configuration() if metadata is None else metadata.configuration
    for entry in loaded.entries:
        if entry.kind == EntryKind.CONFIGURATION and (metadata is None or entry.index > metadata.index):
            present = decode_configuration(entry.payload)
    return loaded.log, present
