"""`make run` beside a build, and what `setup.py` compiles again, on a project of three small modules."""

import os
import re
import shutil
import signal
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.cluster.processes import wait_for
from tools.server_command import ROOT

PROJECT = '[project]\nname = "small"\nversion = "1"\n[tool.setuptools]\npackages = ["resp", "makoredis.base"]\n'
SERVER = [sys.executable, "-c", "import sys; print('ready', flush=True); sys.stdin.read()"]


@pytest.fixture
def project(tmp_path: Path) -> Path:
    for folder in ("tools", "resp", "makoredis", "makoredis/base"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "__init__.py").touch()
    shutil.copy(ROOT / "tools/build.py", tmp_path / "tools")
    (tmp_path / "pyproject.toml").write_text(PROJECT)
    return tmp_path


def build(project: Path) -> tuple[list[str], list[str]]:
    """The groups that were compiled, and the wheel's libraries."""
    command = [sys.executable, "-m", "tools.build", "wheel"]
    output = subprocess.run(command, cwd=project, check=True, capture_output=True, text=True).stdout
    [wheel] = (project / "build/wheels").glob("*/*.whl")
    libraries = [name.partition(".")[0] for name in zipfile.ZipFile(wheel).namelist() if name.endswith(".so")]
    return sorted(re.findall(r"compiling (\S+)", output)), sorted(libraries)


@pytest.mark.long
def test_only_the_changed_group_is_compiled_again(project: Path) -> None:
    hot = 'HOT = {"resp": "*", "makoredis/base": "*"}'
    (project / "setup.py").write_text(re.sub(r"(?ms)^HOT = \{.*?^\}", hot, (ROOT / "setup.py").read_text()))
    code = "def first(data: bytes, text: str) -> int:\n    return data[0] + ord(text[0])\n"  # needs optional headers
    for name in ("resp/one", "resp/two", "resp/messages", "makoredis/base/three"):
        (project / f"{name}.py").write_text(code)
    base = ["makoredis/base/hot__mypyc", "makoredis/base/three"]
    assert build(project) == (["makoredis/base", "resp"], [*base, "resp/hot__mypyc", "resp/one", "resp/two"])
    (project / "resp/two.py").unlink()
    assert build(project) == (["resp"], [*base, "resp/hot__mypyc", "resp/one"])
    assert build(project)[0] == []


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_the_build_ends_with_the_server_and_leaves_nothing(project: Path, number: int) -> None:
    """The build is a setup.py that never ends. Its priority is raised, or a busy machine would never run it."""
    stuck = "import os, pathlib, time\npathlib.Path('pid').write_text(f'{os.getpid()} {os.nice(0)}')\ntime.sleep(600)"
    (project / "setup.py").write_text(stuck)
    tool = project / "tools/build.py"
    tool.write_text(tool.read_text().replace("os.nice(19)", "os.nice(1)").replace("SCHED_IDLE", "SCHED_OTHER"))
    (project / "tmp").mkdir()
    with subprocess.Popen(
        [sys.executable, "-m", "tools.build", "beside", *SERVER],
        cwd=project,
        env=os.environ | {"TMPDIR": str(project / "tmp")},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as server:
        assert server.stdout.readline().startswith("Serving from the sources") and server.stdout.readline() == "ready\n"
        noted = project / "pid"
        pid, niceness = map(int, wait_for(lambda: noted.exists() and noted.read_text(), "the build runs").split())
        assert niceness == min(19, os.nice(0) + 1)
        os.killpg(server.pid, number)
        server.stdin.close()  # a test runner may have SIGINT ignored
        assert server.stdout.read() == ""
    wait_for(lambda: not is_running(pid), "the build has ended")
    assert not [*(project / "tmp").iterdir(), *(project / "build/wheels").iterdir()]
