"""`make release-check` resumes, and passes only when all parts have."""

from tools.release_check import check


def test_a_second_call_runs_only_what_has_not_ended(tmp_path, capsys):
    parts = {"first": "echo once", "second": f"test -e {tmp_path}/fixed"}
    assert check(parts, ["first"], tmp_path) == 1 and "second     not run" in capsys.readouterr().out
    assert check(parts, [], tmp_path) == 1 and "second     FAILED" in capsys.readouterr().out
    (tmp_path / "fixed").touch()
    assert check(parts, [], tmp_path) == 1, "a failure is not forgotten by itself"
    assert check(parts, ["second"], tmp_path) == 0
    assert (tmp_path / "first.log").read_text() == "once\n"
