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

        def banner_with_log() -> str:
            """A checkpoint, as to reclaim memory, may come before the stop. Then no log is left, and all keys count."""
            with node.client() as client:
                client.mset({f"key:{number}": number for number in range(300)})
            cluster.wait_equal()
            banner = _banner_after_restart(node)
            return "" if "sync; 300 keys recovered" in banner else banner

        banner = wait_for(banner_with_log, "a start finds entries in the log")
        applied = r"([1-9]\d* keys and )?"  # a stored commit index may cover some
        assert re.search(rf"sync; {applied}[\d,]+ bytes of log recovered in \S+ s; its end is applied once", banner)
