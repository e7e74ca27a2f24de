"""A node keeps using the directory that has its data, and no two example files meet in one."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from makoredis.base.config import FileConfig, load_config
from makoredis.boot.setup.data_path import directory_in_use
from makoredis.boot.setup.settings import node_settings
from makoredis.cluster.node import open_node
from makoredis.data.config import DataConfig

CONF = Path(__file__).parents[3] / "conf"


@pytest.fixture(autouse=True)
def in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def example(name: str) -> FileConfig:
    file = load_config(CONF / name)
    file.disk_ballast_bytes = 0
    return file


def initialise(file: FileConfig, directory: str) -> None:
    open_node(Path(directory), "sync", 16, DataConfig(), print, node_settings(file, file.nodes[0]), Mock()).close()


def test_the_examples_start_one_after_the_other() -> None:
    for name in ("single.yml", "3replica.yml", "3shard.yml") * 2:
        file = example(name)
        assert directory_in_use(file, file.nodes[0]) == file.nodes[0].dir
        initialise(file, file.nodes[0].dir)


def test_shards_in_the_previous_directory_stay_in_use() -> None:
    file = example("3shard.yml")
    initialise(file, "makoredis-data/n1")
    assert directory_in_use(file, file.nodes[0]) == "./makoredis-data/n1"
    file.cluster = "another"
    assert directory_in_use(file, file.nodes[0]) == "./makoredis-data-3shard/n1"


def test_a_damaged_previous_directory_is_not_passed_over() -> None:
    file = example("3shard.yml")
    initialise(file, "makoredis-data/n1")
    Path("makoredis-data/n1/identity.json").write_text("{")
    assert directory_in_use(file, file.nodes[0]) == "./makoredis-data/n1"
