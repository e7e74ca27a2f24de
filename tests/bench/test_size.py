"""`makobench size`, at a tiny scale."""

import re
import shutil

import pytest

from tests.bench.conftest import PROGRAM, makobench


@pytest.mark.skipif(not shutil.which("redis-server"), reason="no redis-server")
def test_both_servers_are_filled_killed_and_compared():
    done = makobench("size", "--scale", 0.001, "--seconds", 0.3, *PROGRAM)
    assert done.returncode == 0, done.stderr
    assert "2,000 strings, 300 hashes" in done.stdout
    assert re.search(r"^\| restart after kill -9, s +\| +[\d.]+ \| +[\d.]+ ", done.stdout, re.MULTILINE)
