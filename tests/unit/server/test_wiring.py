"""What the server hands to its stages at the start."""

from functools import partial
from pathlib import Path

from makoredis.cluster.node import open_node
from makoredis.cluster.settings import NodeSettings
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ParameterTable
from makoredis.server.server import Server


def test_the_slow_log_and_latency_follow_the_configuration_without_a_config_set(tmp_path: Path) -> None:
    table = ParameterTable()
    table.set_at_start("slowlog-log-slower-than", "0")
    table.set_at_start("slowlog-max-len", "3")
    table.set_at_start("latency-monitor-threshold", "7")
    config = Config(table)
    server = Server(config, partial(open_node, tmp_path, "memory", 16, config.data, lambda text: None, NodeSettings()))
    try:
        assert (server.slowlog.threshold_us, server.slowlog.length_max, server.latency.threshold_ms) == (0, 3, 7)
    finally:
        server.close()
