"""`python -m tests.swarm.known_faults [NAME …]` puts old faults back, and measures how soon fresh seeds find each.

The faults go into a copy of the tree, which runs uncompiled. Those of the simulation are in place together, so one
search serves all. A failing seed counts for a fault if it fails with that one alone, and passes without it.
The search divides its time between the random test, the protocols' simulations and the checks of the bounds,
whatever their seeds cost.
"""

import argparse
import json
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
from importlib.util import cache_from_source
from pathlib import Path
from typing import NamedTuple

from tools.server_command import ROOT

TABLE = Path(__file__).with_suffix(".txt")
SEARCH = "import sys; from tests.swarm.known_faults import search; search(sys.argv[1])"
SHARES = {"tour": 7, "work": 17, "swarm": 20, "hardships": 7, "readers": 6, "sequences": 4, "twins": 4, "rollbacks": 1}
SHARES |= dict.fromkeys(("traffic", "waits", "model", "conversations"), 3)
SHARES |= dict.fromkeys(("overload", "regulars", "upkeep", "laggards"), 2)
SHARES |= dict.fromkeys(("visitors", "roamers", "bystanders", "consensus", "cache", "searches", "expenses"), 1)
SHARES |= dict.fromkeys(("confirmations", "evicting", "standby", "large-keys", "fast-path", "crowd", "deadlines"), 1)
"""Each kind of `make sim` has its percentage of the time."""


class Fault(NamedTuple):
    name: str
    driver: str
    path: str
    right: str
    wrong: str


def read_faults(table=TABLE):
    return [Fault(*each) for each in re.findall(r"(?m)^\[(\S+)\] (\S+) (\S+)\n- (.*)\n\+ (.*)$", table.read_text())]


def search(task):
    """Runs seeds until one fails or the time is over, and at least one. Prints the last, and how far each kind is.

    The task is JSON: a driver, the next seed and the spent seconds of each kind, and the seconds in all.
    """
    from tests.sim import run
    from tests.swarm import hunt, plan

    driver, seeds, spent, seconds = json.loads(task)

    def now():
        times = os.times()
        return sum(times[:4]) if driver == "sim" else times.elapsed  # real nodes are not this process's children

    def problem_of(kind, seed):
        if kind in run.PRESETS:
            return hunt.play(plan.draw(seed, driver, run.PRESETS[kind])).kind()
        problems = run.run(seed, kind, argparse.Namespace(shards=None)).problems
        return "".join(" ".join(each.split())[:300] for each in problems[:1])

    while True:
        kind, began = min(seeds, key=lambda each: spent.get(each, 0) / SHARES[each]), now()
        problem = problem_of(kind, seed := seeds[kind])
        account = "failures" if problem else kind  # a long failing run does not use up its kind's share
        seeds[kind], spent[account] = seed + 1, spent.get(account, 0) + now() - began
        if problem or sum(spent.values()) >= seconds:
            return print(json.dumps([kind, seed, problem, seeds, spent]))


class Tree:
    """A copy of the repository, in which some faults are in place."""

    def __init__(self, folder, driver):
        self.folder, self.driver, self._paths = folder, driver, set()
        for name in ("makoredis", "makobench", "resp", "tests", "tools"):
            shutil.copytree(ROOT / name, folder / name)
        (folder / ".git").symlink_to(ROOT / ".git")

    def search(self, faults, seeds, spent, seconds):
        self._paths |= {each.path for each in faults}
        for path in self._paths:
            text = (ROOT / path).read_text()
            for each in (each for each in faults if each.path == path):
                text = text.replace(each.right, each.wrong)
            (self.folder / path).write_text(text)
            Path(cache_from_source(self.folder / path)).unlink(missing_ok=True)
        command = [sys.executable, "-c", SEARCH, json.dumps([self.driver, seeds, spent, seconds])]
        environment = os.environ | {"PYTHONPATH": str(self.folder)}
        output = subprocess.check_output(command, cwd=self.folder, env=environment, text=True)
        return json.loads(output.splitlines()[-1])

    def problem(self, faults, kind, seed):
        return self.search(faults, {kind: seed}, {}, 0)[2]

    def blame(self, faults, kind, seed):
        """Returns a fault that alone makes a failing seed fail, and its problem then; or None."""
        for part in (faults[: len(faults) // 2], faults[len(faults) // 2 :]):
            problem = part and self.problem(part, kind, seed)
            if problem and (found := (part[0], problem) if len(part) == 1 else self.blame(part, kind, seed)):
                return found
        return None


def measure(faults, seconds):
    """Prints when each of some faults is found. Returns whether all are."""
    from tests.swarm.work import SCENES

    first = random.SystemRandom().randrange(10**6) * len(SCENES)  # the scenes begin with the first of their order
    seeds, spent = dict.fromkeys(SHARES if faults[0].driver == "sim" else ["swarm"], first), {}

    def progress():
        return f"{sum(seeds.values()) - first * len(seeds)} seeds and {sum(spent.values()):.0f} s"

    with tempfile.TemporaryDirectory() as folder:
        tree = Tree(Path(folder), faults[0].driver)
        while faults and sum(spent.values()) < seconds:
            kind, seed, problem, seeds, spent = tree.search(faults, seeds, spent, seconds)
            if not problem:
                continue
            name = f"seed {seed} of {kind if tree.driver == 'sim' else tree.driver}"
            if own := tree.problem([], kind, seed):
                print(f"{name} also fails without a fault: {own}", flush=True)
            elif found := tree.blame(faults, kind, seed):
                print(f"{found[0].name}: found after {progress()}, by {name}: {found[1]}", flush=True)
                faults = [each for each in faults if each != found[0]]
                seeds[kind] = seed  # this fault may have hidden another one
            else:
                print(f"{name} has failed, but with no fault alone: {problem}", flush=True)
    for fault in faults:
        print(f"{fault.name}: not found in {progress()}", flush=True)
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
