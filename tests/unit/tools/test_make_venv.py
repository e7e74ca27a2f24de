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
    folder: Path, paths: list[str], machine: str, *, has_headers: bool, chosen: str = ""
) -> tuple[list[str], str | None]:
    """Returns the lines of errors, and which of the interpreters, such as `a/python3.14`, made the environment."""
    for program in ("sort", "sed", "rm"):
        (folder / program).symlink_to(shutil.which(program))
    for path in paths:
        write_interpreter(folder / path, int(path.rpartition(".")[2]), machine)
    search_path = ":".join([str(folder), *(str((folder / path).parent) for path in paths)])
    environment = {"PATH": search_path, "CXX": shutil.which("true" if has_headers else "false"), "PYTHON": chosen}
    command = ["/bin/sh", ROOT / "tools/make_venv.sh", folder / "venv"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    maker = None if done.returncode else str(Path((folder / "venv/made-by").read_text()).relative_to(folder))
    return done.stderr.splitlines(), maker


def write_interpreter(path: Path, minor: int, machine: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(INTERPRETER.format(python=sys.executable, version=(3, minor), machine=machine))
    path.chmod(0o755)


@pytest.mark.parametrize("has_headers", [False, True])
def test_other_versions_are_passed_over(tmp_path: Path, has_headers: bool) -> None:
    paths = ["python3.13", "python3.14", "python3.15"]
    assert make_venv(tmp_path, paths, "x86_64", has_headers=has_headers) == ([], "python3.14")


def test_a_moment_of_load_does_not_select_the_slower_interpreter(tmp_path: Path) -> None:
    for name, times in (("a", "5500"), ("b", "7200 7300 4000")):
        (tmp_path / name).mkdir()
        (tmp_path / name / "python3.14.times").write_text(times)
    assert make_venv(tmp_path, ["a/python3.14", "b/python3.14"], "x86_64", has_headers=False) == ([], "b/python3.14")


@pytest.mark.parametrize("machine", ["x86_64", "aarch64"])
def test_with_a_wheel_no_headers_are_needed(tmp_path: Path, machine: str) -> None:
    assert make_venv(tmp_path, ["python3.14"], machine, has_headers=False) == ([], "python3.14")


@pytest.mark.parametrize(
    ("path", "machine", "chosen"),
    [("python3.14", "riscv64", ""), ("python3.15", "x86_64", "python3.15"), ("python3.15", "x86_64", "")],
)
def test_with_headers_no_wheel_is_needed(tmp_path: Path, path: str, machine: str, chosen: str) -> None:
    assert make_venv(tmp_path, [path], machine, has_headers=True, chosen=chosen) == ([], path)


@pytest.mark.parametrize(
    ("paths", "machine", "chosen", "needed"),
    [
        (["python3.15"], "x86_64", "", "python3.14"),
        (["python3.15"], "x86_64", "", "libleveldb-dev"),
        (["python3.14"], "riscv64", "", "libleveldb-dev"),
        (["python3.14", "python3.15"], "x86_64", "python3.15", "libleveldb-dev"),
        (["python3.13"], "x86_64", "", "python3.14"),
        (["python3.13", "python3.14"], "x86_64", "python3.13", "python3.14"),
    ],
)
def test_one_line_says_what_to_install(
    tmp_path: Path, paths: list[str], machine: str, chosen: str, needed: str
) -> None:
    (line,), maker = make_venv(tmp_path, paths, machine, has_headers=False, chosen=chosen)
    assert needed in line and maker is None
    assert not (tmp_path / "venv").exists()


def test_an_environment_with_an_older_python_is_refused_and_kept(tmp_path: Path) -> None:
    write_interpreter(tmp_path / "venv/bin/python", 11, "x86_64")
    (line,), _ = make_venv(tmp_path, ["python3.14"], "x86_64", has_headers=False)
    assert f"remove {tmp_path / 'venv'}" in line
    assert (tmp_path / "venv/bin/python").exists()
