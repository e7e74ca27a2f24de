"""CONFIG SET of Redis's parameters on persistence: each takes effect or is refused.

`appendfsync always` makes the durability `sync`. Any other value returns to the durability that the configuration asks
for without it, so CONFIG SET never makes a server less durable than that.
"""

from makoredis.base import console
from makoredis.cluster.node import Node
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import BadValue, Hook
from makoredis.storage.disk import Durability


class Persistence:
    """The hooks of one server."""

    def __init__(self, node: Node, config: Config) -> None:
        self._node = node
        self._config = config
        is_always = config.table["appendonly"] == "yes" and config.table["appendfsync"] == "always"
        is_derived = is_always and config.redis_directory is not None
        self._relaxed = Durability.INTERVAL if is_derived and node.durability is Durability.SYNC else node.durability
        """The durability without `appendfsync always`."""
        if config.table["appendfsync"] == "always" and not is_derived and not node.is_replicated:
            self._set_fsync("always")  # in a YAML file or without `appendonly yes`, the start has not applied it

    def hooks(self) -> dict[str, Hook]:
        """By parameter."""
        return {
            "appendfsync": self._set_fsync,
            "appendonly": self._set_append_only,
            "dir": self._set_directory,
            "dbfilename": self._set_dump_name,
            "save": self._set_save_points,
        }

    def _set_fsync(self, value: str) -> None:
        node, table = self._node, self._config.table
        wanted = Durability.SYNC if value == "always" and self._relaxed is not Durability.MEMORY else self._relaxed
        is_repeated = node.is_replicated and value == table["appendfsync"]
        if wanted is not node.durability and not is_repeated:
            if node.is_replicated:
                raise BadValue("in a cluster, set durability in the file and restart the nodes")
            node.durability = wanted
            node.disk.set_durability(wanted)
            table.set_at_start("durability", wanted.value)
        self._report("appendfsync", value)

    def _set_append_only(self, value: str) -> None:
        if value == "yes" != self._config.table["appendonly"] and self._relaxed is Durability.MEMORY:
            raise BadValue("this server was started without a log (durability memory); restart it with one")
        self._report("appendonly", value)

    def _report(self, name: str, value: str) -> None:
        if value != self._config.table[name]:
            console.log("info", f"{name} {value}: the durability is {self._node.durability.value}")

    def _set_directory(self, value: str) -> None:
        if value != self._config.table["dir"]:
            raise BadValue("it can only change at start")

    def _set_save_points(self, value: str) -> None:
        config = self._config
        if value and config.redis_directory is not None and config.places.workers > 1:
            raise BadValue(f"several workers cannot write {config.table['dbfilename']}; back up with makoctl backup")

    def _set_dump_name(self, value: str) -> None:
        if value != self._config.table["dbfilename"] and self._config.redis_directory is None:
            raise BadValue("only a server that was started from a redis.conf writes a dump; use makoredis export")
