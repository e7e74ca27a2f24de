"""Gives a group other members without the consent of a majority, which is lost for good (docs/adr/0111).

This breaks Raft's guarantees on purpose: entries that only the lost replicas had are gone, even committed ones. The
caller must have cut the lost replicas off from all survivors, and must choose the survivor with the most complete log.
"""

from makoredis.base.ids import Index, Term
from makoredis.consensus import election
from makoredis.consensus.progress import LONG_AGO
from makoredis.consensus.state import RaftState
from makoredis.consensus.types import Configuration, EntryKind, encode_configuration


def force(state: RaftState, term: Term, keep: Index, payload: bytes, configuration: Configuration) -> None:
    """Appends an entry and a configuration in a term that has no leader, and campaigns.

    Args:
        term: above that of every survivor.
        keep: uncommitted entries behind this one are dropped.
        configuration: has this replica as its only voter.
    """
    state.become_follower(term, None)
    if keep < state.log.last_index:
        state.log.cut_from(Index(keep + 1))
        state.membership.cut_from(Index(keep + 1))
    state.append(EntryKind.NORMAL, payload)
    state.membership.append(state.append(EntryKind.CONFIGURATION, encode_configuration(configuration)), configuration)
    state.forgotten_index, state.heard_at = Index(0), LONG_AGO
    election.campaign(state)
