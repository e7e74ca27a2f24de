"""The disk as the logs of several shards see it: what all of them have to write in one turn is one write.

Each log by itself would wait for a sync of its own. So `write` only collects, and when nothing more of the turn will
join it, `write_all` hands everything over, and waits for it where the disk is quick.

With several shards the loop never waits: other nodes need its responses for transactions that have nothing to do with
this write. With one shard every writer waits for this write in any case.
"""

import os
from collections.abc import Callable
from functools import partial

from makoredis.cluster.log.log_owner import Disk, Written
from makoredis.storage.engine import Ops


def _report(tokens: list[Written]) -> None:
    for token in tokens:
        token.written()


class JointDisk:
    """Keeps the order of everything that goes through it."""

    def __init__(self, disk: Disk, flush_peers: Callable[[], None]) -> None:
        self.disk = disk
        self.flush_peers = flush_peers
        """Has messages leave before the turn's end."""
        self.has_several_shards = False
        """Kept by the driver."""
        self._ops: Ops = []
        self._tokens: list[Written] = []

    @property
    def queued_bytes(self) -> int:
        """What is collected is not among it: that is a turn's at most."""
        return self.disk.queued_bytes

    def submit(self, ops: Ops, token: Written) -> None:
        """For what nobody waits for, behind everything before it."""
        if self._tokens:
            collected, tokens = self._take()
            self.disk.submit(collected, tokens)
        self.disk.submit(ops, token)

    def write(self, ops: Ops, token: Written) -> bool:
        """For the log. The token comes back from `write_all`, or later."""
        self._ops += ops
        self._tokens.append(token)
        return False

    def write_all(self) -> bool:
        """Writes what was collected. Returns whether it is on the disk, and has been reported."""
        if not self._tokens:
            return False
        ops, tokens = self._take()
        self.flush_peers()  # they write while this node does
        if self.has_several_shards:
            self.disk.submit(ops, tokens)
            return False
        if not self.disk.write(ops, tokens):
            return False
        tokens.written()
        if tokens.is_awaited:
            # Leaders wait for this node's answers; all else that a turn has to do, like applying what is chosen, can
            # wait. Where there are more nodes than processors, the leader may have been woken on this one's processor.
            # It goes first then: 4 to 7 % more SETs with three nodes on two processors.
            self.flush_peers()
            os.sched_yield()
        return True

    def _take(self) -> tuple[Ops, Written]:
        ops, tokens = self._ops, self._tokens
        self._ops, self._tokens = [], []
        if len(tokens) == 1:
            return ops, tokens[0]
        is_awaited, is_log = any(each.is_awaited for each in tokens), all(each.is_log for each in tokens)
        return ops, Written(partial(_report, tokens), is_awaited, is_log)
