"""`python -m tests.swarm.known_faults [NAME …]` puts old faults back, and measures how soon fresh seeds find each.

The faults go into a copy of the tree, which runs uncompiled. Those of the simulation are in place together, so one
search serves all. A failing seed counts for a fault if it fails with that one alone, and passes without it.
The search mixes the random test with the checks of the bounds on work, waits, overload and traffic.
"""

import argparse
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
from importlib.util import cache_from_source
from itertools import count
from pathlib import Path
from typing import NamedTuple

from tools.server_command import ROOT

TABLE = Path(__file__).with_suffix(".txt")
SEARCH = "import sys; from tests.swarm.known_faults import search; search(sys.argv[1], *map(int, sys.argv[2:]))"
KINDS = ("swarm", "work", "waits", "work", "work", "waits") * 4 + ("overload", "traffic", "traffic")
"""Simulated seeds take these kinds in turn, which gives the random test about half of the time."""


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
    from tests.sim import run
    from tests.swarm import hunt, plan

    def spent():
        times = os.times()
        return sum(times[:4]) if driver == "sim" else times.elapsed  # real nodes are not this process's children

    def problem_of(seed):
        if driver != "sim" or (kind := KINDS[seed % len(KINDS)]) == "swarm":
            return hunt.play(plan.draw(seed, driver)).kind()
        problems = run.run(seed, kind, argparse.Namespace(shards=None)).problems
        return "".join(f"{kind}: {' '.join(each.split())[:300]}" for each in problems[:1])

    began = spent()
    for seed in count(first):
        if (kind := problem_of(seed)) or spent() - began >= seconds:
            return print(seed, round(spent() - began), kind, sep="\t")


class Tree:
    """A copy of the repository, in which some faults are in place."""

    def __init__(self, folder, driver):
        self.folder, self.driver, self._paths = folder, driver, set()
        for name in ("makoredis", "makobench", "resp", "tests", "tools"):
            shutil.copytree(ROOT / name, folder / name)
        (folder / ".git").symlink_to(ROOT / ".git")

    def search(self, faults, first, seconds=0):
        self._paths |= {each.path for each in faults}
        for path in self._paths:
            text = (ROOT / path).read_text()
            for each in (each for each in faults if each.path == path):
                text = text.replace(each.right, each.wrong)
            (self.folder / path).write_text(text)
            Path(cache_from_source(self.folder / path)).unlink(missing_ok=True)
        command = [sys.executable, "-c", SEARCH, self.driver, str(first), str(seconds)]
        environment = os.environ | {"PYTHONPATH": str(self.folder)}
        output = subprocess.check_output(command, cwd=self.folder, env=environment, text=True)
        seed, seconds, kind = output.splitlines()[-1].split("\t")
        return int(seed), int(seconds), kind

    def blame(self, faults, seed):
        """Returns a fault that alone makes a failing seed fail, and its problem then; or None."""
        for part in (faults[: len(faults) // 2], faults[len(faults) // 2 :]):
            kind = part and self.search(part, seed)[2]
            if kind and (found := (part[0], kind) if len(part) == 1 else self.blame(part, seed)):
                return found
        return None


def measure(faults, seconds):
    """Prints when each of some faults is found. Returns whether all are."""
    seed = first = random.SystemRandom().randrange(10**9)
    spent = 0
    with tempfile.TemporaryDirectory() as folder:
        tree = Tree(Path(folder), faults[0].driver)
        while faults and spent < seconds:
            seed, taken, kind = tree.search(faults, seed + 1, seconds - spent)
            spent += taken
            if not kind:
                continue
            if own := tree.search([], seed)[2]:
                print(f"seed {seed} of {tree.driver} also fails without a fault: {own}", flush=True)
            elif found := tree.blame(faults, seed):
                print(f"{found[0].name}: found after {seed - first} seeds and {spent} s: {found[1]}", flush=True)
                faults = [each for each in faults if each != found[0]]
            else:
                print(f"seed {seed} of {tree.driver} has failed, but with no fault alone: {kind}", flush=True)
    for fault in faults:
        print(f"{fault.name}: not found in {seed - first} seeds and {spent} s", flush=True)
    return not faults


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="by default all faults")
    parser.add_argument("--seconds", type=int, default=600, help="the time of a search")
    parser.add_argument("--table", type=Path, default=TABLE, help="another file of faults")
    options = parser.parse_args()
    faults = {each.name: each for each in read_faults(options.table)}
    if unknown := {*options.names} - faults.keys():
        parser.error(f"there is no fault {min(unknown)}")
    chosen = [faults[name] for name in options.names or faults]
    groups = [[each for each in chosen if each.driver == "sim"], *([each] for each in chosen if each.driver != "sim")]
    found = [measure(group, options.seconds) for group in groups if group]
    return int(not all(found))


if __name__ == "__main__":
    sys.exit(main())
