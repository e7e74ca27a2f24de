"""What holds for each key of a shard after a comparison, given what held before (docs/adr/0143).

A comparison replaces the finding of every key that it covers. An earlier finding stays only as far as the replicas
that took part cannot contradict it.
"""

from collections.abc import Collection, Iterator

from makoredis.base.record import changed
from makoredis.cluster.net.verify_messages import Finding, Findings, Name
from makoredis.cluster.verify.comparison import DIFFERENCES_MAX, Comparison, Difference
from makoredis.data.digest import CATALOG_DB, LIBRARIES_DB, MARKED
from makoredis.data.slot_table import SLOT_TABLE_DB

NAMED_MAX = 3
"""The health check names this many keys of a shard for each kind of finding."""
KEY_BYTES_SHOWN = 64


def is_outvoted(finding: Finding, node: int) -> bool:
    """Returns whether it is decided that a node's copy has to be replaced."""
    return bool(finding.right) and (node in finding.wrong or (node in finding.marked and node not in finding.right))


def is_difference(finding: Finding) -> bool:
    """Returns False for a key that is damaged on all replicas alike."""
    return bool(finding.right or finding.wrong or not finding.marked)


def merged(known: list[Finding], comparison: Comparison, covered: Collection[Name]) -> list[Finding]:
    """Returns a shard's findings after a comparison, the differences first.

    Args:
        covered: the known keys that it was asked to compare.
    """
    before, found = {each.name: each for each in known}, dict[Name, Finding]()
    for name, difference in comparison.differences.items():
        found[name] = _finding(difference, before.get(name), comparison)
    for name in comparison.damaged:
        found[name] = Finding(name, [], [], [*comparison.nodes])
    for name, old in before.items():
        is_seen = name in covered and (comparison.is_stored or not old.is_stored)
        if not is_seen or (not comparison.has_quorum() and is_difference(old)):
            found[name] = found[name] if name in comparison.differences else old
        elif name not in found and (rest := _of_absent(old, comparison.left_out)) is not None:
            found[name] = rest
    return sorted(found.values(), key=lambda each: not is_difference(each))[:DIFFERENCES_MAX]


def _finding(difference: Difference, old: Finding | None, comparison: Comparison) -> Finding:
    digests, stored, winner = difference.digests, difference.stored, difference.majority
    is_chosen = difference.is_chosen
    if winner is None and old is not None and old.right and (old.is_chosen or comparison.left_out):
        # Replicas apply the same effects, so a copy that was right still is.
        present = [digests[node] for node in old.right if node in digests]
        if not present:
            return old
        if present[0] != MARKED or old.is_chosen:
            winner, is_chosen = present[0], old.is_chosen
    marked = [node for node, digest in digests.items() if digest == MARKED]
    right = [node for node, digest in digests.items() if digest == winner]
    wrong = [node for node in digests if node not in marked and {digests[node], stored.get(node, winner)} != {winner}]
    is_stored = any(digest != digests[node] for node, digest in stored.items())
    return Finding(difference.name, right, wrong, marked, is_stored, is_chosen)


def _of_absent(old: Finding, absent: Collection[int]) -> Finding | None:
    """Returns what is left of a finding when all the replicas that took part agree."""
    wrong, marked = ([node for node in nodes if node in absent] for nodes in (old.wrong, old.marked))
    if not old.right:
        return old if absent and is_difference(old) else None
    return changed(old, wrong=wrong, marked=marked) if wrong or marked else None


def name_text(shard: int, name: Name) -> str:
    """Returns what a name stands for, in printable characters."""
    db, key = name
    shown = ascii(key[:KEY_BYTES_SHOWN].decode(errors="replace")) + "..." * (len(key) > KEY_BYTES_SHOWN)
    if db in (LIBRARIES_DB, CATALOG_DB):
        return f"function library {shown}" if db == LIBRARIES_DB else f"search definition {shown}"
    if db == SLOT_TABLE_DB:
        return "the slot table"
    return f"key {shown} in db {db}" if shard else "the users and shared parameters"


def sentences(message: Findings) -> Iterator[str]:
    """Returns the reasons for the health check."""
    shard, findings = message.shard, message.findings
    copies = f"the copies of shard {shard} differ"
    if decided := [each for each in findings if each.right]:
        nodes = sorted({node for each in decided for node in (*each.wrong, *each.marked) if is_outvoted(each, node)})
        yield f"{copies} in {names_text(shard, [each.name for each in decided])}; repairing {nodes_text(nodes)}"
    if undecided := [each.name for each in findings if is_difference(each) and not each.right]:
        yield f"{copies} in {names_text(shard, undecided)}; run `makoctl verify --stored`"
    if message.is_partial and not (decided or undecided):
        yield f"{copies} in further keys, which are being compared"


def damage_sentence(shard: int, names: list[Name], count: int) -> str:
    """Returns the reason for keys that are marked as damaged."""
    return f"shard {shard} has a damaged value in {names_text(shard, names, count)}; DEL or SET replaces it"


def names_text(shard: int, names: list[Name], count: int = 0) -> str:
    more = max(count, len(names)) - min(NAMED_MAX, len(names))
    return ", ".join(name_text(shard, name) for name in names[:NAMED_MAX]) + (f" and {more:,} more" if more else "")


def nodes_text(nodes: Collection[int]) -> str:
    return f"node{'s' * (len(nodes) != 1)} {', '.join(map(str, nodes))}"
