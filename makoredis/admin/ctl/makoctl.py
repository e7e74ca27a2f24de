"""makoctl: looks at a cluster and changes its members, over the port that clients use.

Every command is a `MAKO …` command; what this adds is patience (a change that cannot begin now is tried again, and one
that was accepted is waited for), tables for people and `--json` for scripts. Any node of the cluster will do.

A command that needs the server's modules imports them when it runs, so that `status` and `health` start quickly.

Exit status: 0 done, 1 refused, failed or not healthy, 2 the command line is wrong, 3 not done within
`--timeout`; it may still be.
"""

import argparse
import json
import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from makoredis.admin.ctl import balancing, resharding, verifying
from makoredis.admin.ctl.options import parse
from makoredis.admin.options.connection_options import address_of, addresses_of
from makoredis.admin.tools import archive as archive_commands
from makoredis.base.uptime import monotonic
from makoredis.client.cluster import RETRY_SECONDS, attempts
from makoredis.client.node_client import Client, Failure, NotYet, Status, await_node, members, voters
from makoredis.client.progress import size_text
from makoredis.client.wire import Address, Failed, Refused

LEADER_SECONDS = 3.0
"""For the leader of a shard to say how its shard is, and for a node to hear of the cluster's leader."""
HEALTH_SECONDS = 3.5
"""A node waits for up to three seconds for the report of a peer that hangs."""
_ON_MEMBERS = ("remove", "drain", "undrain", "transfer", "promote")
_PLANNED = ("add", "replace", "promote", "spread")
"""These are done when the planner has given the nodes their share."""
_ON_FILES = ("backup", "check", "restore", *archive_commands.COMMANDS)
_OFFLINE = ("check", "archive-status")
_SERVICES = ("archive", "changes", "serve-replicas")
_LAGGING = "not caught up"


# -- commands


def run(client: Client, options: argparse.Namespace) -> Any:
    """Does what the command line says. Returns what is to be shown."""
    command: str = options.command
    if command == "status":
        return _with_health(client, _with_own_address(client, with_leaders_view(client, _status(client))))
    if command == "each":
        return _each(client, options)
    if command == "finalize":
        return _finalize(client, options)
    if command == "recover":
        from makoredis.admin.ctl import recovery

        return recovery.run(client, options)
    if command == "verify":
        try:
            return verifying.run(client, options)
        except TimeoutError as error:
            raise NotYet(str(error)) from None
    if command in resharding.COMMANDS:
        return resharding.run(client, options)
    if command in balancing.COMMANDS:
        return balancing.run(client, options)
    before: Status = client.call("MAKO", "STATUS")
    _check_members(options, before)
    words = [command.upper(), *_arguments(options)]
    if command == "remove":
        words.append("NOWAIT")
    answer = _request_change(client, words)
    warnings = balancing.shortage(before, options.id) if command == "remove" else []
    for text in warnings:
        print(f"makoctl: warning: {text}", file=sys.stderr, flush=True)
    if command == "snapshot" or options.no_wait:
        return answer
    condition, what = _goal(options, before)
    progress = balancing.Progress(is_shown=not options.json)

    def is_done(status: Status) -> bool:
        progress.show(status["placement"]["moves"] if _is_planned(status) else [])
        return condition(status)

    status = client.wait(is_done, what)
    if command in _PLANNED and _is_planned(before):
        balancing.wait_until_settled(client, progress)
        status = client.call("MAKO", "STATUS")
    status = with_leaders_view(client, status)
    return {**status, "warnings": [*status.get("warnings", ()), *warnings]} if options.json else status


def _finalize(client: Client, options: argparse.Namespace) -> Any:
    """Raises the feature level, and waits until it is active on every node that is up."""

    def is_active(status: Status) -> bool:
        levels = [node["feature_level"] for node in status["nodes"] if node["live"] != 0]
        return {status["feature_level"], *levels} - {None} == {status["feature_level_max"]}

    before = client.call("MAKO", "STATUS")
    answer = client.call("MAKO", "FINALIZE")
    if options.no_wait:
        return answer
    after = client.wait(is_active, "not all nodes use the new level yet")
    level, previous = after["feature_level"], before["feature_level"]
    text = f"raised the feature level from {previous} to {level}"
    if level == previous:
        text = f"feature level {level} is active, and no node supports a higher one"
    return {"feature_level": level, "previous_feature_level": previous, "text": text}


def _with_own_address(client: Client, status: Status) -> Status:
    """A standalone node announces no address, so its row shows the one at which it was reached."""
    if len(status["nodes"]) == 1 and status["nodes"][0]["client_address"] is None:
        status["nodes"][0]["client_address"] = client.address.place
    return status


def _with_health(client: Client, status: Status) -> Status:
    """With the cluster's verdict, if the node gives one in time: a busy node does not."""
    try:
        return {**status, "health": _on_node(client, client.address.place, HEALTH_SECONDS, "MAKO", "HEALTH")}
    except Failure:
        return status


def _is_planned(status: Status) -> bool:
    """Whether the planner decides where replicas or leaders are."""
    placement = status.get("placement") or {}
    return any(placement.get(name) for name in ("replication_factor", "leader_region", "preferred_leader"))


def _request_change(client: Client, words: list[str]) -> Any:
    """Send a MAKO command. A node that has just started or joined gets a moment to catch up before it must lead."""
    patience = min(client.deadline, monotonic() + LEADER_SECONDS)
    while True:
        try:
            return client.call("MAKO", *words)
        except Failure as failure:
            if not str(failure).endswith(_LAGGING) or monotonic() >= patience:
                raise
        time.sleep(RETRY_SECONDS)


def _status(client: Client) -> Status:
    """A node that was just started hears of the leader in a moment; until then it knows next to nothing."""
    for _ in attempts(min(client.deadline - monotonic(), LEADER_SECONDS)):
        status: Status = client.call("MAKO", "STATUS")
        if status["leader"] is not None:
            break
    return status


def _check_members(options: argparse.Namespace, before: Status) -> None:
    """Raises: Failure for a node that the leader does not know, which is a slip rather than a change that was made."""
    known = {*members(before), *before.get("placement", {}).get("repairs", ())}
    if options.command in _ON_MEMBERS and before["leader"] == before["answered_by"] and options.id not in known:
        shown = ", ".join(map(str, sorted(known)))
        raise Failure(f"node {options.id} is not a member of cluster {before['cluster']}, which has {shown}")


def with_leaders_view(client: Client, status: Status) -> Status:
    """A status in which each of several shards is described by its leader, which alone knows how far the others are.

    A leader that does not answer in time leaves the shard as it was.
    """
    addresses = {node["id"]: _address_for(client, node) for node in status["nodes"]}
    seen: dict[int, Status] = {}
    for shard in status["shards"]:
        leader = shard["leader"]
        if leader not in seen and leader != shard["answered_by"] and addresses.get(leader) is not None:
            try:
                seen[leader] = _on_node(client, addresses[leader], LEADER_SECONDS, "MAKO", "STATUS", "LOCAL")
            except Failure:
                seen[leader] = {"shards": []}
    better = {
        each["id"]: each
        for other in seen.values()
        for each in other["shards"]
        if each["leader"] == other["answered_by"]
    }
    return {**status, "shards": [better.get(shard["id"], shard) for shard in status["shards"]]}


def _address_for(client: Client, node: Status) -> Any:
    """Where a node listens for whoever speaks as this client does; None: unknown."""
    return (node.get("client_tls_address") if client.address.tls else None) or node["client_address"]


def _on_node(client: Client, address: str, seconds: float, *words: str) -> Any:
    """What one node of the cluster answers, as the same user. Raises: Failure."""
    other = Client(client.address.at(address), seconds)
    try:
        return other.call(*words)
    finally:
        other.close()


def _each(client: Client, options: argparse.Namespace) -> Any:
    """Sends a command to every member, and returns the answers, and the errors of those that refuse, by node."""
    answers, errors, others = {}, {}, {}
    status = client.call("MAKO", "STATUS", "LOCAL")  # the leader may be busy with the script that is to be ended
    nodes = status["nodes"] or client.call("MAKO", "STATUS")["nodes"]
    for node in nodes:
        name, address = str(node["id"]), _address_for(client, node)
        if node["id"] == status["answered_by"] and (address is None or len(nodes) == 1):
            address = client.address.place  # a standalone node announces none
        if address is None:
            errors[name] = "its client address is unknown; check that it is running"
            continue
        others[name] = Client(client.address.at(address), options.timeout)
        others[name].log_in()  # the command may change the password on all nodes at once
    for name, other in others.items():
        other.deadline = monotonic() + options.timeout
        try:
            other.call("HELLO")  # this replaces a connection that has ended while other nodes were waited for
            answers[name] = other.call(*options.words, is_repeatable=False)
        except Failure as failure:
            errors[name] = str(failure)
        finally:
            other.close()
    text = "\n".join(f"{node}: {line}" for node, answer in answers.items() for line in _lines_of(answer))
    return {"answers": answers, "errors": errors, "text": text}


def _lines_of(reply: Any) -> list[str]:
    """Returns a line for each element of a reply, such as an entry of the slow log, for grep and sort."""
    if isinstance(reply, dict):
        return [f"{name} {line}" for name, value in reply.items() for line in _lines_of(value)] or ["(empty)"]
    if isinstance(reply, list):
        return [" ".join(_lines_of(each)) for each in reply] or ["(empty)"]
    return ["(nil)"] if reply is None else str(reply).splitlines() or ['""']


def _arguments(options: argparse.Namespace) -> list[str]:
    if options.command == "add":
        return [str(options.id), options.address]
    if options.command == "replace":
        return list(options.words)
    if options.command in ("snapshot", "spread"):
        return []
    if options.command == "transfer" and options.shard is not None:
        return [str(options.id), "SHARD", options.shard]
    return [str(options.id)]


def _goal(options: argparse.Namespace, before: Status) -> tuple[Callable[[Status], bool], str]:
    """When a change is done, and the same in words."""
    command = options.command
    if command == "replace":
        old = {int(word) for word in options.words if "=" not in word}
        new = {int(word.partition("=")[0]) for word in options.words if "=" in word}
        return (
            lambda status: all(_has_joined(status, node) for node in new) and not old & members(status),
            f"{sorted(new)} do not vote yet",
        )
    if command == "spread":
        return (lambda status: True) if _is_planned(before) else is_spread, "the shard leaders are not spread yet"
    node: int = options.id
    if command == "add":
        return lambda status: _has_joined(status, node), f"node {node} is not a voter yet"
    if command == "promote":
        return lambda status: _votes_everywhere(status, node), f"node {node} is not a voter yet"
    if command == "remove":
        return lambda status: _has_left(status, node), f"node {node} is still a member"
    if command == "transfer" and options.shard is not None:
        shards = {options.shard, *(str(shard["id"]) for shard in before["shards"] if options.shard.lower() == "all")}
        return lambda status: _leads_all(status, node, shards), f"node {node} does not lead shard {options.shard} yet"
    if command == "transfer":
        return lambda status: status["leader"] == node, f"node {node} is not the leader yet"
    if command == "drain":
        return lambda status: _leads_nothing(status, node), f"leadership has not moved off node {node} yet"
    return lambda status: True, ""


def _has_joined(status: Status, id: int) -> bool:
    """Whether a node votes, or follows the cluster in a role that has no vote."""
    is_standing = any(
        node["id"] == id and node["role"] in ("member", "observer") and node["state"] == "replicate"
        for node in status["nodes"]
    )
    return (id in voters(status) or (is_standing and not status["goal"])) and resharding.is_committed(status)


def _has_left(status: Status, id: int) -> bool:
    """Raises: Failure if the removal was cancelled."""
    is_current = status["leader"] == status["answered_by"] and status.get("is_committed")
    if is_current and any(node["id"] == id and not node["leaving"] for node in status["nodes"]):
        raise Failure(f"the removal of node {id} was cancelled")
    return id not in members(status) and resharding.is_committed(status)


def _votes_everywhere(status: Status, node: int) -> bool:
    """With a replication factor, the planner decides where it votes."""
    return _is_planned(status) or (node in voters(status) and not status["placement"]["moves"])


def _leads_all(status: Status, node: int, shards: set[str]) -> bool:
    """Whether a node leads those of these shards that it has a replica of."""
    elsewhere = {each["id"] for each in status.get("placement", {}).get("shards", ()) if node not in each["nodes"]}
    named = [shard for shard in status["shards"] if str(shard["id"]) in shards and shard["id"] not in elsewhere]
    return all(shard["leader"] == node for shard in named)


def _leads_nothing(status: Status, node: int) -> bool:
    leaders = [status["leader"], *(shard["leader"] for shard in status["shards"])]
    return None not in leaders and node not in leaders


def is_spread(status: Status) -> bool:
    """Whether no node that may lead leads two shards more than another one."""
    able = [node["id"] for node in status["nodes"] if node["role"] in ("leader", "voter") and not node["drained"]]
    leaders = [shard["leader"] for shard in status["shards"]]
    counts = [leaders.count(node) for node in able]
    return None not in leaders and max(counts, default=0) - min(counts, default=0) <= 1


# -- output


def table(status: Status) -> str:
    """The status for people."""
    titles = ("NODE", "ROLE", "CLIENTS", "PEERS", "LIVE", "STATE", "INDEX", "LAG")
    placement = status.get("placement")
    has_factor = bool(placement and placement["replication_factor"])
    extras = [name for name in ("region", "zone", "machine") if any(node.get(name) for node in status["nodes"])]
    leaders = [shard["leader"] for shard in status["shards"]]
    rows: list[tuple[str, ...]] = [(*titles, *map(str.upper, extras), *("REPLICAS", "LEADS") * has_factor)]
    rows[0] += ("VERSION",)
    for node in status["nodes"]:
        role = node["role"] + "".join(f" ({state})" for state in ("drained", "leaving") if node.get(state))
        live = "dead" if node.get("health") == "dead" else {None: "?", 0: "no", 1: "yes"}[node["live"]]
        if node["clock_refused"]:
            live = f"no: its clock is {node['clock_offset_us'] // 1000} ms ahead"
        peer_address = node["peer_address"] or ("-" if len(status["nodes"]) == 1 else None)
        shown = (node["client_address"], peer_address, live, node["state"], node["match_index"], node["lag"])
        cells = (str(node["id"]), role, *("?" if value is None else str(value) for value in shown))
        counts = (str(node["replicas"]), str(leaders.count(node["id"]))) if has_factor else ()
        rows.append((*cells, *(node.get(name) or "-" for name in extras), *counts))
        rows[-1] += (node.get("version") or "?",)
    lines = _aligned(rows)
    if status["shards"]:
        lines += ["", *_shard_lines(status)]
    if placement and (more := balancing.status_lines(placement)):
        lines += ["", *more]
    if more := archive_commands.status_lines(status):
        lines += ["", *more]
    if "health" in status:
        lines += ["", *balancing.health_lines(status["health"])]
    if "shows_cluster" in status:
        lines += ["", f"shows cluster: {status['shows_cluster']}"]
    for text in status.get("warnings", ()):
        lines += ["", f"warning: {text}"]
    goal = f", changing voters to {status['goal']}" if status["goal"] else ""
    leader = f"node {status['answered_by']} knows no leader"
    if status["leader"] is not None:
        leader = f"leader {status['leader']}"
    title = f"cluster {status['cluster']}: {leader}, term {status['term']}, commit index {status['commit_index']}{goal}"
    return "\n".join([f"{title}, feature level {status['feature_level']}", "", *lines])


def _shard_lines(status: Status) -> list[str]:
    """A line per shard. FINAL: all is, or how old what is; LAG: entries that each other member misses (?: unknown)."""
    rows: list[tuple[str, ...]] = [("SHARD", "SLOTS", "LEADER", "TERM", "INDEX", "APPLIED", "FINAL", "MEMBERS", "LAG")]
    placement = status.get("placement") or {}
    sizes = {each["id"]: each["bytes"] for each in placement["shards"]} if placement.get("replication_factor") else {}
    rows[0] += ("SIZE",) * bool(sizes)
    for shard in status["shards"]:
        leader = "none" if shard["leader"] is None else str(shard["leader"])
        pinned = " (pinned)" if shard["pinned"] is not None else ""
        lag_us = shard["watermark_lag_us"]
        final = "?" if lag_us is None else f"{lag_us // 1000} ms ago" if lag_us else "all"
        replicas = [_replica_text(replica) for replica in shard["replicas"]]
        lags = [_lag_text(replica) for replica in shard["replicas"] if replica["node"] != shard["leader"]]
        rows.append(
            (
                str(shard["id"]),
                _runs_text(shard["slots"]),
                leader + pinned,
                *(str(shard[name]) for name in ("term", "commit_index", "applied_index")),
                final,
                " ".join(replicas),
                " ".join(lags),
                *(size_text(sizes.get(shard["id"])),) * bool(sizes),
            )
        )
    return _aligned(rows)


def _runs_text(bounds: list[int]) -> str:
    return ",".join(f"{first}-{last}" for first, last in zip(bounds[::2], bounds[1::2])) or "none"


def _replica_text(replica: Status) -> str:
    marks = {"learner": "+", "leaving": "-", "witness": "w"}
    return f"{replica['node']}{marks.get(replica['role'], '')}"


def _lag_text(replica: Status) -> str:
    lag = "?" if replica["lag"] is None else str(replica["lag"])
    return f"{replica['node']}:{'down' if replica['live'] == 0 else lag}"


def _aligned(rows: Sequence[tuple[str, ...]]) -> list[str]:
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip() for row in rows]


def main(arguments: list[str] | None = None) -> int:
    """Runs what the command line says. Returns the exit status."""
    options = parse(arguments)
    try:
        is_offline, is_service = options.command in _OFFLINE, options.command in _SERVICES
        address = addresses_of(options)[0] if is_offline else address_of(options, is_service=is_service)
    except Refused as failure:
        return _fail(str(failure), 1, as_json=options.json)
    except KeyboardInterrupt:
        return _fail("interrupted", 128 + signal.SIGINT, as_json=options.json)
    client = Client(address, options.timeout)
    try:
        result = _files(address, options) if options.command in _ON_FILES else run(client, options)
        if not result and options.command in archive_commands.COMMANDS:
            return 0  # it has printed its own output
        is_unhealthy = options.command == "health" and result["verdict"] != "healthy"
        is_unhealthy |= options.command == "archive-status" and bool(result.get("damage"))
        is_unhealthy |= options.command == "verify" and not result["is_settled"]
        is_unhealthy |= options.command in ("restore", "check") and bool(result["left_out"])
        return _show(result, as_json=options.json) or int(is_unhealthy)
    except (Failure, Failed, Refused) as failure:
        return _fail(str(failure), failure.status if isinstance(failure, Failure) else 1, as_json=options.json)
    except BrokenPipeError:
        # Whoever read this has enough; what is still to be written at the end goes nowhere.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except OSError as error:
        place = error.filename or getattr(options, "file", options.command)
        return _fail(f"{place}: {error.strerror or error}", 1, as_json=options.json)
    except KeyboardInterrupt as interrupt:
        text = str(interrupt) or "interrupted; an accepted change continues, check it with `makoctl status`"
        return _fail(text, 128 + signal.SIGINT, as_json=options.json)
    finally:
        client.close()


def _show(result: Any, *, as_json: bool) -> int:
    """Prints what came out. Returns the exit status."""
    if as_json:
        print(json.dumps(result), flush=True)
    elif isinstance(result, dict):
        print(result["text"] if "text" in result else table(result), flush=True)
    else:
        print(result, flush=True)
    errors: dict[str, str] = result.get("errors", {}) if isinstance(result, dict) else {}
    for node, text in errors.items():
        print(f"makoctl: node {node}: {text}", file=sys.stderr)
    return 1 if errors else 0


def _fail(text: str, status: int, *, as_json: bool) -> int:
    """One line on stderr; scripts get an object as well."""
    if as_json:
        print(json.dumps({"error": text, "status": status}), flush=True)
    print(f"makoctl: {text}", file=sys.stderr)
    return status


def _files(address: Address, options: argparse.Namespace) -> Status:
    """What has to do with a backup's file or an archive. Raises: Failed, Refused, OSError."""
    if options.awaits_node and options.command in ("restore", "full-backup"):
        await_node(address, options.timeout)
    if archive_commands.is_meant(options):
        return archive_commands.run(address, options)
    from makoredis.admin.ctl import backup_tool
    from makoredis.copying.loader.restore import wanted_of

    path = Path(options.file)
    if options.command == "backup":
        return backup_tool.save(address, path, options.timeout, awaits_node=options.awaits_node)
    if options.command == "check":
        return backup_tool.check(path)
    return backup_tool.restore(address, path, wanted_of(options))


if __name__ == "__main__":
    sys.exit(main())
