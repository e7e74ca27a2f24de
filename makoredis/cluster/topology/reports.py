"""What an operator is told in the node's log about the groups that it takes part in.

* A group without leader for a while: who votes in it, and whom of them this node reaches. Nothing is written meanwhile,
  and whoever waits for it gets errors; a majority that is lost looks like this.
* A leader after that.
* This node votes in all groups, after it did not: a node that was added or repaired counts from then on, and another
  one may fail. Until then the others have to do without it.
* This node was removed, and may be stopped; or it was started, and is no member of the cluster that it knows.
* That after its start it has caught up with the others, in all shards.
"""

from collections.abc import Collection, Iterable, Mapping

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.topology.members import placement_of
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.core import Status
from makoredis.consensus.types import Configuration
from makoredis.placement.steps import group_name as group_name

LEADERLESS_SECONDS = 5.0
"""An election takes one or two; what takes longer needs somebody's attention."""


class GroupReports:
    """Notices what has changed, at each tick."""

    def __init__(self) -> None:
        self._led_at: dict[ShardId, float] = {}
        """When a group was seen with a leader last, or first looked at."""
        self._leaderless: set[ShardId] = set()
        """Groups of which that was reported."""
        self._votes: bool | None = None
        """Whether this node has a vote in all groups; None: not known yet."""
        self._is_member = False
        self._outside_since: float | None = None
        """When this node was first seen to be no member of a cluster that it knows."""
        self._is_told = False
        """Whether that was reported, or the node has been a member since it was started."""

    def look(
        self,
        statuses: Mapping[ShardId, Status],
        connected: Collection[NodeId],
        now: float,
        empty: Collection[NodeId] = (),
    ) -> list[tuple[str, str]]:
        """Level and text of what there is to be said.

        Args:
            statuses: of every group.
            now: monotonic seconds.
            empty: those of this node and the connected ones that the cluster has not admitted.
        """
        reports = [
            report for shard, each in statuses.items() for report in self._leader(shard, each, connected, now, empty)
        ]
        if not all(status.node in status.configuration.voters for status in statuses.values()):
            self._votes = False
        elif all(is_committed(status) for status in statuses.values()):
            if self._votes is False:
                reports.append(("info", "this node is now a voter in every group and counts toward the majority"))
            self._votes = True
        reports += self._membership(statuses[METADATA], now)
        return reports

    def _membership(self, status: Status, now: float) -> Iterable[tuple[str, str]]:
        """Of the group whose members are the cluster's."""
        members = status.configuration.members()
        was_member, self._is_member = self._is_member, status.node in members
        if self._is_member:
            self._is_told = True
        elif was_member and status.node in placement_of(status.configuration).repairs:
            yield "info", "this node's replicas were removed for its repair"
        elif was_member:
            yield "info", "this node was removed from the cluster; you can stop it and delete its data directory"
        elif members and not self._is_told:
            self._outside_since = now if self._outside_since is None else self._outside_since
            if now - self._outside_since >= LEADERLESS_SECONDS:
                self._is_told = True
                yield "warning", f"this node is not a member of the cluster ({_list(sorted(members))}); see makoctl add"

    def _leader(
        self, shard: ShardId, status: Status, connected: Collection[NodeId], now: float, empty: Collection[NodeId]
    ) -> Iterable[tuple[str, str]]:
        led_at = self._led_at.setdefault(shard, now)
        if status.leader is not None or not status.configuration.votes(status.node):
            self._led_at[shard] = now
            if shard in self._leaderless:
                self._leaderless.discard(shard)
                seconds = f"{now - led_at:.0f} s"
                yield "info", f"{group_name(shard)} has a leader again, node {status.leader}, after {seconds}"
        elif now - led_at >= LEADERLESS_SECONDS and shard not in self._leaderless:
            self._leaderless.add(shard)
            voters = _voters(status.configuration)
            reached = sorted({status.node, *connected} & set(voters))
            text = (
                f"{group_name(shard)} has had no leader for {now - led_at:.0f} s; it needs a majority of nodes "
                f"{_list(voters)}, and this node reaches {_list(reached)}"
            )
            voting = [node for node in reached if node not in empty]
            if voting and len(voting) <= len(voters) // 2 < len(reached):
                barred = [node for node in reached if node in empty]
                lost = [node for node in voters if node not in reached] or barred
                text += (
                    f"; without data, {_list(barred)} cannot vote yet; bring back {_list(lost)}, or else run "
                    f"`makoctl recover --lost {','.join(map(str, lost))}`"
                )
            elif len(voting) > len(voters) // 2:
                text += "; this node may have been removed: run `makoctl status` on another node"
            yield "warning", text


class CatchingUp:
    """Notices once that this node has everything of all shards that was final when it first heard of all of them."""

    def __init__(self, started: float) -> None:
        self.started = started
        """Monotonic seconds."""
        self.is_over = False
        self._target_ts = 0

    def look(self, shards: int, heard: int, global_ts: int, snapshot_ts: int, now: float) -> str | None:
        """What is to be said.

        Args:
            heard: of how many shards the leader has announced its watermark.
            global_ts: the least of these.
            snapshot_ts: what the snapshot here shows; 0 while it is none.
        """
        if not self._target_ts and heard == shards:
            self._target_ts = global_ts
        if self.is_over or not self._target_ts or snapshot_ts < self._target_ts:
            return None
        self.is_over = True
        what = "the leader" if shards == 1 else f"all {shards} shards"
        return f"caught up with {what} in {now - self.started:.1f} s"


def is_committed(status: Status) -> bool:
    """Whether the configuration in force stays."""
    return status.configuration_index <= status.commit_index and not status.configuration.is_joint


def _voters(configuration: Configuration) -> list[NodeId]:
    return sorted({*configuration.voters, *configuration.outgoing})


def _list(nodes: Iterable[NodeId]) -> str:
    return ", ".join(map(str, nodes))
