"""A repair that moves the whole directory aside is resumed after an interruption, and never founds a cluster."""

import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from makoredis.boot.join.repair import put_aside
from makoredis.boot.processes import worker_setup
from makoredis.client.wire import Refused
from tests.cluster.processes import Cluster, Commands, wait_for


def link(data):
    """Makes the directory one that cannot be renamed, so that its content is moved."""
    data.symlink_to(data.rename(data.with_name("disk")))


@pytest.mark.parametrize("is_renamed", [True, False])
def test_an_emptied_directory_does_not_become_a_new_server(tmp_path, is_renamed):
    with Commands(tmp_path) as commands:
        first = commands.new().start().ready()
        node, _ = (commands.new().start("--join", first.address).ready() for _ in range(2))
        wait_for(lambda: first.voters() == [1, 2, 3], "three voters")
        assert first.client().set("key", "value")
        node.kill()
        if not is_renamed:
            link(node.data)
        put_aside(node.data)  # the repair is killed here
        for words in ((), ("--workers", "2")):
            assert "--repair was interrupted; start with --repair --join" in node.start(*words).refusal()
        node.start("--join", first.address).ready()
        wait_for(lambda: first.voters() == [1, 3, 4], "it has replaced its former self")
        node.stop()
        assert wait_for(node.start().ready().client().keys, "it serves") == [b"key"]
        assert "--repair" not in node.output()


def test_a_directory_that_was_half_moved_is_moved_whole(tmp_path, monkeypatch):
    rename = Path.rename

    def rename_until_the_store(path, target):
        rename(path, target)
        if path.name == "db":
            raise KeyboardInterrupt

    with Cluster(tmp_path).start() as cluster:
        node = cluster.followers()[0]
        assert node.client().set("key", "value")
        node.kill()
        link(node.data)
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(Path, "rename", rename_until_the_store)
            put_aside(node.data)
        node.start()
        wait_for(lambda: "this node is now a voter" in node.output(), "it is repaired")
        node.stop()
        assert cluster.start(node).wait_equal() == {b"key": b"value"}
        assert node.output().count("resuming an interrupted --repair") == 1


def test_the_old_data_of_a_finished_repair_does_not_stop_a_new_server(tmp_path):
    with Commands(tmp_path) as commands:
        first, node = commands.new().start().ready(), commands.new().start().ready()
        node.stop()
        node.start("--repair", "--join", first.address).ready().stop()
        first.kill()
        shutil.rmtree(node.data)
        assert list(tmp_path.glob("*.damaged-*")) and node.start().ready().client().set("key", "value")


@pytest.mark.parametrize("step", ["_advise", "_divide"])
def test_a_supervisor_waits_until_its_emptied_worker_knows_the_shards(monkeypatch, step):
    monkeypatch.setattr(worker_setup, "ask_facts", lambda *_: {"shard_set": None, "shards": []})
    with pytest.raises(Refused, match="shards"):
        getattr(worker_setup.WorkerSetup, step)(Mock(), Mock())
