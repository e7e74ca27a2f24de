"""A standby gets held deadlines while its source takes over a Redis, but no record of that takeover."""

import signal

from tests.cluster.archiving import ctl
from tests.cluster.backups.test_standby import following, stop
from tests.cluster.processes import Cluster
from tests.compat.test_follow_completeness import LATE, port_of
from tests.compat.test_rdb_tool import real_server
from tests.forked_process import run_forked


def test_only_a_disaster_promotes_it_and_its_deadlines_can_be_corrected(tmp_path):
    with (
        real_server(tmp_path) as real,
        Cluster(tmp_path / "source", 1, disk_ballast_bytes=0).start() as first,
        Cluster(tmp_path / "standby", 1, disk_ballast_bytes=0).start() as second,
        second[1].client() as client,
    ):
        source, standby = first[1], second[1]
        real.set("timed", 1, pxat=LATE)
        with following(tmp_path, port_of(real), source), following(tmp_path, source, standby) as process:
            assert stop(process, signal.SIGINT) == 1, client.pexpiretime("timed")
            assert "unfinished takeover" in process.output()
            refusal = ctl("-p", standby.port, "switchover", "--from", f"127.0.0.1:{source.port}", status=1)
            assert "unfinished takeover" in str(refusal) and "no role has changed" in str(refusal)
        ctl("-p", standby.port, "promote-standby")
        abandon = "follow", f"127.0.0.1:{port_of(real)}", "--port", standby.port, "--abandon"
        assert run_forked(*abandon)[0] == 0
        assert client.pexpiretime("timed") == LATE
        assert run_forked(*abandon)[0] == 1
