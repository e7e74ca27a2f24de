"""What guards a peer port that has no secret: certificates that only nodes have, or the machine's own users.

A port that would have neither is refused, at a start and in CONFIG SET (docs/adr/0276).
"""

import os
import socket
import struct

from makoredis.base.addresses import Address, is_loopback
from makoredis.server.acl.control import AccessControl
from makoredis.server.config.parameters import ParameterTable


def exposure(listen: Address | None, secret: bytes, table: ParameterTable) -> str:
    """Returns why strangers could use a peer port, with the remedy; empty if they could not."""
    if listen is None or secret or is_loopback(listen[0]) or _only_nodes_have_certificates(table):
        return ""
    who = "any client with a certificate" if table["tls-cluster"] == "yes" else "anybody"
    return (
        f"{who} could read and write all data through the peer port on {listen[0]}; give all nodes the same "
        "`masterauth: SECRET` under `parameters`. In a running cluster, first run "
        "`makoctl each CONFIG SET masterauth SECRET`"
    )


def _only_nodes_have_certificates(table: ParameterTable) -> bool:
    """Clients' certificates come from the same authority, so they prove nothing about being a node."""
    has_tls_clients = table.integer("tls-port") > 0 or table["http-api"] == "yes"
    return table["tls-cluster"] == "yes" and not (has_tls_clients and table["tls-auth-clients"] != "no")


def admits_without_secret(table: ParameterTable, acl: AccessControl, sock: socket.socket) -> bool:
    """Returns whether a caller gains nothing by the peer port. This process's own user can read its files anyway."""
    is_open = acl.is_open() and acl.default.is_unrestricted
    return is_open or _only_nodes_have_certificates(table) or is_own_user(sock)


def is_own_user(sock: socket.socket) -> bool:
    """Returns whether the other end of a TCP connection is an open socket of this process's user (proc_net(5))."""
    try:
        ends = [_as_in_proc(sock.family, *address[:2]) for address in (sock.getpeername(), sock.getsockname())]
        with open("/proc/net/tcp6" if sock.family == socket.AF_INET6 else "/proc/net/tcp", encoding="ascii") as rows:
            row = next((row.split() for row in rows if " ".join(ends) in row), None)
    except OSError:
        return False
    return row is not None and int(row[7]) == os.geteuid() and row[9] != "0"  # a closed socket shows user 0


def _as_in_proc(family: int, host: str, port: int) -> str:
    words = struct.iter_unpack("=I", socket.inet_pton(family, host))
    return "".join(f"{word:08X}" for (word,) in words) + f":{port:04X}"
