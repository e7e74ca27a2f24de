"""Decides whether a caller is the member that it claims to be. A name, an address or a node id proves nothing."""

from collections.abc import Mapping
from enum import Enum, auto

from makoredis.base.addresses import address_text
from makoredis.base.ids import NodeId
from makoredis.cluster.net.inbound import Callers
from makoredis.cluster.net.messages import Credentials, Hello, Refusal, Standing
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.topology.members import UNRECORDED, Directory

LIVE_SECONDS = 3.0
"""A running node is never silent for so long, even while its groups are quiesced."""
PATIENCE_SECONDS = 2.0
"""A doubt that ordinary starts also raise is reported only when it has lasted so long."""
PROCESSES_MAX = 256
"""So many doubted processes are remembered; the oldest is forgotten first."""

_RETRY = Refusal("")


class _Doubt(Enum):
    UNCONFIRMED = auto()
    DUPLICATE = auto()


def _is_current(shown: Credentials, known: Directory | None) -> bool:
    """Whether a directory has not been replaced. A record may be outdated, so the later admission counts."""
    return known is None or not known.is_recorded or known.id == shown.directory or shown.admitted > known.admitted


class Screening:
    """For the calls to one node."""

    def __init__(self, settings: NodeSettings, callers: Callers) -> None:
        self._settings = settings
        self._callers = callers
        self._started_at = callers.now()
        self._since: dict[tuple[int, _Doubt], float] = {}
        """By incarnation, when a doubt was first raised."""
        self._copies: set[int] = set()
        """Incarnations that ran beside the original. They stay refused while that restarts."""

    def refusal(
        self, hello: Hello, own: Credentials, known: Directory | None, lost: Mapping[int, int]
    ) -> Refusal | None:
        """Why a call is not taken; None if it is.

        Args:
            known: this node's latest record of the caller's directory.
        """
        shown, name = hello.credentials, f"node {hello.node} at {address_text(hello.host, hello.peer_port)}"
        has_voted = shown.standing >= Standing.FOUNDING
        is_related = shown.cluster_id in ("", own.cluster_id, own.former_cluster_id)
        if is_related and has_voted and shown.admitted[0] < lost.get(hello.node, 0):
            return Refusal(f"{name} was declared lost; it can return only with an empty directory", is_lost=True)
        if shown.cluster_id and own.cluster_id and shown.cluster_id != own.cluster_id:
            return Refusal(f"{name} belongs to another cluster (id {shown.cluster_id}, not {own.cluster_id})")
        if not self._fits(shown, own, known):
            return Refusal(f"{name} has another data directory than this cluster knows; start it with --repair")
        if own.standing >= Standing.FOUNDING and not _is_current(own, shown.known):
            return Refusal(f"{name} knows node {self._settings.id} by another data directory")
        if not own.cluster_id and not self._is_confirmed(hello, own):
            if self._callers.now() - self._doubt(hello, _Doubt.UNCONFIRMED) < PATIENCE_SECONDS:
                return _RETRY
            return Refusal(f"{name} belongs to another cluster, or cannot be dialled from node {self._settings.id}")
        return self._duplicate(hello, known, name)

    def _fits(self, shown: Credentials, own: Credentials, known: Directory | None) -> bool:
        """Whether a directory that has voted can be the member's."""
        if {shown.standing, own.standing} == {Standing.FOUNDING, Standing.MEMBER}:
            is_founding_again = shown.standing is Standing.FOUNDING and known is not None and known.id == UNRECORDED
            if is_founding_again or not (shown.cluster_id or own.cluster_id):
                return False
        return shown.standing < Standing.FOUNDING or _is_current(shown, known)

    def _is_confirmed(self, hello: Hello, own: Credentials) -> bool:
        """For a node without a cluster id: whether the caller is one that it dials, and not one that dials an earlier
        node at this address. A node that waits to be added may have nobody to dial."""
        shown, settings = hello.credentials, self._settings
        if not shown.cluster_id and (shown.standing is not Standing.MEMBER or own.standing is Standing.MEMBER):
            return True
        transport = self._callers.transport
        # A guest is dialled only because it has called, so its echo proves nothing.
        is_dialled = hello.node in transport.links and hello.node not in transport.guests
        if is_dialled and shown.echo == transport.hello.incarnation:
            return True
        if shown.known is not None and shown.known.id == own.directory:
            return True
        is_waiting = own.standing is Standing.EMPTY and not settings.members
        # A joining node has no records yet, so only a member can tell that this node's id is free.
        is_id_free = shown.known is None and shown.standing is Standing.MEMBER
        return is_waiting and (is_id_free or settings.addresses.keys() <= {settings.id})

    def _duplicate(self, hello: Hello, known: Directory | None, name: str) -> Refusal | None:
        """Refuses a second process under one id for as long as the first is heard."""
        callers, node, address = self._callers, NodeId(hello.node), (hello.host, hello.peer_port)
        duplicate = Refusal(f"{name} is a copy or a stranger: another process is running as node {node}")
        if hello.incarnation in self._copies:
            return duplicate
        home = known.address if known is not None and known.is_recorded else address
        first = callers.hellos[node] if callers.has(node) else None
        if first is None:
            is_empty = hello.credentials.standing < Standing.FOUNDING
            is_expected = is_empty or address in (home, self._settings.addresses.get(node))
            # After a start the original gets the time to call first.
            return None if is_expected or callers.now() - self._started_at > PATIENCE_SECONDS else _RETRY
        silent_seconds, first_address = callers.silent_seconds(node), (first.host, first.peer_port)
        is_original = known is not None and address == known.address != first_address
        if first.incarnation == hello.incarnation or silent_seconds > LIVE_SECONDS or is_original:
            return None
        if callers.now() - silent_seconds - self._doubt(hello, _Doubt.DUPLICATE) < PATIENCE_SECONDS:
            return _RETRY
        if address != first_address:
            self._copies.add(hello.incarnation)
        return duplicate

    def _doubt(self, hello: Hello, kind: _Doubt) -> float:
        """Since when a process has been doubted."""
        if len(self._since) > PROCESSES_MAX:
            oldest = next(iter(self._since))
            del self._since[oldest]
            self._copies.discard(oldest[0])
        return self._since.setdefault((hello.incarnation, kind), self._callers.now())
