"""All nodes of a cluster are replaced by others in one joint change, under load, while old and new ones are killed."""

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import pytest

from makoredis.admin.ctl.makoctl import main
from tests.cluster.load import Load
from tests.cluster.placement.test_membership import address, wait_for_load
from tests.cluster.placement.test_shard_members import wait_for_voters
from tests.cluster.processes import Cluster, wait_for

OLD, NEW = (1, 2, 3), (4, 5, 6)
LONG = [pytest.param(shards, seed, marks=pytest.mark.long) for shards in (1, 3) for seed in range(2, 12)]


class Killer:
    """Kills one node after the other, every other time the leader, and starts it again."""

    def __init__(self, cluster: Cluster, rng: Random) -> None:
        self.cluster = cluster
        self.rng = rng
        self.killed: list[int] = []
        self.stop = threading.Event()

    def run(self) -> None:
        while not self.stop.wait(self.rng.uniform(0, 0.3)):
            running = self.cluster.running()
            node = self.rng.choice(running) if len(self.killed) % 2 else self.cluster.leader()
            node.kill()
            self.stop.wait(self.rng.uniform(0, 0.5))
            node.start()
            wait_for(lambda node=node: node.client().ping(), f"{node.name} is back")  # type: ignore[misc]
            self.killed.append(node.id)


@pytest.mark.parametrize(("shards", "seed"), [(1, 1), (3, 1), *LONG])
def test_all_are_replaced_at_once_whoever_is_killed(tmp_path: Path, shards: int, seed: int) -> None:
    small_log = {"checkpoint_log_bytes": 20_000, "log_keep_bytes": 20_000, "disk_ballast_bytes": 0}
    with Cluster(tmp_path, joining=3, shards=shards, **small_log).start() as cluster:
        rng = Random(seed)
        killer = Killer(cluster, rng)
        replace = ["replace", *map(str, OLD), *(f"{id}={address(cluster[id])}" for id in NEW)]

        def ask(*options: str) -> bool:
            """Given again until it is done, to any node: whoever was asked may be dead, or removed by now."""
            asked = cluster[rng.choice((*OLD, *NEW))]
            return main(["--port", str(asked.port), "--timeout", "3", *options, *replace]) == 0

        with Load([cluster[id] for id in OLD]) as load, ThreadPoolExecutor(1) as pool:
            wait_for_load(load, 200)
            for id in NEW[:2]:
                cluster[id].start()
            wait_for(lambda: ask("--no-wait"), "the change is accepted")
            killing = pool.submit(killer.run)
            try:
                # It cannot end without the last of the new ones.
                wait_for(lambda: len(killer.killed) >= 2, "the leader and another one were killed in the middle")
                cluster[NEW[2]].start()
                wait_for(ask, "all are replaced", 180)
            finally:
                killer.stop.set()
            killing.result()
            for id in OLD:
                cluster[id].kill()
            load.nodes[:] = [cluster[id] for id in NEW]
            wait_for_load(load, 100)
            load.stop()
        contents = cluster.wait_equal(*(cluster[id] for id in NEW))
        lost = load.acknowledged.keys() - contents.keys()
        assert not lost, f"{len(lost)} of {load.count} writes are lost"
        assert load.errors == []
        print(f"killed {killer.killed}; {load.count} writes")


def test_the_old_nodes_keep_their_votes_until_the_new_ones_are_started(tmp_path: Path) -> None:
    settings = {"replication_factor": 3, "dead_after_ms": 3000, "disk_ballast_bytes": 0}
    with Cluster(tmp_path, joining=2, **settings).start() as cluster:
        cluster[1].client().set("key", 1)
        ctl = ["--port", str(cluster[1].port)]
        replace = ["replace", "2", "3", *(f"{id}={address(cluster[id])}" for id in (4, 5))]
        assert main([*ctl, "--timeout", "6", *replace]) == 3
        wait_for_voters(cluster[1], 1, 2, 3)
        cluster.start(cluster[4], cluster[5])
        wait_for(lambda: main([*ctl, *replace]) == 0, "the change ends")
        wait_for_voters(cluster[1], 1, 4, 5)
        assert cluster.wait_equal(cluster[1], cluster[4], cluster[5]) == {b"key": b"1"}
