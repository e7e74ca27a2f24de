"""The command behind `make sim`."""

import pytest

from tests.sim import run


def test_several_processes_give_the_outcomes_of_one() -> None:
    runs = [(seed, "model") for seed in (3, 4, 5)]
    alone, spread = (sorted(each[:-1] for each in run.run_all(runs, 1, jobs)) for jobs in (1, 2))
    assert spread == alone and len(alone) == len(runs)


def test_a_world_that_cannot_start_fails_and_the_other_seeds_run(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(run.SERVERS, "crowd", lambda seed, shards: 1 / 0)
    assert run.main(["--kind", "crowd", "--first", "7", "--seeds", "2", "--jobs", "1"]) == 1
    output = capsys.readouterr().out
    assert "ZeroDivisionError" in output and "make sim SEED=8 ARGS='--kind crowd'" in output
    assert "crowd: 2 runs, 2 failed" in output
