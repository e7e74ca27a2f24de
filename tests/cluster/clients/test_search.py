"""Search is as consistent as everything else: no query sees a half of a transaction, whoever is killed."""

import threading
import time
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest
from redis.exceptions import RedisError

from tests.cluster.processes import Cluster, Node, wait_for

ACCOUNTS, SUM = 12, 1200
QUERY = "FT.AGGREGATE accounts * GROUPBY 0 REDUCE COUNT 0 AS n REDUCE SUM 1 balance AS sum"
ROW = [b"n", b"%d" % ACCOUNTS, b"sum", b"%d" % SUM]


def run(client: Any, line: str) -> Any:
    return client.execute_command(*line.split())


def read_in_pieces(client: Any) -> None:
    """A cursor is read through the node that has opened it."""
    run(client, "FT.CREATE another PREFIX 1 account: SCHEMA balance NUMERIC")
    rows, cursor = run(client, "FT.AGGREGATE another * LOAD 1 balance WITHCURSOR COUNT 5")
    count = len(rows) - 1
    while cursor:
        rows, cursor = run(client, f"FT.CURSOR READ another {cursor}")
        count += len(rows) - 1
    assert count == ACCOUNTS
    run(client, "FT.DROPINDEX another")


@pytest.mark.sample(1)
@pytest.mark.parametrize("shards", [1, 3])
def test_the_sum_of_all_accounts(tmp_path: Path, shards: int) -> None:
    with Cluster(tmp_path, shards=shards).start() as cluster:
        client = cluster[1].client()
        wait_for(lambda: client.set("a", 1), "there are leaders")
        run(client, "FT.CREATE accounts PREFIX 1 account: SCHEMA balance NUMERIC")
        for number in range(ACCOUNTS):
            client.hset(f"account:{number}", "balance", SUM // ACCOUNTS)
        for node in cluster.nodes:
            read_in_pieces(node.client(protocol=2))
        is_over, sums, moved = threading.Event(), [], []

        def transfer(node: Node) -> None:
            rng, connection = Random(node.id), node.client()
            while not is_over.is_set():
                source, target = rng.sample(range(ACCOUNTS), 2)
                try:
                    with connection.pipeline(transaction=True) as transaction:
                        transaction.hincrby(f"account:{source}", "balance", -1)
                        transaction.hincrby(f"account:{target}", "balance", 1)
                        transaction.execute()
                    moved.append(node)
                except RedisError:
                    time.sleep(0.05)  # the node is down

        def add_up(node: Node, *, reads_here: bool) -> None:
            while not is_over.is_set():
                try:
                    connection = node.client(single_connection_client=True, protocol=2)
                    if reads_here:
                        connection.execute_command("READONLY")
                    ask = partial(run, connection, QUERY)
                    wait_for(lambda ask=ask: ask()[1] == ROW, "all accounts are seen")
                    while not is_over.is_set():
                        sums.append((node, ask()[1]))
                except RedisError:
                    time.sleep(0.05)

        def wait_for_work(nodes: list[Node]) -> None:
            since_moved, since_sums = len(moved), len(sums)

            def has_worked(node: Node) -> bool:
                added_up = [each for each, _ in sums[since_sums:]]
                return min(moved[since_moved:].count(node), added_up.count(node)) >= 20

            began = time.monotonic()
            wait_for(lambda: time.monotonic() > began + 1.5 and all(map(has_worked, nodes)), "clients go on")

        threads = [threading.Thread(target=transfer, args=(node,)) for node in cluster.nodes]
        threads += [
            threading.Thread(target=add_up, args=(node,), kwargs={"reads_here": node.id != 1}) for node in cluster.nodes
        ]
        for thread in threads:
            thread.start()
        try:
            wait_for_work(cluster.nodes)
            cluster[2].kill()
            wait_for_work(cluster.running())
            cluster.start(cluster[2])
            seen = len(sums)
            wait_for(lambda: any(node is cluster[2] for node, _ in sums[seen:]), "it answers again")
        finally:
            is_over.set()
            for thread in threads:
                thread.join(60)
        assert {node for node, _ in sums} == set(moved) == set(cluster.nodes)
        assert not [row for _, row in sums if row != ROW]
