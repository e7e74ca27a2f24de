"""Compares the users and shared parameters in the members' files, before the log takes them over (docs/adr/0278).

That happens once, at the founding or at `finalize`, and the metadata leader then logs its own. So neither goes ahead
while two members differ. The digests follow the handshake, because a stranger could guess a password against them.
"""

from collections.abc import Collection, Container

from makoredis.base.errors import ClientError, printable
from makoredis.base.ids import NodeId
from makoredis.base.levels import LOGGED_FILES
from makoredis.cluster.net.messages import Hello, StatedSettings
from makoredis.cluster.sending.outbox import Outbox

NAMED_MAX = 5
"""A refusal names at most this many keys."""
_USER = b"user "


class Agreement:
    """Sends this node's digests to its peers, and keeps theirs."""

    def __init__(self, node: NodeId, outbox: Outbox) -> None:
        self._node = node
        self._outbox = outbox
        self.own: dict[bytes, bytes] = {}
        """By key, the digests of the values in this node's files that are not the defaults."""
        self._received: dict[NodeId, StatedSettings] = {}
        self._sent: dict[NodeId, tuple[int, float]] = {}
        """By peer, the process and the connection that the digests were sent to."""

    def send(self, callers: Collection[Hello]) -> None:
        """Sends the digests once on each connection. 0.10.0 could not decode them."""
        transport = self._outbox.transport
        for hello in callers if self.own else ():
            peer = NodeId(hello.node)
            if transport is not None and hello.level_max >= LOGGED_FILES and transport.is_up(peer):
                connection = hello.incarnation, transport.links[peer].up_at
                if self._sent.get(peer) != connection:
                    self._sent[peer] = connection
                    self._outbox.send(peer, StatedSettings(transport.hello.incarnation, self.own))

    def take(self, sender: NodeId, message: StatedSettings) -> None:
        self._received[sender] = message

    def differences(self, peers: Collection[Hello], logged: Container[bytes] = ()) -> dict[bytes, NodeId] | None:
        """Returns the keys in which this node and these peers differ, each with a node that states a value for it.

        The result is None while some peer's digests have not arrived. Keys that are `logged` already do not count.
        """
        by_node = {self._node: self.own}
        for hello in peers:
            received = self._received.get(NodeId(hello.node), StatedSettings(0, {}))
            if hello.states_settings and received.incarnation != hello.incarnation:
                return None
            by_node[NodeId(hello.node)] = received.digests if hello.states_settings else {}
        stating = {key: node for node, digests in by_node.items() for key in digests if key not in logged}
        return {key: stating[key] for key in sorted(stating) if len({each.get(key) for each in by_node.values()}) > 1}

    def check_finalize(self, peers: Collection[Hello], logged: Container[bytes]) -> None:
        """Raises: ClientError, with the commands that settle the members' differences."""
        differences = self.differences(peers, logged)
        if differences is None:
            raise ClientError("TRYAGAIN a member has not reported the settings of its files yet")
        if differences:
            remedies = "; ".join(_remedy(*each) for each in [*differences.items()][:NAMED_MAX])
            raise ClientError(f"ERR the members' files differ in {key_names(differences)}. {remedies}")


def key_names(keys: Collection[bytes]) -> str:
    """Returns the first keys as text."""
    more = f" and {len(keys) - NAMED_MAX} more" if len(keys) > NAMED_MAX else ""
    return ", ".join(map(printable, [*keys][:NAMED_MAX])) + more


def _remedy(key: bytes, node: NodeId) -> str:
    name = printable(key.removeprefix(_USER))
    if not key.startswith(_USER):
        return f"Run `CONFIG SET {name} VALUE`"
    return f"At node {node}, run `ACL SETUSER {name}`" + ("" if name == "default" else f" or `ACL DELUSER {name}`")
