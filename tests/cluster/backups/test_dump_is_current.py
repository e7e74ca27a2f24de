"""A job that copies the file which CONFIG GET names gets the keys of the last save."""

from pathlib import Path

from tests.cluster.archiving import ctl
from tests.cluster.backups.test_copies import values_in
from tests.cluster.processes import Commands, wait_for


def test_save_points_on_the_command_line_give_a_dump_that_snapshot_refreshes(tmp_path):
    with Commands(tmp_path) as commands:
        server = commands.new().start("--save", "60", "1").ready()
        client = server.client()
        dump = Path(*(client.config_get(name)[name] for name in ("dir", "dbfilename")))
        assert client.set("key", 1) and client.bgsave()
        wait_for(lambda: not client.info("persistence")["rdb_bgsave_in_progress"], "the save has ended")
        assert values_in(dump.read_bytes()) == {b"key": b"1"}
        assert client.set("key", 2) and ctl("-p", server.port, "snapshot")
        assert values_in(dump.read_bytes()) == {b"key": b"2"}
        assert client.set("key", 3)
        server.kill()
        assert server.start("--save", "60", "1").ready().client().get("key") == b"3"
