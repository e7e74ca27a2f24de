"""The deployment that the differential tests talk to, from the environment.

DIFFERENTIAL_SHARDS and DIFFERENTIAL_NODES give its size, and DIFFERENTIAL_REPLICATION_FACTOR places each shard on only
so many nodes. Clients go to a follower: the one that holds the fewest shards. With DIFFERENTIAL_COLD_VALUES=1 the
nodes drop every value from memory as soon as they may. With DIFFERENTIAL_PACKED_KEYS=1 every key rests at once.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.cluster.processes import Cluster

SHARDS = int(os.environ.get("DIFFERENTIAL_SHARDS", "1"))
NODES = int(os.environ.get("DIFFERENTIAL_NODES", "1"))
FACTOR = int(os.environ.get("DIFFERENTIAL_REPLICATION_FACTOR", "0"))
PARAMETERS = {"cold-values": "always"} if os.environ.get("DIFFERENTIAL_COLD_VALUES") else {}
PACKS_KEYS = bool(os.environ.get("DIFFERENTIAL_PACKED_KEYS"))


@contextmanager
def follower_port(folder: Path, **settings: object) -> Iterator[int]:
    """Starts the cluster, and ends it."""
    if PARAMETERS or PACKS_KEYS:
        settings["parameters"] = PARAMETERS | ({"unpacked-keys": 0} if PACKS_KEYS else {})
    with Cluster(folder, NODES, shards=SHARDS, replication_factor=FACTOR, **settings) as cluster:
        followers = cluster.start().wait_spread().followers()[::-1]
        held = {node.port: node.info("mako")["shards_held"] for node in followers}
        port = min(held, key=held.__getitem__)
        assert held[port] < SHARDS or not 0 < FACTOR < NODES, "every follower holds every shard"
        yield port
