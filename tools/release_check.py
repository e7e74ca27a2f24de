"""`make release-check` runs what a release needs beyond CI, and ends with one summary.

Each part's log and result stay in build/release-check/, under a hash of the source without its comments and
docstrings. A later call on the same source runs only the parts that have not ended.
Name a part to run it again, as after a correction of its test.
The check also fails for a rare branch (`makoredis/base/marks.py`) that no part has reached.
"""

import argparse
import ast
import hashlib
import json
import os
import shlex
import signal
import subprocess
import sys
import time
import tomllib
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from tests.cluster.release import LAST_RELEASE
from tests.sim.marks import MARKS_FILE, all_marks
from tools.server_command import ROOT

FOLDER = ROOT / "build/release-check"
CODE = ("makoredis", "makobench", "resp", "setup.py", "pyproject.toml")
_PYTHON = shlex.quote(sys.executable)
_CHECKED = f"PYTHONMALLOC=debug {_PYTHON}"
"""This allocator ends the process when compiled code writes outside an object."""
_PYTEST = f"{_PYTHON} -m pytest -m 'long or not long'"
_OLD = f"build/release-check/{LAST_RELEASE}"
_CLONE = "build/release-check/python3.15"
_BUILD_OLD = (
    f"test -e {_OLD}/.venv/.ready || {{ mkdir -p {_OLD} && git archive {LAST_RELEASE} | tar -x -C {_OLD} && "
    f"MAKOREDIS_REQUIRE_COMPILED=1 make -C {_OLD} setup PYTHON={_PYTHON}; }}"
)
"""The last release is compiled for the same Python."""
PARTS = {
    "mutations": f"{_PYTEST} tests/sim tests/swarm tests/unit -k 'mutation or is_noticed or begins_again'",
    **{f"sim-{number}": f"{_CHECKED} -m tests.sim --kind swarm --jobs 1 --minutes 15" for number in range(1, 4)},
    "sim-4": f"{_PYTHON} -m tests.sim --sources --kind swarm --jobs 1 --minutes 15",  # only these have forced branches
    "scenarios": f"{_PYTHON} -m pytest $(grep -rlE 'tests.sim.marks import .*reaches' tests --include='test_*.py')",
    "variants": f"{_PYTHON} -m pytest -n 2 --dist loadfile -m 'release and not long' "
    "--ignore tests/cluster/upgrades --ignore tests/swarm/test_bounds.py",  # see `upgrade` and `bounds`
    **{f"chaos-{number}": f"{_PYTHON} -m tools.chaos --seconds 900" for number in range(1, 5)},
    "upgrade": f"{_PYTEST} tests/cluster/upgrades && {_PYTHON} -m tools.chaos upgrade --runs 5",
    **{
        f"life{first}": f"{_PYTEST} -s "
        + shlex.join(f"tests/cluster/deployment/test_life.py::test_a_whole_life[{first + each}]" for each in range(5))
        for first in range(1, 21, 5)
    },
    "bounds": f"{_PYTEST} -n 2 tests/swarm/test_bounds.py",
    "package": f"make dist && {_PYTHON} -m tools.check_package dist/makoredis-*-linux-*.tar.gz",
    "python315": f"rm -rf {_CLONE} && git clone --quiet . {_CLONE} && "
    f"MAKOREDIS_REQUIRE_COMPILED=1 make -C {_CLONE} test PYTHON=python3.15",
    "costs": f"{_BUILD_OLD} && "
    f"{_PYTHON} -m makobench compare --big --row collections --beside {_OLD}/.venv/bin/makoredis",
    "many-keys": f"{_BUILD_OLD} && {_PYTHON} -m makobench compare --many --beside {_OLD}/.venv/bin/makoredis",
    "scaling": f"{_BUILD_OLD} && {_PYTHON} -m tools.scaling {_OLD}",
}
"""Each part is a shell command. An hour of seeds has four parts, as have the twenty lives of a deployment, so
that an interruption loses little."""
INTERRUPTED = (-signal.SIGINT, 128 + signal.SIGINT, 2)
"""These are the statuses of Python, of a shell and of pytest after Ctrl-C."""


def meaning_of(path: Path) -> bytes:
    """Returns what a file contributes to the program. Pages, comments, docstrings and layout contribute nothing."""
    if path.suffix == ".md":
        return b""
    if path.suffix == ".toml":
        return repr(tomllib.loads(path.read_text(encoding="utf-8"))).encode()
    if path.suffix != ".py":
        return path.read_bytes()
    tree = ast.parse(path.read_bytes())
    for node in ast.walk(tree):
        if isinstance(body := getattr(node, "body", None), list):
            body[:] = [each for each in body if not (isinstance(each, ast.Expr) and type(each.value) is ast.Constant)]
    return ast.dump(tree).encode()


def code_hash() -> str:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *CODE]
    names = sorted(subprocess.check_output(command, cwd=ROOT, text=True).split("\0"))
    files = (name.encode() + meaning_of(ROOT / name) for name in names if (ROOT / name).is_file())
    return hashlib.sha256(b"".join(files)).hexdigest()[:12]


def run_part(name: str, command: str, folder: Path) -> None:
    """Runs one part, and stores its status and its minutes once it has ended."""
    print(f"{name}: see {folder / name}.log", flush=True)
    began, environment = time.monotonic(), os.environ | {MARKS_FILE: str(folder / f"{name}.marks")}
    with (folder / f"{name}.log").open("a") as log:
        status = subprocess.run(command, shell=True, cwd=ROOT, env=environment, stdout=log, stderr=log).returncode
    if status not in INTERRUPTED:
        (folder / f"{name}.new").write_text(json.dumps([status, round((time.monotonic() - began) / 60)]))
        (folder / f"{name}.new").replace(folder / f"{name}.json")


def check(parts: dict[str, str], named: list[str], folder: Path, marks: Collection[str] = ()) -> int:
    """Runs the named parts, or else those without a result.

    Returns 0 only if all parts have passed, and each of the marks was reached by one of them.
    The seeds of each driver have a lane of their own, and the other parts share a third one.
    """
    folder.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        lanes = {kind: ThreadPoolExecutor(1) for kind in ("sim", "chaos", "")}
        for lane in lanes.values():
            stack.callback(lane.shutdown, wait=False, cancel_futures=True)
        due = named or [name for name in parts if not (folder / f"{name}.json").exists()]
        for task in [lanes[name.rpartition("-")[0]].submit(run_part, name, parts[name], folder) for name in due]:
            task.result()
    has_passed = True
    for name in parts:
        if not (path := folder / f"{name}.json").exists():
            print(f"{name:10} not run")
            has_passed = False
            continue
        status, minutes = json.loads(path.read_text())
        lines = (folder / f"{name}.log").read_text(errors="replace").splitlines()
        print(f"{name:10} {'FAILED' if status else 'passed'} {minutes:3} min  {''.join(lines[-1:])}")
        has_passed &= not status
    reached = {line for path in folder.glob("*.marks") for line in path.read_text().splitlines()}
    for name in (unreached := sorted({*marks} - reached)):
        print(f"{'marks':10} FAILED no part has reached '{name}'")
    return int(not has_passed or bool(unreached))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    named = parser.parse_args().parts
    if unknown := {*named} - PARTS.keys():
        parser.error(f"there is no part {min(unknown)}")
    return check(PARTS, named, FOLDER / code_hash(), all_marks())


if __name__ == "__main__":
    sys.exit(main())
