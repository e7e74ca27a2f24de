"""Has every group log an authority floor, so that a change can be answered (docs/adr/0278).

The node of the change's client sends the floor to all peers. Each leader enforces and logs it (`txn.shard.floor`), and
reports it when it is committed. So a change waits for a majority of each group, and for no particular node.
"""

from makoredis.base.ids import NodeId
from makoredis.cluster.net.messages import FloorsLogged, RaiseFloor
from makoredis.cluster.node import Node
from makoredis.txn.shard.participant import Participant


class Floors:
    """Raises the floors of the groups that this node leads, and collects those of the others."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._shards = node.shards
        self._authority = node.shards.authority
        self._logged: dict[int, int] = {}
        """By group, the highest floor that is known to be committed in its log."""
        self._reported: dict[int, int] = {}
        """By group, the last floor that this node has reported as its leader."""

    def demand(self, version: int) -> None:
        """Asks all leaders for a floor. It is repeated at each tick until they have logged it."""
        self._authority.raise_floor(version)
        self._send_to_all(RaiseFloor(version))

    def lacking(self, version: int) -> list[int]:
        """Returns the groups that are not known to have committed a floor."""
        return [group for group in self._shards.all_groups() if self._logged.get(group, 0) < version]

    def is_raising(self) -> bool:
        """Returns whether a leader on this node has yet to propose the floor."""
        return any(leader.floor.is_due() for leader in self._leaders())

    def end_turn(self) -> bool:
        """Has this node's leaders follow its floor, and reports their commits. Returns whether one has an entry."""
        if not self._authority.floor:
            return False
        has_entry, news = False, dict[int, int]()
        for leader in self._leaders():
            if leader.floor.is_due() and leader.floor.advance(leader.unfinished()):
                has_entry = True
            if leader.replica.authority_floor > self._reported.get(leader.shard, 0):
                news[leader.shard] = leader.replica.authority_floor
        if news:
            self._reported |= news
            self._note(news)
            self._send_to_all(FloorsLogged(news))
        if has_entry:
            self._shards.stir()
        return has_entry

    def peer_message(self, peer: NodeId, message: RaiseFloor | FloorsLogged) -> None:
        if isinstance(message, FloorsLogged):
            self._note(message.floors)
            return
        self._authority.raise_floor(message.version)
        reached = {group: floor for group, floor in self._reported.items() if floor >= message.version}
        if reached:
            self._node.outbox.send(peer, FloorsLogged(reached))

    def send_floor(self, peer: NodeId) -> None:
        """Sends the floor to a node that may have missed it."""
        floor = self._authority.shared_floor()
        if floor and peer != self._shards.node:
            self._node.outbox.send(peer, RaiseFloor(floor))

    def _note(self, floors: dict[int, int]) -> None:
        self._logged |= {group: floor for group, floor in floors.items() if floor > self._logged.get(group, 0)}

    def _leaders(self) -> list[Participant]:
        participants = [group.participant for group in self._shards.groups.values()]
        return [each for each in participants if each is not None and each.is_serving]

    def _send_to_all(self, message: RaiseFloor | FloorsLogged) -> None:
        for peer in self._shards.peers():
            self._node.outbox.send(peer, message)
