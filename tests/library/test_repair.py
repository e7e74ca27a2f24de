"""A damaged node in the program's process is repaired while its database stays open."""

import pytest

import makoredis
from tests.cluster.processes import Cluster, wait_for


@pytest.mark.long
def test_an_embedded_node_finishes_its_repair(tmp_path):
    nodes = Cluster(tmp_path, 3, disk_ballast_bytes=0).nodes
    one, two, three = [makoredis.open(config=node.config, node=node.name) for node in nodes]
    with one, two, three:
        wait_for(lambda: three.redis().set("key", "value"), "the cluster takes writes")
        engine, repairs = three._transport, one._transport._server.node.repairs
        engine._token.result().run_sync_soon(engine._server.node.repairs.report, "a bit is flipped")
        wait_for(lambda: list(nodes[2].data.glob("damaged-*")), "the store is put aside")
        wait_for(lambda: not repairs.problems(), "the node votes again")
        one.close()
        wait_for(lambda: three.redis().set("other", "value"), "it is part of the majority")
        assert three.get("key") == b"value"
