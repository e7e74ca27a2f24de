"""What the target had before a takeover, or has from an earlier attempt, never mixes with the source's data."""

import pytest

from tests.cluster.processes import wait_for
from tests.compat import test_takeover
from tests.compat.takeovers import reasons
from tests.compat.test_follow import following
from tests.compat.test_follow_completeness import port_of, stop
from tests.compat.test_rdb_tool import LIBRARY, real_server

target, real, log = test_takeover.target, test_takeover.real, test_takeover.log


def test_a_key_that_the_source_creates_later_replaces_the_targets(real, target, log):
    ours = target.client()
    ours.pipeline().mset({"count": 5, "lock": "old", "own": 1}).rpush("jobs", "old").execute()
    ours.pipeline().set("moved", "old").copy("moved", "copied", 1).move("moved", 1).execute()
    with following(real, target, log, "--replace") as process:
        real.incr("count")
        real.pipeline().incr("count").setnx("lock", "new").rpush("jobs", "a", "b").lpop("jobs").execute()
        real.pipeline().set("moved", "new").copy("moved", "copied", 1).move("moved", 1).execute()
        status, text = stop(process, log)
    assert (status, ours.mget("count", "lock", "own"), ours.lrange("jobs", 0, -1)) == (0, [b"2", b"new", b"1"], [b"b"])
    assert ours.pipeline().select(1).mget("moved", "copied").execute()[1] == [b"new", b"new"]
    assert "1 other keys were kept" in text


@pytest.mark.parametrize("write", [("INCR", "own"), ("FUNCTION", "LOAD", LIBRARY)])
def test_without_replace_the_targets_data_is_not_changed(real, target, log, write):
    ours = target.client()
    ours.pipeline().mset({"own": 5, "expired": 5}).function_load(LIBRARY).execute()
    with following(real, target, log) as process:
        ours.delete("expired")
        real.incr("expired")
        wait_for(lambda: ours.get("expired") == b"1", "a key that has gone is no obstacle")
        real.execute_command(*write)
        status, text = stop(process, log)
    assert status == 1 and "the target had" in text, text
    assert ours.get("own") == b"5" and ours.function_list()


def test_a_killed_takeover_is_repeated_from_a_replica(real, target, log, tmp_path):
    """A Redis takes a new replication id when it gets its first replica."""
    ours = target.client()
    ours.set("replaced", 1)
    real.mset({"stays": 1, "goes": 1})
    with following(real, target, log, "--replace"):
        real.set("replaced", 2)
        wait_for(lambda: ours.get("replaced") == b"2", "the key is the source's")
    real.delete("goes", "replaced")
    real.config_set("repl-diskless-sync-delay", 0)
    (folder := tmp_path / "replica").mkdir()
    with real_server(folder) as replica:
        replica.replicaof("127.0.0.1", port_of(real))
        wait_for(lambda: replica.info()["master_link_status"] == "up", "the replica has the keys")
        status, text = test_takeover.follow_once(replica, target, log, "--replace", "--verify")
    assert (status, ours.keys()) == (0, [b"stays"]), text
    wait_for(lambda: not reasons(target), "the record is gone")


def test_what_a_rehearsal_has_left_is_refused(real, target, log):
    def follow(*options):
        return test_takeover.follow_once(real, target, log, *options, keeps_others=False)

    ours = target.client()
    real.pipeline().mset({"token": 1, "account": 1}).function_load(LIBRARY).execute()
    assert follow()[0] == 0
    real.pipeline().delete("token").incr("account").function_flush().execute()
    status, text = follow("--replace", "--verify")
    assert status == 1 and "such as 'token'" in text and "FLUSHALL" in text and "--keep-others" in text
    assert ours.mget("token", "account") == [b"1", b"1"] and not reasons(target)
    ours.flushall()
    assert "1 function libraries" in follow()[1]
    ours.function_flush()
    assert follow("--verify")[0] == 0 and ours.keys() == [b"account"]
