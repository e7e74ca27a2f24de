"""Damaged objects, a full disk, and archives that version 0.2.0 has written."""

import os
import shutil
from pathlib import Path

import pytest

from makoredis.admin.ctl.makoctl import table
from makoredis.copying.archive import sealing
from tests.cluster.archiving import QUICK, Archiver, ctl, ts_of
from tests.cluster.processes import Cluster, wait_for
from tests.cluster.release import UpgradableCluster, extract_release

VERSION_0_2_0 = "425cd0b5"
DAMAGES = {
    "a flipped bit": lambda path: path.write_bytes((content := path.read_bytes())[:-1] + bytes([content[-1] ^ 1])),
    "empty": lambda path: path.write_bytes(b""),
    "missing": Path.unlink,
}


@pytest.fixture(scope="module")
def target(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("target"), 1, disk_ballast_bytes=0).start() as cluster:
        yield cluster[1]


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    """A node and its stopped archiver. Of the 100 keys, the two full backups have 25 and 75."""
    folder = tmp_path_factory.mktemp("written")
    with Cluster(folder, 1, disk_ballast_bytes=0).start() as cluster, Archiver(folder) as archiver:
        node = cluster[1]
        assert "no such archive" in ctl("-p", node.port, "full-backup", status=1)["error"]
        with node.client() as client:
            for quarter in range(4):
                client.mset({f"key:{quarter}:{number}": number for number in range(25)})
                (archiver if quarter else archiver.start(node)).wait()
                if quarter == 2:
                    ctl("-p", node.port, "full-backup")
        shown, (listed,) = archiver.status(), (status := ctl("-p", node.port, "status"))["archives"]
        assert (listed["id"], listed["full_backup_ts"]) == (shown["id"], ts_of(shown["full_backups"][1]["at"]))
        assert f"archive {shown['archive']} (id {shown['id']}): restorable up to" in table(status)
        assert archiver.stop() == 0
        yield node, Path(archiver.place[0])


@pytest.mark.parametrize("damage", DAMAGES)
def test_one_damaged_object_costs_only_what_depends_on_it_alone(tmp_path, written, target, damage):
    original, archiver = written[1], Archiver(tmp_path)
    names = sorted(str(path.relative_to(original)) for path in original.rglob("*") if path.is_file())
    assert {name.partition("/")[0] for name in names} == {"full", "lock", "log", "manifest", "manifest.copy"}
    latest_keys = {}
    for name in set(names) - {"lock"}:
        shutil.rmtree(tmp_path / "archive", ignore_errors=True)
        DAMAGES[damage](shutil.copytree(original, tmp_path / "archive") / name)
        is_noticed = (name, damage) != ("manifest.copy", "missing")
        shown = archiver.status("--verify", status=int(is_noticed))
        assert [name in text for text in shown["damage"]] == [True] * is_noticed
        counts = [archiver.restore(target, each[end])["keys"] for each in shown["periods"] for end in ("from", "to")]
        assert counts == sorted(counts) and counts[0] == (75 if name == names[0] else 25), name
        latest_keys[name] = counts[-1]
    assert {name: count for name, count in latest_keys.items() if count != 100} == {names[-3]: 75}, "the last segment"


@pytest.mark.parametrize("damage", ["empty", "missing"])
def test_an_archiver_repairs_the_manifest(tmp_path, written, damage):
    node, original = written
    DAMAGES[damage](shutil.copytree(original, tmp_path / "archive") / "manifest")
    with Archiver(tmp_path).start(node) as archiver:
        archiver.wait()
        assert archiver.stop() == 0
    assert not archiver.status("--verify")["gaps"]
    assert [each["place"] for each in ctl("-p", node.port, "status")["archives"]] == archiver.place, "it has moved"

    (tmp_path / "archive/log/000003-000000000009").touch()  # of a run that has left the copy as it was
    DAMAGES[damage](tmp_path / "archive/manifest")
    assert "lacks the newest objects" in ctl("-p", node.port, "archive", *archiver.place, status=1)["error"]


FULL_DISK = """
import errno, os
from makoredis.copying.archive import stores
def used():
    return len(os.listdir(os.environ["PLACE"] + "/full"))
def replace_file(path, content, mode, size=used(), replace=stores.replace_file):
    if used() < size or replace_file.has_room:
        replace_file.has_room = True
        return replace(path, content, mode)
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
replace_file.has_room, stores.replace_file = False, replace_file
"""
"""Nothing can be written until something is deleted."""


def test_a_shorter_keep_makes_room_on_a_full_disk(tmp_path, written, target, monkeypatch):
    node, place = written[0], shutil.copytree(written[1], tmp_path / "archive")
    monkeypatch.setenv("PLACE", str(place))
    with Archiver(tmp_path).start(node) as archiver:
        second_ts = ts_of(archiver.status()["full_backups"][1]["at"])
        wait_for(lambda: archiver.wait() > second_ts + 1_000_000, "the first full backup is not needed for a second")
        archiver.stop()
        archiver.program = FULL_DISK + QUICK
        archiver.start(node)
        wait_for(lambda: "No space left on device" in archiver.output(), "the full disk is reported")
        assert archiver.stop() == 0 and len(list(place.glob("full/*"))) == 2
        archiver.start(node, "--keep", "1s").wait()
        assert archiver.stop() == 0 and len(list(place.glob("full/*"))) == 1
    assert not archiver.status("--verify")["gaps"]
    assert archiver.restore(target, "latest")["keys"] == 100


def test_an_archive_of_0_2_0_is_restored_and_continued(tmp_path, tmp_path_factory, target):
    release, key = extract_release(tmp_path_factory.getbasetemp() / "0.2.0", VERSION_0_2_0), tmp_path / "key"
    key.write_bytes(bytes(range(32)))
    cluster = UpgradableCluster(tmp_path, 1, shards=2, disk_ballast_bytes=0).use(release)
    with cluster.start(), Archiver(tmp_path, key=key) as archiver:
        node, moments = cluster[1], []

        def write():
            with node.client() as client:
                client.set(f"key:{len(moments)}", 1)
            moments.append(archiver.wait())

        archiver.start(node, tree=release)
        write()
        write()
        archiver.kill()
        assert not (tmp_path / "archive/manifest.copy").exists()
        assert archiver.restore(target, moments[-1])["keys"] == 2
        node.stop()
        cluster.use(None).start()
        archiver.start(node)
        write()
        write()
        ctl("-p", node.port, "finalize")
        write()
        assert [each["id"] for each in ctl("-p", node.port, "status")["archives"]] == [archiver.status()["id"]]
        assert archiver.stop() == 0
    assert not archiver.status("--verify")["gaps"]
    assert [archiver.restore(target, ts)["keys"] for ts in moments] == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("size", [1000, pytest.param((1 << 31) + 1, marks=pytest.mark.long)])
def test_an_object_is_encrypted_in_parts(monkeypatch, size):
    monkeypatch.setattr(sealing, "COMPRESSION_LEVEL", 0)
    monkeypatch.setattr(sealing, "CIPHER_BYTES", min(sealing.CIPHER_BYTES, size // 7))
    content = os.urandom(1000).ljust(size)
    assert sealing.unseal(sealing.seal(content, "name", b"key"), "name", b"key", "") == content
