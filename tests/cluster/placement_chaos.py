"""The run of `shards_chaos` with a replication factor: nodes also join, leave and die for good, and slots move.

In the end every group has three living voters, and no node has any other replica.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any

import redis

from tests.cluster import shards_chaos
from tests.cluster.processes import Cluster, Node, wait_for
from tests.cluster.shards_chaos import ANSWER_SECONDS

FACTOR = 3
NODES_MAX = 7
ZONES = "abc"
SETTINGS: dict[str, Any] = {
    "count": 5,
    "labels": [{"zone": zone} for zone in ZONES],
    "shards": 6,
    "replication_factor": FACTOR,
    "dead_after_ms": 2500,
}
"""Some of the other faults last longer than `dead_after_ms`, so nodes also return after they were replaced."""


class Faults(shards_chaos.Faults):
    """Node 1 stays: the checks ask it."""

    def __init__(self, cluster: Cluster, rng: Random) -> None:
        super().__init__(cluster, rng)
        self._leaving: list[Node] = []
        self._has_removed = False

    def kinds(self) -> dict[str, Callable[[], str]]:
        own = {"join": self.join, "leave": self.leave, "die": self.die, "move slots": self.move_slots}
        return super().kinds() | own | {f"{name} again": fault for name, fault in own.items()}

    def one(self, kinds: tuple[str, ...] = ()) -> str:
        self._operate()
        return super().one(kinds)

    def join(self) -> str:
        if len(self.cluster.living()) >= NODES_MAX:
            return self.leave()
        return f"added {self.cluster.join(zone=self.rng.choice(ZONES))}"

    def _staying(self) -> list[Node]:
        """Those that may leave or die."""
        staying = [node for node in self.cluster.living()[1:] if node not in self._leaving]
        return staying if len(staying) >= FACTOR else []

    def leave(self) -> str:
        if not self._staying():
            return self.move_slots() if self._leaving else self.join()
        self._has_removed = True
        self._leaving.append(self.rng.choice(self._staying()))
        self._ask("MAKO", "REMOVE", self._leaving[-1].id, "NOWAIT")
        return f"began to remove {self._leaving[-1]}"

    def die(self) -> str:
        """Not before the last one has been replaced everywhere: a group of three survives one."""
        dead = {node.id for node in self.cluster.dead}
        if not self._staying() or any(dead & voters or len(voters) < FACTOR for voters in self._voters()):
            return self.move_slots()
        self.cluster.destroy(node := self.rng.choice(self._staying()))
        return f"destroyed {node}"

    def move_slots(self) -> str:
        first, shard = self.rng.randrange(16384), self.rng.randint(1, self.cluster.settings["shards"])
        self._ask("MAKO", "MOVE", "SLOTS", first, min(16383, first + 3000), "TO", shard)
        return f"began to move slots to shard {shard}"

    def _ask(self, *words: object) -> None:
        """It may be refused."""
        with self.cluster[1].client() as client, suppress(redis.ResponseError):
            client.execute_command(*words)

    def _operate(self) -> None:
        """Repeats removals, and stops the nodes that are no members any more."""
        members = {node["id"] for node in _status(self.cluster[1])["nodes"]}
        for node in self._leaving[:]:
            if node.id in members:
                self._ask("MAKO", "REMOVE", node.id, "NOWAIT")
            else:
                self._leaving.remove(node)
                self.cluster.destroy(node)
        least = FACTOR - self._has_removed  # one that is down while it leaves is not always replaced at once
        small = [voters for voters in self._voters() if len(voters) < least]
        assert not small, f"groups have only the voters {small}"

    def _voters(self) -> list[set[int]]:
        """Of every group, as each node sees it. A replica that is still empty knows no members."""
        groups = []
        for node in self.cluster.living():
            metadata = node.info("raft")
            groups.append({*map(int, re.findall(r"\d+", f"{metadata['raft_voters']} {metadata['raft_outgoing']}"))})
            for shard in _status(node)["shards"]:
                groups.append({each["node"] for each in shard["replicas"] if each["role"] != "learner"})
        return [voters for voters in groups if voters]

    def end(self) -> None:
        wait_for(self._has_converged, "every shard is on three living nodes", ANSWER_SECONDS)

    def _has_converged(self) -> bool:
        self._operate()
        living = self.cluster.living()
        held = sum(node.info("mako")["shards_held"] for node in living)
        is_whole = all(len(voters) == FACTOR and voters <= {node.id for node in living} for voters in self._voters())
        return is_whole and not self._leaving and held == FACTOR * self.cluster.settings["shards"]


def _status(node: Node) -> dict[str, Any]:
    with node.client(protocol=3, decode_responses=True) as client:
        status: dict[str, Any] = client.execute_command("MAKO", "STATUS", "LOCAL")
        return status
