"""`python -m tools.scaling TREE` fails if simulated clusters gain less from their nodes than another release's do.

TREE is that release's source, after `make setup`. Each rate is divided by the same build's rate on one shard, so a
change in the cost of a command does not count.
"""

import argparse
import subprocess
import sys
from pathlib import Path

from tools.server_command import ROOT

OPTIONS = ("--loads", "tpcc,transfer,app/16", "--nodes", "1,6,12", "--rounds", "24")
SHARE_MIN = 0.8
"""A gain may fall to this share of the other release's, and of its target. Runs differ by up to 15 %."""
TARGETS = {("tpcc", 6): 3.0, ("tpcc", 12): 5.5}
"""These hold whatever the other release reaches."""

Gains = dict[tuple[str, int], float]


def gains_in(table: str) -> Gains:
    """Returns the multiples of one shard's rate in the output of `tests.sim.virtual`, by load and number of nodes."""
    rows = [[cell.strip() for cell in line.split("|")[1:5]] for line in table.splitlines() if line.startswith("|")]
    rates = {(load, int(nodes)): float(rate) for nodes, load, _, rate in rows[1:]}
    return {(load, nodes): rate / rates[load, 1] for (load, nodes), rate in rates.items() if nodes > 1}


def shortfalls(new: Gains, old: Gains) -> list[str]:
    """Describes each row whose gain is too low or missing."""
    wanted = {row: SHARE_MIN * max(old.get(row, 0), TARGETS.get(row, 0)) for row in old | TARGETS}
    return [
        f"{load} on {nodes} nodes serves {new.get((load, nodes), 0):.1f} times one shard, and needs {gain:.1f}"
        for (load, nodes), gain in wanted.items()
        if new.get((load, nodes), 0) < gain
    ]


def measure(python: Path, tree: Path) -> Gains:
    table = subprocess.check_output([python, "-m", "tests.sim.virtual", *OPTIONS], cwd=tree, text=True)
    print(f"{tree}\n{table}", flush=True)
    return gains_in(table)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tree", type=Path)
    tree = parser.parse_args().tree.absolute()
    found = shortfalls(measure(Path(sys.executable), ROOT), measure(tree / ".venv/bin/python", tree))
    print("; ".join(found) or "every load scales as it should")
    return int(len(found) > 0)


if __name__ == "__main__":
    sys.exit(main())
