"""Reports damage over the peer link for a node whose store cannot be opened, until the cluster has decided.

The process shows the id of its directory, but the standing of an empty node. So no peer counts on its vote.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

from makoredis.base import console
from makoredis.base.addresses import Address
from makoredis.base.ids import NodeId
from makoredis.base.levels import LEVEL_MIN
from makoredis.base.uptime import uptime_seconds
from makoredis.boot.start.peer_calls import PeerCalls
from makoredis.cluster.balancer.damage import Damage
from makoredis.cluster.identity.levels import old_peer_refusal
from makoredis.cluster.net.messages import Credentials, Hello, PeerMessage, Refusal, RepairVerdict
from makoredis.cluster.net.transport import Transport
from makoredis.cluster.settings import NodeSettings
from makoredis.storage.directory import Identity

ALONE_SECONDS = 10.0
"""A node that knows no peer's address waits this long for a call."""
NO_CALL = "no other node has called"


class Waiting(PeerCalls):
    """Its transport carries only reports and verdicts."""

    def __init__(
        self,
        settings: NodeSettings,
        identity: Identity,
        directory: Path,
        reason: str,
        note_peers: Callable[[Mapping[NodeId, Address]], None],
    ) -> None:
        super().__init__(settings, Credentials(identity.cluster_id, identity.directory_id, level=identity.level))
        self._damage = Damage(reason, directory, settings, uptime_seconds())
        self._note_peers = note_peers

    def run(self, *, stops_with_stdin: bool, gives_up_at: Collection[str] = ()) -> RepairVerdict:
        """Returns the verdict that ends the wait. Raises: ConfigError, Stopped.

        Args:
            gives_up_at: the obstacles that end it too.
        """
        settings, damage = self._settings, self._damage
        console.log("error", f"{damage.reason}; this node does not vote or serve until the cluster has repaired it")
        peers = {node: address for node, address in settings.addresses.items() if node != settings.id}
        alone_at = uptime_seconds() + ALONE_SECONDS
        with self._listening(stops_with_stdin=stops_with_stdin) as transport:
            while not (damage.verdict.is_removed or damage.verdict.is_final or damage.verdict.obstacle in gives_up_at):
                peers |= {node: (each.host, each.peer_port) for node, each in transport.callers.hellos.items()}
                if not peers and uptime_seconds() > alone_at:
                    return RepairVerdict(NO_CALL, is_final=True)
                self._note_peers(peers)
                self._turn(transport, peers)
        return damage.verdict

    def _turn(self, transport: Transport, peers: dict[NodeId, Address]) -> None:
        transport.set_peers(peers)
        if (report := self._damage.due_report(uptime_seconds())) is not None:
            for peer in peers:
                transport.send(peer, report)
        transport.flush()
        self._handle_events()

    def screen(self, hello: Hello) -> Refusal | None:
        """Only a node of this cluster may tell this one to discard its store."""
        if hello.credentials.cluster_id != self._credentials.cluster_id:
            return Refusal("")
        return old_peer_refusal(hello, self._settings.id) if self._credentials.level < LEVEL_MIN else None

    def peer_message(self, sender: NodeId, message: PeerMessage, borrowed: Sequence[int] = ()) -> None:
        if type(message) is RepairVerdict:
            self._damage.hear(message, uptime_seconds())
