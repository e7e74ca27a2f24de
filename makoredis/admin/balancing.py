"""`makoctl plan` and `balancer`, and the placement in `makoctl status`."""

import argparse
import sys
from collections.abc import Callable
from typing import Any

from makoredis.admin.resharding import Caller
from makoredis.base.ids import ShardId
from makoredis.cluster.reports import group_name

COMMANDS = ("plan", "balancer")

Facts = dict[str, Any]


def add_parsers(add: Callable[[str, str], argparse.ArgumentParser]) -> None:
    """The command lines, each added by its name and a line of help."""
    add("plan", "show the replica moves in progress, and what the planner would do next")
    balancer = add("balancer", "start or stop the automatic balancing and healing of replicas")
    balancer.add_argument("state", choices=("on", "off"), help="moves in progress finish in either case")


def run(client: Caller, options: argparse.Namespace) -> Facts:
    """Does what the command line says. Returns what is to be shown."""
    if options.command == "balancer":
        client.call("MAKO", "BALANCER", options.state)
        return {"balancer": int(options.state == "on"), "text": f"the balancer is {options.state}"}
    plan: Facts = client.call("MAKO", "PLAN")
    waits = [f"shard {shard}: waiting for a leader; nothing is balanced meanwhile" for shard in plan["leaderless"]]
    lines = [*waits, *map(move_line, plan["moves"]), *(step["text"] for step in plan["steps"])] or ["nothing to do"]
    if not plan["balancer"]:
        lines.insert(0, "the balancer is off; after `makoctl balancer on`:")
    return {**plan, "text": "\n".join(lines)}


class Progress:
    """Prints the moves in progress on stderr, each once per tenth of its way."""

    def __init__(self, *, is_shown: bool) -> None:
        self._is_shown = is_shown
        self._shown: set[tuple[int, str, int]] = set()

    def show(self, moves: list[Facts]) -> None:
        for move in moves if self._is_shown else ():
            stage = (move["shard"], str(move["to"]), move["percent"] // 10)
            if stage not in self._shown:
                self._shown.add(stage)
                print(move_line(move), file=sys.stderr, flush=True)


def wait_until_settled(client: Caller, progress: Progress) -> None:
    """Waits until the planner has nothing left to do."""

    def is_settled(plan: Facts) -> bool:
        progress.show(plan["moves"])
        return bool(plan["is_settled"])

    client.wait_for(lambda: client.call("MAKO", "PLAN", "NEXT"), is_settled, "replicas or leaders are still moving")


def status_lines(placement: Facts) -> list[str]:
    """For the end of `makoctl status`; none where nothing is configured and nothing moves."""
    names = ("replication_factor", "leader_region", "preferred_leader")
    facts = [f"{name.replace('_', ' ')} {placement[name]}" for name in names if placement[name]]
    if placement["replication_factor"] or not placement["balancer"]:
        facts.append(f"balancer {'on' if placement['balancer'] else 'off'}")
    return [*([", ".join(facts)] if facts else []), *map(move_line, placement["moves"])]


def move_line(move: Facts) -> str:
    sources, targets = (", ".join(map(str, move[name])) for name in ("from", "to"))
    name = group_name(ShardId(move["shard"]))
    if not targets:
        return f"{name}: removing the replica on node {sources}"
    action = f"moving from node {sources} to node {targets}" if sources else f"copying to node {targets}"
    size = f" of {size_text(move['bytes'])}" if move["bytes"] else ""
    return f"{name}: {action}, {move['percent']} %{size}"


def size_text(size: int | None) -> str:
    if size is None:
        return "?"
    return f"{size / 1e6:,.1f} MB" if size >= 1e6 else f"{size / 1e3:.0f} kB"
