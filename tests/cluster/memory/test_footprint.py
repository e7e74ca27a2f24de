"""Memory and disk follow the data, not the history: on a single node, three replicas and three shards."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.processes import Cluster, ServerProcess, wait_for

MB = 1 << 20
VALUE = os.urandom(100_000)
PATIENT = {"heartbeat_ms": 200, "election_ms": 4000}
LONG = pytest.mark.long


@dataclass
class Deployment:
    """A client of the first node, and what all nodes take."""

    client: Any
    pids: list[int]
    directories: list[Path]

    def resident(self) -> list[int]:
        pages = [int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.pids]
        return [count * os.sysconf("SC_PAGE_SIZE") for count in pages]

    def growth(self, before: list[int]) -> int:
        """Of the process that has grown most."""
        return max(now - then for now, then in zip(self.resident(), before, strict=True))

    def stored(self) -> int:
        """Bytes of the largest store."""
        return max(map(store_bytes, self.directories))


def store_bytes(directory: Path) -> int:
    size = 0
    for file in (directory / "db").iterdir():
        with suppress(FileNotFoundError):
            size += file.stat().st_size
    return size


@contextmanager
def deployed(folder: Path, kind: str, **parameters: str) -> Iterator[Deployment]:
    """`kind` is "replicas", "shards", or the durability of a single node."""
    if kind in ("replicas", "shards"):
        shards = 3 if kind == "shards" else 1
        with Cluster(folder, shards=shards, parameters=parameters, **PATIENT).start() as cluster:
            nodes = cluster.wait_spread().nodes
            with cluster[1].client() as client:
                yield Deployment(client, [node.process.pid for node in nodes], [node.data for node in nodes])
    else:
        with ServerProcess(folder, durability=kind, parameters=parameters) as server, server.client() as client:
            yield Deployment(client, [server.pid], [server.data])


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("kind", "count", "name_bytes"),
    [
        ("shards", 1600, 8000),
        ("memory", 1600, 8000),
        *(pytest.param(kind, 80_000, 10, marks=LONG) for kind in ("shards", "replicas", "sync", "memory")),
    ],
)
def test_keys_that_come_and_go_never_fill_the_memory(tmp_path: Path, kind: str, count: int, name_bytes: int) -> None:
    with deployed(tmp_path, kind, maxmemory="10mb") as nodes:
        batch = 200 if name_bytes < 100 else 20
        for start in range(0, count, batch):
            keys = [f"{number:0{name_bytes}}" for number in range(start, start + batch)]
            with nodes.client.pipeline(transaction=False) as pipeline:
                for key in keys:
                    pipeline.hset(key, mapping={"name": "x" * 20, "age": 1})
                for key in keys:
                    pipeline.delete(key)
                assert pipeline.execute() == [2] * batch + [1] * batch
        assert nodes.client.dbsize() == 0


@pytest.mark.release
@pytest.mark.parametrize(
    ("kind", "limit", "count"),
    [
        ("interval", 50 * MB, 3000),
        *(pytest.param(kind, 50 * MB, 3000, marks=LONG) for kind in ("sync", "replicas", "shards")),
    ],
)
def test_a_cache_is_steady_and_takes_at_most_three_times_its_limit(
    tmp_path: Path, kind: str, limit: int, count: int
) -> None:
    with deployed(tmp_path, kind, **{"maxmemory": str(limit), "maxmemory-policy": "allkeys-lru"}) as nodes:
        before, growth, sizes = nodes.resident(), 0, []
        for number in range(count):
            nodes.client.set(f"key:{number}", VALUE)
            growth = max(growth, nodes.growth(before))
            if number * len(VALUE) > 1.5 * limit and number % 10 == 0:
                sizes.append(nodes.client.dbsize())
        print(f"grew by {growth // MB} MB; {min(sizes)} to {max(sizes)} keys")
        assert growth <= 3 * limit
        assert min(sizes) >= 0.9 * max(sizes)
        assert 0.75 * limit < max(sizes) * len(VALUE) < 1.25 * limit


@pytest.mark.parametrize(
    ("kind", "count"),
    [
        ("sync", 200),
        ("shards", 150),
        *(pytest.param(kind, 1000, marks=LONG) for kind in ("sync", "memory", "replicas", "shards")),
    ],
)
def test_what_is_deleted_is_given_back(tmp_path: Path, kind: str, count: int) -> None:
    with deployed(tmp_path, kind) as nodes:
        before, client = nodes.resident(), nodes.client
        keys = [f"key:{number}" for number in range(count)]
        for key in keys:
            client.set(key, VALUE)
        client.save()
        kept = keys[::50]
        client.delete(*set(keys) - set(kept))
        if kind == "memory":
            client.save()
        allowed = 2 * len(kept) * len(VALUE)
        wait_for(lambda: nodes.stored() < allowed + 5 * MB, "the disk space is given back")
        wait_for(lambda: nodes.growth(before) < allowed + 15 * MB, "the memory is given back")
        assert client.dbsize() == len(kept) and client.mget(kept) == [VALUE] * len(kept)
