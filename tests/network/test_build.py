"""What is installed: whether it is compiled, that it says so, and that it has the example configurations."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from tests.cluster.processes import ServerProcess
from tests.forked_process import run_forked
from tools.server_command import ROOT, server_command

EXAMPLES = sorted(path.stem for path in (ROOT / "conf").glob("*.yml"))
REQUIRE_COMPILED = "MAKOREDIS_REQUIRE_COMPILED"


def run(*words: object, cwd: Path = ROOT, **variables: str) -> "subprocess.CompletedProcess[str]":
    environment = {name: value for name, value in os.environ.items() if name != REQUIRE_COMPILED} | variables
    return subprocess.run(list(map(str, words)), cwd=cwd, env=environment, capture_output=True, text=True)


def output_of(*words: object, cwd: Path = ROOT, **variables: str) -> str:
    done = run(*words, cwd=cwd, **variables)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def build_of(server: ServerProcess) -> str:
    with redis.Redis(port=server.port) as client:
        return client.info("server")["makoredis_build"]


@pytest.fixture
def sources(tmp_path: Path) -> Path:
    """A copy of what a build needs, without what earlier builds have left."""
    for name in ("makoredis", "makobench", "resp", "conf"):
        shutil.copytree(ROOT / name, tmp_path / "sources" / name, True, shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "setup.py", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path / "sources")
    return tmp_path / "sources"


def test_sources_say_that_they_are_uncompiled() -> None:
    assert output_of(sys.executable, "-m", "makoredis", "--version").endswith(", uncompiled\n")


def test_the_first_line_says_so_even_if_it_is_a_warning(tmp_path: Path) -> None:
    (tmp_path / "redis.conf").write_text(f"port 0\nunixsocket {tmp_path}/s\ndir {tmp_path}\nactivedefrag yes\n")
    command = [sys.executable, "-m", "makoredis", tmp_path / "redis.conf"]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as server:
        line = server.stdout.readline()
        server.kill()
    assert "ready on" not in line and "uncompiled" in line


def test_info_and_version_say_whether_compiled_modules_are_loaded(makoredis_server: ServerProcess) -> None:
    is_compiled = "/resp/hot__mypyc" in Path(f"/proc/{makoredis_server.pid}/maps").read_text()
    expected = "compiled" if is_compiled else "uncompiled"
    assert build_of(makoredis_server) == expected
    assert ("uncompiled" in makoredis_server.output().splitlines()[0]) != is_compiled
    assert output_of(*server_command(), "--version").endswith(f", {expected}\n")


def test_a_server_starts_without_numpy_and_the_tools() -> None:
    program = "import sys, makoredis.command_line; makoredis.commands.registry.load(); print(*sys.modules)"
    assert {"numpy", "makoredis.copying.loader"}.isdisjoint(output_of(sys.executable, "-c", program).split())


@pytest.mark.skipif(not os.environ.get(REQUIRE_COMPILED), reason=f"{REQUIRE_COMPILED} is not set, as it is in CI")
def test_limits_and_faults_are_tested_on_the_compiled_build(makoredis_server: ServerProcess) -> None:
    """Tests start their servers in these two ways. CI has built the package in a clean environment."""
    assert build_of(makoredis_server) == "compiled"
    assert output_of(*server_command(), "--version").endswith(", compiled\n")


@pytest.mark.parametrize("name", EXAMPLES)
def test_examples_are_printed(name: str) -> None:
    assert run_forked("example", name) == (0, (ROOT / "conf" / f"{name}.yml").read_text())


@pytest.mark.parametrize("name", sorted(path.name for path in (ROOT / "conf/deploy").iterdir()))
def test_deployment_files_are_printed(name: str) -> None:
    """A new file needs a link in `makoredis/admin/conf/deploy/`."""
    assert run_forked("example", name) == (0, (ROOT / "conf/deploy" / name).read_text())


def test_an_unknown_example_is_answered_with_those_that_exist() -> None:
    done = run(*server_command(), "example", "../page")
    assert done.returncode == 2 and not done.stdout
    assert len(EXAMPLES) >= 3 and all(name in done.stderr for name in EXAMPLES)


def test_a_build_that_has_to_be_compiled_does_not_fall_back(sources: Path) -> None:
    pytest.importorskip("mypyc")
    (sources / "resp/numbers.py").write_text("def broken(:\n")
    done = run(sys.executable, "setup.py", "bdist_wheel", cwd=sources, **{REQUIRE_COMPILED: "1"})
    assert done.returncode == 1
    assert f"and {REQUIRE_COMPILED} is set" in done.stderr
    assert not (sources / "dist").exists()


def test_an_installation_that_cannot_build_plyvel_fails_at_its_first_step(sources: Path) -> None:
    """pip asks for the metadata first, in an environment without plyvel."""
    code = (
        "import platform, runpy, sys, setuptools; platform.machine = lambda: 'riscv64'; sys.modules['plyvel'] = None; "
        "runpy.run_path('setup.py', run_name='__main__')"
    )
    done = run(sys.executable, "-c", code, "egg_info", cwd=sources, CXX="false")
    assert done.returncode == 1 and "libleveldb-dev" in done.stderr and "Python 3.14" in done.stderr
    for variables in ({"CXX": "true"}, {"CXX": "false", "MAKOREDIS_HAS_PLYVEL": "1"}):
        output_of(sys.executable, "-c", code, "--name", cwd=sources, **variables)


@pytest.mark.long
def test_a_build_in_a_clean_environment_is_compiled_and_complete(sources: Path, tmp_path: Path) -> None:
    """As `python -m build` does it: a source distribution, and from that a wheel. Needs a package index."""
    output_of(sys.executable, "-m", "venv", "--without-pip", tmp_path / "venv")
    programs = tmp_path / "venv/bin"
    pip = [sys.executable, "-m", "pip", "--python", programs / "python"]
    output_of(sys.executable, "-c", "from setuptools.build_meta import build_sdist; build_sdist('dist')", cwd=sources)
    output_of(*pip, "install", *(sources / "dist").iterdir(), cwd=tmp_path)

    assert output_of(programs / "makoredis", "--version", cwd=tmp_path).endswith(", compiled\n")
    for name in EXAMPLES:
        file = tmp_path / f"{name}.yml"
        file.write_text(output_of(programs / "makoredis", "example", name, cwd=tmp_path))
        assert file.read_text() == (ROOT / "conf" / file.name).read_text()
        output_of(programs / "makoredis", "--check-config", file, cwd=tmp_path)


def test_a_collection_is_freed_within_its_memory_at_any_depth():
    """CPython defers what it would free more than 50 calls deep, and writes a link in front of the object."""
    script = (
        "from makoredis.data.values import Hash, Set, SortedSet\n"
        "chain = None\n"
        "for _ in range(200):\n"
        "    chain = [Hash({b'a': b'b'}), Set([b'a']), SortedSet({b'a': 1.0}), chain]\n"
        "del chain"
    )
    command = [*server_command()[:-2], "-c", script]
    assert subprocess.run(command, cwd=ROOT, env=os.environ | {"PYTHONMALLOC": "debug"}).returncode == 0
