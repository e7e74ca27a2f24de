"""Checks that simulated nodes finish all that a run has begun. A restart would hide most of what is left over."""

from math import inf
from typing import Any

from makoredis.cluster.membership.members import notes_of
from makoredis.storage.layout import key_shard


def await_no_remains(run: Any) -> None:
    def is_settled() -> bool:
        run.await_calm()
        nodes = [each for each in run.nodes() if each.is_up]
        run.last_refusal = left = {each.id: found for each in nodes if (found := _remains(each, nodes))}
        return not left

    run.insist(is_settled, "nothing is left over")


def _remains(own: Any, nodes: list[Any]) -> list[str]:
    node, others = own.process.node, [each.process.node for each in nodes]
    shards, snapshot = node.shards, node.shards.snapshot
    shards.freshness.read_at = inf  # as with a reader, idle shards follow the others
    spaces, notes = [each.space for each in snapshot.local.values()], notes_of(shards.cluster())
    leaders = [each.participant for each in shards.replicas.values() if each.participant]
    stored = {key_shard(key) for key in own.process.rows.by_key if key[:1] != b"h"}
    directories = {each.settings.id: each.identity.directory_id for each in others}
    found = {
        "other shards than its peers": any(each.shards.slots.set != shards.slots.set for each in others),
        "a change of shards": node.resizer.is_busy() or shards.slots.set.is_changing,
        "a change of members": notes.goal,
        "wrong directories": len(others) > 1 and directories != {at: each.id for at, each in notes.directories.items()},
        "a pending transaction": any(each.status()["pending"] for each in leaders),
        "slots to move": any(each.slot_table and each.slot_table.goals for each in spaces),
        "a staged value": any(each.staged and each.staged.size for each in spaces),
        "rows of a replica that is gone": stored - {*shards.groups},
    }
    if own.role != "witness":
        watermarks = [ts for each in others for _, ts in each.shards.knowledge.watermarks.values()]
        found |= {
            "not caught up": not shards.freshness.at(),
            "a shard without a watermark": {*shards.slots.shards} - {*shards.knowledge.watermarks},
            "an old snapshot": snapshot.ts < max(watermarks, default=0) or not snapshot.is_whole,
            "a transaction that waits for the snapshot": snapshot.waiting_count(),
            "a replica behind its snapshot": any(
                each.ts < min(snapshot.ts, each.complete_to) for each in snapshot.local.values()
            ),
        }
    return [name for name, is_found in found.items() if is_found]
