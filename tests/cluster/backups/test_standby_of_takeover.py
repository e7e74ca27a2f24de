"""A standby gets held deadlines while its source takes over a Redis, and the record of that takeover."""

import signal

import pytest

from makoredis.admin.tools import rdb_tool
from makoredis.copying.loader.rdb_batches import batches_of
from makoredis.server.state.takeovers import SHIFT_MS
from tests.cluster.archiving import ctl
from tests.cluster.backups.test_standby import catch_up, following, stop
from tests.cluster.processes import Cluster
from tests.compat.test_follow_completeness import LATE, port_of
from tests.compat.test_rdb_tool import real_server
from tests.forked_process import run_forked


def test_only_a_disaster_promotes_it_and_its_deadlines_are_corrected(tmp_path):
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
        abandon = "follow", f"127.0.0.1:{port_of(real)}", "--port", standby.port, "--abandon"
        assert rdb_tool.main(["export", str(tmp_path / "copy.rdb"), "--port", str(standby.port)]) == 0
        assert [entry.deadline_ms for entry in next(batches_of(tmp_path / "copy.rdb"))] == [LATE]
        assert "is a standby" in run_forked(*abandon)[1]
        real.replicaof("127.0.0.1", source.port)
        refusal = ctl("-p", source.port, "wait-replica", f"127.0.0.1:{port_of(real)}", status=1)
        assert "unfinished takeover" in str(refusal)
        ctl("-p", standby.port, "promote-standby", "--force")
        assert client.pexpiretime("timed") == LATE
        assert run_forked(*abandon)[0] == 0
        client.set("unrecorded", 1, pxat=LATE + SHIFT_MS)
        assert run_forked(*abandon)[0] == 0 and client.pexpiretime("unrecorded") == LATE
        assert run_forked(*abandon)[0] == 1


@pytest.mark.long
@pytest.mark.parametrize("nodes", [1, 3])
def test_the_record_comes_and_goes_with_the_changes(tmp_path, nodes):
    with (
        real_server(tmp_path) as real,
        Cluster(tmp_path / "source", nodes, shards=2, disk_ballast_bytes=0).start() as first,
        Cluster(tmp_path / "standby", nodes, shards=2, disk_ballast_bytes=0).start() as second,
    ):
        source, standby = first.leader(), second.leader()
        real.set("timed", 1, pxat=LATE)
        with following(tmp_path, source, standby), following(tmp_path, port_of(real), source) as takeover:
            catch_up(source, standby)
            assert ctl("-p", standby.port, "status")["takeovers"]
            assert stop(takeover, signal.SIGINT) == 0
            catch_up(source, standby)
            assert not ctl("-p", standby.port, "status")["takeovers"]
        source.client().delete("mark")  # a takeover refuses keys that its source lacks
        with following(tmp_path, port_of(real), source, "--replace"), following(tmp_path, source, standby):
            source.client().pipeline().hset("hash", "f", 1).hpexpireat("hash", LATE + SHIFT_MS, "f").execute()
            source.client().set("expired", 1, pxat=1000 + SHIFT_MS)
            catch_up(source, standby)
        ctl("-p", standby.port, "promote-standby", "--force")
        client = standby.client()
        assert client.pexpiretime("timed") == LATE and client.hpexpiretime("hash", "f") == [LATE]
        assert not client.exists("expired")
