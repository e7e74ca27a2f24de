"""Which node leads which slots. CLUSTER SLOTS shows that only if all leaders have a port for cluster clients."""

from makobench.target import Target
from makoredis.data.slots import slot_of
from tests.cluster.processes import Node


def leader_ports(node: Node) -> list[tuple[int, int, int]]:
    """Returns the first and last slot of each run, and its leader's port."""
    return [(first, last, port) for first, last, (_, port) in Target(((node.host, node.port),)).slot_ranges()]


def leader_port(node: Node, key: str | bytes) -> int:
    slot = slot_of(key.encode() if isinstance(key, str) else key)
    return next(port for first, last, port in leader_ports(node) if first <= slot <= last)
