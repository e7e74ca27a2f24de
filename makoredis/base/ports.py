"""The table of the kinds of port that a node may have for clients, beside its ordinary ones.

The file's keys, their checks, the listeners and the announcements all follow from a row. A new kind also needs its
field in `Hello`, which is named after the row, and the code that treats its clients differently.
"""

from collections.abc import Callable
from enum import Enum, auto
from typing import Final

from makoredis.base.record import record

PortPair = tuple[int, int]
"""A port without TLS, and one with it; 0: none."""
NO_PORTS: Final = (0, 0)


class Port(Enum):
    """The kind of port at which a client has connected."""

    PLAIN = auto()
    CLUSTER = auto()
    REPLICA = auto()
    SENTINEL = auto()


@record
class PortKind:
    """One row of the table."""

    name: str
    meaning: str
    """The sentence for the reference of the configuration."""
    needs: Port | None = None
    """This kind is open only beside a port of that kind, with TLS or without like itself."""
    is_parameter: bool = False
    """Whether CONFIG SET can move it. Such a port opens behind the load, and only a node's first worker has it."""
    is_taken_from_file: bool = True
    """Whether a node announces the port that its file gives a peer, until it hears that peer."""

    @property
    def keys(self) -> tuple[str, str]:
        """Returns the keys of a node's entry, without and with TLS."""
        return f"{self.name}_port", f"{self.name}_tls_port"

    @property
    def parameters(self) -> tuple[str, ...]:
        return tuple(key.replace("_", "-") for key in self.keys if self.is_parameter)

    @property
    def hello_field(self) -> str:
        return f"{self.name}_ports"


PORT_KINDS: Final = {
    Port.CLUSTER: PortKind(
        "cluster_client",
        "Port that `CLUSTER SLOTS` names, [for cluster clients](shards.md#cluster-clients); 0: the ordinary one.",
        needs=Port.PLAIN,
    ),
    Port.REPLICA: PortKind(
        "cluster_replica",
        "Port at which a master is also listed as a replica; 0: none.",
        needs=Port.CLUSTER,
        is_taken_from_file=False,  # cluster clients fail if any listed replica is closed
    ),
    Port.SENTINEL: PortKind(
        "sentinel",
        "Port that is [a Sentinel and nothing else](connecting.md#sentinel-clients); 0: the value of `sentinel-port`.",
        is_parameter=True,
    ),
}
PORT_KEYS: Final = tuple(key for kind in PORT_KINDS.values() for key in kind.keys)
PORT_PARAMETERS: Final = tuple(name for kind in PORT_KINDS.values() for name in kind.parameters)


def parameter_ports(value_of: Callable[[str], str]) -> dict[Port, PortPair]:
    """Returns the ports of the kinds that are parameters."""
    named = ((port, kind.parameters) for port, kind in PORT_KINDS.items() if kind.is_parameter)
    return {port: (int(value_of(names[0])), int(value_of(names[1]))) for port, names in named}


def as_announced(own: PortPair, outside: PortPair) -> PortPair:
    """Returns what clients are told of two ports, for which NAT may have others."""
    return own[0] and (outside[0] or own[0]), own[1] and (outside[1] or own[1])
