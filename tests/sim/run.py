"""`python -m tests.sim [--sources] [--minutes N] [--runs N] [--seed N | --seeds N] [--kind KIND] [--shards N] …`.

By default it runs fresh seeds for 30 minutes. The random test (`swarm`, see tests/README.md) gets two thirds of the
time, and the kinds with checkers of their own (tests/sim/README.md) share the rest. A preset is the random test with
some rows fixed.
Says how to repeat what fails, and which rare branches no run has reached.
`tests.sim.consensus.run` prints the steps of a seed of consensus alone.
"""

import argparse
import multiprocessing
import os
import random
import sys
import time
import traceback
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, as_completed, wait
from itertools import count, islice, takewhile
from math import inf
from typing import NamedTuple

from makoredis.consensus.core import ElectionRule
from makoredis.server.memory.policy import STARTUP_BYTES
from tests.sim.cluster import (
    bystanders,
    caches,
    confirmations,
    conversations,
    expenses,
    hardships,
    laggards,
    readers,
    regulars,
    sequences,
    traffic,
    upkeep,
    visitors,
    waits,
)
from tests.sim.cluster.system import IS_COMPILED, System
from tests.sim.compiled import use_sources
from tests.sim.consensus.chaos import Chaos
from tests.sim.marks import all_marks, recording
from tests.sim.txn.mutations import FOCUS, focus_of
from tests.sim.txn.run import Simulation
from tests.swarm import hunt, rollbacks, searches, twins, work
from tests.swarm.commands import SECTIONS
from tests.swarm.events import When
from tests.swarm.excuses import HARMLESS, IMPATIENT, LARGE, MILD, REFUSING
from tests.swarm.plan import EVENTS
from tests.swarm.run import WORKLOADS
from tests.swarm.tours import BESIDE

BOUNDS = {"bystanders": bystanders.AnySeed, "waits": waits.Waits, "overload": waits.Overload, "work": work.Scene}
BOUNDS |= {"traffic": traffic.Traffic, "sequences": sequences.Sequences, "roamers": bystanders.Roamers}
BOUNDS |= {"visitors": visitors.Visitors, "regulars": regulars.Regulars, "upkeep": upkeep.Upkeep}
BOUNDS |= {"twins": twins.Twins, "searches": searches.Searches, "readers": readers.Readers, "cache": caches.Cache}
BOUNDS |= {"hardships": hardships.Hardships, "laggards": laggards.Laggards, "expenses": expenses.Expenses}
BOUNDS |= {"conversations": conversations.Conversations, "confirmations": confirmations.Confirmations}
BOUNDS |= {"rollbacks": rollbacks.Rollbacks}
"""Each of these takes a seed and a number of shards, and has `run`, `story` and `clock`."""
PROTOCOLS = ("consensus", "model")
NEED_SOURCES = (*PROTOCOLS, "overload", "work", "regulars", "upkeep", "twins", "searches", "readers")
NEED_SOURCES += ("hardships", "laggards", "expenses", "rollbacks")
KINDS = ("swarm", *PROTOCOLS, *BOUNDS)
SWARM_WEIGHT = 2 * (len(KINDS) - 1)
_PLACED = "nodes=5,replication_factor,dead_after_ms,zone,add,remove,death,unattended-death,move-replica"
_CROWD = "nodes=3,shards,crowd,crowd-throngs"
_HARSH = [name for name, event in EVENTS.items() if name not in HARMLESS + MILD and event.when is not When.THROUGHOUT]
_STRICT = ",".join(f"-{name}" for name in (*IMPATIENT, *LARGE, *REFUSING, *_HARSH, "long-faults"))
"""This excludes the rows that widen the excuses for errors. A preset may name some of them again behind it."""
_CALM = ",".join(f"-{name}" for name in (*EVENTS, *WORKLOADS, "chase", "long-faults", "listeners", "repeats"))
_COPIES = ",".join(f"{name}=|1" for name in (*BESIDE, "changes", "archive", "restore"))
_COPIES += ",staging.STEP_BYTES=|200|200,parts.PART_LENGTH=|4|4"
PRESETS = {
    "swarm": "",
    "chase": "chase",
    "deadlines": "nodes,leases,skew",
    "crowd": f"{_CROWD},values.WEIGHT_MIN=0,values.ELEMENTS_PER_CHANGE=0",
    "throng": f"{_CROWD},chase,crowd-pipelines",
    "tagged": f"{_CROWD},crowd-watches",
    "loans": f"{_CROWD},crowd-watches,homes.HOT_COUNT=0,homes.RIVAL_SHARE_MAX=2.0",
    "foretold": (
        f"{_STRICT},exact-replies,resp3,deep-pipelines,silence,half-close,documented,slow-sockets,multi,watch,expiry,"
        "wakes,frames,every-checkpoint"
    ),
    "replicas": f"{_STRICT},crowd,crowd-pipelines,crowd-conditions,crowd-vanishes,slow-sockets",
    "fast-path": (
        f"{_STRICT},nodes=3|4|5|5,fast_path=always|always|always|adaptive,chase,lost-entries,crowd,crowd-singles,"
        "crowd-conditions"
    ),
    "checkpoints": (
        f"{_STRICT},nodes=3,shards=3,peer_delay_ms=10,crowd,crowd-latecomers,transfer,skew,checkpoint_log_bytes=500,"
        "write_times.WRITES_MAX=0,every-checkpoint"
    ),
    "resizing": "census,crowd,crowd-snapshots,add-shard,remove-shard,reshard,flushes",
    "large-keys": (
        "shards,busy-key,census,several-databases,staging.STEP_BYTES=300,parts.PART_LENGTH=8,parts.PART_BYTES,"
        "paging.SHARED_BYTES_MIN,journal_copy.STEP_SHARE,large_keys.ABANDONED_SECONDS"
    ),
    "upgrades": f"{_STRICT},nodes=3|3|4|5,crowd,old-release,upgrade,step-back,finalize,late-step-back",
    "mistakes": f"{_STRICT},nodes=3|3|4|5,crowd,stranger,empty-disk",
    "lost-majority": f"{_STRICT},nodes=3|4|5|5,shards=|2|3|4,replication_factor=|3|3,lost-majority,kill",
    "restarted": f"{_STRICT},nodes=3|3|4|5,shards=|2|3|4,restarted-survivors,kill,slow-link",
    "once": "crowd,crowd-resends,once,atomic",
    "listening": "subscribers,notify-keyspace-events=KEA",
    "placed": f"{_PLACED},crowd",
    "placed-replicas": f"{_PLACED},crowd,pipelines",
    "placed-foretold": _PLACED,
    "placed-listening": f"{_PLACED},listeners",
    "mixed": "nodes=3,witness,observer,crowd",
    "mixed-foretold": "nodes=3,witness,observer",
    "mixed-listening": "nodes=3,witness,observer,listeners",
    "cold": f"{_PLACED},crowd,cold-values=always",
    "cold-foretold": "cold-values=always",
    "evicting": f"chase=|3,maxmemory={STARTUP_BYTES + 30_000},maxmemory-policy,long-values,deadlines,-repeats",
    "logins": "nodes=3|3|4,logins,change-login,edit-login,add,join,replace,empty-disk",
    "standby": "standby,chase=|3,-long-faults",
    "tour": f"{_STRICT},{_CALM},{','.join(SECTIONS)},several-databases,-tags,nodes=|3,shards=|3|3|3,tour,{_COPIES}",
}
MINUTES = 30
CONSENSUS_MS = 5000


class Outcome(NamedTuple):
    """Of one run."""

    seed: int
    kind: str
    problems: list[str]
    story: str
    """The deployment and what happened to it."""
    simulated_seconds: float
    cpu_seconds: float
    marks: frozenset[str] = frozenset()
    """Those that it has reached."""
    result: hunt.Result | None = None
    """Only the random test has one."""


def run(seed: int, kind: str, options: argparse.Namespace) -> Outcome:
    """An exception is a problem of this run, so the other seeds still run."""
    began, shards, result = time.process_time(), options.shards, None
    try:
        with recording() as marks:
            if kind in PRESETS:
                result = hunt.run_seed(seed, "sim", options, PRESETS[kind] + f",shards={shards}" * bool(shards))
                problems, story, now_us = [result.problem] * bool(result.problem), result.story, result.seconds * 1e6
            else:
                play = _run_bounds if kind in BOUNDS else _run_consensus if kind == "consensus" else _run_protocol
                problems, story, now_us = play(seed, kind, shards)
    except Exception:  # noqa: BLE001 - see above
        problems, story, now_us = [traceback.format_exc(limit=-4)], "", 0
    finally:
        System.shut_down()
    return Outcome(seed, kind, problems, story, now_us / 1e6, time.process_time() - began, frozenset(marks), result)


def _run_consensus(seed: int, kind: str, shards: int | None) -> tuple[list[str], str, int]:
    rule = random.Random(f"rule {seed}").choice([*ElectionRule])
    (chaos := Chaos(seed, rule)).run(CONSENSUS_MS)
    return [], rule.name, chaos.cluster.clock.now


def _run_protocol(seed: int, kind: str, shards: int | None) -> tuple[list[str], str, int]:
    """Half of the seeds have the options that make one of the mutations' rare cases likely."""
    rng = random.Random(f"focus {seed}")
    focus = focus_of(rng.choice([*FOCUS])) if rng.random() < 0.5 else {}
    focus = focus if shards is None else {**focus, "shards": shards}
    simulation = Simulation(seed, focus=focus)
    problems = simulation.run()
    return problems, f"{simulation.options}\n  {simulation.world.statistics}", simulation.world.now_us


def _run_bounds(seed: int, kind: str, shards: int | None) -> tuple[list[str], str, int]:
    world, problems = BOUNDS[kind](seed, shards), []
    try:
        world.run()
    except AssertionError as error:
        problems = [str(error)]
    except Exception:  # noqa: BLE001 - a node has crashed by itself, and the story helps to find out why
        problems = [traceback.format_exc(limit=-4)]
    return problems, world.story(), world.clock.now


def run_all(runs: Iterable[tuple[int, str]], options: argparse.Namespace, jobs: int) -> Iterator[Outcome]:
    """Yields outcomes as they come. A seed and kind is taken from `runs` only when a process is free for it."""
    if jobs == 1 and not IS_COMPILED:
        yield from (run(seed, kind, options) for seed, kind in runs)
        return
    with (
        ProcessPoolExecutor(jobs, multiprocessing.get_context("fork")) as own_build,
        # The protocol's worlds derive test doubles from hot classes, which only the sources allow.
        # Nor can the lines and calls of compiled code be counted, or its constants be lowered.
        ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn"), use_sources) as sources,
    ):
        running: set[Future[Outcome]] = set()
        for seed, kind in runs:
            pool = sources if IS_COMPILED and kind in NEED_SOURCES else own_build
            running.add(pool.submit(run, seed, kind, options))
            if len(running) == jobs:
                done, running = wait(running, return_when=FIRST_COMPLETED)
                yield from (future.result() for future in done)
        yield from (future.result() for future in as_completed(running))


def by_time(kinds: Sequence[str], first: int, outcomes: list[Outcome]) -> Iterator[tuple[int, str]]:
    """Endless seeds, each for the kind that has had the least CPU time in `outcomes`, which grows meanwhile."""
    started, spent, counted = dict.fromkeys(kinds, 0), dict.fromkeys(kinds, 0.0), 0
    for seed in count(first):
        for outcome in outcomes[counted:]:
            spent[outcome.kind] += outcome.cpu_seconds / (SWARM_WEIGHT if outcome.kind == "swarm" else 1)
        counted = len(outcomes)
        kind = min(kinds, key=lambda each: (spent[each], started[each]))
        started[kind] += 1
        yield seed, kind


def summary(name: str, outcomes: list[Outcome]) -> str:
    failed = sum(bool(each.problems) for each in outcomes)
    hours = sum(each.simulated_seconds for each in outcomes) / 3600
    cpu = sum(each.cpu_seconds for each in outcomes)
    return f"{name}: {len(outcomes)} runs, {failed} failed, {hours:.2f} simulated hours in {cpu:.0f} s of CPU time"


def unreached(outcomes: list[Outcome]) -> str:
    reached = {name for each in outcomes for name in each.marks}
    lines = [f"  {name} ({place})" for name, place in all_marks().items() if name not in reached]
    return "\n".join([f"rare branches: {len(lines)} of {len(all_marks())} never reached", *lines])


def parse_arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sources", action="store_true", help="run the sources, not the compiled build")
    parser.add_argument("--seed", type=int, help="one run, told in more detail")
    parser.add_argument("--seeds", type=int, help="so many runs of each kind, on the same seeds")
    parser.add_argument("--first", type=int, help="the first seed; by default a random one, or 0 with --seeds")
    parser.add_argument("--runs", type=int, help="so many runs in all")
    parser.add_argument("--minutes", type=float, help=f"start no run after this; {MINUTES} unless a count is given")
    parser.add_argument("--kind", choices=[*PRESETS, *KINDS[1:]], action="append", help="may be repeated")
    parser.add_argument("--shards", type=int, help="so many, instead of one to four as the seed says")
    parser.add_argument("--jobs", type=int, help="how many processes; by default one per core, or one with --seed")
    hunt.add_options(parser)
    arguments = parser.parse_args(words)
    if arguments.jobs is None:
        arguments.jobs = len(os.sched_getaffinity(0)) if arguments.seed is None else 1
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    if arguments.seed is not None:
        arguments.first, arguments.seeds = arguments.seed, 1
    if arguments.first is None:
        arguments.first = random.SystemRandom().randrange(10**9) if arguments.seeds is None else 0
    if arguments.minutes is None:
        arguments.minutes = MINUTES if arguments.seeds is None and arguments.runs is None else inf
    if arguments.runs is not None and arguments.runs < 1:
        parser.error("--runs must be at least 1")
    for kind in PRESETS.keys() & (arguments.kind or KINDS):
        hunt.check_rows(parser, "sim", arguments, PRESETS[kind])
    return arguments


def main(words: list[str]) -> int:
    arguments = parse_arguments(words)
    kinds = arguments.kind or (KINDS[:1] if arguments.wanted or arguments.without or arguments.only else KINDS)
    first, ends_at = arguments.first, time.monotonic() + 60 * arguments.minutes
    outcomes: list[Outcome] = []
    print("whole servers run the compiled build" if IS_COMPILED else "all kinds run the sources", flush=True)
    if arguments.seeds is None:
        print(f"seeds from {first} on", flush=True)
        runs = by_time(kinds, first, outcomes)
    else:
        runs = ((seed, kind) for seed in range(first, first + arguments.seeds) for kind in kinds)
    runs = islice(runs, arguments.runs)
    for outcome in run_all(takewhile(lambda _: time.monotonic() < ends_at, runs), arguments, arguments.jobs):
        seed, kind, problems, story, *_ = outcome
        outcomes.append(outcome)
        if problems or arguments.seed is not None:
            print(f"{kind} {seed}: {'; '.join(problems[:3]) or 'nothing wrong'}\n  {story}", flush=True)
        if problems:
            more = f" --shards {arguments.shards}" if arguments.shards else ""
            more += f" --only {outcome.result.plan}" if outcome.result else ""
            more += "" if IS_COMPILED else " --sources"
            print(f"  repeat with: make sim SEED={seed} ARGS='--kind {kind}{more}'", flush=True)
        if len(outcomes) % 100 == 0:
            print(summary(f"up to seed {seed}", outcomes), flush=True)
    if arguments.seed is None:
        print(unreached(outcomes))
        if results := [each.result for each in outcomes if each.result]:
            print(hunt.coverage(results))
    for kind in kinds:
        print(summary(kind, [each for each in outcomes if each.kind == kind]))
    print(summary("all", outcomes))
    return int(any(each.problems for each in outcomes))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
