"""Keeps the slowest commands of all nodes for an hour, so that the console still has those of a node that has died."""

from collections.abc import Iterable

from makoredis.base.record import fields_of
from makoredis.health.reports import HISTORY_SECONDS, SlowCommand
from makoredis.server.stats.slowlog import SLOWEST_MAX

START_ERROR_SECONDS = 2
"""Two estimates of one process's start differ by less: uptimes are whole seconds, and reports take time."""


class SlowCommandHistory:
    """Has up to `SLOWEST_MAX` commands from each node's running process, and as many from its earlier processes."""

    def __init__(self) -> None:
        self._by_node: dict[int, list[SlowCommand]] = {}
        self._running: dict[int, tuple[float, list[SlowCommand]]] = {}
        """Each node's running process has its start here, and the commands of its last report."""

    def add(self, node: int, reported: Iterable[SlowCommand], started: float) -> None:
        """Replaces what the node's running process has reported before. `started` is its start, in Unix seconds."""
        reported = list(reported)
        started_before, replaced = self._running.get(node, (started, []))
        if started > started_before + START_ERROR_SECONDS:
            replaced = []
        self._running[node] = (started, reported)
        earlier = [each for each in self._by_node.get(node, ()) if each not in replaced and each not in reported]
        self._by_node[node] = sorted(earlier, key=lambda each: -each.duration_us)[:SLOWEST_MAX] + reported

    def slowest(self, now: float) -> list[dict[str, object]]:
        """Returns the slowest commands first, each at the node that executed it, and not also at its client's node."""
        recent = {
            node: [each for each in commands if each.at > now - HISTORY_SECONDS]
            for node, commands in self._by_node.items()
        }
        self._by_node = {node: commands for node, commands in recent.items() if commands}
        known = sorted(((node, each) for node in recent for each in recent[node]), key=lambda it: -it[1].duration_us)
        executed = {(each.name, each.duration_us) for _, each in known if each.is_forwarded}
        own = [
            (node, each) for node, each in known if each.is_forwarded or (each.name, each.duration_us) not in executed
        ]
        return [{"node": node, **fields_of(each)} for node, each in own[:SLOWEST_MAX]]
