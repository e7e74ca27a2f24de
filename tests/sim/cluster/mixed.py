"""The worlds of `faults` with witnesses, which store no data, and observers, which have no vote."""

from collections.abc import Callable
from random import Random
from typing import Any

from makoredis.base.ids import NodeId
from makoredis.placement.model import Labels
from tests.sim.cluster import crowd, faults, foretold, listening

DEPLOYMENTS = ("vvw", "wvv", "vwvvw", "vvvo", "vvwo", "vo")
"""Each node is an ordinary voter, a witness or an observer."""


class Mixed(faults.World):
    """To be mixed into a world with clients. They connect to all nodes."""

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        self.roles = Random(f"roles {seed}").choice(DEPLOYMENTS)
        roles = {NodeId(at): role for at, role in enumerate(self.roles, 1)}
        drawn = {
            "size": len(roles),
            "witnesses": tuple(node for node, role in roles.items() if role == "w"),
            "labels": {node: Labels(is_observer=role == "o") for node, role in roles.items()},
        }
        super().__init__(seed, shards, **drawn | focus)

    def story(self) -> str:
        return super().story().replace(str(self.settings["labels"]), repr(self.roles))

    def _faults(self) -> list[Callable[[], None]]:
        """A removed node would return in another role."""
        return [fault for fault in super()._faults() if fault != self._remove_member]

    def _voters(self) -> tuple[NodeId, ...]:
        return tuple(node for node, role in zip(self.members, self.roles, strict=True) if role != "o")


class Crowd(Mixed, crowd.World):
    """Strict serializability of transactions on common keys."""


class Foretold(Mixed, foretold.World):
    """Every kind of command."""


class Listening(Mixed, listening.World):
    """Each message once."""
