"""`makoctl health`, `plan`, `balancer`, `set` and `unset`, and the placement in `makoctl status`."""

import argparse
import sys
from collections.abc import Callable, Iterator
from itertools import zip_longest
from math import ceil
from typing import Any

from makoredis.admin.ctl.resharding import Sender
from makoredis.base.ids import ShardId
from makoredis.client.progress import size_text
from makoredis.placement.model import SETTABLE

COMMANDS = ("health", "plan", "balancer", "set", "unset")

Facts = dict[str, Any]


def add_parsers(add: Callable[[str, str], argparse.ArgumentParser]) -> None:
    """The command lines, each added by its name and a line of help."""
    add("health", "say whether the cluster is healthy, and if not why; the exit status is 0 only if it is")
    add("plan", "show the replica moves in progress, and what the planner would do next")
    balancer = add("balancer", "start or stop the automatic balancing and healing of replicas")
    balancer.add_argument("state", choices=("on", "off"), help="moves in progress finish in either case")
    key: Facts = {"choices": SETTABLE, "metavar": "KEY", "help": ", ".join(SETTABLE)}
    change = add("set", "change a key of the placement in the running cluster, in place of the files' value")
    change.add_argument("key", **key)
    change.add_argument("value", help="as in the file, but preferred_leader is an id; '' for no region or node")
    add("unset", "return a key to the value in the nodes' files").add_argument("key", **key)


def run(client: Sender, options: argparse.Namespace) -> Facts:
    """Does what the command line says. Returns what is to be shown."""
    if options.command == "health":
        health = client.call("MAKO", "HEALTH")
        return {**health, "text": "\n".join(health_lines(health))}
    if options.command == "balancer":
        client.call("MAKO", "BALANCER", options.state)
        return {"balancer": int(options.state == "on"), "text": f"the balancer is {options.state}"}
    if options.command != "plan":
        return _set(client, options)
    plan: Facts = client.call("MAKO", "PLAN")
    waits = [f"shard {shard}: waiting for a leader; nothing is balanced meanwhile" for shard in plan["leaderless"]]
    lines = [*waits, *map(move_line, plan["moves"]), *(step["text"] for step in plan["steps"])]
    lines = [*lines, *outage_lines(plan)] or ["nothing to do"]
    if not plan["balancer"]:
        lines.insert(0, "the balancer is off; after `makoctl balancer on`:")
    return {**plan, "text": "\n".join(lines)}


def health_lines(health: Facts) -> list[str]:
    lines = [f"{health['verdict']}:"]
    for reason, advice in zip_longest(health["reasons"], health.get("advice", ())):
        lines.append(f"  {reason}")
        if advice is not None:
            lines += [f"    {advice['consequence']}", f"    Next: {advice['next_step']}"]
    return lines


def outage_lines(plan: Facts) -> Iterator[str]:
    """What will become of the nodes that are down, and when."""
    from makoredis.health.verdict import shard_names  # `status` starts without it

    later = plan.get("later_steps", [])
    for down in plan.get("down", ()):
        node = down["node"]
        text = f"node {node} has been down for {down['down_ms'] // 1000} s"
        moved = {step["shard"] for step in (*plan["steps"], *later) if node in step.get("from", ())}
        stuck = [shard for shard in down["shards"] if shard not in moved]
        if down["dead_in_ms"] is None:
            yield f"{text}; without a replication factor nothing is rebuilt: start, replace or remove it"
            continue
        if down["dead_in_ms"]:
            yield f"{text}, and counts as dead in {ceil(down['dead_in_ms'] / 1000)} s (dead_after_ms)"
        else:
            yield f"{text}, and counts as dead"
        if stuck:
            reason = "there is no majority, or no other node can take them; start it, or add a node"
            yield f"its replicas of {shard_names(stuck)} cannot be rebuilt: {reason}"
    yield from (f"then {step['text']}" for step in later)


def _set(client: Sender, options: argparse.Namespace) -> Facts:
    """Changes a key, and waits until replicas and leaders have followed."""
    values = [options.value] if options.command == "set" else []
    client.call("MAKO", options.command.upper(), options.key, *values)
    if not options.no_wait:
        wait_until_settled(client, Progress(is_shown=not options.json))
    status = client.call("MAKO", "STATUS")
    placement = status["placement"]
    warnings = shortage(status)
    if not placement["balancer"]:
        warnings.append("the balancer is off, so no replica moves before `makoctl balancer on`")
    value = placement[options.key]
    lines = [f"{options.key} is {value or 'not set'}", *(f"warning: {text}" for text in warnings)]
    return {"key": options.key, "value": value, "warnings": warnings, "text": "\n".join(lines)}


def shortage(status: Facts, without: int = 0) -> list[str]:
    """A warning if the nodes that stay are too few for the replication factor, or keep only one copy."""
    factor = (status.get("placement") or {}).get("replication_factor")
    staying = [node for node in status["nodes"] if node["id"] != without and not node.get("leaving")]
    copies = len({node.get("machine") or node["id"] for node in staying if node["role"] not in ("witness", "observer")})
    if copies >= (factor or 2):
        return []
    wanted = f", and the replication factor is {factor}" if factor else ""
    return [f"each shard is left with {copies} {'copy' if copies == 1 else 'copies'}{wanted}; add a node"]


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


def wait_until_settled(client: Sender, progress: Progress) -> None:
    """Waits until the planner has nothing left to do."""

    def is_settled(plan: Facts) -> bool:
        progress.show(plan["moves"])
        return bool(plan["is_settled"])

    client.wait_for(lambda: client.call("MAKO", "PLAN", "NEXT"), is_settled, "replicas or leaders are still moving")


def status_lines(placement: Facts) -> list[str]:
    """For the end of `makoctl status`; none where nothing is configured and nothing moves."""
    overridden = placement.get("overridden", ())
    facts = [
        f"{name.replace('_', ' ')} {placement[name] or 'none'}{' (makoctl set)' * (name in overridden)}"
        for name in SETTABLE
        if name in overridden or (name != "dead_after_ms" and placement[name])
    ]
    if placement["replication_factor"] or not placement["balancer"]:
        facts.append(f"balancer {'on' if placement['balancer'] else 'off'}")
    return [*([", ".join(facts)] if facts else []), *map(move_line, placement["moves"])]


def move_line(move: Facts) -> str:
    from makoredis.placement.steps import group_name  # `status` starts without it

    sources, targets = (", ".join(map(str, move[name])) for name in ("from", "to"))
    name = group_name(ShardId(move["shard"]))
    if not targets:
        return f"{name}: removing the replica on node {sources}"
    action = f"moving from node {sources} to node {targets}" if sources else f"copying to node {targets}"
    size = f" of {size_text(move['bytes'])}" if move["bytes"] else ""
    return f"{name}: {action}, {move['percent']} %{size}"
