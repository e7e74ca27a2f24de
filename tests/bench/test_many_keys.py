"""The comparison with another build notices a loss in one row, and a small loss in all rows."""

from makobench.many_keys import regressions, report

BEFORE = {f"row {number}": (10.0, 2.0) for number in range(12)}


def test_one_slow_row_or_a_slow_mean_is_a_regression():
    assert regressions(BEFORE | {"row 1": (14.0, 2.0), "row 2": (1.0, 2.0)}, BEFORE) == []
    assert regressions(BEFORE | {"row 1": (16.0, 2.0)}, BEFORE) == ["row 1: 1.60 times the CPU time of the other build"]
    [line] = regressions(dict.fromkeys(BEFORE, (12.0, 2.0)), BEFORE)
    assert line.startswith("the geometric mean: 1.20 times")


def test_the_report_has_the_ratio_to_each_other_server():
    text = " ".join(report({"DEL": (8.0, 2.0)}, {"DEL": (16.0, 2.0)}).split())
    assert "| DEL | 8.0 | 2.0 | 4.0 | 16.0 | 0.50 |" in text
