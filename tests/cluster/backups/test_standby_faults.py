"""A standby that has lost data is no complete copy, and a failed switchover does not end `follow` in silence."""

import pytest
import redis

from makoredis.boot.offline import salvage
from makoredis.copying.standby.switchover import Switchover
from tests.cluster.archiving import ctl
from tests.cluster.backups.test_standby import catch_up, check_equal, following, refusal
from tests.cluster.backups.test_switchover import SMALL, interrupted, make_standby, switch
from tests.cluster.damage.test_flipped_bit import VALUES, compact, flip
from tests.cluster.processes import Cluster, Commands, wait_for
from tests.cluster.security.test_least_rights import RULES, login


@pytest.fixture
def source(tmp_path):
    with Cluster(tmp_path / "source", 1, **SMALL).start() as cluster:
        cluster[1].client().mset(VALUES)
        yield cluster[1]


def check_incomplete(folder, source, standby):
    wait_for(lambda: ctl("-p", standby.port, "status")["unfinished_copies"], "the copy counts as unfinished")
    with pytest.raises(redis.BusyLoadingError):
        redis.Redis(port=standby.port, retry=None).get("key2")
    assert ctl("-p", standby.port, "status")["standby"]["complete_ts"] is None
    assert "no complete copy" in switch(source, standby, status=1)["error"]
    assert "--force" in ctl("-p", standby.port, "promote-standby", status=1)["error"]
    assert "--replace" in refusal(folder, source, standby)
    with following(folder, source, standby, "--replace"):
        check_equal(source, standby)


@pytest.mark.parametrize("is_logged", [True, pytest.param(False, marks=pytest.mark.long)])
def test_a_salvaged_standby_is_incomplete(tmp_path, source, capsys, is_logged):
    with Cluster(tmp_path / "standby", 1, shards=2, **SMALL).start() as cluster:
        standby = cluster[1]
        with following(tmp_path, source, standby):
            for _ in range(2):
                catch_up(source, standby)
                standby.client().save()
            catch_up(source, standby)
        if not is_logged:
            standby.client().save()
        standby.stop()
        compact(standby.data)
        flip(standby.data, VALUES[b"key2"])
        assert salvage.main([str(standby.data)]) == 0
        output = capsys.readouterr()
        standby.start()  # `cluster.start` waits for a read, which this node never answers
        wait_for(lambda: standby.output().count("caught up with") == 2, "it has started again")
        check_incomplete(tmp_path, source, standby)
        assert "key2" in output.out and "follow --replace" in output.err


@pytest.mark.long
def test_a_loss_in_any_worker_counts(tmp_path, source):
    with Commands(tmp_path) as commands:
        standby = commands.new().start("--workers", "2").ready()
        for directory in (0, 1):
            with following(tmp_path, source, standby):
                for _ in range(3):
                    catch_up(source, standby)
                    ctl("-p", standby.port, "each", "SAVE")
            standby.stop()
            data = [standby.data, *salvage.worker_directories(standby.data).values()][directory]
            compact(data)
            tables = b"".join(each.read_bytes() for each in (data / "db").glob("*.ldb"))
            flip(data, next(value for value in VALUES.values() if value in tables))
            assert salvage.main([str(standby.data)]) == 0
            check_incomplete(tmp_path, source, standby.start("--workers", "2").ready())


@pytest.mark.long
def test_a_survivor_of_a_standby_is_incomplete(tmp_path, source):
    with Cluster(tmp_path / "standby", shards=2, **SMALL).start() as cluster:
        make_standby(tmp_path, source, standby := cluster[1])
        for node in cluster.nodes:
            node.kill()
        standby.start("--alone")
        wait_for(lambda: "ready on" in standby.output().partition("continues alone")[2], "it serves")
        check_incomplete(tmp_path, source, standby)


def test_a_failed_switchover_leaves_follow_running_or_says_so(tmp_path, source):
    with Cluster(tmp_path / "standby", 1, **SMALL).start() as cluster, following(tmp_path, source, cluster[1]):
        standby = cluster[1]
        for node in (source, standby):
            node.client().execute_command("ACL", "SETUSER", "switchover", "on", ">word", *RULES["switchover"])
        words = [*login(standby, "switchover"), "switchover", "--from", f"127.0.0.1:{source.port}"]
        error = ctl(*words, status=1)["error"]
        assert "NOPERM" in error and error.endswith("no role has changed")
        catch_up(source, standby)
        with interrupted(Switchover, "_come_close", 1):
            assert "`makoredis follow` has to be started again" in switch(source, standby, status=130)["error"]


def test_a_switchover_names_the_full_disk_of_a_standby(tmp_path, source):
    with Cluster(tmp_path / "standby", 1, shards=2).start() as cluster, following(tmp_path, source, cluster[1]):
        cluster[1].stop()
        cluster.settings["disk_free_bytes_min"] = 1 << 50
        cluster.write_config()
        cluster.start()
        source.client().set("later", 1)
        error = switch(source, cluster[1], "--timeout", 2, status=1)["error"]
        assert "MISCONF" in error and "disk" in error


def test_replace_copies_again_when_the_log_turns_out_to_be_of_no_use(tmp_path, source):
    with Cluster(tmp_path / "standby", 1, **SMALL).start() as cluster:
        client, standby = source.client(), cluster[1]
        with following(tmp_path, source, standby):
            client.rpush("list", 1, 2)
            catch_up(source, standby)
        (consumer,) = ctl("-p", source.port, "status")["consumers"]
        client.execute_command("MAKO", "ARCHIVE", "FORGET", consumer["name"])
        client.linsert("list", "before", 2, "between")  # without a consumer, the log has no command for it
        with following(tmp_path, source, standby, "--replace") as process:
            check_equal(source, standby)
            assert "copying the source again" in process.output()
