"""The power fails at each sync of a node's life. It starts again by itself, with all that it has acknowledged."""

import shutil
import sys
from random import Random

import pytest
import redis

import makoredis
from tests.cluster.processes import ROOT, wait_for
from tests.crash.power import Recorder, write_tree
from tools.ports import free_ports

SIZES = (10, 10_000, 100_000, 400_000)
"""Within a page; over pages; over blocks of the log; too large for a copy beside it."""


def live(recorder, folder, data, acknowledged):
    """Founds a node, writes, changes users, saves, restarts, writes, and stops."""
    (port,), rng = free_ports(1), Random(1)
    (folder / "node.yml").write_text("disk_ballast_bytes: 0\ndisk_free_bytes_min: 0\n")
    words = [sys.executable, "-m", "makoredis", "--config", folder / "node.yml", "--port", str(port), "--dir", data]
    for run in range(2):
        process = recorder.start(words, cwd=ROOT)
        try:
            with redis.Redis(port=port, retry=None, socket_timeout=60) as client:
                wait_for(client.dbsize if run else client.ping, "the node serves")
                for step in ("first", "second"):
                    for size in SIZES:
                        key, value = f"{run} {step} {size}".encode(), rng.randbytes(size)
                        client.set(key, value)
                        acknowledged[key] = value
                    client.execute_command("ACL SETUSER", f"{step}{run}")
                    if step == "first":
                        client.save()
        finally:
            process.terminate()
            assert process.wait(60) == 0


@pytest.fixture
def moments(tmp_path_factory):
    folder, acknowledged = tmp_path_factory.mktemp("power"), {}
    (folder / "disk").mkdir()
    recorder = Recorder(folder, folder / "disk", acknowledged.copy)
    try:
        live(recorder, folder, folder / "disk" / "srv" / "data", acknowledged)
    finally:
        recorder.close()
    assert len(recorder.moments) > len(acknowledged) == 4 * len(SIZES)
    return recorder.moments


def check(moment, name, tree, folder):
    write_tree(folder / "disk", tree)
    try:
        with makoredis.open(folder / "disk" / "srv" / "data") as db:
            lost = [key for key, value in moment.promised.items() if db.get(key) != value]
            db.put(b"later", b"write")
    except makoredis.DatabaseError as error:
        return f"{name}: {error}"
    finally:
        shutil.rmtree(folder / "disk")
    return f"{name}: lost {lost}" if lost else None


@pytest.mark.long
def test_every_cut(moments, tmp_path):
    failures, rng = [], Random(2)
    for number, moment in enumerate(moments):
        tried = []
        for name, tree in moment.outcomes(rng):
            if tree not in tried:
                tried.append(tree)
                failures.append(check(moment, f"sync {number}, {name}", tree, tmp_path))
    assert not any(failures), "\n".join(filter(None, failures))
