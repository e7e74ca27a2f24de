"""`make release-check` runs what a release needs beyond CI, and ends with one summary.

Each part's log and result stay in build/release-check/, under a hash of the code. A later call on the same code runs
only the parts that have not ended. Name a part to run it again.
"""

import argparse
import hashlib
import json
import shlex
import subprocess
import sys
import time
from pathlib import Path

from tests.swarm.real import LAST_RELEASE
from tools.server_command import ROOT

FOLDER = ROOT / "build/release-check"
CODE = ("makoredis", "makobench", "resp", "tests", "tools", "setup.py", "pyproject.toml")
_PYTHON = shlex.quote(sys.executable)
_PYTEST = f"{_PYTHON} -m pytest -n 2 -m 'long or not long'"
_OLD = f"build/release-check/{LAST_RELEASE}"
PARTS = {
    "mutations": f"{_PYTEST} tests/sim tests/unit -k 'mutation or is_noticed or begins_again'",
    **{f"sim-{number}": f"{_PYTHON} -m tests.sim --kind swarm --minutes 15" for number in range(1, 5)},
    **{f"chaos-{number}": f"{_PYTHON} -m tools.chaos --seconds 900" for number in range(1, 5)},
    "upgrade": f"{_PYTEST} tests/cluster/upgrades && {_PYTHON} -m tools.chaos upgrade --runs 5",
    "costs": f"mkdir -p {_OLD} && git archive {LAST_RELEASE} | tar -x -C {_OLD} && make -C {_OLD} setup && "
    f"{_PYTHON} -m makobench compare --big --row collections --beside {_OLD}/.venv/bin/makoredis",
}
"""Each part is a shell command. An hour of seeds has four parts, so that an interruption loses little."""


def code_hash() -> str:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *CODE]
    names = sorted(subprocess.check_output(command, cwd=ROOT, text=True).split("\0"))
    files = (name.encode() + (ROOT / name).read_bytes() for name in names if (ROOT / name).is_file())
    return hashlib.sha256(b"".join(files)).hexdigest()[:12]


def check(parts: dict[str, str], named: list[str], folder: Path) -> int:
    """Runs the named parts, or else those without a result. Returns 0 only if all parts have passed."""
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / "results.json"
    results: dict[str, list[int]] = json.loads(path.read_text()) if path.exists() else {}
    for name in named or [each for each in parts if each not in results]:
        print(f"{name}: see {folder / name}.log", flush=True)
        began = time.monotonic()
        with (folder / f"{name}.log").open("a") as log:
            status = subprocess.run(parts[name], shell=True, cwd=ROOT, stdout=log, stderr=log).returncode
        results[name] = [status, round((time.monotonic() - began) / 60)]
        path.with_suffix(".new").write_text(json.dumps(results))
        path.with_suffix(".new").replace(path)
    for name in parts:
        if name not in results:
            print(f"{name:10} not run")
            continue
        (status, minutes), lines = results[name], (folder / f"{name}.log").read_text(errors="replace").splitlines()
        print(f"{name:10} {'FAILED' if status else 'passed'} {minutes:3} min  {''.join(lines[-1:])}")
    return int(any(name not in results or results[name][0] for name in parts))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    named = parser.parse_args().parts
    if unknown := {*named} - PARTS.keys():
        parser.error(f"there is no part {min(unknown)}")
    return check(PARTS, named, FOLDER / code_hash())


if __name__ == "__main__":
    sys.exit(main())
