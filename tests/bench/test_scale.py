"""`makobench scale`, at a tiny size."""

import os
import re
from pathlib import Path

import pytest

from makobench import quota
from tests.bench.conftest import PROGRAM, makobench

TINY = ("--shards", 4, "--keys", 300, "--seconds", 0.5, "--rate", 100, *PROGRAM)


@pytest.mark.long
@pytest.mark.parametrize(
    ("part", "row"),
    [
        ("nodes", r"tpcc +\| +6 \| +0\.[2-8]\d \| +[\d,]+ \| +[\d,]+ \| +[\d.]+"),
        ("workers", r"2 +\| +[\d,]+ \| +[\d.]+"),
        ("changes", r"healing +\| +[\d.,]+ \| +[\d.]+ \| +0"),
        ("paxos", r"paxos +\| +[\d,]+ \| +[\d.]+"),
    ],
)
def test_each_part_prints_its_figures(part: str, row: str) -> None:
    done = makobench("scale", "--only", part, "--nodes", 3, 6, *TINY)
    assert done.returncode == 0, done.stderr
    assert re.search(rf"^\| {row} \|", done.stdout, re.MULTILINE), done.stdout


def test_a_machine_without_control_groups_has_no_quota(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "ROOT", tmp_path)
    with pytest.raises(quota.NoQuota, match="No such file"), quota.cpu_quota([os.getpid()], 0.5):
        pass
    assert not list(tmp_path.iterdir())
