"""The command behind `make sim`."""

from collections import Counter
from types import SimpleNamespace

import pytest

from tests.sim import run


def test_several_processes_give_the_outcomes_of_one() -> None:
    runs = [(seed, "model") for seed in (3, 4, 5)]
    one = run.parse_arguments(["--shards", "1"])
    alone, spread = (sorted(each._replace(cpu_seconds=0) for each in run.run_all(runs, one, jobs)) for jobs in (1, 2))
    assert spread == alone and len(alone) == len(runs)


def test_a_world_that_cannot_start_fails_and_the_other_seeds_run(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(run.hunt, "play", lambda plan: 1 / 0)
    assert run.main(["--kind", "foretold", "--first", "7", "--seeds", "2", "--jobs", "1"]) == 1
    output = capsys.readouterr().out
    assert "ZeroDivisionError" in output and "make sim SEED=8 ARGS='--kind foretold --sources'" in output
    assert "foretold: 2 runs, 2 failed" in output


@pytest.fixture
def ran(monkeypatch: pytest.MonkeyPatch) -> list[tuple[int, str]]:
    """The runs so far, on a clock of their own: `model` takes one second, and other kinds take nine."""
    runs, now = [], [0.0]

    def timed(seed: int, kind: str, options: object) -> run.Outcome:
        seconds = 1 if kind == "model" else 9
        runs.append((seed, kind))
        now[0] += seconds
        return run.Outcome(seed, kind, [], "", 0, seconds)

    monkeypatch.setattr(run, "run", timed)
    monkeypatch.setattr(run, "time", SimpleNamespace(monotonic=lambda: now[0]))
    return runs


def test_kinds_share_half_an_hour(ran: list[tuple[int, str]], capsys: pytest.CaptureFixture[str]) -> None:
    assert run.main(["--kind", "model", "--kind", "foretold", "--jobs", "1"]) == 0
    assert Counter(kind for _, kind in ran) == {"model": 900, "foretold": 100}
    assert "all: 1000 runs, 0 failed" in capsys.readouterr().out


def test_seeds_are_fresh_and_every_kind_runs(ran: list[tuple[int, str]]) -> None:
    for _ in range(2):
        run.main(["--runs", str(len(run.KINDS)), "--jobs", "1"])
    assert [kind for _, kind in ran] == [*run.KINDS, *run.KINDS]
    assert len({seed for seed, _ in ran}) == len(ran)


def test_a_count_of_seeds_starts_at_zero_and_has_no_time_limit(ran: list[tuple[int, str]]) -> None:
    run.main(["--kind", "foretold", "--seeds", "300", "--jobs", "1"])
    assert ran == [(seed, "foretold") for seed in range(300)]
