"""What `MAKO JOIN` exchanges, and the configuration that adds the new node (docs/adr/0110).

* An id is never given out twice, so no directory can come back under an id that another one uses.
* A node that joins at a member's peer address replaces that member. Having a new id, it inherits no vote.
"""

import hmac
from collections.abc import Collection, Mapping

from msgspec import Struct

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId
from makoredis.base.record import changed
from makoredis.cluster.settings import SharedKeys
from makoredis.cluster.topology.members import (
    Address,
    added,
    leaving,
    notes_of,
    placement_of,
    with_notes,
    with_placement,
)
from makoredis.consensus.types import Configuration
from makoredis.placement.initial import first_placement
from makoredis.placement.model import Labels, Repair

DEFAULT_REPLICATION_FACTOR = 3
"""Of a cluster that has no file, or that grows out of workers."""


class Request(Struct):
    """From a node that wants to join, as JSON."""

    protocol: int
    format: int
    cluster: str
    """Empty: whatever its name is."""
    tls_cluster: str
    labels: Labels
    node: int = 0
    """The id that it claims; 0 while it only asks for the `Offer`."""
    address: Address = ("", 0)
    level_max: int = 1
    """The highest feature level that it supports."""


class Offer(Struct):
    """What a new node takes over from the member that it asks. Users and shared parameters are replicated later."""

    keys: SharedKeys
    databases: int
    secret: str
    """The generated secret of a cluster that has no `masterauth`."""
    preferred_leader: int
    host: str
    """Where the other nodes dial that member; empty for a standalone node."""


class Roster(Struct):
    """The committed members, from the metadata leader."""

    cluster_id: str
    next_node: int
    addresses: dict[int, Address]
    leaving: list[int]
    replication_factor: int
    machines: dict[int, str]


class Search(Struct):
    """From a member that misses others (`admin.lookout`)."""

    cluster: str
    cluster_id: str
    sender: int
    node: int = 0
    """The member whose client address this is; 0: not known."""
    directory: str = ""
    """That member's."""


class Found(Struct):
    """The response."""

    cluster_id: str
    node: int
    address: Address | None
    """For peers."""


def proof(secret: str, request: bytes) -> bytes:
    """Shows that the sender knows `masterauth`, without putting that into the slow log. Empty without a secret."""
    key = secret.encode("utf-8", "surrogateescape")
    return key and hmac.new(key, request, "sha256").hexdigest().encode()


def roster(current: Configuration, addresses: Mapping[NodeId, Address], reserved: Collection[NodeId]) -> Roster:
    """
    Args:
        reserved: the ids in this node's file, which may be added later.
    """
    notes = notes_of(current)
    next_node = max(notes.last_node, *current.members(), *reserved, 0) + 1
    placement, members = placement_of(current), current.members()
    known = {int(node): at for node, at in addresses.items() if node in members}
    machines = {node: labels.machine for node, labels in placement.labels.items()}
    return Roster(notes.cluster_id, next_node, known, placement.leaving, placement.replication_factor, machines)


def founded(current: Configuration, own: Mapping[NodeId, Address], labels: Labels, factor: int) -> Configuration:
    """With what a sole member needs for the first join: its address and a placement."""
    notes = notes_of(current)
    if len(current.members()) == 1:
        notes = changed(notes, addresses={int(node): at for node, at in own.items()})
        if notes.shard_set is None:
            raise ClientError("TRYAGAIN this node is still upgrading its data")
        if notes.placement is None or not notes.placement.replication_factor:
            shards = notes.shard_set.replicated()
            notes = changed(notes, placement=first_placement({int(current.voters[0]): labels}, shards, factor))
    return with_notes(current, notes)


def joined(current: Configuration, known: Roster, request: Request, answering: Collection[NodeId]) -> Configuration:
    """With the node of a request. For a member at its own address, only the labels change.

    Raises: ClientError.
    """
    node = NodeId(request.node)
    if known.addresses.get(node) == request.address:
        return _labelled(current, node, request.labels)
    if node < known.next_node:
        raise ClientError(f"TRYAGAIN another node has taken id {node}")
    target = _labelled(added(current, {node: request.address}), node, request.labels)
    for old, address in known.addresses.items():
        if address == request.address:
            if old in answering:
                raise ClientError(f"TRYAGAIN node {old} is running with the same peer address")
            target = without(target, NodeId(old))
    return target


def without(current: Configuration, node: NodeId) -> Configuration:
    """On the way to be without a node that has lost its data. Raises: ClientError."""
    placement = placement_of(current)
    if not placement.replication_factor:
        return leaving(current, node)
    return with_placement(current, changed(placement, leaving=sorted({*placement.leaving, node})))


def repairing(current: Configuration, node: NodeId, repair: Repair) -> Configuration:
    """Returns the configuration that removes a node, and records that it is to return. Raises: ClientError."""
    placement = placement_of(current)
    return without(with_placement(current, changed(placement, repairs={**placement.repairs, node: repair})), node)


def _labelled(current: Configuration, node: NodeId, labels: Labels) -> Configuration:
    """Raises: ClientError."""
    placement = notes_of(current).placement
    if placement is None:
        raise ClientError("TRYAGAIN the cluster is still upgrading its data")
    return with_placement(current, changed(placement, labels={**placement.labels, node: labels}))
