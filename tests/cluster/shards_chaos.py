"""The load on a cluster with several shards, and everything that has to be true afterwards."""

import time

from tests.cluster.processes import Cluster, Node, wait_for
from tests.cluster.shards_workload import (
    ACCOUNTS,
    TOTAL,
    Workload,
    append,
    exchange,
    look_at_ring,
    look_at_sum,
    read_snapshot,
    transfer,
    use_register,
)
from tests.sim.txn.checkers import check
from tests.sim.txn.registers import check_registers

SETTINGS: dict[str, object] = {"shards": 3, "disk_free_bytes_min": 0, "disk_ballast_bytes": 0}
SHORT_LOGS: dict[str, object] = {"checkpoint_log_bytes": 16_384, "log_keep_bytes": 16_384}
"""They are cut all the time, so that a node that was away needs snapshots."""
ANSWER_SECONDS = 180.0
"""Longer than a transaction is tried; and then another time."""


def start_clients(work: Workload, *, per_node: int = 2) -> None:
    """Everything that clients of several shards do, on each node."""
    for at, node in enumerate(work.cluster.nodes):
        for _ in range(per_node):
            work.start(append, node)
        work.start(transfer, node)
        work.start(look_at_sum, node)
        work.start(look_at_sum, node, is_readonly=True)
        work.start(read_snapshot, node, is_readonly=True)
        work.start(exchange, node)
        work.start(use_register, node)
        work.start(look_at_ring, node, is_readonly=at > 0)


def check_end(cluster: Cluster, work: Workload) -> None:
    """All replicas are equal, and hold what was acknowledged; nothing is unfinished."""
    client = cluster[1].client()
    keys = work.keys_used()
    lists: dict[str, list[bytes]] = {}
    for at in range(0, len(keys), 30):
        some = keys[at : at + 30]
        event = work.invoke(0, [("r", key, None) for key in some])
        answers = wait_for(lambda some=some: _read(client, some), "all shards answer", ANSWER_SECONDS)
        event.operations = [("r", key, [int(item) for item in items]) for key, items in zip(some, answers)]
        event.completed_us = time.monotonic_ns() // 1000
        lists.update(zip(some, answers))
    assert sum(map(int, wait_for(lambda: client.mget(ACCOUNTS), "all shards answer", ANSWER_SECONDS))) == TOTAL
    for node in cluster.living():
        reader = node.client(single_connection_client=True)
        reader.execute_command("READONLY")
        wait_for(
            lambda reader=reader: dict(zip(keys, _read(reader, keys))) == lists,
            f"{node} has what was acknowledged",
            ANSWER_SECONDS,
        )
        wait_for(lambda node=node: _is_at_rest(node), f"nothing is unfinished on {node}", ANSWER_SECONDS)
    cluster.verify()


def _read(client: object, keys: list[str]) -> list[list[bytes]]:
    pipe = client.pipeline(transaction=True)  # type: ignore[attr-defined]
    for key in keys:
        pipe.lrange(key, 0, -1)
    answers: list[list[bytes]] = pipe.execute()
    return answers


def _is_at_rest(node: Node) -> bool:
    """No vote without a decision, and nothing chosen or executed that the snapshot does not show."""
    info = node.client().info("mako")
    prepared = [info[f"shard{shard}"].get("prepared") for shard in range(1, info["shards"] + 1)]
    return not any(prepared) and not info["snapshot_waiting_transactions"]


def check_history(work: Workload) -> None:
    """Strict serializability, and that there was something to be checked."""
    assert not work.wrong, work.wrong[:3]
    problems = check(work.history.events) + check_registers(work.registers.events)
    assert not problems, problems[:3]
    assert has_done_enough(work), work.done


def has_done_enough(work: Workload) -> bool:
    least = {"append": 20, "transfer": 5, "snapshot": 5, "exchange": 5, "ring": 5, "register": 20}
    return all(work.done.get(what, 0) > count for what, count in least.items())
