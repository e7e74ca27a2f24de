"""Chooses where each member is dialled, so that addresses can change while the metadata group has no leader.

A member that calls from a new address is dialled there. For any other these are tried in turn: where somebody has
found it, the address in this node's file, and the one in the metadata group. The handshake refuses a wrong node.
"""

from collections.abc import Mapping

from makoredis.base.ids import NodeId
from makoredis.cluster.net.transport import Transport
from makoredis.cluster.sending.outbox import Outbox
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.topology.members import Address, Notes

FAILURES_MAX = 4
"""After so many failed calls in a row, which take about a second, the next address is tried."""


class AddressBook:
    """Of one node."""

    def __init__(self, settings: NodeSettings, outbox: Outbox) -> None:
        self._settings = settings
        self._outbox = outbox
        self._found: dict[NodeId, Address] = {}
        self._turns: dict[NodeId, int] = {}

    @property
    def _transport(self) -> Transport:
        assert self._outbox.transport is not None
        return self._outbox.transport

    def find(self, node: NodeId, address: Address) -> None:
        """Another node, or this member's client port, has named its peer address."""
        if self._found.get(node) != address:
            self._found[node], self._turns[node] = address, 0

    def moved(self, notes: Notes) -> dict[int, Address]:
        """The callers that announce another address than the recorded one."""
        callers, moved = self._transport.callers, {}
        for node, hello in callers.hellos.items():
            known, address = notes.directories.get(node), (hello.host, hello.peer_port)
            if callers.has(node) and hello.peer_port and known is not None and known.address not in (address, ("", 0)):
                moved[int(node)] = address
        return moved

    def choose(self, noted: Mapping[NodeId, Address], notes: Notes) -> dict[NodeId, Address]:
        """The addresses to dial now for these nodes."""
        if self._outbox.transport is None:
            return dict(noted)
        settings = self._settings
        for number, address in self.moved(notes).items():
            self.find(NodeId(number), address)
        in_file = {} if settings.invitation.cluster_id else settings.addresses  # a member file's are older than the log
        own = notes.directories.get(settings.id)
        home = own.address if own is not None and own.address[1] else notes.addresses.get(settings.id)
        # A node whose file has moved it may be a copy, which must not dial the originals.
        trusts_file = home not in (None, settings.peer_address)
        chosen = {}
        for node, address in noted.items():
            recorded = None if trusts_file and node in in_file else address
            sources = (self._found.get(node), in_file.get(node), recorded, settings.addresses.get(node))
            chosen[node] = self._next(node, [*dict.fromkeys(each for each in sources if each is not None)])
        return chosen

    def _next(self, node: NodeId, candidates: list[Address]) -> Address:
        turn, link = self._turns.get(node, 0), self._transport.links.get(node)
        if link is not None and link.failures >= FAILURES_MAX and link.address == candidates[turn % len(candidates)]:
            turn = self._turns[node] = (turn + 1) % len(candidates)
        return candidates[turn % len(candidates)]
