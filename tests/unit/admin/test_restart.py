"""The decisions of `makoredis restart`, on a model of the hosts. test_restart_command.py has real nodes and ssh."""

import io
import tarfile
from pathlib import Path

import pytest

from makoredis.admin.init import restart
from makoredis.client.wire import Failed, Refused
from makoredis.command_line import main

PROGRESS = Path("makoredis-cluster/operator/restart.json")


def write_package(path, **scripts):
    with tarfile.open(path, "w:gz") as package:
        for name, text in scripts.items():
            member = tarfile.TarInfo(f"makoredis-0.0.0/bin/{name}")
            member.size, member.mode = len(text), 0o755
            package.addfile(member, io.BytesIO(text.encode()))
    return path


class Killed(BaseException):
    pass


class Hosts:
    """Node `a` leads. A node is down while it runs a version that is `broken` for it."""

    def __init__(self):
        self.linked, self.running = dict.fromkeys("abc", "old"), dict.fromkeys("abc", "old")
        self.kept, self.broken, self.restarts, self.steps_left, self.archived = {}, set(), [], -1, 0
        self.archiver = "old"

    def down(self):
        return [host for host in "abc" if (host, self.running[host]) in self.broken]

    def ssh(self, host, step, *words, stdin=None):
        if step == "keep":
            self.kept.setdefault((host, words[0]), self.linked[host])
        elif step in ("link", "restore"):
            self.linked[host] = "new" if step == "link" else self.kept[host, words[0]]
        elif words == (restart.ARCHIVER_UNIT,):
            self.archiver = self.linked[host]
        elif step == "restart":
            assert {*self.down()} <= {host}, "two nodes are down"
            self.running[host] = self.linked[host]
            self.restarts.append(host)
        self.steps_left -= 1
        if not self.steps_left:
            raise Killed
        if words == (restart.NODE_UNIT,) and host in self.down():
            raise Failed("it does not start")
        return "/opt/new\n"

    def ask(self, host, *words):
        if host in self.down():
            raise Refused("no server")
        self.archived += ("archiver", self.archiver) not in self.broken
        status = {"answered_by": host, "shards": [{"leader": "a"}], "archives": [{"restorable_ts": self.archived}]}
        return status | {"warnings": [], "verdict": "degraded" if self.down() else "healthy", "reasons": self.down()}


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert main(["init", "--hosts", "a,b,c"]) == 0
    write_package("new.tar.gz", makoredis="new")
    hosts = Hosts()
    monkeypatch.setattr(restart.Restart, "_ssh", hosts.ssh)
    monkeypatch.setattr(restart.Restart, "_ask", hosts.ask)
    for name in ("STEADY_SECONDS", "POLL_SECONDS"):
        monkeypatch.setattr(restart, name, 0)
    return hosts


def upgrade():
    return main(["restart", "--package", "new.tar.gz", "--timeout", "0.01"])


def test_the_leader_goes_last_and_later_hosts_get_the_package(hosts):
    assert upgrade() == 0
    assert hosts.restarts == [*"bca"] and {*hosts.running.values(), hosts.archiver} == {"new"}
    assert Path("makoredis-cluster/package.tar.gz").read_bytes() == Path("new.tar.gz").read_bytes()
    assert not PROGRESS.exists()


def test_without_a_package_no_version_changes(hosts):
    assert main(["restart"]) == 0
    assert hosts.restarts == [*"bca"] and {*hosts.linked.values()} == {"old"}


def test_a_degraded_cluster_is_refused(hosts):
    hosts.broken.add(("c", "old"))
    assert upgrade() == 1 and not hosts.kept and not hosts.restarts


@pytest.mark.parametrize("broken", ["", "c"])
@pytest.mark.parametrize("steps", range(1, 13))
def test_a_run_that_is_killed_after_any_step_ends_as_one_that_is_not(hosts, steps, broken):
    hosts.steps_left, hosts.broken = steps, {(broken, "new")}
    with pytest.raises(Killed):
        upgrade()
    assert upgrade() == bool(broken)
    expected = {"a": "old", "b": "new", "c": "old"} if broken else dict.fromkeys("abc", "new")
    assert hosts.running == hosts.linked == expected and not PROGRESS.exists()


def test_a_continued_run_stops_no_node_while_another_is_down_and_takes_no_other_package(hosts, capsys):
    hosts.steps_left = 7
    with pytest.raises(Killed):
        upgrade()
    assert main(["restart"]) == 1 and "another --package" in capsys.readouterr().err
    hosts.broken.add(("a", "old"))
    assert upgrade() == 1 and not hosts.restarts and PROGRESS.exists()


def test_an_archiver_that_does_not_advance_gets_its_old_version_back(hosts):
    hosts.broken.add(("archiver", "new"))
    assert upgrade() == 1 and hosts.archiver == "old" and {*hosts.running.values()} == {"new"}
    hosts.broken.clear()
    assert upgrade() == 0 and hosts.archiver == "new" and hosts.restarts == [*"bca"]


@pytest.mark.parametrize("command", [["restart"], ["init"], ["init", "other", "--hosts", "a,b,c"]])
def test_a_file_that_is_no_whole_package_is_refused(hosts, capsys, command):
    Path("cut").write_bytes(write_package(Path("whole"), makoredis=str([*range(9999)])).read_bytes()[:5000])
    write_package("sources", other="")
    Path("text").write_text("text")
    for name in ("cut", "sources", "text", "missing", "."):
        with pytest.raises(SystemExit):
            main([*command, "--package", name])
        assert f"--package: {name}" in capsys.readouterr().err
    assert not hosts.kept and not Path("other").exists()
