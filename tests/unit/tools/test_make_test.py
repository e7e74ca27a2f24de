"""`make test` has tests of every kind, and CI's two commands together run each file exactly once."""

import os
import shlex
import shutil
import subprocess
from itertools import pairwise
from pathlib import Path

import pytest

from tools.server_command import ROOT

pytestmark = pytest.mark.skipif(not shutil.which("make"), reason="needs make")
FILES = sorted(path.relative_to(ROOT) for path in (ROOT / "tests").rglob("test_*.py"))


def files_of(*words):
    """The files that a target's lanes name, without the second run of the differential tests through shards."""
    command = ["make", "--dry-run", "--assume-old=setup", *words]
    environment = {"PATH": os.environ["PATH"]}  # without the variables of a make that runs this test
    output = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=True).stdout
    found = []
    for lane in (shlex.split(line) for line in output.splitlines() if "-m pytest" in line and "SHARDS=" not in line):
        paths = [(before, Path(word)) for before, word in pairwise(lane) if word.startswith("tests/")]
        assert all((ROOT / path).exists() for _, path in paths), lane
        ignored = {path for before, path in paths if before == "--ignore"}
        named = {path for before, path in paths if before != "--ignore"} or {Path("tests")}
        assert not named & ignored, "pytest would run these"
        found += [file for file in FILES if named & {file, *file.parents} and not ignored & {file, *file.parents}]
    return sorted(found)


def test_the_two_parts_are_all_tests():
    assert sorted(files_of("test") + files_of("test-all", "AFTER_TEST=1")) == files_of("test-all") == FILES


def test_the_short_part_has_every_kind():
    assert {file.parts[1] for file in files_of("test")} == {file.parts[1] for file in FILES}
