"""`makobench steady` starts each job on a real server. Its figures are not judged here."""

import re
import sys

import pytest

from makobench.cli import main

TINY = ["--keys", "2000", "--rate", "200", "--seconds", "0.3", "--rounds", "1"]


@pytest.mark.release
@pytest.mark.parametrize(
    ("kind", "jobs"),
    [
        ("single", "backup expiry move"),
        pytest.param("single", "checkpoint unlink flush eviction index", marks=pytest.mark.long),
        pytest.param("shards", "move replica", marks=pytest.mark.long),
    ],
)
def test_each_job_has_two_figures_where_it_applies(kind, jobs, capsys):
    program = ["--makoredis", f"{sys.executable} -m makoredis"]
    program += ["--makoctl", f"{sys.executable} -m makoredis.admin.ctl.makoctl"]
    assert main(["steady", *TINY, *program, "--on", kind, "--during", *jobs.split()]) == 0
    measured = re.findall(r"^\| *(\w+) *\| *[\d.]+, [\d.]+", capsys.readouterr().out, re.MULTILINE)
    assert measured == [job for job in jobs.split() if (kind, job) != ("single", "move")]
