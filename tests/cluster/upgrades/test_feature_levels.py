"""Feature levels outside a rolling upgrade: servers that need no operator, and what an older program is refused."""

import json
from pathlib import Path

import msgspec
import pytest
import redis

import makoredis
from makoredis.admin.ctl import makoctl
from makoredis.base.levels import FIRST_LEVEL, LEVEL_MAX
from makoredis.cluster.net.messages import PROTOCOL_VERSION
from makoredis.cluster.topology.joining import Request
from makoredis.copying.loader import backup_file
from makoredis.placement.model import Labels
from makoredis.storage.layout import FORMAT_VERSION
from tests.cluster.processes import Commands, wait_for
from tests.cluster.release import THIRD_RELEASE, UpgradableCluster, extract_release, run_python
from tools.ports import free_series


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract_release(tmp_path_factory.getbasetemp() / "0.2.0", THIRD_RELEASE)


def levels_in(folder: Path) -> list[int]:
    return [json.loads(file.read_text())["level"] for file in folder.rglob("identity.json")]


def test_an_embedded_database_needs_no_operator(old: Path, tmp_path: Path) -> None:
    run_python(old, "-c", f"import makoredis\nwith makoredis.open({str(tmp_path)!r}) as db: db.put(b'key', b'value')")
    assert levels_in(tmp_path) == [2]
    with makoredis.open(tmp_path) as database:
        assert database.get(b"key") == b"value" and levels_in(tmp_path) == [LEVEL_MAX]


def test_a_server_with_workers_needs_no_operator(old: Path, tmp_path: Path) -> None:
    with UpgradableCluster(tmp_path, 1, disk_ballast_bytes=0).use(old) as cluster:
        node = cluster[1]
        node.port = free_series()
        node.peer_port = node.port + 10_000
        cluster.write_config()
        node.start("--workers", "2")
        wait_for(lambda: "ready on" in node.output() and node.client().set("key", "value"), "it serves")
        assert node.stop() == 0 and levels_in(node.data) == [2] * 2
        cluster.use(None)
        node.start("--workers", "2")
        wait_for(lambda: levels_in(node.data) == [LEVEL_MAX] * 2, "both workers have the level")
        assert node.client().get("key") == b"value"
        assert node.stop() == 0


def test_an_older_program_cannot_join_or_restore(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with Commands(tmp_path) as commands:
        server = commands.new().start().ready()
        request = Request(PROTOCOL_VERSION, FORMAT_VERSION, "", "no", Labels(), level_max=FIRST_LEVEL)
        with pytest.raises(redis.ResponseError, match=f"feature level {LEVEL_MAX}; upgrade the new node"):
            server.client().execute_command("MAKO", "JOIN", "OFFER", msgspec.json.encode(request), "")
        assert makoctl.main(["--port", str(server.port), "finalize"]) == 0
        assert makoctl.main(["--port", str(server.port), "backup", str(tmp_path / "backup")]) == 0
    monkeypatch.setattr(backup_file, "LEVEL_MAX", FIRST_LEVEL)
    assert makoctl.main(["check", str(tmp_path / "backup")]) == 1
    assert f"a backup at feature level {LEVEL_MAX}" in capsys.readouterr().err
