"""Faults for the chaos runs that an operator has a part in: an emptied disk, a stranger, a majority lost for good.

Each leaves the cluster with all its voters again. None may lose an acknowledged write.
"""

import shutil
import tempfile
import time
from collections.abc import Callable
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from random import Random

from makoredis.admin.ctl.makoctl import main as makoctl
from tests.cluster import shards_chaos
from tests.cluster.processes import Cluster, Node, wait_for

ADMITTED = "has admitted this node's new data directory"


class Disasters:
    """For a cluster in which every node has every shard."""

    def __init__(self, cluster: Cluster, rng: Random) -> None:
        self.cluster = cluster
        self.rng = rng

    def kinds(self) -> dict[str, Callable[[], str]]:
        return {"empty": self.empty_disk, "stranger": self.stranger, "lose majority": self.lose_majority}

    def empty_disk(self) -> str:
        """Another node may be down meanwhile, so that the empty one would complete a majority."""
        node, other = self.rng.sample(self.cluster.nodes, 2)
        is_other_down = self.rng.random() < 0.5
        if is_other_down:
            other.kill()
        admissions = self._empty([node])
        time.sleep(self.rng.uniform(0.5, 3))
        if is_other_down:
            other.start()
        self._await_return(admissions)
        return f"emptied the disk of {node}" + f" while {other} was down" * is_other_down

    def stranger(self) -> str:
        """A cluster of the same name runs for a while, with one of its nodes at a stopped member's peer address."""
        node = self.rng.choice(self.cluster.nodes)
        node.kill()
        with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder), **self.cluster.settings) as other:
            other[node.id].peer_port = node.peer_port
            other.write_config()
            other.start()
            wait_for(lambda: "belongs to another cluster" in other[node.id].output(), "the members are refused")
            assert other[node.id].client().dbsize() == 0, "the stranger has got data"
        self.cluster.start(node)
        return f"ran a stranger at the address of {node}"

    def lose_majority(self) -> str:
        """All nodes but the one that leads everything, which therefore has every acknowledged write."""
        survivor = self.rng.choice(self.cluster.nodes)
        lost = [node for node in self.cluster.nodes if node is not survivor]
        for node in lost:
            _makoctl(survivor, "drain", str(node.id))
        wait_for(lambda: survivor.info("mako")["shards_led"] == self.cluster.settings.get("shards", 1), "it leads all")
        admissions = self._empty(lost)
        for node in lost:
            wait_for(lambda node=node: node.output().count("and does not vote") > admissions[node], f"{node} is told")
        _makoctl(survivor, "recover", "--lost", ",".join(str(node.id) for node in lost), "--yes")
        self._await_return(admissions)
        return f"lost all but {survivor}, and recovered"

    def _empty(self, nodes: list[Node]) -> dict[Node, int]:
        """Returns how often each has been admitted before."""
        for node in nodes:
            node.kill()
        for node in nodes:
            shutil.rmtree(node.data)
        admissions = {node: node.output().count(ADMITTED) for node in nodes}
        for node in nodes:
            node.start()
        return admissions

    def _await_return(self, admissions: dict[Node, int]) -> None:
        for node, count in admissions.items():
            wait_for(lambda node=node, count=count: node.output().count(ADMITTED) > count, f"{node} is admitted")
        for node in self.cluster.nodes:
            wait_for(lambda node=node: self._has_all_voters(node), f"{node} knows that all vote")

    def _has_all_voters(self, node: Node) -> bool:
        with node.client(protocol=3, decode_responses=True) as client:
            status = client.execute_command("MAKO", "STATUS", "LOCAL")
        groups = [status["nodes"], *(shard["replicas"] for shard in status["shards"])]
        counts = {sum(each["role"] in ("voter", "leader") for each in group) for group in groups}
        return counts == {len(self.cluster.nodes)} and not status["is_changing"]


def _makoctl(node: Node, *words: str) -> None:
    with redirect_stdout(StringIO()):
        assert makoctl(["--port", str(node.port), *words]) == 0


class Faults(shards_chaos.Faults):
    """These and the usual ones."""

    def kinds(self) -> dict[str, Callable[[], str]]:
        return super().kinds() | Disasters(self.cluster, self.rng).kinds()
