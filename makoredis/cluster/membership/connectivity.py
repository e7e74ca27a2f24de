"""Which nodes reach each other, and moving leaders away from a cut link or a slow node (docs/adr/0085).

Raft keeps a leader that reaches a majority, but the clients of a node that does not reach that leader cannot be served.
Requests, votes and watermarks all travel to or from leaders. So with one link cut, every node serves every key again
once no group is led at either end of it.

Every node reports to its peers which members it hears and which it is *linked* with, that is, which also hear it. A
node's *reach* is the number of its links. A leader hands over when another node has had a greater reach for a while.

* A node that is down or paused lowers the reach of all others alike, so it moves no leader.
* A leadership moves only to a strictly greater reach, so it comes to rest while the links stay as they are.
* A node with a lesser reach is not given a leadership for being the preferred leader, until its links have been whole
  for `AVOID_SECONDS`. So a link that flaps does not move leaders back and forth.
* The same holds for a node that has failed twice as a leader within `FLAP_SECONDS`. An avoided node's time begins again
  whenever it is silent.
* A slow node (`slowness`) hands over in the same way, to any node with at least its reach. A transfer writes nothing.
* A node's own stall, such as a long script, cuts no link: it has neither read nor sent reports in that time.

Reports only decide who should lead; no safety property depends on them. Left out: relaying. If the only node that
reaches both ends cannot lead (a witness, a full disk), the leaders stay where they are.
"""

from collections.abc import Callable, Collection, Iterable
from math import inf

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.group.full_disk import Successors
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.membership.driver import Membership, successors, try_transfer
from makoredis.cluster.membership.slowness import Slowness
from makoredis.cluster.net.messages import Links, PeerMessage, StopState
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.topology.members import wanted_voters
from makoredis.cluster.topology.reports import group_name
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.quorum import has_quorum
from makoredis.consensus.types import Configuration
from makoredis.placement.reports import NodeReport

REPORT_SECONDS = 0.5
"""Between two reports while nothing changes. A node whose groups are quiesced looks only once a second."""
SILENT_SECONDS_MIN = 1.8
"""A node whose last report is older, and older than an election timeout, is not heard. A node that becomes idle just
before its next report is silent for 1.7 s. If that counted, it would wake its groups again."""
CONFIRM_SECONDS = 1.5
"""A lesser reach that lasts so long is a cut link. Nodes notice at different times that a peer has gone or is back: a
connection is dialled again after up to a second."""
STALL_SECONDS = 1.1
"""A longer time between two ticks is a stall of this node. An idle node ticks once a second."""
AVOID_SECONDS = 10.0
"""So long after a cut link was last seen, the nodes at its ends are not preferred leaders."""
FLAP_SECONDS = 60.0
"""A leader that is replaced for its silence twice within this time is avoided too."""
AVOID_SLOW_SECONDS = 30.0
"""A node that was slow is avoided for longer, because it may seem well only while it leads nothing."""
DELAY_FRESH_SECONDS = 1.2
"""A peer whose report is older may be stalled itself."""


class Connectivity:
    """The links between the members, as one of them knows them. Times are monotonic seconds."""

    def __init__(
        self,
        settings: NodeSettings,
        send: Callable[[NodeId, PeerMessage], None],
        is_connected: Callable[[NodeId], bool],
        log: Callable[[str, str], None],
    ) -> None:
        self.node = settings.id
        self._silent_seconds = max(SILENT_SECONDS_MIN, settings.election_ticks * settings.tick_seconds)
        self._send = send
        self._is_connected = is_connected
        self._log = log
        self._reports: dict[NodeId, Links] = {}
        """The last one of each peer."""
        self._heard_at: dict[NodeId, float] = {}
        self._own = Links([], [], can_lead=False)
        self._own_report: tuple[NodeId | None, NodeReport | None] = (None, None)
        """The metadata leader, and what this node has reported to it last."""
        self._report_due = 0.0
        self._ticked_at = inf
        self._stall_ended_at = -inf
        self._lesser_since: dict[NodeId, float] = {}
        """The nodes that have a lesser reach than another one."""
        self._avoided_until: dict[NodeId, float] = {}
        self._failed_at: dict[NodeId, float] = {}
        """This has the last time at which each node was replaced as a leader for its silence."""
        self._successors: dict[ShardId, Successors] = {}
        """Of the groups that this node is handing over."""
        self.shortage = 0
        """What this node reports of its disk's room."""
        self.stop = StopState.NONE
        """What this node reports of its stop."""
        self.slowness = Slowness()
        self.is_measuring = False
        """Whether any node lags, so that all need fresh measurements."""
        self._peers: frozenset[NodeId] = frozenset()

    def hear(self, sender: NodeId, report: Links, now: float) -> None:
        """A peer's report has arrived."""
        self._reports[sender] = report
        self._heard_at[sender] = now

    def note_alive(self, peer: NodeId, now: float) -> None:
        """A long message from or to a peer is making progress, and its reports may be stuck behind that."""
        if peer in self._reports:
            self._heard_at[peer] = now

    def tick(self, membership: Membership, now: float, own: NodeReport) -> None:
        """Reports, tells `membership` which preferred leaders to avoid, and hands over what is led at a cut link.

        Args:
            own: goes to the metadata leader with the report on the links.
        """
        self._peers = membership.statuses[METADATA].configuration.members() - {self.node}
        own_links = self._find_links(now, can_lead=not own.is_full)
        heard = [*map(NodeId, own_links.heard)]
        membership.shards.leaders.unheard = self._peers.difference(heard)
        self._report(own_links, now, membership.metadata.leader, own)
        reports = {self.node: own_links, **{peer: self._reports[peer] for peer in heard}}
        reaches = {node: len({*report.linked, *self._excused(node, now)}) for node, report in reports.items()}
        self._compare(reaches, now)
        self._note_failures(membership, heard, now)
        slow = self._note_delays(heard, now)
        for group in membership.shards.groups.values():
            group.core.state.slow = slow
        unable = [node for node, report in reports.items() if not report.can_lead]
        membership.avoided = {*self._lesser_since, *self._avoided_until, *unable}
        led = [group for group in membership.shards.groups.values() if group.is_leader]
        if self.node in self._lesser_since:
            for group in led:
                group.core.wake()  # an idle node would look again only in a second
        is_slow = self.node in slow
        if now - self._lesser_since.get(self.node, now) < CONFIRM_SECONDS and not is_slow:
            self._successors.clear()
            return
        reach_min = len(self._own.linked) + (not is_slow)
        # Under equal CPU limits, the load would make each new leader slow in turn.
        unfit = self.avoided() if self.slowness.cause == "cpu" else slow
        better = {
            peer: reaches[peer]
            for peer in heard
            if reports[peer].can_lead and peer not in unfit and reaches[peer] >= reach_min
        }
        for group in led:
            self._hand_over(group, better, now)

    def _note_failures(self, membership: Membership, heard: list[NodeId], now: float) -> None:
        """Avoids a leader that has failed again, and keeps avoiding the nodes that are silent."""
        for group in membership.shards.groups.values():
            node, group.core.state.failed_leader = group.core.state.failed_leader, None
            if node is not None:
                # Its groups fail over one by one, so it has failed again only if it has been heard in between.
                if now - FLAP_SECONDS < self._failed_at.get(node, -inf) < self._heard_at.get(node, -inf):
                    self._avoid(node, now)
                self._failed_at[node] = now
        for node in self._peers.intersection(self._avoided_until):
            followers = [each.peers[node] for each in membership.statuses.values() if node in each.peers]
            if node not in heard or not all(each.is_live for each in followers):
                self._avoid(node, now)

    def _avoid(self, node: NodeId, now: float) -> None:
        self._avoided_until[node] = max(now + AVOID_SECONDS, self._avoided_until.get(node, now))

    def _note_delays(self, heard: list[NodeId], now: float) -> frozenset[NodeId]:
        """Returns the slow nodes, and avoids them from now on."""
        delays = {peer: delay for peer in heard if (delay := self._reports[peer].delay) is not None}
        delays[self.node] = self.slowness.report()
        self.is_measuring = any(delay.is_suspect for delay in delays.values())
        slow = frozenset(node for node, delay in delays.items() if delay.is_slow)
        self._avoided_until.update(dict.fromkeys(slow, now + AVOID_SLOW_SECONDS))
        return slow

    def peer_delays(self, now: float) -> list[float]:
        """Returns the delay of each other member in seconds; infinite without a recent report."""
        oldest = now - DELAY_FRESH_SECONDS
        delays = [
            self._reports[peer].delay if self._heard_at.get(peer, -inf) > oldest else None for peer in self._peers
        ]
        return [inf if delay is None else delay.milliseconds / 1000 for delay in delays]

    def peer_shortages(self) -> dict[NodeId, int]:
        """Returns what each peer that is heard has reported of its disk's room."""
        return {NodeId(peer): self._reports[NodeId(peer)].shortage for peer in self._own.heard}

    def can_lead(self, peer: NodeId) -> bool:
        """Returns False if a peer has reported that it is stopping, full or damaged."""
        return peer not in self._reports or self._reports[peer].can_lead

    def stop_of(self, node: NodeId) -> StopState:
        if node == self.node:
            return self.stop
        return self._reports[node].stop if node in self._reports else StopState.NONE

    def node_reports(self) -> dict[NodeId, NodeReport]:
        """This node's own, and at the metadata leader those of the members that it hears."""
        found = [self._own_report[1], *(self._reports[NodeId(peer)].report for peer in self._own.heard)]
        return {NodeId(report.node): report for report in found if report is not None}

    def unlinked(self, members: Iterable[NodeId]) -> set[NodeId]:
        """The members that are linked neither with this node nor with any that it hears."""
        nodes = {*members}.difference([self.node], self._own.linked)
        for peer in self._own.heard if nodes else ():
            nodes.difference_update(self._reports[NodeId(peer)].linked)
        return nodes

    def reaches_majority(self, voters: Collection[NodeId]) -> bool:
        return 2 * sum(node == self.node or node in self._own.linked for node in voters) > len(voters)

    def can_elect(self, members: Configuration) -> bool:
        """Whether this node and a quorum that is linked with it have the disk space to write their votes."""
        able = {NodeId(peer) for peer in self._own.linked if self._reports[NodeId(peer)].can_lead}
        return self._own.can_lead and has_quorum(members, {self.node, *able})

    def avoided(self) -> Collection[NodeId]:
        """Returns the nodes that are slow, keep failing or are at the ends of a cut link, or were so lately."""
        return self._avoided_until.keys()

    def _find_links(self, now: float, *, can_lead: bool) -> Links:
        """Returns this node's links. Reports that arrived during a stall may be unread, so that time is no silence."""
        listened_at = now
        if now - self._ticked_at > STALL_SECONDS:
            listened_at, self._stall_ended_at = self._ticked_at, now
        self._ticked_at = now
        oldest = listened_at - self._silent_seconds
        heard = sorted(peer for peer in self._peers if self._heard_at.get(peer, -inf) >= oldest)
        hearing = [peer for peer in heard if self.node in (*self._reports[peer].heard, *self._excused(peer, now))]
        linked = filter(self._is_connected, hearing)
        return Links([*heard], [*linked], can_lead=can_lead, shortage=self.shortage, stop=self.stop)

    def _excused(self, peer: NodeId, now: float) -> list[NodeId]:
        """Returns this node if a linked peer's report may lack it only because of its recent stall."""
        return [self.node] if now - self._stall_ended_at < CONFIRM_SECONDS and peer in self._own.linked else []

    def _report(self, own: Links, now: float, leader: NodeId | None, report: NodeReport) -> None:
        is_due, is_news = own != self._own or now >= self._report_due, (leader, report) != self._own_report
        self._own, self._own_report = own, (leader, report)
        delay = self.slowness.report()
        own, is_due = changed(own, delay=delay), is_due or delay.is_suspect or self.is_measuring
        if is_due:
            self._report_due = now + REPORT_SECONDS
        for peer in sorted(self._peers) if is_due or is_news else ():
            if peer == leader:
                self._send(peer, changed(own, report=report))
            elif is_due:
                self._send(peer, own)

    def _compare(self, reaches: dict[NodeId, int], now: float) -> None:
        greatest = max(reaches.values())
        lesser = [node for node, reach in reaches.items() if reach < greatest]
        self._lesser_since = {node: self._lesser_since.get(node, now) for node in lesser}
        self._avoided_until = {node: until for node, until in self._avoided_until.items() if until > now}
        for node, since in self._lesser_since.items():
            if now - since >= CONFIRM_SECONDS:
                self._avoid(node, now)

    def _hand_over(self, group: ShardReplica, better: dict[NodeId, int], now: float) -> None:
        """Transfers one group to a node with the greatest reach among those of `better` that can lead it."""
        status = group.core.status()
        wanted = wanted_voters(status.configuration)  # any other would hand it back
        candidates = successors(group, is_urgent=True)
        able = [node for node in candidates if node in better and node in wanted]
        if not able or status.transferring_to is not None:
            return
        greatest = max(better[node] for node in able)
        best = [node for node in able if better[node] == greatest]
        target = self._successors.setdefault(group.shard, Successors()).next(best, now)
        if target is not None:
            lost = ", ".join(map(str, sorted({*self._reports[target].linked} - {self.node, *self._own.linked})))
            reason = "this node is slow" if self.slowness.cause else f"no link with node {lost}"
            self._log("warning", f"{reason}: asking node {target} to lead {group_name(group.shard)}")
            try_transfer(group, target)
