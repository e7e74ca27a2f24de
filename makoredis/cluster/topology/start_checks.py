"""What a start refuses because the configuration does not fit to what the data directory says.

The first start writes down who the members are; from then on the file's members do not count. A file that says
something else altogether is a mistake that would look like a hang, or like two clusters, so it is named at once.
"""

from collections.abc import Collection

from makoredis.base.errors import Fatal
from makoredis.base.ids import NodeId
from makoredis.cluster.topology.members import notes_of
from makoredis.consensus.types import Configuration


def check_members(stored: Configuration, node: NodeId, configured: Collection[NodeId], *, is_alone: bool) -> None:
    """Compares the members that the disk knows with those of the file.

    Args:
        configured: the first members that the file names.
        is_alone: whether the file describes one node without peers.

    Raises: Fatal if a member of a cluster was started as a single node, which would wait for a majority for ever, or
        if a single node's data was given to one of several first members: the others would be a cluster of their own.
    """
    members = stored.members()
    if is_alone and members != {node}:
        raise Fatal(
            f"this directory belongs to a cluster of nodes {_list(members)}, but the configuration describes a single "
            "node; start it with the cluster's file: --config FILE --node NAME"
        )
    # A cluster that has shrunk to one member knows that one's address; a single node never had one.
    if len(configured) > 1 and members == {node} and not notes_of(stored).addresses:
        raise Fatal(
            f"this directory belongs to a single node, but the configuration has the initial members "
            f"{_list(configured)}, which would form a cluster without this data; set `join: true` for all but node "
            f"{node}, start them with empty directories, and add them with makoctl add"
        )


def check_volatile(shard_count: int) -> None:
    """For durability `memory`. Raises: Fatal with several shards: without logs their checkpoints would not agree."""
    if shard_count > 1:
        raise Fatal(
            f"this directory has {shard_count} shards, but durability 'memory' allows only one; start with 'interval' "
            "or 'sync', and use makoctl remove-shard first"
        )


def _list(nodes: Collection[NodeId]) -> str:
    return ", ".join(map(str, sorted(nodes)))
