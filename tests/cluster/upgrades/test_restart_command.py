"""`makoredis restart` upgrades a cluster of the last release under load, by OpenSSH. A stand-in plays systemd.

The package runs the present sources. MAKOREDIS_PACKAGE names a real one to take instead.
"""

import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from makoredis.version import PREVIOUS_VERSION, VERSION
from tests.cluster.deployment.test_init import FOLDER, Operator, machines
from tests.cluster.processes import ROOT, WAIT_SECONDS, wait_for
from tests.cluster.release import LAST_RELEASE
from tests.cluster.upgrades.test_release import sources_of
from tests.unit.admin.test_restart import write_package

__all__ = ["machines"]
pytestmark = pytest.mark.release
LOAD = """
import os, time, redis
profile = dict(line.strip().split("=", 1) for line in open("makoredis-cluster/operator/app.profile"))
tls = {"ssl": True, "ssl_ca_certs": "makoredis-cluster/operator/ca.crt", "socket_timeout": 30}
sentinel = redis.Sentinel([(host, 26379) for host in "abc"], sentinel_kwargs=tls)
retry = redis.Redis().get_retry()  # that of an ordinary client
client = sentinel.master_for("makoredis", username="app", password=profile["MAKOREDIS_PASSWORD"], retry=retry, **tls)
count = 0
while not os.path.exists("stop"):
    client.sadd("acknowledged", count)
    count += 1
    time.sleep(0.02)
assert client.scard("acknowledged") == count > 0
"""


def packages(machines, folder):
    """Returns a package that works, and one whose node does not start."""
    scripts = {name: machines["d"].path(f"/usr/local/bin/{name}").read_text() for name in ("makoredis", "makoctl")}
    good = os.environ.get("MAKOREDIS_PACKAGE") or write_package(folder / "good.tar.gz", **scripts)
    return Path(good).absolute(), write_package(folder / "bad.tar.gz", makoredis='#!/bin/sh\n[ "$1" = --version ]\n')


def start(operator, *words, **streams):
    return subprocess.Popen([operator.own.root / "enter", *map(str, words)], cwd=operator.own.root, **streams)


def versions(operator):
    return {node["client_address"][0]: node["version"] for node in operator.await_health("abc")["nodes"]}


def install_last_release(operator, tmp_path_factory):
    """Makes a folder and a cluster with the last release. Then the operator gets the present `makoredis`."""
    old, present = sources_of(LAST_RELEASE, tmp_path_factory), operator.own.path("/usr/local/bin/makoredis").read_text()
    for machine in (operator.machines[name] for name in (*"abc", "operator")):
        shutil.copytree(old, machine.path("/opt/old"))  # the units' users cannot enter pytest's folders
        for script in (machine.path(f"/usr/local/bin/{name}") for name in ("makoredis", "makoctl")):
            script.write_text(script.read_text().replace(f"={ROOT}:", "=/opt/old:"))
    operator.run("makoredis init --hosts a,b,c")
    operator.deploy("abc")
    assert set(versions(operator).values()) == {PREVIOUS_VERSION}
    operator.own.path("/usr/local/bin/makoredis").write_text(present)


@pytest.mark.skipif(not Path("/usr/sbin/sshd").exists(), reason="needs OpenSSH's server")
def test_an_upgrade_rolls_back_a_bad_package_and_continues_after_a_kill(machines, tmp_path, tmp_path_factory):
    operator, (good, bad) = Operator(machines), packages(machines, tmp_path)
    subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-f", tmp_path / "key"], check=True)
    for name in (*"abc", "operator"):
        machines[name].use_openssh(tmp_path / "key")
    install_last_release(operator, tmp_path_factory)
    ids = {node["client_address"][0]: node["id"] for node in operator.ctl("status")["nodes"]}
    operator.ctl(f"transfer {ids['a']} --shard all")

    with start(operator, "python", "-c", LOAD) as load:
        try:
            assert "b, which runs its old one again" in operator.run(f"makoredis restart --package {bad}", 1)
            assert set(versions(operator).values()) == {PREVIOUS_VERSION}
            with start(operator, "makoredis", "restart", "--package", good) as killed:
                link = machines["c"].path("/usr/local/bin/makoredis")
                wait_for(lambda: link.is_symlink() or killed.poll() is not None, "c has its turn", 4 * WAIT_SECONDS)
                killed.kill()
            time.sleep(1)
            output = operator.run(f"makoredis restart --package {good}")
            assert [line[0] for line in output.splitlines() if ": restarting the" in line] == ["c", "a", "c"], output
            assert "finalize" in output and set(versions(operator).values()) == {VERSION}
        finally:
            operator.own.path("stop").touch()
    assert load.returncode == 0, "no error has reached the client, and no write is lost"

    machines["b"].kill("makoredis@node")
    assert "Nothing was restarted" in operator.run("makoredis restart", 1)

    # The new scripts keep the layout of these hosts, and start the failed node.
    operator.run("makoredis init --renew")
    operator.deploy("bc")
    operator.await_health("abc")
    assert machines["c"].path("/etc/makoredis").stat().st_uid == 0


def test_a_folder_of_the_last_release_gets_a_host_and_moves_its_archiver(machines, tmp_path_factory):
    """The cluster is not finalized, so its users are still in the first hosts' files."""
    operator = Operator(machines)
    install_last_release(operator, tmp_path_factory)
    operator.run("makoredis init --add d")
    operator.deploy("d")
    operator.await_health("abcd")
    assert operator.ctl("--host d health", "status")["verdict"] == "healthy"

    operator.run("makoredis init --archiver a")
    assert machines["c"].run("systemctl", "disable", "--now", "makoredis-archive").returncode == 0
    shutil.move(machines["c"].path("/var/lib/makoredis-archive"), machines["a"].path("/var/lib"))
    operator.deploy("a")
    operator.await_health("abcd")

    # The installed unit stays, and reads a file of root's in that folder.
    operator.run("makoredis init --remove b")
    operator.run("makoredis init --add b")
    operator.deploy("b")
    assert machines["b"].path("/etc/makoredis").stat().st_uid == 0


def test_three_bare_hosts_become_a_cluster(machines, tmp_path):
    operator, (good, bad) = Operator(machines), packages(machines, tmp_path)
    for host in "abc":
        for name in ("makoredis", "makoctl"):
            machines[host].path(f"/usr/local/bin/{name}").unlink()
    operator.run(f"makoredis init --hosts a,b,c --package {good}")
    operator.deploy("abc")
    assert set(versions(operator).values()) == {VERSION}
    first = machines["a"].path("/usr/local/bin/makoredis").readlink()
    operator.run(f"makoredis init --package {bad}")
    assert "keep their version" in operator.run(f"{FOLDER}/deploy.sh a")
    assert machines["a"].path("/usr/local/bin/makoredis").readlink() == first
    assert len([*machines["a"].path("/opt").glob("makoredis-*")]) == 2
