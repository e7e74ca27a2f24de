"""The metadata group's record of each member's data directory: targets of changes, as pure functions.

* A directory takes part in a shard only once a committed configuration has recorded it.
* A recorded directory is never exchanged for an empty one. The member is removed first, and then added again.
"""

from collections.abc import Mapping

from makoredis.base.ids import NodeId
from makoredis.base.record import changed
from makoredis.cluster.net.messages import Hello, Standing
from makoredis.cluster.topology.joining import repairing
from makoredis.cluster.topology.members import (
    NEVER_STARTED,
    UNRECORDED,
    Address,
    Directory,
    added,
    leaving,
    notes_of,
    placement_of,
    wanted_members,
    with_notes,
    without_repair,
)
from makoredis.consensus.types import Configuration
from makoredis.placement.model import Repair


def opened(current: Configuration, cluster_id: str, *, is_new: bool) -> Configuration:
    """With the cluster's id, and a placeholder for each member if no directory was ever recorded.

    Args:
        is_new: whether the cluster is being founded. In an upgraded one any member may have voted.
    """
    notes = notes_of(current)
    if notes.directories:
        return current
    placeholders = {int(node): Directory(NEVER_STARTED if is_new else UNRECORDED) for node in current.members()}
    return with_notes(current, changed(notes, cluster_id=cluster_id, directories=placeholders))


def recorded(current: Configuration, hello: Hello, in_file: Address | None, index: int) -> Configuration:
    """With a member's directory and addresses, unless it comes with an empty directory in place of another one.

    Args:
        in_file: the member's peer address in this node's file.
        index: of the entry that will have the result.
    """
    notes, shown = notes_of(current), hello.credentials
    if hello.node not in current.members() or not shown.directory:
        return current
    old = notes.directories.get(hello.node)
    is_first = old is not None and old.id == NEVER_STARTED and shown.standing is not Standing.REPLACING
    if old is not None and old.id == shown.directory:
        new = old
    elif old is None or is_first or shown.standing is Standing.MEMBER:
        new = Directory(shown.directory, (max(notes.lost.values(), default=0), index), is_first)
    else:
        return current
    address = (hello.host, hello.peer_port)
    # An address that an operator has given for a node behind NAT stays until the node announces another than before.
    has_moved = address != new.address if new.address[1] else address == in_file and hello.host not in ("0.0.0.0", "::")
    new = changed(new, address=address, client=(hello.client_host, hello.client_port, hello.client_tls_port))
    if new == old:
        return current
    addresses = {**notes.addresses, hello.node: address} if has_moved else notes.addresses
    return with_notes(current, changed(notes, addresses=addresses, directories={**notes.directories, hello.node: new}))


def replacing(current: Configuration, hello: Hello) -> Configuration:
    """The next step for a node that has lost its directory: its removal, then its return as a new replica.

    Raises: ClientError.
    """
    node = NodeId(hello.node)
    if node not in current.members():
        return added(current, {node: (hello.host, hello.peer_port)})
    known = notes_of(current).directories.get(node)
    is_leaving = node not in wanted_members(current) or node in placement_of(current).leaving
    if known is None or known.id == hello.credentials.directory or is_leaving or node in current.witnesses:
        return current
    return repairing(current, node, Repair(known.id, (hello.host, hello.peer_port)))


def without_lost(current: Configuration, lost: Mapping[int, int]) -> Configuration:
    """On the way to be without the nodes that an operator has declared lost. Their replicas are not waited for.

    Args:
        lost: as `Notes.lost`.
    Raises: ClientError.
    """
    known = notes_of(current).lost
    new = {node: number for node, number in sorted(lost.items()) if number > known.get(node, 0)}
    if not new:
        return current
    for node in sorted(wanted_members(current).intersection(new)):
        current = leaving(current, node)
    for node in map(NodeId, new):
        current = without_repair(current, node)
    return with_notes(current, changed(notes_of(current), lost={**known, **new}))
