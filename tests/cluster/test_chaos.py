"""Runs some fixed seeds of the random test on real processes. Each has its own process, which preloads a library."""

import subprocess
import sys

import pytest

from tests.sim.seeds import few_of
from tools.server_command import ROOT


def chaos(*words):
    command = [sys.executable, "-m", "tools.chaos", "--runs", "1", "--shrink-seconds", "0", *map(str, words)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0 and "1 runs, 0 failed" in done.stdout, done.stdout + done.stderr


@pytest.mark.parametrize("seed", few_of(20, 1))
def test_nothing_is_wrong(seed):
    chaos("--seed", 6 + seed)


@pytest.mark.release
def test_transactions_over_shards_survive_faults():
    chaos("--seed", 1, "--only", "lists,multi,races,nodes=3,shards=3,crowd,listeners,kill,power-cut,pause,partition")


@pytest.mark.long
@pytest.mark.parametrize("preset", ["faults", "shards", "placement", "bank", "upgrade"])
def test_nothing_is_wrong_with_a_preset(preset):
    chaos(preset, "--seed", 1)
