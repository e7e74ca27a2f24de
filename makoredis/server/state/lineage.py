"""A cluster's lineage is every id under which copies may know its data (docs/adr/0110).

A *history* is `NAME/ID`. Archives, feed positions, standbys and Redis replicas store that of their source. A standalone
node has no cluster id, so its history has its directory's id. When it gets peers, it gets a cluster id that
ends with that id. So every member knows both, also after the first node has been removed.
"""

from collections.abc import Collection

from makoredis.cluster.node import Node
from makoredis.cluster.topology.members import notes_of


def grown_id(directory_id: str, random_id: str) -> str:
    """Returns the cluster id of a standalone node that gets peers. Two copies of a directory get different ones.

    The random part is first, because a standby's hold is named by the beginning of its id.
    """
    return f"{random_id}-{directory_id}"


def lineage_of(node: Node) -> list[str]:
    """Returns a node's lineage, with the present id first.

    The id of a cluster that has grown under 0.10.0 or earlier lacks its origin, so any member's directory may be that.
    This does not hold after `--alone`, whose survivor may lack writes that a copy of the old cluster has.
    """
    identity, notes = node.identity, notes_of(node.metadata.core.state.configuration)
    _, is_grown, origin = identity.cluster_id.partition("-")
    directories = [identity.directory_id, *(each.id for each in notes.directories.values() if each.is_recorded)]
    former = [origin] if is_grown else [] if identity.lost() else directories
    return [*dict.fromkeys([identity.cluster_id or identity.directory_id, *former])]


def id_of(history: str) -> str:
    return history.rpartition("/")[2]


def belongs_to(history: str, lineage: Collection[str]) -> bool:
    """Returns whether a history is that of the cluster with this lineage."""
    return id_of(history) in lineage
