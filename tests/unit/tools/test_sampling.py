"""The default run has a sample of a costly test's cases, and the release check has all the others."""

import subprocess
import sys
from itertools import product

import pytest

from tests.sampling import choose
from tools.server_command import ROOT

TEST = """
import pytest

@pytest.mark.sample(3)
@pytest.mark.parametrize("nodes", [1, 3, pytest.param(5, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", [["a"], ["b"], ["c"]], ids=["a", "b", "c"])
def test_it(nodes, kind):
    pass
"""


@pytest.mark.parametrize("sizes", [(5, 3, 2), (2, 2), (2, 6, 2), (4,), (3, 3, 3)])
def test_a_sample_as_large_as_the_longest_list_has_every_value(sizes):
    cases = [dict(enumerate(values)) for values in product(*map(range, sizes))]
    chosen = choose(cases, max(sizes))
    assert len(chosen) == max(sizes)
    assert [len({cases[at][name] for at in chosen}) for name in range(len(sizes))] == list(sizes)


def test_each_case_runs_either_by_default_or_in_the_release_check(tmp_path):
    (tmp_path / "test_it.py").write_text(TEST)

    def collect(*words):
        words = [sys.executable, "-m", "pytest", "-c", "pyproject.toml", "-p", "tests.conftest", "--co", *words]
        output = subprocess.check_output([*words, tmp_path], cwd=ROOT, text=True)
        return [line.partition("[")[2].rstrip("]") for line in output.splitlines() if "::" in line]

    default, release = collect(), collect("-m", "release and not long")
    assert len(default) == 3
    assert sorted(default + release) == ["a-1", "a-3", "b-1", "b-3", "c-1", "c-3"]
