"""Two of three nodes found a cluster, one is lost, and the third starts for the first time."""

import re

import pytest

from makoredis.admin.ctl.makoctl import main as makoctl
from tests.cluster.processes import Cluster, wait_for


@pytest.mark.long
def test_the_logs_name_the_cause_and_a_remedy_that_works(tmp_path):
    with Cluster(tmp_path, disk_ballast_bytes=0) as cluster:
        survivor, lost, late = cluster.nodes
        survivor.start("--found-with-majority")
        lost.start("--found-with-majority")
        wait_for(lambda: survivor.client().set("k", "v"), "two nodes serve")
        lost.kill()
        late.start()
        advice = wait_for(lambda: re.search(r"3 cannot vote yet; .*`makoctl (recover .*)`", late.output()), "advice")
        assert "may have been removed" not in late.output() + survivor.output()
        assert makoctl(["--port", str(survivor.port), *advice[1].split(), "--yes"]) == 0
        assert wait_for(lambda: survivor.client().get("k"), "the survivor serves") in ("v", b"v")
        assert wait_for(lambda: late.client().get("k"), "the third node serves") in ("v", b"v")
