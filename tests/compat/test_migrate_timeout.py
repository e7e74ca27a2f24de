"""MIGRATE with a timeout that is longer than a socket's can be."""

from pathlib import Path

import redis

from tests.cluster.processes import Cluster
from tests.compat.test_migrate import redis_servers


def test_the_key_is_moved(tmp_path: Path) -> None:
    with redis_servers(tmp_path, 1) as (target,), Cluster(tmp_path / "one", 1).start() as one:
        client = one[1].client()
        client.set("key", "value")
        assert client.execute_command("MIGRATE", "127.0.0.1", target, "key", 0, 2**63 - 1) == b"OK"
        assert redis.Redis(port=target).get("key") == b"value" and not client.exists("key")
