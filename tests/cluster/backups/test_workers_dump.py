"""Several workers write no `dump.rdb`, since none of them has all keys. Save points and SAVE are refused."""

from pathlib import Path

import pytest
import redis

from tests.cluster.processes import Commands, wait_for


@pytest.mark.parametrize("line, words", [("", ()), ("save 60 1", ("--check-config",))])
def test_save_points_are_refused_before_anything_is_written(tmp_path: Path, line: str, words: tuple[str, ...]) -> None:
    with Commands(tmp_path) as commands:
        server, conf = commands.new(), tmp_path / "redis.conf"
        server.data.mkdir()
        conf.write_text(f"port {server.port}\ndir {server.data}\n{line}\n")
        server.run(str(conf), "--workers", "2", *words)
        assert "--workers: several workers cannot write dump.rdb" in server.refusal()
        assert not list(server.data.iterdir())


@pytest.mark.long
def test_no_worker_claims_to_have_saved_and_one_worker_saves_again(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        server, conf = commands.new(), tmp_path / "redis.conf"
        server.data.mkdir()
        conf.write_text(f"port {server.port}\ndir {server.data}\nsave 3600 1\n")
        keys = {f"key:{number}": number for number in range(100)}
        assert server.run(str(conf)).ready().client().mset(keys)
        assert server.stop() == 0
        dump = server.data / "dump.rdb"
        before = dump.read_bytes()

        server.run(str(conf), "--workers", "2", "--save", "", "--durability", "sync").ready()
        assert server.client().set("later", 1)
        for worker in (1, 2):
            client = server.client(port=server.port + 100 * worker)
            with pytest.raises(redis.ResponseError, match=r"dump\.rdb cannot be written"):
                client.save()
            assert client.info("persistence")["rdb_last_bgsave_status"] == "err"
        assert server.stop() == 0
        assert dump.read_bytes() == before

        assert "several workers cannot write dump.rdb" in server.run(str(conf)).refusal()
        server.run(str(conf), "--workers", "1").ready()
        wait_for(lambda: server.client().save(), "the only worker has all shards and saves")
        assert all(key.encode() in dump.read_bytes() for key in (*keys, "later"))
        assert [each.name for each in server.data.glob("*.rdb*")] == ["dump.rdb"]
