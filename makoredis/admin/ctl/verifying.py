"""`makoctl verify`: has each shard's leader compare the shard's replicas, and prints what differs."""

import argparse
import os
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any, Protocol

from makoredis.base.uptime import monotonic
from makoredis.client.progress import Progress

POLL_SECONDS = 0.1

Facts = dict[str, Any]


class Sender(Protocol):
    """makoctl's connection."""

    deadline: float

    def call(self, *words: str) -> Any: ...


def add_parser(
    add: Callable[[str, str], argparse.ArgumentParser], shard: Callable[[str], str], node: Callable[[str], Any]
) -> None:
    """Adds the command line. `shard` and `node` check their numbers."""
    parser = add("verify", "compare the replicas of each shard; the exit status is 0 only if they agree")
    parser.add_argument("--stored", action="store_true", help="also compare what a restart would load from each disk")
    parser.add_argument("--shard", type=shard, default="all", metavar="N|all", help="the shard (default: all)")
    trust = "where no majority agrees, keep this node's copy; the exit status is then 0 once all keys are decided"
    parser.add_argument("--trust", type=node, metavar="NODE", help=trust)


def run(client: Sender, options: argparse.Namespace) -> Facts:
    """Compares the shards one after the other. Raises: TimeoutError after `--timeout` without progress."""
    shards = [options.shard]
    if options.shard.lower() == "all":
        status = client.call("MAKO", "STATUS")
        shards = [str(shard["id"]) for shard in status["shards"]] + ["0"]
    name = os.urandom(8).hex()
    reports = [_compare(client, shard, name, options) for shard in shards]
    counted = "undecided_keys" if options.trust else "differing_keys"
    lines = [line for report in reports for line in _lines(report, options, is_alone=len(reports) == 1)]
    return {
        "agrees": not any(report["differing_keys"] or report["left_out"] for report in reports),
        "is_settled": not any(report[counted] or report["left_out"] for report in reports),
        "shards": [report for report in reports if report["shard"]],
        "definitions": next((report for report in reports if not report["shard"]), None),
        "text": "\n".join(lines),
    }


def _compare(client: Sender, shard: str, name: str, options: argparse.Namespace) -> Facts:
    """Returns one shard's report. A terminal shows how many keys have been compared."""
    key_count, progress = -1, Progress(sys.stderr, 0)
    words = ["STORED"] * options.stored + (["TRUST", str(options.trust)] if options.trust else [])
    try:
        while True:
            report: Facts = client.call("MAKO", "VERIFY", shard, name, *words)
            if report["is_done"]:
                client.deadline = monotonic() + options.timeout
                return report
            if report["keys"] > key_count:
                key_count, client.deadline = report["keys"], monotonic() + options.timeout
                progress.show(0, f"shard {shard}: {key_count:,} keys compared")
            elif monotonic() + 2 * POLL_SECONDS > client.deadline:
                raise TimeoutError(f"the comparison of shard {shard} makes no progress; check with `makoctl health`")
            time.sleep(POLL_SECONDS)
    finally:
        progress.end()


def _lines(report: Facts, options: argparse.Namespace, *, is_alone: bool) -> Iterator[str]:
    shard, nodes, count = f"shard {report['shard']}", report["nodes"], report["differing_keys"]
    where = f"{_nodes(nodes)}{', in memory and on disk' * options.stored}"
    if count:
        what = "keys" if report["shard"] else "definitions"
        yield f"{shard}: {count:,} of {report['keys']:,} {what} differ on {where}"
    elif len(nodes) > 1 or (nodes and options.stored):
        what = f"{report['keys']:,} keys" if report["shard"] else "functions, indexes and users"
        yield f"{shard}: {what} are equal on {where}"
    elif not report["left_out"] and (report["shard"] or is_alone):
        yield f"{shard} has one replica, so nothing was compared; --stored compares its memory with its disk"
    for difference in report["differences"]:
        groups: dict[str | None, list[str]] = {}
        for copy in difference["copies"]:
            groups.setdefault(copy["digest"], []).append(f"node {copy['node']}" + "'s disk" * (copy["place"] == "disk"))
        copies = "; ".join(f"{digest or 'missing'} on {', '.join(on)}" for digest, on in groups.items())
        yield f"  {_name(difference)}: {copies}"
    yield from _outcome(report, options)
    for each in report.get("damaged", ()):
        yield f"  {_name(each)}: damaged on {_nodes(nodes)}; DEL or SET replaces it"
    for each in report["left_out"]:
        yield f"{shard}: node {each['node']} was not compared: {each['reason']}"


def _name(named: Facts) -> str:
    if named["key"] is None:
        return str(named.get("name", "the slot table"))
    return f"db {named['db']}, key {named['key']!a}"


def _outcome(report: Facts, options: argparse.Namespace) -> Iterator[str]:
    """A node of version 0.5 replaces every outvoted replica, and does not count the undecided keys."""
    outvoted = report["outvoted"] if "replaced" in report or len(report["nodes"]) > 1 else []
    replaced = report.get("replaced", outvoted)
    by = f"a majority or by node {options.trust}" if options.trust else "a majority"
    if repaired := [node for node in outvoted if node not in replaced]:
        yield f"  outvoted by {by}, and to be repaired: {_nodes(repaired)}"
    if replaced:
        yield f"  outvoted by {by}, and to be replaced: {_nodes(replaced)}"
    if report.get("undecided_keys", report["differing_keys"] and not outvoted):
        yield "  no majority decides this; see 'Replicas that differ' in docs/recovery.md"


def _nodes(nodes: list[int]) -> str:
    return f"node{'s' * (len(nodes) != 1)} {', '.join(map(str, nodes))}"
