"""`--repair` keeps a directory that the other nodes cannot do without, also where the planner is not asked."""

import pytest

from makoredis.admin.ctl import makoctl
from makoredis.boot.join import repair
from makoredis.storage.directory import intent_files
from tests.cluster.processes import WAIT_SECONDS, Cluster, Commands, wait_for
from tests.forked_process import MAKOREDIS, start_forked

KEYS = {b"key%d" % number: b"value" for number in range(50)}
IMPATIENT = f"import {repair.__name__} as repair; repair.WAIT_SECONDS = 8; {MAKOREDIS}"


def check_refused(node, *words):
    log = node.log_path.with_name("repair.log")
    node.process = start_forked([*map(str, words), "--repair"], log, program=IMPATIENT)
    wait_for(lambda: node.process.poll() is not None or "old data" in log.read_text(), "the start has decided")
    assert not list(log.parent.rglob("*damaged-*")) and not intent_files(node.data)
    assert node.process.wait(WAIT_SECONDS) == 1 and "has no leader; nothing was changed here" in log.read_text()
    node.process = None


@pytest.mark.long
def test_a_damaged_identity_does_not_cost_the_only_copy(tmp_path):
    with Cluster(tmp_path, shards=3, replication_factor=1).start() as cluster:
        node = cluster[3]
        assert node.client().mset(KEYS)
        node.stop()
        identity = (file := node.data / "identity.json").read_text()
        file.write_text("?")
        check_refused(node, node.config, "--node", node.name)
        file.write_text(identity)
        assert cluster.start(node)[1].client().mget(KEYS) == [*KEYS.values()]


@pytest.mark.long
def test_workers_keep_the_only_copy(tmp_path):
    with Commands(tmp_path) as commands:
        first, file = commands.new(), tmp_path / "first.yml"
        file.write_text("replication_factor: 1\n")
        first.start(str(file)).ready()
        for verb in ("add-shard", "add-shard", "add-shard", "rebalance"):
            assert makoctl.main(["--port", str(first.port), verb]) == 0
        assert first.client().mset(KEYS)
        commands.new().start("--join", first.address).ready()
        third = commands.new().start("--join", first.address, "--workers", "2").ready()
        wait_for(lambda: {3, 4} & {shard["leader"] for shard in first.status()["shards"]}, "a worker has a shard")
        wait_for(lambda: first.client(protocol=3).execute_command("MAKO", "PLAN", "NEXT")[b"is_settled"], "moves end")
        third.stop()
        check_refused(third, "--dir", third.data, "--port", third.port, "--join", first.address)
        third.start().ready()
        assert wait_for(lambda: first.client().mget(KEYS), "a read") == [*KEYS.values()]
