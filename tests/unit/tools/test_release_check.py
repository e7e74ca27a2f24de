"""`make release-check` resumes, and passes only when all parts have."""

import sys

from tools.release_check import check, meaning_of


def test_a_second_call_runs_only_what_has_not_ended(tmp_path, capsys):
    parts = {"first": "echo once", "second": f"test -e {tmp_path}/fixed"}
    assert check(parts, ["first"], tmp_path) == 1 and "second     not run" in capsys.readouterr().out
    assert check(parts, [], tmp_path) == 1 and "second     FAILED" in capsys.readouterr().out
    (tmp_path / "fixed").touch()
    assert check(parts, [], tmp_path) == 1, "a failure is not forgotten by itself"
    assert check(parts, ["second"], tmp_path) == 0
    assert (tmp_path / "first.log").read_text() == "once\n"


def test_it_fails_for_a_mark_that_no_part_has_reached(tmp_path, capsys):
    program = "from tests.sim.marks import recording\nwith recording() as marks: marks.add('met')"
    parts = {"first": f'{sys.executable} -c "{program}"'}
    assert check(parts, [], tmp_path, ["met"]) == 0
    assert check(parts, [], tmp_path, ["met", "missed"]) == 1 and "reached 'missed'" in capsys.readouterr().out


def test_only_a_change_of_the_program_voids_the_check(tmp_path):
    def meaning(name, text):
        (tmp_path / name).write_text(text)
        return meaning_of(tmp_path / name)

    plain = meaning("a.py", "LIMIT = 1\nclass A:\n    def f(self):\n        return 'x'\n")
    explained = '"A."\nLIMIT = 1  # one\n"B."\nclass A:\n "C."\n def f(self):\n  "D."\n  return "x"\n'
    assert meaning("a.py", explained) == plain
    assert meaning("a.py", explained.replace('"x"', '"y"')) != plain
    assert meaning("a.toml", "a = 1  # one\n") == meaning("a.toml", "a = 1\n") != meaning("a.toml", "a = 2\n")
    assert meaning("a.md", "One.") == meaning("a.md", "Two.")
    assert meaning("a.lua", "return 1") != meaning("a.lua", "return 2")
