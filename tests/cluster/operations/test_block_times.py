"""An EXEC takes the time of its block, in `commandstats` and for LATENCY."""

import pytest

from tests.cluster.processes import Cluster

COMMANDS = 200


@pytest.mark.parametrize("is_pipelined", [True, False])
def test_a_block_of_many_quick_commands(tmp_path, is_pipelined):
    with Cluster(tmp_path).start() as cluster:
        leader = cluster.leader()
        for node in (leader, cluster.followers(leader)[0]):
            client = node.client(single_connection_client=True)
            client.sadd("set", *range(2000))
            for each in cluster.nodes:
                assert each.client().config_set("latency-monitor-threshold", 1) and each.client().config_resetstat()
                each.client().latency_reset()
            commands = [["MULTI"], *[["SINTERCARD", 2, "set", "set"]] * COMMANDS, ["EXEC"]]
            for batch in [commands] if is_pipelined else [[each] for each in commands]:
                client.connection.send_packed_command(client.connection.pack_commands(batch))
                replies = [client.connection.read_response() for _ in batch]
            assert set(replies[-1]) == {2000}
            stats = client.info("commandstats")
            assert stats["cmdstat_exec"]["calls"] == 1
            assert stats["cmdstat_exec"]["usec"] == pytest.approx(stats["cmdstat_sintercard"]["usec"], abs=500)
            for each in (node, leader):
                worst = {event: highest for event, _, _, highest, *_ in each.client().latency_latest()}
                assert worst[b"command"] >= stats["cmdstat_sintercard"]["usec"] // 1000 - 1
            assert not any(entry["command"] == b"EXEC" for entry in client.slowlog_get())
