"""`python -m tests.sim.run [--seed N | --seeds N] [--minutes N] [--kind KIND] [--shards N]`: many runs.

Runs both worlds of the transaction protocol (`tests.sim.txn`), and whole servers (`tests.sim.cluster`): those whose
every reply is `foretold`; those whose clients all want the same keys (`crowd`, `throng`, `tagged`; `chaos`, here
`replicas`); those with subscribers and caching clients (`listening`); and those whose shards come and go (`resizing`).
The kinds `placed…` have a replication factor, and nodes that join, leave and die.
Says how to repeat what fails.
Consensus alone has `tests.sim.consensus.run`.
"""

import argparse
import sys
import time
import traceback

from tests.sim.cluster import chaos, crowd, faults, foretold, listening, placed, resizing
from tests.sim.cluster.system import System
from tests.sim.txn.run import Simulation

SERVERS = {
    "foretold": foretold.World,
    "crowd": crowd.World,
    "throng": crowd.Throng,
    "tagged": crowd.Tagged,
    "listening": listening.World,
    "replicas": chaos.World,
    "resizing": resizing.World,
    "placed": placed.Crowd,
    "placed-replicas": placed.Pipelines,
    "placed-foretold": placed.Foretold,
    "placed-listening": placed.Listening,
}
KINDS = ("model", "cluster", *SERVERS)


def run(seed: int, kind: str, shards: int | None = None) -> tuple[list[str], float, str]:
    """One run: what is wrong, simulated seconds, and what it was like."""
    if kind in SERVERS:
        return run_servers(SERVERS[kind](seed, shards))
    focus = {} if shards is None else {"shards": shards}
    simulation = Simulation(seed, is_cluster=kind == "cluster", focus=focus)
    problems = simulation.run()
    return problems, simulation.world.now_us / 1e6, f"{simulation.options}\n  {simulation.world.statistics}"


def run_servers(world: faults.World) -> tuple[list[str], float, str]:
    problems = []
    try:
        world.run()
    except AssertionError as error:
        problems = [str(error)]
    except Exception:  # noqa: BLE001 - a node has crashed by itself; the other seeds still run
        problems = [traceback.format_exc(limit=-4)]
    finally:
        System.shut_down()
    return problems, world.clock.now / 1e6, world.story()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, help="one run, told in more detail")
    parser.add_argument("--seeds", type=int, default=1000, help="how many runs of each kind")
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--minutes", type=float, default=1e9, help="stop after this")
    parser.add_argument("--kind", choices=KINDS)
    parser.add_argument("--shards", type=int, help="so many, instead of one to four as the seed says")
    arguments = parser.parse_args()
    kinds = (arguments.kind,) if arguments.kind else KINDS
    first, count = (arguments.first, arguments.seeds) if arguments.seed is None else (arguments.seed, 1)
    ends_at = time.monotonic() + 60 * arguments.minutes
    seeds, seconds, failures = 0, 0.0, 0
    for seed in range(first, first + count):
        if time.monotonic() > ends_at:
            break
        for kind in kinds:
            problems, simulated, story = run(seed, kind, arguments.shards)
            seeds, seconds, failures = seeds + 1, seconds + simulated, failures + bool(problems)
            if problems or arguments.seed is not None:
                print(f"{kind} {seed}: {problems[:3] or 'nothing wrong'}\n  {story}", flush=True)
            if problems:
                more = f" --shards {arguments.shards}" if arguments.shards else ""
                print(f"  repeat with: make sim SEED={seed} ARGS='--kind {kind}{more}'", flush=True)
            if seeds % 100 == 0:
                print(f"{seeds} runs, up to seed {seed}; {failures} failed", flush=True)
    print(f"{seeds} runs, {seconds / 3600:.2f} simulated hours, {failures} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
