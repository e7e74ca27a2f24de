"""Save points promise a `dump.rdb`, which several workers cannot write."""

from dataclasses import replace
from pathlib import Path

import pytest

from makoredis.base.errors import ClientError
from makoredis.server.server import Server


def test_one_of_several_workers_refuses_save_points(server: Server, tmp_path: Path) -> None:
    config = server.config
    config.redis_directory, config.places = tmp_path, replace(config.places, workers=2)
    for _ in range(2):
        with pytest.raises(ClientError, match=r"'save'\) - several workers cannot write dump\.rdb"):
            server.set_parameters([("timeout", "7"), ("save", "60 1")])
        assert (config.table["timeout"], config.table["save"]) == ("0", "")
        server.set_parameters([("save", "")])


@pytest.mark.parametrize("workers, has_dump", [(1, True), (2, False)])
def test_other_servers_accept_them(server: Server, tmp_path: Path, workers: int, has_dump: bool) -> None:
    config = server.config
    config.redis_directory, config.places = tmp_path if has_dump else None, replace(config.places, workers=workers)
    server.set_parameters([("save", "60 1")])
    assert config.table["save"] == "60 1"
