"""`makobench size`, at a tiny scale."""

import re
import shlex
import shutil
import sys

import pytest

from tests.bench.conftest import PROGRAM, makobench


@pytest.mark.release
@pytest.mark.skipif(not shutil.which("redis-server"), reason="no redis-server")
def test_both_servers_are_filled_killed_and_compared():
    done = makobench("size", "--scale", 0.001, "--seconds", 0.3, *PROGRAM)
    assert done.returncode == 0, done.stderr
    assert "2,000 strings, 300 hashes" in done.stdout
    assert re.search(r"^\| restart after kill -9, s +\| +[\d.]+ \| +[\d.]+ ", done.stdout, re.MULTILINE)


SINGLE = ("node", "cold")
TINY = ("--scale", 0.0001, "--seconds", 0.3, *PROGRAM)
TASKS = ["load", "writes", "restart after kill -9", "backup", "replace a replica", "add a shard", "verify", "restore"]


@pytest.mark.release
@pytest.mark.parametrize("name", ["replicas", *(pytest.param(name, marks=pytest.mark.long) for name in SINGLE)])
def test_a_deployment_goes_through_all_tasks(name):
    makoctl = shlex.join([sys.executable, "-m", "makoredis.admin.ctl.makoctl"])
    done = makobench("size", "--deployment", name, "--makoctl", makoctl, *TINY)
    assert done.returncode == 0, done.stderr
    rows = re.findall(r"^\| ([a-z].*?) +\| +[\d.]+ \|.*\| +[\d,]+ \|$", done.stdout, re.MULTILINE)
    assert rows == [task for task in TASKS if name == "replicas" or task != "replace a replica"], done.stdout


@pytest.mark.release
@pytest.mark.parametrize(
    ("program", "message"),
    [("false", "makoctl backup ended with status 1"), ("true", "has other data after this task: restore")],
)
def test_a_task_that_fails_or_loses_data_ends_the_run(program, message):
    done = makobench("size", "--deployment", "node", "--makoctl", program, *TINY)
    assert done.returncode == 1 and message in done.stderr, done.stderr
