"""INFO's sections on replication, with Redis's names where Redis has a word for it, and ROLE.

To a Redis client the leader is a master and every other node one of its slaves. `raft` is the consensus core as it is,
`mako` what execution ahead of the log does.
"""

from typing import TYPE_CHECKING

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.core import PeerStatus
from makoredis.consensus.raft import Raft
from makoredis.consensus.reads import has_recent_quorum
from makoredis.server.info.shards import Lines, shards
from makoredis.server.sessions.client import Client
from makoredis.server.state.topology import (
    alive_nodes,
    applied_index,
    shown_mode,
    shown_shard,
    shows_cluster,
    sole_master,
)
from resp.replies import Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server

_LINK_STATES = {"probe": "wait_bgsave", "replicate": "online", "snapshot": "send_bulk"}
"""What Redis calls the states of a leader's link to a follower."""


def replication(server: "Server", session: Client | None = None) -> Lines:
    """Roles as Redis shows them; offsets are log indexes. Role and ports depend on who asks."""
    has_tls = session is not None and session.has_tls
    shard, leader = _shard_and_master(server, session)
    offset = applied_index(server.node, shard)
    lines = _follower(server, session, offset, leader) if is_slave(server, session) else _leader(server, shard, has_tls)
    return {
        **lines,
        "master_failover_state": "no-failover",
        "master_replid": server.run_id,
        "master_replid2": "0" * 40,
        "master_repl_offset": offset,
        "second_repl_offset": -1,
        "repl_backlog_active": int(server.node.is_replicated),
        "repl_backlog_size": server.config.table["repl-backlog-size"],
        "repl_backlog_first_byte_offset": 0,
        "repl_backlog_histlen": 0,
    }


def _shard_and_master(server: "Server", session: Client | None) -> tuple[ShardId, NodeId | None]:
    """Returns the shard that this node's role is about, and the master that CLUSTER NODES names for this node."""
    shard, leader = shown_shard(server.node, server.node.settings.id)
    return shard, sole_master(server.node, has_tls=session is not None and session.has_tls) or leader


def is_slave(server: "Server", session: Client | None) -> bool:
    """Whether this node calls itself one. At its replica port, a master is its own slave."""
    is_replica = session is not None and session.is_at_replica_port
    node, me = server.node, server.node.settings.id
    is_follower = shows_cluster(node, server.config) and (is_replica or _shard_and_master(server, session)[1] != me)
    return is_follower or _shows_source(server, session)


def _shows_source(server: "Server", session: Client | None) -> bool:
    """A standby's nodes are slaves of its source, except for cluster clients, which compare with CLUSTER NODES."""
    return server.standby.mark is not None and not (session is not None and session.is_cluster_client)


def _link(server: "Server", session: Client | None, leader: NodeId | None) -> tuple[str, int, bool]:
    """Returns the host and port of a slave's master, and whether the link is up."""
    if _shows_source(server, session):
        return server.standby.link()
    return *_address(server, leader, session is not None and session.has_tls), _has_link(server, leader)


def _leader(server: "Server", shard: ShardId, has_tls: bool) -> Lines:
    """Live followers come first: clients read as many lines as `connected_slaves` says. `lag` is in seconds.

    Lock clients WAIT for that number, and WAIT counts all shards, so it is that of the shard with the fewest.
    """
    peers, transport = _shown_peers(server, shard), server.node.transport
    live = sum(peer.is_live for peer in peers.values())
    lines: Lines = {"role": "master", "connected_slaves": min(live, _fewest_followers(server))}
    witnesses = server.node.shards.members_of(shard).witnesses if peers else ()
    ordered = sorted(peers.items(), key=lambda each: (not each[1].is_live, each[0] in witnesses, each[0]))
    for number, (node, peer) in enumerate(ordered):
        host, port = _address(server, node, has_tls)
        state = _LINK_STATES[peer.state] if peer.is_live else "disconnected"
        lag = 0 if peer.is_live or transport is None else int(transport.callers.silent_seconds(node))
        lines[f"slave{number}"] = f"ip={host},port={port},state={state},offset={peer.match_index},lag={lag}"
    return lines


def _fewest_followers(server: "Server") -> int:
    """How many live replicas every shard has beside its leader."""
    alive, groups = alive_nodes(server.node), server.node.shards
    counts = [len(alive.intersection(groups.members_of(each).full_replicas())) for each in groups.slots.shards]
    return max(0, min(counts) - 1)


def _shown_peers(server: "Server", shard: ShardId) -> dict[NodeId, PeerStatus]:
    replica = server.node.shards.replicas.get(shard)
    return replica.core.status().peers if replica is not None and shows_cluster(server.node, server.config) else {}


def _follower(server: "Server", session: Client | None, offset: int, leader: NodeId | None) -> Lines:
    node = server.node
    host, port, is_up = _link(server, session, leader)
    return {
        "role": "slave",
        "master_host": host,
        "master_port": port,
        "master_link_status": "up" if is_up else "down",
        "master_last_io_seconds_ago": int(node.now() - node.inbox.heard_at) if node.inbox.heard_at else -1,
        "master_sync_in_progress": int(node.keepers.is_installing()),
        "slave_read_repl_offset": offset,
        "slave_repl_offset": offset,
        "slave_priority": 100,
        "slave_read_only": 1,
        "replica_announced": 1,
        "connected_slaves": 0,
    }


def raft(server: "Server") -> Lines:
    """The consensus core."""
    host = server.node.main_group()
    status = host.core.status()
    configuration = status.configuration
    lines: Lines = {
        "raft_node": status.node,
        "raft_election_rule": server.node.settings.election_rule.name.lower(),
        "raft_role": status.role.name.lower(),
        "raft_term": status.term,
        "raft_leader": status.leader or 0,
        "raft_vote": status.vote or 0,
        "raft_voters": _joined(configuration.voters),
        "raft_outgoing": _joined(configuration.outgoing),
        "raft_learners": _joined(configuration.learners),
        "raft_witnesses": _joined(configuration.witnesses),
        "raft_configuration_index": status.configuration_index,
        "raft_transferring_to": status.transferring_to or 0,
        "raft_first_index": status.first_index,
        "raft_last_index": status.last_index,
        "raft_persisted_index": status.persisted_index,
        "raft_commit_index": status.commit_index,
        "raft_applied_index": status.applied_index,
        "raft_log_memory_bytes": status.log_bytes,
        "raft_leaders_seen": host.leaders_seen,
        "raft_elections_won": host.elections_won,
        "raft_is_quiesced": int(status.is_quiesced),
    }
    for node, peer in sorted(status.peers.items()):
        lines[f"raft_peer{node}"] = (
            f"state={peer.state},live={int(peer.is_live)},caught_up={int(peer.is_caught_up)},"
            f"match={peer.match_index},next={peer.next_index},lag={max(0, status.commit_index - peer.match_index)}"
        )
    return lines


def mako(server: "Server") -> Lines:
    """Speculation, snapshots and what goes between nodes."""
    node = server.node
    main, replicas = node.main_group(), node.shards.replicas.values()
    executed, undone = node.shards.version(), sum(replica.undone_count for replica in replicas)
    led = [replica.participant for replica in replicas if replica.participant is not None]
    pending = sum(participant.pending.request_count for participant in led)
    snapshots = node.keepers.of.values()
    receivers, senders = [each.receiver for each in snapshots], [each.sender for each in snapshots]
    transport = node.transport
    store_bytes, log_bytes = server.census.disk_bytes.get()
    return {
        "consensus_role": "leader" if main.is_leader else "follower",
        "node_id": node.settings.id,
        "shows_cluster": shown_mode(node, server.config),
        "leader_id": main.leader or 0,
        "serves": int(_serves(server)),
        "quiesced_groups": sum(core.quiesced() is not None for core in node.cores().values()),
        "quiesced_groups_woken": node.quiescence.woken,
        "executed_transactions": executed,
        "pending_transactions": pending,
        "released_transactions": executed - pending - undone,
        "undone_transactions": undone,
        "released_index": main.applied_index,
        "executed_index": main.core.state.log.last_index if main.is_leader else main.applied_index,
        "forwarded_requests": server.requests.forwarded_count,
        "waiting_for_leader": server.requests.remote_count(),
        "proxies": sum(participant.asked.count_others(node.incarnation) for participant in led),
        "remembered_sessions": len(main.snapshot.local[main.shard].requests),
        "dropped_messages": 0 if transport is None else transport.dropped,
        "refused_clocks": len(node.clocks.ahead),
        **{f"clock_offset_us_node{peer}": offset for peer, offset in sorted(node.clocks.offsets_us.items())},
        "connected_peers": 0 if transport is None else sum(transport.is_up(peer) for peer in transport.links),
        "snapshots_sent": sum(each.sent_count for each in senders),
        "snapshots_sending": sum(each.active_count for each in senders),
        "snapshot_bytes_sent": sum(each.sent_bytes for each in senders),
        "snapshots_installed": sum(each.installed_count for each in receivers),
        "snapshot_installing": int(any(each.is_installing for each in receivers)),
        "snapshot_bytes_received": sum(each.received_bytes for each in receivers),
        "checkpoints": node.keepers.count(),
        "verified_keys": node.verifier.key_count,
        "differing_shards": len(node.verifier.differing),
        "damaged_keys": node.verifier.standing.mark_count(),
        "verify_findings": node.verifier.standing.found_count,
        "log_bytes_since_checkpoint": node.keepers.log_bytes(),
        "log_disk_bytes": log_bytes,
        "store_disk_bytes": store_bytes,
        **server.archives.info(),
        **server.standby.info(),
        **shards(server),
    }


def _serves(server: "Server") -> bool:
    """Whether transactions may run here."""
    main = server.node.main_group()
    return main.is_serving() and not main.core.is_transferring() and _may_serve(main.core)


def unserved_groups(server: "Server") -> list[ShardId]:
    """Shards (0: the metadata group) whose leader this node does not know or reach."""
    node = server.node
    slots = node.shards.slots  # the first election of a new shard must not take all nodes out of service
    leaders = {METADATA: node.metadata.leader or 0}
    leaders |= {each: node.shards.leaders.of(each)[0] for each in slots.shards if each not in slots.set.founding}

    def is_served(shard: ShardId) -> bool:
        leader = NodeId(leaders[shard])
        if leader != node.settings.id:
            return node.is_connected(leader)
        return shard in node.shards.groups and _may_serve(node.shards.groups[shard].core)

    return [shard for shard in leaders if not is_served(shard)]


def _may_serve(core: Raft) -> bool:
    """Whether a leader still is one; in a quiesced group after a round. To ask does not keep it awake.

    The lease cannot decide that: there is none with `reads: quorum`, or after a failed transfer.
    """
    if core.quiesced() is not None:
        return True
    return core.state.is_leader and core.state.has_committed_in_term and has_recent_quorum(core.state)


def role_reply(server: "Server", session: Client) -> Reply:
    """ROLE's reply."""
    has_tls = session.has_tls
    shard, leader = _shard_and_master(server, session)
    offset = applied_index(server.node, shard)
    if is_slave(server, session):
        host, port, is_up = _link(server, session, leader)
        state = b"connected" if is_up else b"connect"
        if server.node.keepers.is_installing():
            state = b"sync"
        return [b"slave", host.encode(), port, state, offset]
    slaves = []
    for peer, status in sorted(_shown_peers(server, shard).items()):
        if status.is_live:
            host, port = _address(server, peer, has_tls)
            slaves.append([host.encode(), b"%d" % port, b"%d" % status.match_index])
    return [b"master", offset, slaves]


def _address(server: "Server", node: NodeId | None, has_tls: bool) -> tuple[str, int]:
    """Where a node listens for clients; unknown: `?` and 0, which are no address."""
    return ("?", 0) if node is None else server.node.client_addresses(has_tls=has_tls).get(node, ("?", 0))


def _has_link(server: "Server", leader: NodeId | None) -> bool:
    return leader == server.node.settings.id or reaches(server, leader)


def reaches(server: "Server", leader: NodeId | None) -> bool:
    """Whether the leader can be asked."""
    return leader is not None and server.node.is_connected(leader)


def _joined(nodes: tuple[NodeId, ...]) -> str:
    return ",".join(map(str, nodes))
