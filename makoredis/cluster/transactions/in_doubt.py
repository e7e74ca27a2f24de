"""Frees a shard from a prepared transaction whose coordinator is gone, and whose other participants cannot be asked.

Such a transaction keeps its locks and holds the watermark back, and the participant must not abort it alone. But the
end of the epoch decides it: the epoch is closed below the proposal, so the transaction is void wherever it was
committed, and nobody has been answered.
"""

from contextlib import suppress

from makoredis.base.errors import Retryable
from makoredis.base.marks import rare_branch
from makoredis.cluster.group.replica import ShardReplica


def end_epoch_if_in_doubt(replica: ShardReplica) -> None:
    """Transfers the leadership, or has it elected again if no other replica can take it, or a transfer has failed."""
    participant, core = replica.participant, replica.core
    if participant is None or not participant.two_phase.is_in_doubt() or core.is_transferring():
        return
    status = core.status()
    able = [node for node, peer in status.peers.items() if peer.is_live and status.configuration.may_lead(node)]
    if able and not core.has_tried_transfer():
        rare_branch("in doubt: the leadership is transferred")
        with suppress(Retryable):
            replica.transfer_leadership(max(able, key=lambda node: status.peers[node].match_index))
    else:
        rare_branch("in doubt: the leader is elected again")
        core.give_up()
        core.campaign()
