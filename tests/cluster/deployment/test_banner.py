"""What a replica's `ready on` line says about its data."""

import re
from pathlib import Path

import pytest

from tests.cluster.processes import Cluster, Node, wait_for


def _banner_after_restart(node: Node) -> str:
    before = node.output().count("ready on")
    assert node.stop() == 0
    node.start()
    return wait_for(lambda: re.findall(r"ready on .*", node.output())[before:], "the node is ready")[0]


@pytest.mark.parametrize("shards", [1, 3])
def test_a_replica_does_not_count_keys_that_are_still_in_its_log(tmp_path: Path, shards: int) -> None:
    with Cluster(tmp_path, shards=shards) as cluster:
        node = cluster.start()[1]
        with node.client() as client:
            wait_for(lambda: client.mset({f"key:{number}": number for number in range(300)}), "the keys are written")
        cluster.wait_equal()
        banner = _banner_after_restart(node)
        applied = r"([1-9]\d* keys and )?"  # a stored commit index may cover some
        assert re.search(rf"sync; {applied}[\d,]+ bytes of log recovered in \S+ s; its end is applied once", banner)
