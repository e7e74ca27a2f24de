"""`makoctl recover --lost IDS`: the running survivors continue without nodes that are lost for good (docs/adr/0111).

It needs no leader: each survivor is asked directly. With `--yes` all of them first refuse the lost nodes, so that the
plan, which is then made again, can no longer change. An interrupted recovery is finished by running the command again.
"""

import argparse
import sys
from collections.abc import Callable, Collection
from contextlib import closing
from dataclasses import replace
from typing import Any, Protocol, TypeVar

import msgspec

from makoredis.admin.ctl.resharding import Sender
from makoredis.base.addresses import read_address
from makoredis.base.console import time_text
from makoredis.base.errors import ClientError
from makoredis.base.ids import ShardId
from makoredis.client.wire import Address, Failed, NoReply, Refused, Wire, plain
from makoredis.cluster.changes.recovery_plan import (
    SLOT_TABLE,
    Audit,
    Order,
    Survivor,
    do_tables_differ,
    extended,
    members_of,
    partial_transactions,
    plan,
    rolled_back_keys,
    unlisted_until,
)
from makoredis.cluster.topology.reports import group_name

ASK_SECONDS = 30.0
PARTIAL_LINES_MAX = 100
"""The text lists so many partial transactions; `--json` has all."""
PARTIAL_MIGRATION = "a slot migration is partial, so the keys of its slots can be lost, outdated or unreachable"

Facts = dict[str, Any]
T = TypeVar("T")


class Client(Sender, Protocol):
    """The connection to the node that the command line names."""

    address: Address


def run(client: Client, options: argparse.Namespace) -> Facts:
    """Returns what is to be shown. Raises: Failed."""
    status = client.call("MAKO", "STATUS", "LOCAL")
    nodes = _Nodes(client.address, status)
    recovery = Recovery(nodes.ask, status["answered_by"], options.lost)
    if not options.yes:
        recovery.audit()
        return recovery.report("Nothing was changed. To carry this out, add --yes.")
    if not options.accept_partial_migration:
        recovery.audit()
        if recovery.report("")["has_partial_migration"]:
            remedy = "start a lost node, promote a standby, or restore a backup"
            last = "--accept-partial-migration saves the other slots"
            raise Failed(f"{PARTIAL_MIGRATION}; nothing was changed: {remedy}; if you cannot, {last}")
    recovery.carry_out()
    done = "The plan is carried out."
    if options.no_wait:
        return recovery.report(done)
    try:
        client.wait_for(recovery.unfinished, lambda left: not left, "the lost nodes are still being removed")
    except BaseException:  # a second run cannot list the partial transactions
        report = recovery.report(done)
        print(msgspec.json.encode(report).decode() if options.json else report["text"], file=sys.stderr)
        raise
    return recovery.report(f"{done}\nEvery shard has a leader. Add nodes to restore the number of replicas.")


class _Nodes:
    """The members' client ports."""

    def __init__(self, login: Address, status: Facts) -> None:
        self._login = login
        self._addresses = {status["answered_by"]: (login.host, login.port)}
        self._learn(status)

    def _learn(self, status: Facts) -> None:
        for node in status["nodes"]:
            if text := (node["client_tls_address"] if self._login.tls else None) or node["client_address"]:
                self._addresses.setdefault(node["id"], read_address(text))

    def ask(self, node: int, *words: bytes) -> Any:
        """Raises: Refused."""
        if node not in self._addresses:
            raise NoReply("its client address is unknown", KeyError(node))
        host, port = self._addresses[node]
        with closing(Wire(replace(self._login, host=host, port=port), ASK_SECONDS)) as wire:
            wire.ask(b"HELLO", b"3")
            self._learn(plain(wire.ask(b"MAKO", b"STATUS", b"LOCAL")))
            return wire.ask(*words)


class Recovery:
    """From the loss of some nodes."""

    def __init__(self, ask: Callable[..., Any], first: int, lost: Collection[int]) -> None:
        """
        Args:
            ask: sends a command's words to a node, and returns the reply. Raises: Refused.
            first: any survivor.
        """
        self._ask = ask
        self._first = first
        self._lost = sorted(lost)
        self._survivors: dict[int, Survivor] = {}
        self._orders: list[Order] = []
        self._audits: dict[int, Audit] = {}
        self._is_carried_out = False

    def plan(self) -> list[Order]:
        """Asks all survivors. Raises: Failed."""
        if self._first in self._lost:
            raise Failed(f"node {self._first} is the one that was asked; name a survivor with --host and --port")
        survivors = {self._first: self._state(self._first)}
        while missing := sorted(members_of(survivors.values()).difference(survivors, self._lost)):
            node: int = missing[0]
            survivors[node] = self._state(node)
            if len({each.cluster_id for each in survivors.values()} - {""}) > 1:
                raise Failed(f"a node of another cluster is at the address of node {node}; name node {node} in --lost")
        self._survivors = survivors
        known = members_of(survivors.values()).union(*(each.lost for each in survivors.values()))
        for node in self._lost:
            if node not in known:
                raise Failed(f"node {node} is not a member of the cluster")
            if any(node in each.running for each in survivors.values()):
                raise Failed(f"node {node} is running; stop it, or leave it out of --lost")
        try:
            return plan(list(survivors.values()))
        except ClientError as error:
            raise Failed(str(error)) from None

    def audit(self) -> None:
        """Plans, and has the survivors search their logs for the `report`. Raises: Failed."""
        self._orders = self.plan()
        self._audits = self._search_logs()

    def _search_logs(self) -> dict[int, Audit]:
        closed_ts = {order.shard: order.replica.closed_ts for order in self._orders if order.shard}
        return {node: self._step(node, Audit, b"AUDIT", closed_ts) for node in self._survivors if closed_ts}

    def carry_out(self) -> None:
        """Raises: Failed."""
        self.plan()
        number = 1 + max((number for each in self._survivors.values() for number in each.lost.values()), default=0)
        for node in self._survivors:
            self._step(node, bool, b"FENCE", dict.fromkeys(self._lost, number))
        self.audit()
        for order in self._orders:
            self._step(order.node, bool, b"FORCE", order)
        self._is_carried_out = True

    def unfinished(self) -> list[str]:
        """What is still to happen after `carry_out`. In the end it adds what shards have logged since the `audit`."""
        self._survivors = {node: self._state(node) for node in self._survivors}
        states = self._survivors.values()
        led = {shard for each in states for shard, replica in each.replicas.items() if replica.is_leading}
        groups = {0, *max((each.shard_set for each in states), key=lambda each: each.version).replicated()}
        left = [f"{group_name(ShardId(shard))} has no leader" for shard in sorted(groups - led)]
        leaders = [each for each in states if each.replicas[0].is_leading]
        left += [f"node {node} is still a member" for each in leaders for node in each.leaving]
        if any(order.shard and all(each.shown_ts < order.final_ts for each in states) for order in self._orders):
            left.append("some transactions are undecided")
        for node, later in () if left else self._search_logs().items():
            self._audits[node] = extended(self._audits[node], later, self._orders)
        return left

    def report(self, ending: str) -> Facts:
        """The plan for people and scripts, by what the survivors have said last."""
        orders, audits = self._orders, self._audits
        facts = {fact for each in self._survivors.values() for fact in each.facts}
        partial, unlisted_ts = partial_transactions(orders, audits, facts), unlisted_until(orders, audits.values())
        lines = [f"lost: {_list(self._lost)}; surviving: {_list(sorted(self._survivors))}", *map(_order_line, orders)]
        lines.append(f"{'all other groups' if orders else 'all groups'} keep their majority and their data")
        for each in partial[:PARTIAL_LINES_MAX]:
            shards = f"kept on shard {_list(each.kept)}, lost on shard {_list(each.missing)}"
            lines.append(f"partial transaction at {_time(each.ts)}: {shards}; keys: {' '.join(each.keys) or 'none'}")
        if len(partial) > PARTIAL_LINES_MAX:
            lines.append(f"and {len(partial) - PARTIAL_LINES_MAX:,} more partial transactions; --json lists all")
        has_unlisted_step = bool(unlisted_ts) and do_tables_differ(orders, audits, self._survivors.values())
        if has_partial_migration := has_unlisted_step or any(SLOT_TABLE in each.keys for each in partial):
            lines.append(PARTIAL_MIGRATION)
        if unlisted_ts:
            lines.append(f"transactions up to {_time(unlisted_ts)} may be partial too: they are in no log any more")
        elif audits and not partial:
            lines.append("no cross-shard transaction is partial")
        if rolled_back := rolled_back_keys(orders, audits.values()):
            shown = " ".join(rolled_back[:PARTIAL_LINES_MAX])
            more = " …; --json lists all" if len(rolled_back) > PARTIAL_LINES_MAX else ""
            lines.append(f"rolled back on all shards, perhaps after their reply: the last writes of {shown}{more}")
        return {
            "lost": self._lost,
            "survivors": sorted(self._survivors),
            "shards": [_order_facts(order) for order in orders],
            "partial_transactions": [msgspec.structs.asdict(each) for each in partial],  # type: ignore[arg-type]
            "has_partial_migration": has_partial_migration,
            "rolled_back_keys": rolled_back,
            "unlisted_until_us": unlisted_ts or None,
            "is_carried_out": self._is_carried_out,
            "text": "\n".join([*lines, ending]),
        }

    def _state(self, node: int) -> Survivor:
        state = self._step(node, Survivor, b"STATE")
        if state.node != node:
            raise Failed(f"node {state.node} answers at the address of node {node}; name node {node} in --lost")
        return state

    def _step(self, node: int, kind: type[T], step: bytes, *arguments: object) -> T:
        try:
            reply = self._ask(node, b"MAKO", b"RECOVER", step, *map(msgspec.json.encode, arguments))
            return msgspec.json.decode(reply, type=kind)
        except Refused as error:
            text = str(error).removeprefix("ERR ")
            advice = "; start it, or name it in --lost" if isinstance(error, NoReply) else ""
            if text.endswith("a standalone node") and node != self._first:
                text = f"a standalone node answers at its address; name node {node} in --lost"
            raise Failed(f"node {node}: {text}{advice}") from None
        except ValueError, TypeError:
            raise Failed(f"node {node} runs another version of makoredis") from None


def _order_facts(order: Order) -> Facts:
    return {
        "id": order.shard,
        "survivor": order.node,
        "last_index": order.replica.last_index,
        "complete_until_us": order.replica.closed_ts,
        "committed_until_us": order.final_ts,
    }


def _order_line(order: Order) -> str:
    replica = order.replica
    text = f"{group_name(ShardId(order.shard))}: continues from node {order.node}, entry {replica.last_index}; "
    text += f"writes after {_time(replica.closed_ts)}" if replica.closed_ts else "all writes"
    text += " may be missing"
    if order.final_ts > replica.closed_ts:
        text += f" (the lost nodes had committed up to {_time(order.final_ts)} at least)"
    return text


def _time(ts: int) -> str:
    return time_text(ts / 1e6)


def _list(numbers: Collection[int]) -> str:
    return ", ".join(map(str, numbers))
