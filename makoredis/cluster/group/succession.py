"""Decides when a new leader may take over, and where its clock starts.

A read has a time, and perhaps a timestamp, that no log has, and its leader *promises* that later transactions get
higher ones. A new leader's wall clock may be behind those promises by `max_clock_offset_ms`. It is past them once one
of the following holds. The leader waits until then: a clock that started ahead would expire locks early, and an archive
is cut by timestamps.

* The leader of the log's last epoch has stepped down and reported its clock. A leadership transfer ends so.
* A quorum has supported no earlier leader for that offset. Every promise needs a quorum's support, by a lease or by a
  later round. After a crash, the election timeout covers most or all of this time.
* That offset has passed since the election, so lost reports only cost time.

Promises of still earlier epochs are below the `closed_ts` of the entry that opened the last one.
"""

from collections.abc import Callable
from math import inf

from makoredis.base.ids import NodeId
from makoredis.cluster.log.log_owner import LogOwner
from makoredis.cluster.net.messages import LastPromise
from makoredis.consensus.election import other_voters
from makoredis.consensus.quorum import quorum_value
from makoredis.consensus.reads import lease_ticks
from makoredis.txn.replica.replica import Replica

CLOCK_RATE_MAX = 1.1
"""Of one node against another, as leases assume."""


class Succession:
    """Of one replica. Times in microseconds are `Roster.time_us`."""

    def __init__(self, send: Callable[[NodeId, LastPromise], None]) -> None:
        self._send = send
        self.tick_seconds = 0.0
        self.silent_since = inf
        """The first tick after a leader was last heard; monotonic seconds."""
        self.led = (0, 0)
        """The last epoch that was led here, and the clock at its end."""
        self.elected_us = 0
        self._reports: dict[NodeId, tuple[LastPromise, int]] = {}
        """Each with the time at which its wait is over."""

    def report(self, owner: LogOwner, offset_us: int, now_us: int) -> None:
        """This replica has left a term or a leadership: tells every voter, since any may be the next leader."""
        state = owner.core.state
        silent = 0.0 if state.heard_at >= state.now else max(0.0, owner.now() - self.silent_since)
        lease = CLOCK_RATE_MAX * self.tick_seconds * max(0, lease_ticks(state.config.election_ticks))
        message = LastPromise(owner.shard, owner.term, *self.led, max(0, int(1e6 * (lease - silent)) + offset_us))
        self.hear(state.node, message, now_us)
        for voter in other_voters(state):
            self._send(voter, message)

    def hear(self, sender: NodeId, message: LastPromise, now_us: int) -> None:
        self._reports[sender] = (message, now_us + message.wait_us)

    def due_us(self, owner: LogOwner, replica: Replica, offset_us: int) -> int:
        """When this leader may take over a replica that has the whole log."""
        last_epoch = max((fact.last + 1 for fact in replica.facts if fact.shard == replica.shard), default=0)
        if any(message.epoch >= last_epoch for message, _ in self._reports.values()):
            return 0
        latest_us = self.elected_us + offset_us
        saved_us = {node: latest_us - us for node, (message, us) in self._reports.items() if message.term >= owner.term}
        return latest_us - max(0, quorum_value(owner.core.state.configuration, saved_us, 0))

    def clock_ts(self) -> int:
        """The highest clock that a former leader has reported."""
        return max((message.clock_ts for message, _ in self._reports.values()), default=0)
