"""The addresses and ports on which the server is to listen."""

import socket
from collections.abc import Mapping, Sequence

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
    cluster_client_port: int = 0
    cluster_client_tls_port: int = 0
    cluster_replica_port: int = 0
    cluster_replica_tls_port: int = 0
    """Each is open only while the ordinary port of its kind is. 0: none."""
    sentinel_port: int = 0
    sentinel_tls_port: int = 0
    workers: int = 0
    """How many processes share the ordinary ports; 0: this one has them to itself."""
    inherited: Mapping[tuple[str, int, bool], socket.socket] | None = None
    """A worker's listeners at those ports, which its supervisor has opened; by address, port and TLS."""
    is_port_closed: bool = False
    """Whether a `port` of 0 means none. It means any free one only at a start that names no other entrance."""
