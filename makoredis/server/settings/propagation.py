"""Brings the metadata group's state to this node, and holds the reply to a change until the leaders enforce it.

That state is the definitions (functions, indexes) and the settings. A node takes both from its own replica. The leader
sends the settings to all peers, and the definitions to a witness or a node that is no member. A node that is behind the
authority floor fetches both from any peer. Either is sent whole (docs/adr/0278).
"""

from collections.abc import Callable
from dataclasses import dataclass

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import wire_encode
from makoredis.cluster.net.feed_messages import Definitions
from makoredis.cluster.net.messages import FetchMetadata, RaiseFloor, SettingsNews
from makoredis.cluster.node import Node
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.server.config.config import Config
from makoredis.server.settings.floors import Floors
from makoredis.server.settings.local import LocalSettings
from makoredis.server.turn.agenda import SETTINGS, Agenda
from resp.replies import Error

NOT_ENFORCED = Error(
    b"UNKNOWN the change is committed, but some shard may not enforce it yet, because its leader did not answer in "
    b"time; see `makoctl status`"
)


@dataclass(slots=True)
class _Change:
    """A committed change whose reply waits."""

    ts: int
    """This is its authority version. For settings it is 0 until this node has a version that includes them."""
    settings_version: int
    needs_all: bool
    """Whether it also waits for a group whose leader is silent."""
    deadline: float
    then: Callable[[Error | None], None]


class Propagation:
    """Keeps this node's authority version, and answers its clients' changes."""

    def __init__(
        self, node: Node, config: Config, agenda: Agenda, local: LocalSettings, adopt_logged: Callable[[], int | None]
    ) -> None:
        """
        Args:
            adopt_logged: puts the settings of this node's replica into force. It returns their version, or None if
                the replica cannot be relied on.
        """
        self._agenda = agenda
        self._node = node
        self._config = config
        self._local = local
        self._adopt_logged = adopt_logged
        self._authority = node.shards.authority
        self.floors = Floors(node)
        self.waiting: list[_Change] = []
        self._ts = self._settings_version = 0
        """This node has the metadata group's state as of this timestamp, at which the settings had this version."""
        self._copy = (0, 0)
        """The same two numbers of the last `Definitions`. They count once those settings have arrived."""
        self._copied: dict[NodeId, int] = {}
        """The timestamp of the definitions that each peer was sent."""
        self._sent_settings: dict[NodeId, int] = {}
        """The version of the settings that each peer has fetched."""
        self._fetched_floor = 0
        """The metadata leader has been asked for this floor since the last tick."""

    # -- the client's node

    def wait(
        self, then: Callable[[Error | None], None], *, ts: int = 0, version: int = 0, needs_all: bool = True
    ) -> None:
        """Calls `then` once this node has the definitions of `ts` or the settings of `version`, and all leaders
        enforce them. After the request timeout, `then` gets an error.

        Args:
            needs_all: False for a change that decides no client's rights. It waits only for leaders that answer.
        """
        node = self._node
        deadline = node.now() + self._config.request_timeout_seconds
        self.waiting.append(_Change(ts, version, needs_all, deadline, then))
        self._agenda.announce(SETTINGS)
        if ts and node.is_replicated:
            self.floors.demand(ts)

    def _demand_floors(self) -> None:
        """Gives each change of settings the first version that includes it, and asks the leaders for that floor."""
        for change in self.waiting:
            if not change.ts and self._settings_version >= change.settings_version:
                change.ts = self._ts
                self.floors.demand(change.ts)

    def _is_enforced(self, change: _Change) -> bool:
        if not self._node.is_replicated:
            return self._node.definitions_ts() >= change.ts
        if self._ts < change.ts or self._settings_version < change.settings_version:
            return False
        lacking, leaders = self.floors.lacking(change.ts), self._node.shards.leaders
        return not any(change.needs_all or leaders.answers(ShardId(group)) for group in lacking)

    def _answer(self) -> None:
        now = self._node.now()
        waiting, self.waiting = self.waiting, []
        for change in waiting:
            if self._is_enforced(change):
                change.then(None)
            elif now >= change.deadline:
                change.then(NOT_ENFORCED if change.needs_all else None)
            else:
                self.waiting.append(change)

    # -- this node's version

    def _learn(self) -> None:
        """Advances the version as far as this node's replica, or a copy, goes."""
        node = self._node
        own_ts = node.shards.definitions.ts
        if own_ts > self._ts and (version := self._adopt_logged()) is not None:
            self._ts, self._settings_version = own_ts, version
        if self._copy[0] > self._ts and self._local.committed.version >= self._copy[1]:
            self._ts, self._settings_version = self._copy
        self._authority.learn(self._ts)

    def _fetch(self, peers: list[NodeId]) -> None:
        for peer in peers:
            self._node.outbox.send(peer, FetchMetadata(self._ts, self._local.committed.version))

    def _catch_up(self) -> None:
        """Asks the metadata leader for a floor's version. That leader lacks it only if a recovery has lost entries."""
        node, floor = self._node, self._authority.floor
        participant = node.metadata.participant
        if participant is not None:
            participant.want(floor)
            node.metadata.announce()
        elif floor > self._fetched_floor:
            self._fetched_floor, leader = floor, NodeId(node.shards.leaders.of(METADATA)[0])
            node.outbox.send(leader, RaiseFloor(floor))
            self._fetch([leader])

    # -- copies for peers

    def _peers(self) -> list[NodeId]:
        return [peer for peer in self._node.shards.peers() if self._node.is_connected(peer)]

    def send_settings(self) -> None:
        """Sends all peers the committed version."""
        news = SettingsNews(wire_encode(self._local.committed))
        for peer in self._peers():
            self._node.outbox.send(peer, news)

    def _send_to_nodes_without_log(self) -> None:
        configuration = self._node.metadata.core.state.configuration
        have_log = configuration.members() - set(configuration.witnesses)
        for peer in self._peers():
            if peer not in have_log:
                self._send_definitions(peer)

    def _send_definitions(self, peer: NodeId) -> None:
        """Sends a peer each version at most once on a connection."""
        if self._copied.get(peer, 0) < self._ts == self._node.definitions_ts():
            self._copied[peer], space = self._ts, self._node.definitions()
            self._node.outbox.send(peer, Definitions(self._ts, space.libraries, space.catalog, self._settings_version))

    # -- the turn

    def is_waiting(self) -> bool:
        is_following = self._authority.is_behind() or self.floors.is_raising()
        return is_following or bool(self.waiting)

    def tick(self) -> None:
        """Repeats the requests that may have been lost, or have gone to a node that could not answer them."""
        changes, self._fetched_floor = self.waiting if self._node.is_replicated else [], 0
        if self._authority.is_behind() or any(not change.ts for change in changes):
            self._fetch(self._peers())
        if floor := max((change.ts for change in changes), default=0):
            self.floors.demand(floor)

    def end_turn(self) -> bool:
        """Follows the metadata group, and releases replies. Returns whether a leader here has something to propose."""
        self._learn()
        if self._authority.is_behind():
            self._catch_up()
        if self._node.metadata.is_settled():
            self._send_to_nodes_without_log()
        self._demand_floors()
        has_entry = self.floors.end_turn()
        self._answer()
        return has_entry

    def peer_message(self, peer: NodeId, message: FetchMetadata | Definitions) -> None:
        if isinstance(message, Definitions):
            self._copy = max(self._copy, (message.ts, message.settings_version))
            if message.ts > self._node.definitions_ts():
                self._node.adopt_definitions(message)
        elif message.ts < self._ts:
            if max(message.settings_version, self._sent_settings.get(peer, 0)) < self._settings_version:
                self._sent_settings[peer] = self._settings_version
                self._node.outbox.send(peer, SettingsNews(wire_encode(self._local.committed)))
            self._send_definitions(peer)

    def peer_connected(self, peer: NodeId) -> None:
        """Messages to or from a node may have been lost, and it may have restarted."""
        self._copied.pop(peer, None)
        self._sent_settings.pop(peer, None)
        self.floors.send_floor(peer)
