"""`appendfsync always` also applies to a server that has save points."""

from pathlib import Path
from unittest.mock import Mock

from makoredis.server.config.config import Config
from makoredis.server.config.persistence import Persistence
from makoredis.storage.disk import Durability


def test_a_server_with_a_dump_syncs_every_write(tmp_path: Path) -> None:
    node, config = Mock(durability=Durability.INTERVAL, is_replicated=False), Config()
    config.redis_directory = tmp_path
    config.table.set_at_start("appendfsync", "always")
    Persistence(node, config)
    node.disk.set_durability.assert_called_once_with(Durability.SYNC)
