"""Followers that know what is chosen before their leader does.

An entry is chosen once a majority has it on disk. Where followers are far away, the leader learns that a round trip
after it has written the entry itself, and they hear of it one trip later. But a follower knows its own disk. If it is
told how far the log is on the disks of *enough others* (with three voters: on the leader's own), it can count itself,
and the client of a follower has its answer after one round trip, not two. Larger groups need `makoredis.fastpath` for
that (docs/adr/0106).

This is the leader's own rule (Raft §5.4.2), with one of the disks counted elsewhere: an entry of the leader's term on
the disks of a majority. What the leader says of other disks stays true whatever becomes of it. And an entry of its term
in the follower's log is its own, so that both logs are equal up to there (§5.3).

Left out: joint changes and log witnesses, where followers wait for the leader's word.
"""

from makoredis.base.ids import NodeId
from makoredis.consensus.messages import Heartbeat
from makoredis.consensus.progress import Progress, ProgressState
from makoredis.consensus.state import RaftState


def tell(state: RaftState, node: NodeId, progress: Progress) -> None:
    """Leader: tells a follower how far the log is on enough other disks, if that is news and not chosen yet."""
    configuration = state.membership.configuration
    voters = configuration.voters
    is_simple = not configuration.outgoing and not state.has_witness
    if progress.state is not ProgressState.REPLICATE or not is_simple or node not in voters or state.node not in voters:
        return
    peers = state.peers
    matches = [
        state.own_match if voter == state.node else peers[voter].match_index for voter in voters if voter != node
    ]
    matches.sort()
    index = matches[len(matches) - len(voters) // 2]
    if index > progress.support_sent and index > progress.match_index and index > state.log.commit_index:
        progress.support_sent = index
        state.told_index = max(state.told_index, index)
        known = min(state.log.commit_index, progress.match_index)
        progress.commit_sent = known
        state.send(node, Heartbeat(state.term, known, 0, supported=index))


def count(state: RaftState) -> None:
    """Follower: commits what is on its own disk and on enough others."""
    log = state.log
    index = min(state.supported_index, log.persisted_index)
    if index > log.commit_index and log.term_at(index) == state.term and state.installing is None:
        log.commit_to(index)
