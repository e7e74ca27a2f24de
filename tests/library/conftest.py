"""Databases for the library's tests."""

import pytest
import yaml

import makoredis
from tools.ports import free_ports

SMALL = {"disk_ballast_bytes": 0, "disk_free_bytes_min": 0}


@pytest.fixture(scope="package")
def embedded(tmp_path_factory):
    """One node with three shards."""
    folder = tmp_path_factory.mktemp("library")
    nodes = {"n1": {"port": 0, "peer_port": free_ports(1)[0]}}
    (folder / "config.yml").write_text(yaml.safe_dump({"shards": 3, "nodes": nodes, **SMALL}))
    with makoredis.open(folder / "data", config=folder / "config.yml") as db:
        yield db


@pytest.fixture(params=["open", "connect"])
def db(request, embedded):
    embedded.redis().flushall()
    if request.param == "open":
        yield embedded
    else:
        with makoredis.connect(embedded.url) as db:
            yield db
