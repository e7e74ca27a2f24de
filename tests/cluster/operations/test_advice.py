"""A tool's advice is followed as it is printed. It has to cure the error, and lose nothing."""

import re
import secrets
import signal
from functools import partial

import pytest

from makoredis.admin.tools import rdb_tool
from makoredis.base.levels import LEVEL_MIN
from makoredis.copying.archive.moments import LATEST
from makoredis.copying.loader import load, requests
from tests.cluster.archiving import Archiver, ctl
from tests.cluster.backups.test_restore import (
    KEYS,
    LIBRARY,
    TWO_BLOCKS,
    back_up,
    default_signals,
    file,
    interrupt_after_a_batch,
    node,
    refusal,
    restore,
    strings,
    user,
)
from tests.cluster.following import makoctl
from tests.cluster.processes import WAIT_SECONDS, wait_for
from tests.cluster.release import LAST_RELEASE, UpgradableCluster
from tests.cluster.upgrades.test_release import sources_of

__all__ = ["default_signals", "file", "node"]


@pytest.mark.usefixtures("default_signals")
def test_an_interrupted_partial_restore_still_keeps_newer_keys(node, file, monkeypatch):
    client = node.client()
    client.mset(TWO_BLOCKS)
    back_up(node, file)
    client.flushall() and client.mset({"key:0": "newer", "key:299": "newer"})
    interrupt_after_a_batch(monkeypatch, partial(signal.raise_signal, signal.SIGINT))
    error = ctl("-p", node.port, "restore", file, "--match", "*", status=130)["error"]
    assert error.endswith("run the same command again") and "--replace" not in error
    restore(node, file, "--match", "*")
    assert strings(client) == TWO_BLOCKS | {b"key:0": b"newer", b"key:299": b"newer"}


@pytest.mark.usefixtures("default_signals")
def test_a_key_that_was_interrupted_between_its_pieces_is_named(node, file, monkeypatch):
    client = node.client(db=2)
    client.rpush("list", *range(60))
    back_up(node, file)
    client.flushall() and client.set("live", 1)
    monkeypatch.setattr(load, "WHOLE_BYTES_MAX", 0)
    monkeypatch.setattr("makoredis.data.blocks.is_loadable", lambda value: False)
    monkeypatch.setattr(requests, "PIECE_BYTES", 50)
    interrupt_after_a_batch(monkeypatch, partial(signal.raise_signal, signal.SIGINT), "_create")
    error = ctl("-p", node.port, "restore", file, "--match", "*", status=130)["error"]
    key, db = re.search(r"delete the incomplete key '(.*)' in database (\d+), then run the same", error).groups()
    assert node.client(db=int(db)).delete(key) == 1
    restore(node, file, "--match", "*")
    assert client.lrange("list", 0, -1) == [b"%d" % number for number in range(60)]


def test_undoing_a_flush_restores_the_indexes_or_names_them(node, file):
    def indexes():
        return sorted(client.execute_command("FT._LIST"))

    client = node.client(protocol=2)
    for name in ("lost", "renewed", "clashing"):
        client.execute_command("FT.CREATE", name, "SCHEMA", "name", "TAG")
    client.execute_command("FT.ALIASADD", "current", "clashing")
    client.hset("user:1", "name", "ann")
    back_up(node, file)
    client.flushall()
    client.execute_command("FT.CREATE", "renewed", "SCHEMA", "age", "NUMERIC")
    client.execute_command("FT.ALIASADD", "current", "renewed")

    (warning,) = restore(node, file, "--match", "user:*")["warnings"]
    assert "'clashing', 'lost' are left out: only --match '*'" in warning and indexes() == [b"renewed"]
    words = ("-p", node.port, "restore", file, "--match", "*")
    (warning,) = ctl(*words, *user(client, "~*", "+@all", "-mako|define"), status=1)["warnings"]
    rights = re.search(r"the user needs (.*)", warning)[1].split()
    outcome = ctl(*words, *user(client, "~*", "+@all", "-mako|define", *rights), status=1)
    assert "'clashing' are left out: another index" in outcome["warnings"][0] and indexes() == [b"lost", b"renewed"]
    wait_for(lambda: client.execute_command("FT.SEARCH", "lost", "@name:{ann}")[0] == 1, "the index has the key")
    assert b"age" in str(client.execute_command("FT.INFO", "current")).encode()


def test_a_missing_right_is_named_before_any_data_is_replaced(node, file):
    client = node.client()
    client.mset(KEYS) and client.function_load(LIBRARY)
    client.execute_command("FT.DICTADD", "dictionary", "word")
    back_up(node, file)
    client.set("since", 1)
    for lacking in ["~key:1*"], ["~*", "-function|load"], ["~*", "-mako|define"], ["~*", "-@transaction"]:
        assert "NOPERM" in refusal(node, file, "--replace", *user(client, "+@all", *lacking))
        assert client.dbsize() == len(KEYS) + 1 and client.fcall("one", 0) == 1


def test_each_refusal_of_a_restore_has_a_cure(node, file, monkeypatch):
    client = node.client()
    large = {b"large:%d" % number: bytes([number]) * 20_000 for number in range(200)} | {b"huge": bytes(2 << 20)}
    client.mset(large)
    back_up(node, file)
    client.flushall() and client.set("live", 1)
    assert "--match or --db restores some keys beside them" in refusal(node, file)

    login = user(client, "~*", "+@all", "-restore", "-mako|restore")
    client.config_set("maxmemory", "2mb", "min-replicas-to-write", 1, "proto-max-bulk-len", "1mb")
    client.config_set("requirepass", "word")
    assert "set MAKOREDIS_PASSWORD" in refusal(node, file, "--db", 0)
    monkeypatch.setenv("MAKOREDIS_PASSWORD", "word")
    client = node.client(password="word")

    def grant(command, name):
        client.execute_command("ACL", "SETUSER", name, f"+{command}")

    cures = {
        r"run the '(mako.restore)' command; grant that to the user '(\w+)'": grant,
        r"run the '(restore)' command; grant that to the user '(\w+)'": grant,
        r"lower (min-replicas-to-write)": lambda name: client.config_set(name, 0),
        r"raise (maxmemory) to (\w+)": client.config_set,
    }
    while cures:
        error = refusal(node, file, "--db", 0, *login[:2])
        pattern = next(each for each in cures if re.search(each, error))
        cures.pop(pattern)(*re.search(pattern, error).groups())
    restore(node, file, "--db", 0, *login[:2])
    assert strings(client) == large | {b"live": b"1"}


@pytest.mark.usefixtures("default_signals")
def test_an_interrupted_import_is_completed_with_replace(node, file, monkeypatch, capsys):
    client, words = node.client(), [str(file), "--port", str(node.port)]
    client.mset(TWO_BLOCKS)
    assert rdb_tool.main(["export", *words]) == 0
    client.flushall() and client.set("live", 1)
    interrupt_after_a_batch(monkeypatch, partial(signal.raise_signal, signal.SIGINT))
    assert rdb_tool.main(["import", *words]) != 0
    assert "run it again with --replace" in capsys.readouterr().err
    assert rdb_tool.main(["import", *words, "--replace"]) == 0
    assert strings(client) == TWO_BLOCKS | {b"live": b"1"}


def test_an_archive_names_moments_and_places_that_work(node, tmp_path):
    client = node.client()
    client.mset(KEYS)
    with Archiver(tmp_path).start(node) as archiver:
        archiver.wait()
        client.flushall() and client.set("later", 1)
        archiver.wait()
    (moment,) = re.findall(r"to undo it: --at (\S+)", archiver.status()["text"])
    restore(node, *archiver.place, "--at", moment, "--match", "*")
    assert strings(client) == KEYS | {b"later": b"1"}
    error = refusal(node, *archiver.place, "--at", "2001-01-01T00:00:00Z", "--replace")
    restore(node, *archiver.place, "--at", re.search(r"restorable moment is (\S+);", error)[1], "--replace")
    assert strings(client) == KEYS


def test_an_archiver_that_lacks_a_permission_ends_with_the_remedy(node, tmp_path):
    client = node.client()
    for name, lacking in (("second", "-mako|remove"), ("third", "-mako|backup")):
        client.execute_command("ACL", "SETUSER", name, "on", ">word", "~*", "+@all", lacking)
    with Archiver(tmp_path).start(node) as archiver:
        archiver.wait()
        assert archiver.stop() == 0
        for name, place, needed in (("second", "archive", "mako|remove"), ("third", "other", "mako|backup")):
            with Archiver(tmp_path, tmp_path / place).start(node, "--user", name, "-a", "word") as denied:
                assert denied.process.wait(WAIT_SECONDS) == 1
            last = denied.output().splitlines()[-1]
            assert needed in last and f"grant that to the user '{name}' with ACL SETUSER" in last
        client.execute_command("ACL", "SETUSER", "second", "+mako|remove")
        archiver.log_path.unlink()
        archiver.start(node, "--user", "second", "-a", "word").wait()


def test_each_refusal_of_an_archive_has_a_cure(node, tmp_path, monkeypatch):
    monkeypatch.setattr(signal, "signal", lambda *_: None)  # a refused archiver runs in this process
    key, taken = tmp_path / "key", tmp_path / "taken/full/000001-000000000001"
    node.client().mset(KEYS)
    key.write_text("short")
    error = ctl("-p", node.port, "archive", tmp_path / "sealed", "--key-file", key, status=1)["error"]
    assert "make one with `openssl rand -hex 32`" in error
    key.write_text(secrets.token_hex(32) + "\n")
    taken.parent.mkdir(parents=True)
    taken.write_text("precious")
    assert "use an empty place" in ctl("-p", node.port, "archive", taken.parents[1], status=1)["error"]
    assert taken.read_text() == "precious"

    for name, own, other, advice in [("sealed", key, None, "pass"), ("plain", None, key, "leave out")]:
        with Archiver(tmp_path, tmp_path / name, key=own) as archiver:
            archiver.log_path.unlink(missing_ok=True)
            archiver.start(node).wait()
        node.client().flushall()
        assert f"or --at {LATEST}" in ctl("-p", node.port, "restore", *archiver.place, status=1)["error"]
        mistaken = Archiver(tmp_path, tmp_path / name, key=other)
        assert f"; {advice} --key-file" in mistaken.restore(node, LATEST, status=1)["error"]
        archiver.restore(node, LATEST)
        assert strings(node.client()) == KEYS


def test_a_target_gets_the_databases_that_a_backup_needs(node, file, new_server):
    node.client(db=9).mset(KEYS)
    back_up(node, file)
    target = new_server(parameters={"databases": 2}).start()
    needed = re.search(r"database (\d+), so `databases` must be above that", refusal(target, file))[1]
    target.stop()
    target.parameters["databases"] = int(needed) + 1
    restore(target.start(), file)
    assert strings(target.client(db=9)) == KEYS


def test_finalize_names_an_old_archiver_and_its_successor_leaves_no_gap(tmp_path, tmp_path_factory):
    old, level = sources_of(LAST_RELEASE, tmp_path_factory), LEVEL_MIN
    with UpgradableCluster(tmp_path, 2, disk_ballast_bytes=0).use(old).start() as cluster:
        for each in cluster.nodes:
            each.kill()
        first, archiver = cluster.use(None).start()[1], Archiver(tmp_path, is_quick=False)
        with archiver.start(first, tree=old):
            first.client().set("before", 1)
            archiver.wait()
            error = ctl("-p", first.port, "finalize", status=1)["error"]
            assert f"the archiver {archiver.place[0]} supports up to level {level}. Restart these tools" in error
            assert archiver.stop() == 0
            archiver.start(first).wait()
            with makoctl(tmp_path / "changes", "-p", first.port, "changes", "--consumer", "search", tree=old):
                wait_for(lambda: "position" in (tmp_path / "changes").read_text(), "the consumer follows")
                error = ctl("-p", first.port, "finalize", status=1)["error"]
                assert f": the consumer search supports up to level {level}. Restart" in error
            assert ctl("-p", first.port, "finalize")["previous_feature_level"] == level
            first.client().set("after", 1)
            archiver.wait()
            assert archiver.stop() == 0 and not archiver.status()["gaps"]
            assert archiver.restore(first, "latest")["keys"] == 2

        with Archiver(tmp_path, tmp_path / "other", is_quick=False).start(first, tree=old):
            (warning,) = wait_for(lambda: ctl("-p", first.port, "status")["warnings"], "the status names it")
            assert f"other supports up to level {level}: restart it" in warning
