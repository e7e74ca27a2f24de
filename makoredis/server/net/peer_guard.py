"""What guards a peer port that has no secret: certificates that only nodes have, or the machine's own users.

A port that would have neither is refused, at a start and in CONFIG SET (docs/adr/0276).
"""

import os
import socket
import struct

from makoredis.base.addresses import Address, is_loopback
from makoredis.server.acl.control import AccessControl
from makoredis.server.config.parameters import ParameterTable

_ESTABLISHED, _LISTENING = "01", "0A"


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
    """Returns whether the other end gains nothing as a peer. This process's own user can read its files anyway."""
    is_open = acl.is_open() and acl.default.is_unrestricted
    return is_open or _only_nodes_have_certificates(table) or is_own_user(sock)


def is_own_user(sock: socket.socket) -> bool:
    """Returns whether the other end of a TCP connection is an open socket of this process's user (proc_net(5)).

    A call that has not been accepted yet belongs to no user, so the listeners on its port decide.
    """
    try:
        ends = [_as_in_proc(sock.family, *address[:2]) for address in (sock.getpeername(), sock.getsockname())]
        with open("/proc/net/tcp6" if sock.family == socket.AF_INET6 else "/proc/net/tcp", encoding="ascii") as lines:
            rows = [line.split() for line in lines if ends[0][-5:] + " " in line]
    except OSError:
        return False
    owners = [row for row in rows if row[1:3] == ends]
    if owners and owners[0][3] == _ESTABLISHED and owners[0][9] == "0":
        wildcard = "0" * ends[0].index(":") + ends[0][-5:]
        owners = [row for row in rows if row[3] == _LISTENING and row[1] in (ends[0], wildcard)]
    return bool(owners) and all(int(row[7]) == os.geteuid() and row[9] != "0" for row in owners)  # 0: it is closed


def _as_in_proc(family: int, host: str, port: int) -> str:
    words = struct.iter_unpack("=I", socket.inet_pton(family, host))
    return "".join(f"{word:08X}" for (word,) in words) + f":{port:04X}"
