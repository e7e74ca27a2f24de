"""Sentinel's events on replicas, Sentinels and the master. Clients read the topology again when they get one."""

from collections.abc import Callable
from typing import NamedTuple

from makoredis.base.ids import NodeId
from makoredis.cluster.node import Node
from makoredis.server.config.config import Config
from makoredis.server.state.topology import alive_nodes, named_master, node_name, sentinel_places, shown_replicas

EVENTS = frozenset((b"+sdown", b"-sdown", b"+odown", b"-odown", b"+slave", b"+sentinel"))


def master_name(node: Node, config: Config) -> str:
    """Returns the name by which Sentinel clients ask for the master."""
    return config.table["sentinel-master-name"] or node.settings.cluster


class _Instance(NamedTuple):
    """An instance is what Sentinel monitors: an address in one role."""

    role: str
    name: str
    host: str
    port: int


class SentinelEvents:
    """Compares what SENTINEL shows from tick to tick, for as long as a client of this node may listen."""

    def __init__(self, node: Node, config: Config, say: Callable[..., None], *, is_sentinel_port: bool) -> None:
        self._node = node
        self._config = config
        self._say = say
        self._is_sentinel_port = is_sentinel_port
        self._seen: dict[bool, dict[_Instance, bool]] = {}
        """Says whether each instance was up, for the clients without and with TLS."""

    def tick(self, master: NodeId | None) -> None:
        """Publishes what has changed. `master` is the last one that was named, or None if nobody listens."""
        if master is None:
            self._seen = {}
            return
        for has_tls in (False, True):
            addresses = sentinel_places(self._node, has_tls=has_tls)
            if master not in addresses:
                continue
            now = self._instances(master, addresses, has_tls=has_tls)
            before, self._seen[has_tls] = self._seen.get(has_tls, dict.fromkeys(now, True)), now
            owner = " ".join(map(str, (master_name(self._node, self._config), *addresses[master])))
            quorum = " #quorum {0}/{0}".format(len(addresses) // 2 + 1)
            promoted = _Instance("slave", "{}:{}".format(*addresses[master]), *addresses[master])
            for instance in [each for each in {**before, **now} if each != promoted]:
                text = " ".join(map(str, instance)) + f" @ {owner}" * (instance.role != "master")
                for channel in _events(instance.role, before.get(instance), now.get(instance)):
                    self._say(channel.encode(), (text + quorum * (channel == "+odown")).encode(), has_tls=has_tls)

    def _instances(
        self, master: NodeId, addresses: dict[NodeId, tuple[str, int]], *, has_tls: bool
    ) -> dict[_Instance, bool]:
        node, alive = self._node, alive_nodes(self._node)
        is_led = master in alive and named_master(node) is not None
        found = {_Instance("master", master_name(node, self._config), *addresses[master]): is_led}
        for id, (host, port) in shown_replicas(node, master, addresses, has_tls=has_tls, is_standby=False).items():
            found[_Instance("slave", f"{host}:{port}", host, port)] = id in alive
        for id, address in (node.sentinel_addresses(has_tls=has_tls) if self._is_sentinel_port else addresses).items():
            if id != node.settings.id:
                found[_Instance("sentinel", node_name(node, id).decode(), *address)] = id in alive
        return found


def _events(role: str, was_up: bool | None, is_up: bool | None) -> list[str]:
    """Returns the channels for an instance, which is unknown where its state is None.

    A master comes and goes by `+switch-master`. Any other instance that goes is reported as down, since clients would
    otherwise go on using it.
    """
    if role == "master":
        sign = "-" if is_up else "+"
        return [] if was_up == is_up or None in (was_up, is_up) else [f"{sign}sdown", f"{sign}odown"]
    if was_up is None:
        return [f"+{role}"] if is_up else [f"+{role}", "+sdown"]
    return [] if was_up == bool(is_up) else ["-sdown" if is_up else "+sdown"]
