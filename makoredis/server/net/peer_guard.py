"""What guards a peer port that has no secret: certificates that only nodes have, or the machine's own users.

A port that would have neither is refused, at a start and in CONFIG SET (docs/adr/0276).
"""

import socket

from makoredis.base.addresses import Address, is_loopback
from makoredis.base.own_user import is_own_user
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
    """Returns whether the other end gains nothing as a peer. This process's own user can read its files anyway."""
    is_open = acl.is_open() and acl.default.is_unrestricted
    return is_open or _only_nodes_have_certificates(table) or is_own_user(sock)
