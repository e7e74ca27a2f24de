"""`makoctl verify`: has each shard's leader compare the shard's replicas, and prints what differs."""

import argparse
import secrets
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any, Protocol

from makoredis.admin.common.progress import Progress

POLL_SECONDS = 0.1

Facts = dict[str, Any]


class Caller(Protocol):
    """makoctl's connection."""

    deadline: float

    def call(self, *words: str) -> Any: ...


def add_parser(add: Callable[[str, str], argparse.ArgumentParser], shard: Callable[[str], str]) -> None:
    """Adds the command line. `shard` checks a shard's number."""
    parser = add("verify", "compare the replicas of each shard, key by key; the exit status is 0 only if they agree")
    parser.add_argument("--stored", action="store_true", help="also compare what a restart would load from each disk")
    parser.add_argument("--shard", type=shard, default="all", metavar="N|all", help="the shard (default: all)")


def run(client: Caller, options: argparse.Namespace) -> Facts:
    """Compares the shards one after the other. Raises: TimeoutError after `--timeout` without progress."""
    shards = [options.shard]
    if options.shard.lower() == "all":
        shards = [str(shard["id"]) for shard in client.call("MAKO", "STATUS")["shards"]]
    name = secrets.token_hex(8)
    reports = [_compare(client, shard, name, options) for shard in shards]
    agrees = not any(report["differing_keys"] or report["left_out"] for report in reports)
    lines = [line for report in reports for line in _lines(report, is_stored=options.stored)]
    return {"agrees": agrees, "shards": reports, "text": "\n".join(lines)}


def _compare(client: Caller, shard: str, name: str, options: argparse.Namespace) -> Facts:
    """Returns one shard's report. A terminal shows how many keys have been compared."""
    key_count, progress = -1, Progress(sys.stderr, 0)
    try:
        while True:
            report: Facts = client.call("MAKO", "VERIFY", shard, name, *["STORED"] * options.stored)
            if report["is_done"]:
                client.deadline = time.monotonic() + options.timeout
                return report
            if report["keys"] > key_count:
                key_count, client.deadline = report["keys"], time.monotonic() + options.timeout
                progress.show(0, f"shard {shard}: {key_count:,} keys compared")
            elif time.monotonic() + 2 * POLL_SECONDS > client.deadline:
                raise TimeoutError(f"the comparison of shard {shard} makes no progress; check with `makoctl health`")
            time.sleep(POLL_SECONDS)
    finally:
        progress.end()


def _lines(report: Facts, *, is_stored: bool) -> Iterator[str]:
    shard, nodes, count = f"shard {report['shard']}", report["nodes"], report["differing_keys"]
    where = f"{_nodes(nodes)}{', in memory and on disk' * is_stored}"
    if count:
        yield f"{shard}: {count:,} of {report['keys']:,} keys differ on {where}"
    elif len(nodes) > 1 or (nodes and is_stored):
        yield f"{shard}: {report['keys']:,} keys are equal on {where}"
    elif not report["left_out"]:
        yield f"{shard} has one replica, so nothing was compared; --stored compares its memory with its disk"
    for difference in report["differences"]:
        groups: dict[str | None, list[str]] = {}
        for copy in difference["copies"]:
            groups.setdefault(copy["digest"], []).append(f"node {copy['node']}" + "'s disk" * (copy["place"] == "disk"))
        name = "the slot table" if difference["key"] is None else f"db {difference['db']}, key {difference['key']!a}"
        yield f"  {name}: " + "; ".join(f"{digest or 'missing'} on {', '.join(on)}" for digest, on in groups.items())
    if report["outvoted"] and len(nodes) > 1:
        yield f"  outvoted by a majority, and to be replaced: {_nodes(report['outvoted'])}"
    elif count:
        yield "  no majority decides this; see 'Replicas that differ' in docs/recovery.md"
    for each in report["left_out"]:
        yield f"{shard}: node {each['node']} was not compared: {each['reason']}"


def _nodes(nodes: list[int]) -> str:
    return f"node{'s' * (len(nodes) != 1)} {', '.join(map(str, nodes))}"
