"""`make run` takes an interpreter for which plyvel can be installed, or says in one line what to install."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tools.server_command import ROOT

# An interpreter that runs the script's probes as on another machine, and notes its name instead of making a venv.
INTERPRETER = """#!{python} -S
import pathlib, platform, sys, venv
if sys.argv[1:3] == ["-m", "venv"]:
    pathlib.Path(sys.argv[-1]).mkdir()
    pathlib.Path(sys.argv[-1], "made-by").write_text(sys.argv[0])
elif "def work" in sys.argv[2] and (times := pathlib.Path(sys.argv[0] + ".times")).exists():
    first, _, rest = times.read_text().partition(" ")
    times.write_text(rest or first)
    print(first)
elif sys.argv[2] != "import ensurepip":
    sys.version_info = {version}
    platform.machine = lambda: {machine!r}
    platform.libc_ver = lambda: ("glibc", "2.36")
    exec(sys.argv[2])
"""


def make_venv(
    folder: Path, minors: list[int], machine: str, *, has_headers: bool, chosen: str = ""
) -> tuple[list[str], str | None]:
    """The lines of errors, and the interpreter that made the environment."""
    for program in ("sort", "sed", "rm"):
        (folder / program).symlink_to(shutil.which(program))
    for minor in minors:
        path = folder / (f"python3.{minor}" if minor < 15 else "python3")
        path.write_text(INTERPRETER.format(python=sys.executable, version=(3, minor), machine=machine))
        path.chmod(0o755)
    environment = {"PATH": str(folder), "CXX": shutil.which("true" if has_headers else "false"), "PYTHON": chosen}
    command = ["/bin/sh", ROOT / "tools/make_venv.sh", folder / "venv"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    maker = None if done.returncode else Path((folder / "venv/made-by").read_text()).name
    return done.stderr.splitlines(), maker


def test_an_interpreter_without_a_wheel_is_passed_over(tmp_path: Path) -> None:
    assert make_venv(tmp_path, [12, 15], "x86_64", has_headers=False) == ([], "python3.12")


def test_a_moment_of_load_does_not_select_the_slower_interpreter(tmp_path: Path) -> None:
    (tmp_path / "python3.11.times").write_text("5500")
    (tmp_path / "python3.12.times").write_text("7200 7300 4000")
    assert make_venv(tmp_path, [11, 12], "x86_64", has_headers=False) == ([], "python3.12")


@pytest.mark.parametrize(("minor", "machine"), [(14, "x86_64"), (11, "aarch64")])
def test_with_a_wheel_no_headers_are_needed(tmp_path: Path, minor: int, machine: str) -> None:
    assert make_venv(tmp_path, [minor], machine, has_headers=False) == ([], f"python3.{minor}")


def test_with_headers_no_wheel_is_needed(tmp_path: Path) -> None:
    assert make_venv(tmp_path, [12], "riscv64", has_headers=True) == ([], "python3.12")


@pytest.mark.parametrize(
    ("minors", "machine", "chosen", "package"),
    [
        ([15], "x86_64", "", "libleveldb-dev"),
        ([11, 12], "riscv64", "", "libleveldb-dev"),
        ([12, 15], "x86_64", "python3", "libleveldb-dev"),
        ([10], "x86_64", "", "python3-venv"),
        ([10, 12], "x86_64", "python3.10", "python3-venv"),
    ],
)
def test_one_line_says_what_to_install(
    tmp_path: Path, minors: list[int], machine: str, chosen: str, package: str
) -> None:
    (line,), maker = make_venv(tmp_path, minors, machine, has_headers=False, chosen=chosen)
    assert package in line and maker is None
    assert not (tmp_path / "venv").exists()
