"""What MAKO STATUS, the console and the metrics show of the members' versions and the active feature level."""

from makoredis.base.ids import NodeId
from makoredis.cluster.node import Node
from resp.replies import Reply


class Versions:
    """As one node knows them now. A member that is down counts with what it announced last, if it did."""

    def __init__(self, node: Node) -> None:
        members = {node.settings.id, *node.metadata.core.state.configuration.members()}
        self._programs = {id: each for id, each in node.levels.programs().items() if id in members}
        self.active = node.levels.active
        self.highest = max(each.level_max for each in self._programs.values())
        """The level that MAKO FINALIZE would try to reach."""
        self._older = sorted(id for id, each in self._programs.items() if each.level_max < self.highest)
        self.is_finalize_pending = self.highest > self.active and not self._older

    def reminder(self) -> str:
        """What is left to do of an upgrade; empty if nothing is."""
        if self.highest <= self.active:
            return ""
        if self._older:
            nodes = f"node{'s' * (len(self._older) > 1)} {', '.join(map(str, self._older))}"
            return f"an upgrade is in progress: upgrade {nodes}, then run `makoctl finalize`"
        return (
            f"the upgrade is not finalized: run `makoctl finalize` to raise the feature level from {self.active} to "
            f"{self.highest}; no node can return to the old version afterwards"
        )

    def cluster_status(self) -> list[tuple[Reply, Reply]]:
        return [
            (b"feature_level", self.active),
            (b"feature_level_max", self.highest),
            (b"is_finalize_pending", int(self.is_finalize_pending)),
        ]

    def node_status(self, node: NodeId) -> list[tuple[Reply, Reply]]:
        program = self._programs.get(node)
        return [
            (b"version", None if program is None else program.version.encode()),
            (b"feature_level", None if program is None else program.level),
            (b"feature_level_max", None if program is None else program.level_max),
        ]
