"""With durability `interval`, WAITAOF counts the disks that a power cut would leave a write on."""

from pathlib import Path
from typing import Any

import pytest

from tests.cluster.processes import Cluster, wait_for


def is_written_only(client: Any) -> bool:
    """Whether a write was acknowledged, and no disk is known to have it."""
    return bool(client.set("k", "v")) and client.execute_command("WAITAOF", 1, 2, 1) == [0, 0]


@pytest.mark.parametrize("shards", [1, 3])
def test_waitaof_waits_for_all_disks(tmp_path: Path, shards: int) -> None:
    with Cluster(tmp_path, shards=shards, durability="interval", quiesce_ms=1000).start() as cluster:
        for node in cluster.nodes:
            client = node.client(single_connection_client=True)
            if shards == 1:  # several shards sync every write
                wait_for(lambda client=client: is_written_only(client), "writes are synced later")  # type: ignore[misc]
            assert client.set("k", "v")
            assert client.execute_command("WAIT", 2, 0) == 2
            assert client.execute_command("WAITAOF", 0, 1, 0)[1] >= 1
            assert client.execute_command("WAITAOF", 1, 2, 0) == [1, 2]
