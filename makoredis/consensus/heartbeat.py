"""Heartbeat rounds: they keep followers, prove leadership, and notice its loss (Raft §5.2; thesis §6.2, §6.4).

Rounds are numbered. A follower answers with the number, so an answer proves that it followed at the time the round
began, however long answer or heartbeat were under way.
"""

from makoredis.base.ids import Index, NodeId
from makoredis.consensus.core import Outgoing
from makoredis.consensus.messages import Heartbeat
from makoredis.consensus.quorum import has_quorum, quorum_value
from makoredis.consensus.state import RaftState

PATIENCE_TIMEOUTS_MAX = 60
"""However long something takes, a leader that is silent for so many election timeouts more is replaced."""
ALIVE_TIMEOUTS_MAX = 5
"""Long messages stand in for heartbeats for so many election timeouts. Heartbeats pass between their pieces, so a node
that sends none for that long does not lead any more, and may never campaign to make that known."""


def broadcast(state: RaftState) -> int:
    """Begins a heartbeat round. Returns: its number."""
    state.heartbeat_elapsed = 0
    state.round += 1
    round_ticks = state.round_ticks
    round_ticks[state.round] = state.now
    while round_ticks[oldest := next(iter(round_ticks))] < state.now - state.config.election_ticks:
        del round_ticks[oldest]
    state.durable_index, last_index = _durable_index(state), state.log.last_index
    if not state.is_held:
        for node, progress in state.peers.items():
            known = min(state.log.commit_index, progress.match_index)
            progress.commit_sent = known
            state.send(node, Heartbeat(state.term, known, state.round, last_index, durable=state.durable_index))
    return state.round


def _durable_index(state: RaftState) -> Index | None:
    """Returns how far a quorum has synced the log, or None if every member syncs before it acknowledges."""
    own, peers = state.synced_index, state.peers
    if state.is_only_voter or (own is None and all([each.synced_index is None for each in peers.values()])):  # noqa: C419
        return None
    synced: dict[NodeId, int] = {state.node: state.own_match if own is None else own}
    for node, progress in peers.items():
        if progress.acknowledged_round > 0:
            synced[node] = progress.match_index if progress.synced_index is None else progress.synced_index
    return Index(max(state.durable_index or 0, quorum_value(state.configuration, synced, 0)))


def has_live_quorum(state: RaftState) -> bool:
    """Whether a quorum was heard within an election timeout (check-quorum, thesis §6.2)."""
    now, ticks = state.now, state.config.election_ticks
    heard = {node for node, each in state.peers.items() if each.is_live(now, ticks) or now < each.busy_until}
    heard.add(state.node)
    return has_quorum(state.configuration, heard)


def forgive_pause(state: RaftState, ticks: int) -> None:
    """This node was stopped for a while: nobody could be heard, so nobody's silence counts."""
    for progress in state.peers.values():
        progress.heard_at += ticks


def note_alive(state: RaftState, node: NodeId, is_working: bool) -> None:
    """A peer is busy with a long message or with long work: a follower goes on waiting for its leader, and a leader for
    its followers. Leases still need whole answers."""
    timeouts_max = PATIENCE_TIMEOUTS_MAX if is_working else ALIVE_TIMEOUTS_MAX
    if state.is_leader:
        progress = state.peers.get(node)
        if progress is not None:
            progress.heard_at = state.now
    elif node == state.leader and state.alive_ticks < timeouts_max * state.config.election_ticks:
        state.alive_ticks += 1
        state.election_elapsed, state.heard_at = 0, state.now


def signs_of_life(state: RaftState) -> list[Outgoing]:
    """For followers whose leader runs a script for seconds: heartbeats of no round, which prove nothing to anybody."""
    if state.is_quiesced or state.is_held or not state.is_leader:
        return []
    heartbeat = Heartbeat(state.term, Index(0), 0, state.log.last_index)
    return [(node, heartbeat) for node in state.peers]
