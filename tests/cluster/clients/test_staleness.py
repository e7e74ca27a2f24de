"""`max_staleness_ms`: what a follower answers to READONLY clients is not older, or it says STALE."""

import time
from pathlib import Path

import pytest
import redis

from tests.cluster.processes import Cluster, Node, wait_for
from tests.cluster.replication.test_quiescence import KEYS, sleep_tight, write


def read_after_pause(cluster: Cluster, stopped: Node, written: bytes, filling: int) -> list[bytes | str]:
    """Stops a node, writes so much and then the keys, and lets it go on when that is older than what it may answer.

    Returns: what it answers to a client that asked meanwhile.
    """
    other = next(node for node in cluster.nodes if node is not stopped)
    clients = [stopped.client(single_connection_client=True) for _ in KEYS]
    for client in clients:
        client.execute_command("READONLY")
    stopped.pause()
    with other.client() as writer:
        for number in range(filling):
            writer.set(f"filling {number % 100}", b"x" * 100_000)
        for key in KEYS:
            writer.set(key, written)
    for client, key in zip(clients, KEYS):
        client.connection.send_command("GET", key)
    time.sleep(1.5)
    stopped.resume()
    answers: list[bytes | str] = []
    for client in clients:
        try:
            answers.append(client.connection.read_response())
        except redis.ResponseError as error:
            answers.append(str(error).split()[0])
        client.close()
    return answers


@pytest.mark.sample(1)
@pytest.mark.parametrize("shards", [1, 3])
def test_a_follower_that_was_stopped_answers_nothing_too_old(tmp_path: Path, shards: int) -> None:
    """What waits unread when it goes on tells of its leaders' past: heartbeats, watermarks, statements of silence."""
    settings = {"shards": shards, "quiesce_ms": 1000, "max_staleness_ms": 1000}
    with Cluster(tmp_path, **settings).start() as cluster:
        write(cluster[1])
        for number, filling in enumerate((0, 60, 0, 60)):
            if number == 2:
                sleep_tight(cluster)
            written = b"written while it slept, %d" % number
            answers = read_after_pause(cluster, cluster.followers()[0], written, filling)
            assert set(answers) <= {written, "STALE"}, f"round {number}"
            wait_for(lambda: set(cluster.wait_equal().values()) >= {written}, "it has everything")  # noqa: B023
