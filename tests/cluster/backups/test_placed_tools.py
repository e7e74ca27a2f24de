"""The tools that copy all keys, through a node that holds only some shards."""

from pathlib import Path

import pytest
import redis

from makoredis.admin.ctl import backup_tool
from makoredis.admin.ctl.makoctl import main
from makoredis.admin.tools import rdb_tool
from makoredis.client.wire import Address, Wire
from makoredis.copying.from_redis.verify import verify
from makoredis.data.rdb.file import Entry, read_file
from tests.cluster.processes import Cluster
from tests.compat.conftest import RunningServer
from tests.compat.test_full_copy import fetch_copy

KEYS = {b"key:%d" % number: b"%d" % number for number in range(200)}


def keys_in(path: Path) -> dict[bytes, object]:
    with path.open("rb") as file:
        return {item.key: item.value for item in read_file(file) if isinstance(item, Entry)}


def test_no_tool_omits_a_shard(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(tmp_path / "a", 4, shards=4, replication_factor=3, disk_ballast_bytes=0).start() as cluster:
        node = next(each for each in cluster.nodes if each.info("mako")["shards_held"] < 4)
        address, client = Address("127.0.0.1", node.port, "default", ""), node.client()
        client.mset(KEYS)
        client.execute_command("ACL", "SETUSER", "ann", "on", ">word", "~key:*", "+get")
        client.config_set("hash-max-listpack-entries", 7, "maxmemory-policy", "volatile-lru")

        assert rdb_tool.main(["export", str(tmp_path / "export.rdb"), "--port", str(node.port)]) == 0
        assert keys_in(tmp_path / "export.rdb") == KEYS
        (tmp_path / "sync.rdb").write_bytes(fetch_copy(RunningServer(node.port)))
        assert keys_in(tmp_path / "sync.rdb") == KEYS
        wire = Wire(address)
        assert verify(wire, tmp_path / "export.rdb", has_exact_deadlines=True, allows_other_keys=False) == len(KEYS)
        wire.close()

        backup_tool.save(address, tmp_path / "backup", 60)
        client.execute_command("ACL", "DELUSER", "ann")
        client.config_set("hash-max-listpack-entries", 8, "maxmemory-policy", "noeviction")
        client.mset({"key:0": "other", "more": "1"})
        assert main(["--port", str(node.port), "each", "CONFIG", "SET", "requirepass", "secret"]) == 0
        monkeypatch.setenv("MAKOREDIS_PASSWORD", "secret")
        assert main(["--port", str(node.port), "restore", "--replace", "--users", str(tmp_path / "backup")]) == 0
        for each in cluster.nodes:
            with each.client(password="secret") as other:
                assert other.dbsize() == len(KEYS) and other.mget(KEYS) == list(KEYS.values())
                assert list(other.config_get("hash-max-listpack-entries").values()) == ["7"]
                assert list(other.config_get("maxmemory-policy").values()) == ["volatile-lru"]
            assert each.client(username="ann", password="word").get("key:1") == b"1"
            with pytest.raises(redis.AuthenticationError):
                each.client().ping()
