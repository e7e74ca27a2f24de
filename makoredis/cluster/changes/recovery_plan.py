"""From what the survivors of a lost majority have, to the replica that each group continues from (docs/adr/0111).

A group that has lost entries closes its epochs at the highest watermark that any survivor has heard, not at the end of
its log. So nothing that another shard has made final becomes void, and a cross-shard transaction above that watermark
is void on all shards. One below it whose record was lost is *partial*, and is listed.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec import field

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import Wire
from makoredis.cluster.topology.reports import group_name
from makoredis.cluster.topology.shard_set import METADATA, ShardSet
from makoredis.consensus.quorum import has_quorum
from makoredis.consensus.types import Configuration
from makoredis.data.slot_table import POSITION_MAX
from makoredis.placement.copies import lost_groups
from makoredis.txn.entries import ClosedEpochs

TERMS_AHEAD = 1000
"""A forced term is so far above all known ones, because the lost replicas may have had later leaders."""
SLOT_TABLE = "«slot table»"
"""This stands among a transaction's keys for its change of a slot table. The names of real keys are ASCII."""


class ReplicaState(Wire):
    """One replica of a survivor."""

    members: Configuration
    term: int
    last_term: int
    last_index: int
    closed_ts: int
    """Of the end of its log."""
    has_data: bool
    may_vote: bool
    is_leading: bool


class Survivor(Wire):
    """The response to `MAKO RECOVER STATE`."""

    node: int
    cluster_id: str
    running: list[int]
    """Its peers that are connected and have their data."""
    lost: dict[int, int]
    leaving: list[int]
    """Lost nodes that are still members."""
    number: int
    """The highest `Notes.number` in its logs."""
    shard_set: ShardSet
    replicas: dict[int, ReplicaState]
    watermarks: dict[int, list[tuple[int, int]]]
    """By group, epochs with a timestamp that is known to be committed."""
    shown_ts: int
    """Every shard is known to be committed up to here."""
    facts: list[ClosedEpochs]


class Order(Wire):
    """For `MAKO RECOVER FORCE`: one group continues from one replica."""

    shard: int
    node: int
    replica: ReplicaState
    """As the plan has seen it."""
    survivors: list[int]
    term: int
    final_ts: int
    """Where its epochs are closed."""
    watermarks: list[tuple[int, int]]
    facts: list[ClosedEpochs]
    number: int
    shard_set: ShardSet


class Transaction(Wire):
    """A cross-shard transaction, as one shard has logged it."""

    id: tuple[int, int]
    ts: int
    shard: int
    dependencies: list[tuple[int, int, int]]
    keys: list[str]


class Audit(Wire):
    """The response to `MAKO RECOVER AUDIT`."""

    transactions: list[Transaction]
    since_ts: dict[int, int]
    """By shard, from when on its log was searched."""
    runs: dict[int, list[tuple[int, int]]] = field(default_factory=dict)
    """By shard, these are the runs of positions that it owns at the end of its log."""


class Partial(Wire):
    """A transaction that stays on some of its shards and is lost on others."""

    ts: int
    kept: list[int]
    missing: list[int]
    keys: list[str]
    """Those that it wrote on the shards that keep it."""


def members_of(survivors: Iterable[Survivor]) -> frozenset[NodeId]:
    """The cluster's members, by the most complete log of the metadata group."""
    return max((each.replicas[METADATA] for each in survivors), key=_completeness).members.members()


def plan(survivors: Collection[Survivor]) -> list[Order]:
    """An order for each group that cannot elect a leader among the survivors, the metadata group first.

    Raises: ClientError if no survivor has a group's data.
    """
    newest = max((each.shard_set for each in survivors), key=lambda each: each.version)
    groups, orders = (METADATA, *newest.replicated()), []
    kept = {shard for each in survivors for shard, replica in each.replicas.items() if replica.has_data}
    # A running node can continue a new shard only from a replica that it has created.
    founding = [shard for shard in newest.founding if _replicas_of(ShardId(shard), survivors)]
    if gone := [group_name(ShardId(shard)) for shard in lost_groups(groups, kept, founding)]:
        raise ClientError(f"no survivor has a copy of {', '.join(gone)}; start a node with one, or restore a backup")
    for shard in groups:
        replicas = _replicas_of(shard, survivors)
        copies = {node: each for node, each in replicas.items() if each.has_data} or replicas
        node = max(copies, key=lambda each: (_completeness(copies[each]), copies[each].is_leading, -each))
        if not _can_elect(replicas):
            orders.append(order_for(shard, node, survivors, newest))
    return orders


def _completeness(replica: ReplicaState) -> tuple[bool, int, int]:
    return replica.has_data, replica.last_term, replica.last_index


def _can_elect(replicas: Mapping[int, ReplicaState]) -> bool:
    """Whether a replica would get a majority of its configuration. A witness may be ahead of all that can lead."""
    for node, candidate in replicas.items():
        end = (candidate.last_term, candidate.last_index)
        votes = {NodeId(n) for n, its in replicas.items() if its.may_vote and (its.last_term, its.last_index) <= end}
        if node in votes and candidate.members.may_lead(NodeId(node)) and has_quorum(candidate.members, votes):
            return True
    return False


def _replicas_of(shard: ShardId, survivors: Iterable[Survivor]) -> dict[int, ReplicaState]:
    return {each.node: each.replicas[shard] for each in survivors if shard in each.replicas}


def order_for(shard: ShardId, node: int, survivors: Collection[Survivor], newest: ShardSet) -> Order:
    """A group continues from this node's replica."""
    replicas = _replicas_of(shard, survivors)
    watermarks = sorted({mark for each in survivors for mark in each.watermarks.get(shard, ())})
    facts = sorted({fact for each in survivors for fact in each.facts if fact.shard == shard}, key=lambda f: f.first)
    terms = [*(each.term for each in replicas.values()), *(epoch for epoch, _ in watermarks), *(f.last for f in facts)]
    timestamps = [replicas[node].closed_ts, *(ts for _, ts in watermarks), *(fact.final_ts for fact in facts)]
    timestamps += [each.shown_ts for each in survivors if shard != METADATA]
    nodes, number = sorted(each.node for each in survivors), max(each.number for each in survivors)
    term = max(terms) + TERMS_AHEAD
    return Order(shard, node, replicas[node], nodes, term, max(timestamps), watermarks, facts, number, newest)


def extended(audit: Audit, later: Audit, orders: Iterable[Order]) -> Audit:
    """With what a shard had not run yet when the plan was made, and without transactions of the forced terms."""
    terms = {order.shard: order.term for order in orders}
    more = [
        each
        for each in later.transactions
        if all(shard not in terms or epoch < terms[shard] for shard, epoch, _ in each.dependencies)
    ]
    return Audit(audit.transactions + more, audit.since_ts, audit.runs)


def partial_transactions(
    orders: Iterable[Order], audits: Mapping[int, Audit], facts: Collection[ClosedEpochs]
) -> list[Partial]:
    """While a shard has no leader, they include transactions that its next leader will void everywhere.

    Args:
        audits: by survivor.
        facts: all that the survivors know.
    """
    forced = {order.shard: order for order in orders}
    intact = [fact for fact in facts if fact.shard not in forced]
    records: dict[tuple[int, int], dict[int, Transaction]] = {}
    for node, audit in audits.items():
        for each in audit.transactions:
            if each.shard not in forced or forced[each.shard].node == node:
                records.setdefault(each.id, {})[each.shard] = each
    found = []
    for by_shard in records.values():
        one = next(iter(by_shard.values()))
        if any(shard in forced and _is_broken(forced[shard], epoch, ts) for shard, epoch, ts in one.dependencies):
            continue
        if any(_is_beyond(fact, *dependency) for dependency in one.dependencies for fact in intact):
            continue
        participants = {shard for shard, _, ts in one.dependencies if ts == one.ts} - by_shard.keys()
        missing = sorted(each for each in participants & forced.keys() if one.ts > forced[each].replica.closed_ts)
        if missing:
            keys = [key for _, each in sorted(by_shard.items()) for key in each.keys]
            found.append(Partial(one.ts, sorted(by_shard), missing, keys))
    return sorted(found, key=lambda each: each.ts)


def rolled_back_keys(orders: Iterable[Order], audits: Iterable[Audit]) -> list[str]:
    """On shards that keep their majority, those of the cross-shard transactions that the orders make void.

    The last of them may have been acknowledged, on a watermark that no survivor remembers. They need not have a key
    on a lost shard: a group commit, or a vector that names all shards, ties them to it.
    """
    forced = {order.shard: order for order in orders}
    keys: set[str] = set()
    for each in (each for audit in audits for each in audit.transactions if each.shard not in forced):
        if any(shard in forced and ts > forced[shard].final_ts for shard, _, ts in each.dependencies):
            keys.update(each.keys)
    return sorted(keys)


def is_void(orders: Mapping[ShardId, Order], dependencies: Iterable[tuple[int, int, int]]) -> bool:
    """Returns whether the orders roll back a transaction with these dependencies."""
    return any(at in orders and _is_broken(orders[ShardId(at)], epoch, ts) for at, epoch, ts in dependencies)


def has_one_owner_each(runs: Iterable[tuple[int, int]]) -> bool:
    """Returns whether the runs of all shards cover each position once."""
    ordered = sorted(runs)
    return [*(first for first, _ in ordered), POSITION_MAX + 1] == [0, *(last + 1 for _, last in ordered)]


def do_tables_differ(orders: Collection[Order], audits: Mapping[int, Audit], survivors: Iterable[Survivor]) -> bool:
    """Returns whether the replicas that continue disagree on the slots. A step that is under way counts too."""
    forced, runs = {order.shard: order.node for order in orders}, []
    for shard in next(iter(orders)).shard_set.replicated():
        copies = _replicas_of(shard, survivors)
        if copies and shard in audits[node := forced.get(shard) or _most_complete(copies)].since_ts:
            runs += audits[node].runs[shard]
    return not has_one_owner_each(runs)


def _most_complete(replicas: Mapping[int, ReplicaState]) -> int:
    return max(replicas, key=lambda node: _completeness(replicas[node]))


def _is_beyond(fact: ClosedEpochs, shard: int, epoch: int, ts: int) -> bool:
    return shard == fact.shard and fact.first <= epoch <= fact.last and ts > fact.final_ts


def _is_broken(order: Order, epoch: int, ts: int) -> bool:
    return ts > next((fact.final_ts for fact in order.facts if fact.first <= epoch <= fact.last), order.final_ts)


def unlisted_until(orders: Iterable[Order], audits: Iterable[Audit]) -> int:
    """Up to when there may be partial transactions that no survivor's log has any more; 0: there are none."""
    since: dict[int, int] = {}
    for audit in audits:
        for shard, ts in audit.since_ts.items():
            since[shard] = min(ts, since.get(shard, ts))
    ends = [
        min(ts, order.final_ts)
        for order in orders
        for shard, ts in since.items()
        if METADATA != order.shard != shard and min(ts, order.final_ts) > order.replica.closed_ts
    ]
    return max(ends, default=0)
