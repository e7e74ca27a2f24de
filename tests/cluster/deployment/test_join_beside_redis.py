"""A node with `--join` never ignores the files of the Redis whose place it takes."""

import shutil

from tests.cluster.processes import Commands
from tests.compat.test_follow_completeness import VALKEY


def test_the_node_with_redis_files_founds_the_cluster_and_a_later_one_is_refused(tmp_path):
    with Commands(tmp_path) as commands:
        first, second, later = (commands.new() for _ in range(3))
        for node in second, later:
            node.data.mkdir()
            shutil.copy(VALKEY, node.data / "dump.rdb")
        for node in first, second:
            node.start("--join", f"{first.address},{second.address}")
        assert "founds the cluster" in second.ready().output() and "dump.rdb" in second.output()
        assert first.ready().client().exists("text", "hash") == 2
        assert later.start("--join", first.address).wait() == 1
        assert f"mv {later.data / 'dump.rdb'} " in later.output() and len(first.members()) == 2
