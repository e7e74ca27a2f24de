"""The addresses and ports on which the server is to listen."""

import socket
from collections.abc import Mapping, Sequence
from dataclasses import field, replace

from makoredis.base.ports import Port, PortPair
from makoredis.base.record import record


@record
class Places:
    """What was asked for."""

    hosts: Sequence[str]
    """Addresses. One that begins with `-` may be missing on this machine."""
    port: int
    """0: any free one, unless `is_port_closed`."""
    tls_port: int = 0
    """0: none."""
    others: Mapping[Port, PortPair] = field(default_factory=dict)
    """The ports of the other kinds."""
    workers: int = 0
    """How many processes share the ordinary ports; 0: this one has them to itself."""
    inherited: Mapping[tuple[str, int, bool], socket.socket] | None = None
    """A worker's listeners at those ports, which its supervisor has opened; by address, port and TLS."""
    is_port_closed: bool = False
    """Whether a `port` of 0 means none. It means any free one only at a start that names no other entrance."""

    def with_others(self, others: Mapping[Port, PortPair]) -> "Places":
        """Returns these places with other ports of some kinds."""
        return replace(self, others={**self.others, **others})
