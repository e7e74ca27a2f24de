"""`python -m tests.swarm.known_faults [NAME …]` puts old faults back, and measures how soon fresh seeds find each.

Each fault gets a copy of the tree, and runs uncompiled. A seed counts only if it passes without the fault.
"""

import argparse
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
from itertools import count
from pathlib import Path
from typing import NamedTuple

from tools.server_command import ROOT

TABLE = Path(__file__).with_suffix(".txt")
SEARCH = "import sys; from tests.swarm.known_faults import search; search(sys.argv[1], *map(int, sys.argv[2:]))"


class Fault(NamedTuple):
    name: str
    driver: str
    path: str
    right: str
    wrong: str


def read_faults(table=TABLE):
    return [Fault(*each) for each in re.findall(r"(?m)^\[(\S+)\] (\S+) (\S+)\n- (.*)\n\+ (.*)$", table.read_text())]


def search(driver, first, seconds):
    """Runs at least one seed. Prints the last one, the seconds that all have taken, and its problem."""
    from tests.swarm import hunt, plan

    def spent():
        times = os.times()
        return times.user + times.system if driver == "sim" else times.elapsed  # nodes are not this process's children

    began = spent()
    for seed in count(first):
        if (kind := hunt.play(plan.draw(seed, driver)).kind()) or spent() - began >= seconds:
            return print(seed, round(spent() - began), kind, sep="\t")


def _search_in(tree, *words):
    command, environment = [sys.executable, "-c", SEARCH, *map(str, words)], os.environ | {"PYTHONPATH": str(tree)}
    output = subprocess.run(command, cwd=tree, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout
    seed, seconds, kind = output.splitlines()[-1].split("\t")
    return int(seed), int(seconds), kind


def measure(fault, seconds):
    """Returns whether a fault is found in time, and prints how."""
    with tempfile.TemporaryDirectory() as folder:
        for name in ("makoredis", "resp", "tests", "tools"):
            shutil.copytree(ROOT / name, Path(folder, name))
        Path(folder, ".git").symlink_to(ROOT / ".git")
        Path(folder, fault.path).write_text((ROOT / fault.path).read_text().replace(fault.right, fault.wrong))
        seed = first = random.SystemRandom().randrange(10**9)
        spent = 0
        while spent < seconds:
            seed, taken, kind = _search_in(folder, fault.driver, seed + 1, seconds - spent)
            spent += taken
            if kind and not _search_in(ROOT, fault.driver, seed, 0)[2]:
                print(f"{fault.name}: found after {seed - first} seeds and {spent} s: {kind}", flush=True)
                return True
            if kind:
                print(f"seed {seed} of {fault.driver} also fails without the fault: {kind}", flush=True)
    print(f"{fault.name}: not found in {seed - first} seeds and {spent} s", flush=True)
    return False


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="by default all faults")
    parser.add_argument("--seconds", type=int, default=600, help="the time for each fault")
    parser.add_argument("--table", type=Path, default=TABLE, help="another file of faults")
    options = parser.parse_args()
    faults = {each.name: each for each in read_faults(options.table)}
    if unknown := {*options.names} - faults.keys():
        parser.error(f"there is no fault {min(unknown)}")
    found = [measure(faults[name], options.seconds) for name in options.names or faults]
    return int(not all(found))


if __name__ == "__main__":
    sys.exit(main())
