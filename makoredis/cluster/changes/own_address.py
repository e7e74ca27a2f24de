"""The address that a node announces to clients, which behind NAT is not the one that it listens on.

The node's keys in the file give it, and Redis's `cluster-announce-*` and `replica-announce-*` override them, also at
run time. The other nodes learn it from the hello of each connection.
"""

from collections.abc import Mapping

from makoredis.base.addresses import HOST_LENGTH_MAX
from makoredis.base.ports import NO_PORTS, as_announced, parameter_ports
from makoredis.base.record import changed
from makoredis.cluster.node import Node
from makoredis.cluster.settings import Announced, NodeSettings


def announced(settings: NodeSettings, table: Mapping[str, str]) -> Announced:
    """What was configured explicitly, from the values of the parameters and from the file."""
    in_file = settings.announced
    port = int(table["cluster-announce-port"]) or int(table["replica-announce-port"]) or in_file.port
    tls_port = int(table["cluster-announce-tls-port"]) or in_file.tls_port
    if table["port"] == "0" and table["tls-port"] != "0":  # only TLS: as in Redis, the announced port is that one
        port, tls_port = 0, tls_port or port
    host = table["cluster-announce-ip"] or table["replica-announce-ip"] or in_file.host
    # As in Redis, the parameters take any bytes. A hello has to be short, and its texts have to be UTF-8.
    return Announced(host.encode(errors="replace").decode()[:HOST_LENGTH_MAX], port, tls_port)


class OwnAddress:
    """Keeps a node's own entry among the clients' addresses current."""

    def __init__(self, node: Node, table: Mapping[str, str]) -> None:
        self._node = node
        self._table = table
        self._in_file: tuple[str, int] | None = None
        self._first_port = table["port"]

    def refresh(self) -> None:
        """To be called before the node connects, and after a parameter has changed."""
        settings, transport = self._node.settings, self._node.transport
        if self._in_file is None and settings.listen is not None:
            self._in_file = settings.clients.get(settings.id)
        if self._in_file is None:
            return  # a single node has no entry
        own = announced(settings, self._table)
        port = self._in_file[1] if self._table["port"] == self._first_port else int(self._table["port"])
        host, port = own.host or self._in_file[0], own.port or port
        tls_port = int(self._table["tls-port"])
        tls_port = tls_port and (own.tls_port or tls_port)
        settings.clients[settings.id], settings.tls_ports[settings.id] = (host, port), tls_port
        for kind, ports in parameter_ports(self._table.__getitem__).items():
            settings.ports[kind, settings.id] = as_announced(ports, settings.announced.others.get(kind, NO_PORTS))
        if transport is not None:
            hello = changed(transport.hello, client_host=host, client_port=port, client_tls_port=tls_port)
            transport.change_hello(changed(hello, **settings.hello_ports()))
