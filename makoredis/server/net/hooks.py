"""What CONFIG SET does to the running server, for the parameters that have to act before they count."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from makoredis.base import console
from makoredis.base.ports import NO_PORTS, PORT_KINDS, PORT_PARAMETERS
from makoredis.base.tls import BadTls
from makoredis.cluster.changes.own_address import OwnAddress
from makoredis.cluster.node import Node
from makoredis.server.config.config import Config, format_notify, parse_notify, set_log_level
from makoredis.server.config.parameters import PARAMETERS, BadValue, Hooks
from makoredis.server.config.persistence import Persistence
from makoredis.server.config.places import Places
from makoredis.server.config.sentinel import SENTINEL_PARAMETERS, check_sentinel_parameter
from makoredis.server.net.admission import room_for_clients
from makoredis.server.net.listeners import Listeners
from makoredis.server.net.peer_guard import exposure

HZ_MAX = 500
"""As Redis has it, whatever is asked for."""
_ANNOUNCED_PORTS = ("port", *PORT_PARAMETERS)
_ENTRANCES = (*SENTINEL_PARAMETERS, *PORT_PARAMETERS)
_BIND_REFUSED = "Failed to bind to specified addresses."
_PORT_REFUSED = "Unable to listen on this port. Check server logs."


def make_hooks(
    config: Config, node: Node, listeners: Listeners, address: OwnAddress, check_cold_values: Callable[[], None]
) -> Hooks:
    """Each hook may refuse a value with `BadValue`, or return it in its canonical form."""
    hooks = Persistence(node, config).hooks()
    hooks["client-output-buffer-limit"] = config.set_output_limits
    hooks["notify-keyspace-events"] = lambda value: format_notify(parse_notify(value))
    hooks["bind"] = lambda value: _listen(listeners, replace(listeners.places, hosts=value.split()))
    hooks["port"] = partial(_set_port, listeners)
    hooks["maxclients"] = _check_room if config.is_embedded else _make_room
    hooks["shows-cluster"] = partial(_check_shown, node)
    hooks.update((name, partial(_set_entrance, config, listeners, name)) for name in _ENTRANCES)
    hooks["loglevel"] = set_log_level
    hooks["masterauth"] = partial(_set_secret, node, not config.table["masterauth"])
    hooks["hz"] = lambda value: str(min(max(int(value), 1), HZ_MAX))
    refresh_tls = partial(_refresh_tls, config, node, listeners, address)
    joint: dict[str, Callable[[], None]] = {name: refresh_tls for name in PARAMETERS if name.startswith("tls-")}
    joint.update((name, address.refresh) for name in PARAMETERS if "-announce-" in name or name in _ANNOUNCED_PORTS)
    joint["masterauth"] = partial(_check_peer_port, config, node)
    joint["cold-values"] = check_cold_values
    return Hooks(hooks, joint)


def _set_entrance(config: Config, listeners: Listeners, name: str, value: str) -> None:
    """Raises: BadValue."""
    check_sentinel_parameter(config.table, name, value)
    for kind, row in PORT_KINDS.items():
        if name in row.parameters:
            plain, with_tls = listeners.places.others.get(kind, NO_PORTS)
            pair = (int(value), with_tls) if name == row.parameters[0] else (plain, int(value))
            _listen(listeners, listeners.places.with_others({kind: pair}))


def _check_shown(node: Node, value: str) -> None:
    """Raises: BadValue."""
    if value == "no" and node.settings.redirects:
        raise BadValue("with `redirect: moved`, clients have to see the cluster")


def _set_secret(node: Node, was_empty_at_start: bool, value: str) -> None:
    """Without a value, a node returns to the generated secret that it has started with, if any."""
    generated = node.settings.secret if was_empty_at_start else b""
    node.set_secret(value.encode("utf-8", "surrogateescape") or generated)


def _check_peer_port(config: Config, node: Node) -> None:
    """Raises: BadValue."""
    if node.transport and (reason := exposure(node.settings.listen, node.transport.hello.secret, config.table)):
        raise BadValue(reason)


def _refresh_tls(config: Config, node: Node, listeners: Listeners, address: OwnAddress) -> None:
    """Raises: BadValue, and everything is as before."""
    _check_peer_port(config, node)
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
        address.refresh()


def _set_port(listeners: Listeners, value: str) -> None:
    """Moves the port, or closes it at 0. As in Redis, the present value changes nothing."""
    if int(value) != listeners.places.port:
        _listen(listeners, replace(listeners.places, port=int(value), is_port_closed=True))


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


def _check_room(maxclients: str) -> None:
    """Raises: BadValue."""
    possible = room_for_clients(int(maxclients), may_raise_limit=False)
    if possible < int(maxclients):
        raise BadValue(f"The program's limit on open files allows only {possible} clients")
