"""Runs plans, shrinks those that fail, and reports what has really been tried."""

import argparse
import re
import time
import traceback
from collections import Counter
from functools import partial
from itertools import combinations
from typing import NamedTuple

from tests.swarm import commands
from tests.swarm.excuses import EXCUSES
from tests.swarm.plan import CHANCES, EVENTS, Impossible, Plan, draw
from tests.swarm.run import Run
from tests.swarm.settings import LIMITS

PAIRS_SHOWN = 30


class Result(NamedTuple):
    plan: Plan
    problem: str
    story: str
    seconds: float
    """The run has taken this long on its driver's clock."""
    succeeded: Counter
    history: str
    """The crowd's transactions on real processes are here as JSON lines."""
    excused: Counter

    def kind(self):
        """Returns the beginning of the problem, which a smaller plan has to repeat."""
        return re.sub(r"\d+", "", self.problem.partition(":")[0])

    def rows(self):
        """Returns the rows that have taken effect."""
        return [name for name in self.plan.rows if name not in LIMITS and (name not in EVENTS or self.succeeded[name])]


def add_options(parser):
    """Adds the options that `run_seed` reads."""
    add = partial(parser.add_argument, default="", metavar="ROWS", type=_rows)
    add("--with", dest="wanted", help="rows that every seed of the random test has, such as shards=3,kill")
    add("--without", help="rows that no seed has")
    add("--only", help="exactly these rows; a failure is then not shrunk")
    parser.add_argument("--shrink-seconds", type=float, default=120, metavar="S", help="the time for each failure")


def _rows(text):
    if unknown := {each.partition("=")[0] for each in text.split(",")} - {"", *CHANCES}:
        raise argparse.ArgumentTypeError(f"there is no row {min(unknown)}; the rows are {', '.join(CHANCES)}")
    return text


def plan_of(seed, driver, options, preset=""):
    """Raises: Impossible."""
    return draw(
        seed, driver, options.only or f"{preset},{options.wanted}", options.without, is_exact=bool(options.only)
    )


def check_rows(parser, driver, options, preset):
    """Ends the program with a usage error if no plan can have all rows that were asked for."""
    try:
        plan_of(0, driver, options, preset)
    except Impossible as error:
        parser.error(str(error))


def run_seed(seed, driver, options, preset=""):
    result = play(plan_of(seed, driver, options, preset))
    return shrink(result, options.shrink_seconds) if result.problem and not options.only else result


def play(plan):
    if plan.driver == "sim":
        from tests.swarm.simulated import Simulated as Driver
    else:
        from tests.swarm.real import Real as Driver
    driver, problem = Driver(plan), ""
    run = Run(plan, driver)
    try:
        driver.run(run.play)
    except Exception as error:  # noqa: BLE001 - a node may have crashed, and the other seeds still run
        place = traceback.extract_tb(error.__traceback__)[-1]
        is_verdict = isinstance(error, AssertionError) and "/tests/" in place.filename and str(error)
        problem = str(error) if is_verdict else f"{type(error).__name__} in {place.name}: {traceback.format_exc(-12)}"
    logs = [f"node {at}: {line}" for site in driver.sites for at, lines in site.logs().items() for line in lines[-25:]]
    story = "\n".join([str(plan), *run.story, *logs * bool(problem)])
    problem, story = (each.encode(errors="replace").decode() for each in (problem, story))
    history = run.appends.jsonl() * (plan.driver != "sim")
    return Result(plan, problem, story, driver.now(), +run.succeeded, history, +run.excuses.used)


def shrink(result, seconds):
    """Returns a failure of the same kind with as few rows as can be found in this time."""
    end, size = time.monotonic() + seconds, max(1, len(result.plan.rows) // 4)
    while size:
        names = list(result.plan.rows)[::-1]
        for at in range(0, len(names), size):
            plan = result.plan.without(names[at : at + size])
            if time.monotonic() < end and plan.has(*commands.TYPED) and plan.rows != result.plan.rows:
                smaller = play(plan)
                result = smaller if smaller.kind() == result.kind() else result
        size //= 2
    return result


def coverage(results):
    """Says what has succeeded, what has not, and which pairs of rows have never met although they can."""
    succeeded, driver = sum((each.succeeded for each in results), Counter()), results[0].plan.driver
    met = {pair for each in results for pair in combinations(each.rows(), 2)}
    samples = ([name for name in draw(seed, driver).rows if name not in LIMITS] for seed in range(1000))
    possible = {pair for rows in samples for pair in combinations(rows, 2)} | met
    names = {name for lines in commands.SECTIONS.values() for line in lines for name in commands.names_in(line)}
    events = [name for name in EVENTS if any(name in pair for pair in possible)]
    unmet = sorted(possible - met, key=lambda pair: (-CHANCES[pair[0]] * CHANCES[pair[1]], pair))
    excused = sum((each.excused for each in results), Counter())
    lines = [
        "excuses that were used: " + ", ".join(f"{name} {excused[name]}" for name in EXCUSES),
        "events that succeeded: " + ", ".join(f"{name} {succeeded[name]}" for name in [*events, "aimed events"]),
        f"commands that succeeded: {sum(succeeded[name] for name in names)}; of {len(names)} kinds never: "
        + " ".join(sorted(names - succeeded.keys())),
        f"pairs that never met: {len(unmet)} of {len(possible)}: " + " ".join(map("+".join, unmet[:PAIRS_SHOWN])),
    ]
    return "\n".join(lines)
