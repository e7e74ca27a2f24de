"""`makoredis --config FILE --node NAME --alone`: a majority is lost for good, and one replica's data goes on.

Nobody is left who could agree to that, so somebody has to decide it. In this order:

1. the log of every group here gets one more entry, by which this node is its only member: whatever is in the log before
   counts as chosen;
2. the cluster gets another name, the file's: a node of the old one that turns up after all is refused, and refuses this
   one, so that there are never two histories of one cluster.

What is missing is what the lost nodes had acknowledged without this one. What was interrupted is simply begun again.
"""

from functools import partial
from pathlib import Path

from makoredis.admin.member import forget_member
from makoredis.base import console
from makoredis.base.config import FileConfig, NodeConfig
from makoredis.base.errors import Fatal
from makoredis.base.ids import Index, NodeId, ShardId, Term
from makoredis.base.record import changed
from makoredis.cluster.directory.shard_set import METADATA, refounded
from makoredis.cluster.group.loader import stored_set, stored_shards
from makoredis.cluster.membership.members import located, notes_of, numbered, placement_of, set_version_of, with_shards
from makoredis.consensus.types import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    decode_configuration,
    encode_configuration,
)
from makoredis.data.config import DataConfig
from makoredis.storage.directory import DataDirectory
from makoredis.storage.engine import Ops
from makoredis.storage.log import ShardLog, hard_state_op, load_hard_states, load_log
from makoredis.storage.state import StateTable
from makoredis.storage.store import Store, open_store
from makoredis.upgrade.migration import migrate


def carry_on(file: FileConfig, node: NodeConfig, path: Path) -> str:
    """Makes a stopped node's data that of a cluster of its own. Returns what was done.

    Raises: Fatal for data that is not this node's, and for a file that would have others begin a cluster without it.
    """
    first = [each.name for each in file.nodes if not each.join and each is not node]
    if node.join or first:
        raise Fatal(f"--alone: in {file.path}, set `join: true` for every node except {node.name}")
    old = _name_of(path, node)
    store = open_store(path, cluster=old, node_id=NodeId(node.id), now_ms=0)
    try:
        migrate(store, DataConfig(), partial(console.log, "info"), has_peers=False)
        ops = _sole_member_ops(store, node)
        if ops and old == file.cluster:
            raise Fatal(
                f"--alone: in {file.path}, set `cluster` to a name other than '{old}', so that a node of the old "
                "cluster is refused if it comes back"
            )
        store.write_ops(ops, sync=True)
        store.rename_cluster(file.cluster)
        forget_member(path)
    finally:
        store.close()
    return f"this node continues alone as cluster '{file.cluster}', with its data from '{old}'"


def _name_of(path: Path, node: NodeConfig) -> str:
    """The cluster whose data it is."""
    directory = DataDirectory(path)
    try:
        identity = directory.read_identity()
    finally:
        directory.close()
    if identity is None:
        raise Fatal(f"--alone: {path} has no data to continue with")
    if identity.node_id != node.id:
        raise Fatal(f"--alone: {path} belongs to node {identity.node_id}, {node.name} is node {node.id}")
    return identity.cluster


def _sole_member_ops(store: Store, node: NodeConfig) -> Ops:
    """What makes this node the only member of each group; nothing if it is that."""
    own, states = NodeId(node.id), load_hard_states(store.engine)
    groups = {shard: _stored_group(store, shard) for shard in (METADATA, *stored_shards(store.engine))}
    # A blank replica has no data to lose: the shard is founded again.
    groups = {shard: group for shard, group in groups.items() if shard in states or group[1].members()}
    alone = located(Configuration(voters=(own,)), {node.id: (node.host, node.peer_port)}, store.identity.format_version)
    logged = [notes_of(present).shard_set for _, present in groups.values()]
    sets = [each for each in (*logged, stored_set(store.engine)) if each is not None]
    if sets:
        newest = max(sets, key=lambda each: each.version)
        missing = [int(shard) for shard in newest.replicated() if shard not in groups]
        if placement_of(groups[METADATA][1]).replicas and (lost := sorted({*missing} - {*newest.founding})):
            raise Fatal(
                f"--alone: node {node.name} has no replica of shard {', '.join(map(str, lost))}; use a node that has "
                "every shard, or restore a backup"
            )
        # A shard follows only what is newer than its own log, which may be ahead of the metadata group's.
        newest = changed(newest, version=max(newest.version, *(set_version_of(each) for _, each in groups.values())))
        latest = max((present for _, present in groups.values()), key=lambda each: notes_of(each).number)
        alone = numbered(latest, with_shards(alone, refounded(newest, missing, own)))
    ops: Ops = []
    for shard, (log, present) in groups.items():
        if own not in present.members() or own in present.witnesses:
            raise Fatal(f"--alone: node {node.name} has no data: it was a witness or not a member")
        if present.members() == alone.members():
            continue
        state = states.get(shard, HardState())
        term, index = Term(state.term + 1), Index(log.last_index + 1)
        ops += log.append_ops([Entry(term, index, EntryKind.CONFIGURATION, encode_configuration(alone))])
        ops.append(hard_state_op(shard, HardState(term, own, state.commit)))
    return ops


def _stored_group(store: Store, shard: ShardId) -> tuple[ShardLog, Configuration]:
    """A group's log, and the last configuration on the disk."""
    loaded = load_log(store.engine, shard)
    metadata = StateTable(store.engine, shard).checkpoint.metadata
    present = Configuration() if metadata is None else metadata.configuration
    for entry in loaded.entries:
        if entry.kind == EntryKind.CONFIGURATION and (metadata is None or entry.index > metadata.index):
            present = decode_configuration(entry.payload)
    return loaded.log, present
