"""A tool that leaves a damaged key out does the rest of its work, and then ends with status 1."""

import pytest

from makoredis.admin.tools import rdb_tool
from makoredis.copying.loader.replay import ShardLoader
from makoredis.data.markers import Marked
from tests.cluster.archiving import Archiver, ctl
from tests.cluster.backups.test_restore import back_up, file, node

__all__ = ["file", "node"]


@pytest.fixture(autouse=True)
def damaged_key(node, monkeypatch):
    """The tools find the key `bad` damaged in whatever they read."""

    class Loader(ShardLoader):
        def replica(self, knowledge):
            replica = super().replica(knowledge)
            replica.space.database(0).put_cold(b"bad", Marked("it cannot be decoded"))
            return replica

    monkeypatch.setattr("makoredis.copying.loader.replay.ShardLoader", Loader)
    node.client().mset({"a": 1, "b": 2})


def test_a_restore_and_a_check_name_the_key(node, file):
    back_up(node, file)
    for words in (["--replace", "--dry-run"], ["--replace"], ["--replace", "--match", "b*"]):
        outcome = ctl("-p", node.port, "restore", file, *words, status=1)
        assert outcome["left_out"] == ["the damaged key 'bad' in db 0"] and "'bad'" in outcome["text"]
        assert sorted(node.client().keys()) == [b"a", b"b"]
    assert ctl("-p", node.port, "restore", file, "--match", "a")["left_out"] == []
    assert "intact" not in ctl("check", file, status=1)["text"]


def test_a_restore_from_an_archive_names_the_key(node, tmp_path):
    with Archiver(tmp_path).start(node) as archiver:
        archiver.wait()
        assert archiver.stop() == 0
    assert archiver.restore(node, "latest", status=1)["left_out"] == ["the damaged key 'bad' in db 0"]


def test_an_export_keeps_its_file(node, tmp_path, capsys):
    assert rdb_tool.main(["export", str(tmp_path / "keys.rdb"), "--port", str(node.port)]) == 1
    assert "2 keys exported" in capsys.readouterr().err and (tmp_path / "keys.rdb").exists()
