"""What CONFIG SET does to the running server, for the parameters that have to act before they count."""

from dataclasses import replace
from functools import partial

from makoredis.base import console
from makoredis.base.tls import BadTls
from makoredis.cluster.node import Node
from makoredis.server.config.config import Config, format_notify, parse_notify, set_log_level
from makoredis.server.config.parameters import BadValue
from makoredis.server.config.places import Places
from makoredis.server.net.admission import room_for_clients
from makoredis.server.net.listeners import Listeners

HZ_MAX = 500
"""As Redis has it, whatever is asked for."""
_BIND_REFUSED = "Failed to bind to specified addresses."
_PORT_REFUSED = "Unable to listen on this port. Check server logs."


def install_hooks(config: Config, node: Node, listeners: Listeners) -> None:
    """Each hook may refuse a value with `BadValue`, or return it in its canonical form."""
    hooks = config.table.hooks
    hooks["client-output-buffer-limit"] = config.set_output_limits
    hooks["notify-keyspace-events"] = lambda value: format_notify(parse_notify(value))
    hooks["bind"] = lambda value: _listen(listeners, replace(listeners.places, hosts=value.split()))
    hooks["port"] = lambda value: _listen(listeners, replace(listeners.places, port=int(value)))
    hooks["maxclients"] = _make_room
    hooks["loglevel"] = set_log_level
    hooks["masterauth"] = lambda value: node.set_secret(value.encode("utf-8", "surrogateescape"))
    hooks["hz"] = lambda value: str(min(max(int(value), 1), HZ_MAX))
    refresh_tls = partial(_refresh_tls, config, listeners)
    config.table.joint_hooks.update((name, refresh_tls) for name in config.table.values if name.startswith("tls-"))


def _refresh_tls(config: Config, listeners: Listeners) -> None:
    """Raises: BadValue, and everything is as before."""
    before = config.tls.contexts
    try:
        config.load_tls()
    except BadTls as error:
        console.log("warning", f"the TLS configuration is unchanged: {error}")
        raise BadValue("Unable to update TLS configuration. Check server logs.") from None
    port = config.table.integer("tls-port")
    if port != listeners.places.tls_port:
        try:
            _listen(listeners, replace(listeners.places, tls_port=port))
        except BadValue:
            config.tls.contexts = before
            raise


def _listen(listeners: Listeners, places: Places) -> None:
    """Raises: BadValue, and listens where it did before."""
    has_new_hosts = places.hosts != listeners.places.hosts
    try:
        listeners.move(places)
    except OSError as error:
        console.log("warning", f"cannot listen on the new address or port, keeping the old ones: {error.strerror}")
        raise BadValue(_BIND_REFUSED if has_new_hosts else _PORT_REFUSED) from None


def _make_room(maxclients: str) -> None:
    """Raises: BadValue."""
    possible = room_for_clients(int(maxclients))
    if possible < int(maxclients):
        raise BadValue(
            f"The operating system is not able to handle the specified number of clients, try with {possible}"
        )
