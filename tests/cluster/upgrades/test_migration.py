"""The migration of directories that the release has written, in the states that a kill can leave them in.

`test_release.py` covers every type of value; `tests/unit/upgrade` covers fuzzy checkpoints of random histories.
"""

import shutil
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from makoredis.admin.ctl.makoctl import main
from makoredis.base.ids import NodeId
from makoredis.base.record import changed, wire_encode
from makoredis.data.config import DataConfig
from makoredis.storage.layout import BATCH_NUMBER_KEY
from makoredis.storage.log import load_log
from makoredis.storage.state import StateTable
from makoredis.storage.store import Store, open_store
from makoredis.upgrade.exact_checkpoint import GROUP_0
from makoredis.upgrade.format2 import decode_blob
from makoredis.upgrade.migration import migrate
from tests.cluster.damage.test_survivor import write_file
from tests.cluster.every_type import differences, read_all, write_round
from tests.cluster.processes import ROOT, WAIT_SECONDS, Node, wait_for
from tests.cluster.release import UpgradableCluster, extract_release, run_makoctl, run_python
from tests.crash.model import State, Workload, read_state
from tests.crash.writer import Writer

SETTINGS = {"cluster": "old", "disk_ballast_bytes": 0}
FREQUENT_CHECKPOINTS = {**SETTINGS, "checkpoint_log_bytes": 20_000, "log_keep_bytes": 20_000}
DATABASES = 3

# Makes copies 0, 1, … of a directory. The migration of copy N gets SIGKILL after N batches; the last one finishes.
KILL_AT_EVERY_BATCH = r"""
import itertools, os, pathlib, shutil, signal, sys
from makoredis.data.config import DataConfig
from makoredis.storage.store import open_store
from makoredis.upgrade import migration

migration.BATCH_BYTES = 100_000
for batches in itertools.count():
    path = shutil.copytree(sys.argv[1], pathlib.Path(sys.argv[2], str(batches)))
    if not os.fork():
        store = open_store(path, cluster="old", node_id=1, now_ms=0, ballast_bytes=0)
        write_ops, written = store.write_ops, itertools.count()

        def write_or_die(ops, sync):
            if next(written) == batches:
                os.kill(os.getpid(), signal.SIGKILL)
            write_ops(ops, sync=sync)

        store.write_ops = write_or_die
        migration.migrate(store, DataConfig(), len)
        os._exit(0)
    if (status := os.waitstatus_to_exitcode(os.wait()[1])) != -signal.SIGKILL:
        sys.exit(status)
"""


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract_release(tmp_path_factory.getbasetemp() / "release")


def ctl(node: Node, *words: object) -> int:
    return main(["--port", str(node.port), *map(str, words)])


def store_of(path: Path, node_id: int = 1) -> closing[Store]:
    return closing(open_store(path, cluster="old", node_id=NodeId(node_id), now_ms=0, ballast_bytes=0))


def migrated_rows(path: Path) -> dict[bytes, bytes]:
    with store_of(path) as store:
        migrate(store, DataConfig(), print)
        return {key: value for key, value in store.engine.scan(b"a", b"z") if key != BATCH_NUMBER_KEY}


def assert_equal(expected: dict, found: dict) -> None:
    assert not differences(expected, found)[:20]


def test_a_node_is_killed_at_every_step_and_then_gets_a_second_shard(release: Path, tmp_path: Path) -> None:
    with UpgradableCluster(tmp_path, 1, **SETTINGS).use(release).start() as cluster:
        node = cluster[1]
        write_round(node, 0)
        with node.client() as client:
            assert client.swapdb(3, 9) and client.save() and client.swapdb(3, 0) and client.swapdb(9, 0)
            assert client.swapdb(0, 3)
        write_round(node, 1)
        expected = read_all(node)
        node.kill()

        run_python(ROOT, "-c", KILL_AT_EVERY_BATCH, node.data, tmp_path / "killed")
        *killed, finished = sorted((tmp_path / "killed").iterdir(), key=lambda path: int(path.name))
        assert len(killed) > 6
        shutil.rmtree(node.data)
        shutil.copytree(killed[-2], node.data)
        rows = migrated_rows(finished)
        for path in killed:
            assert migrated_rows(path) == rows, f"killed after {path.name} batches"

        assert node.start().process.wait(WAIT_SECONDS) == 1
        assert "format version 4, this makoredis reads up to 2" in node.output()
        node.kill()
        cluster.use(None).start()
        assert_equal(expected, read_all(node))
        assert ctl(node, "add-shard") == 0 and ctl(node, "rebalance") == 0
        assert_equal(expected, read_all(node))
        node.kill()
        assert_equal(expected, read_all(cluster.start()[1]))
        assert node.info("mako")["shards_led"] == 2


def test_a_node_without_a_log_keeps_its_last_save(release: Path, tmp_path: Path) -> None:
    with UpgradableCluster(tmp_path, 1, **SETTINGS, durability="memory").use(release).start() as cluster:
        node = cluster[1]
        for round in range(2):
            write_round(node, round)
            with node.client() as client:
                assert client.swapdb(3, 9) and client.save()
        expected = read_all(node)
        node.client().set("not saved", 1)
        node.kill()
        assert_equal(expected, read_all(cluster.use(None).start()[1]))
        write_round(node, 2)
        expected = read_all(node)
        assert node.stop() == 0
        assert_equal(expected, read_all(cluster.start()[1]))


@contextmanager
def writing(node: Node, workload: Workload) -> Iterator[Writer]:
    """Random writes, with SWAPDB and FLUSHDB, until the node is killed at the end of the block."""
    writer = Writer(SimpleNamespace(connect=lambda: socket.create_connection((node.host, node.port))), workload)
    writer.start()
    try:
        yield writer
    finally:
        node.kill()
        writer.join(WAIT_SECONDS)
    assert writer.problem is None


def go_on(writer: Writer, units: int) -> None:
    wanted = writer.acknowledged + units
    wait_for(lambda: writer.acknowledged >= wanted or writer.problem, "writes are acknowledged")


def state_of(node: Node, *, as_replica: bool = False) -> State:
    with node.client(single_connection_client=True) as client:
        if as_replica:
            client.execute_command("READONLY")
        return read_state(client, DATABASES)


def assert_all_have(workload: Workload, *nodes: Node) -> None:
    """Everything acknowledged, and of the rest the same prefix on each node."""
    workload.settle(state_of(nodes[0]))
    for node in nodes:
        wait_for(lambda node=node: state_of(node, as_replica=True) == workload.state, f"{node.name} has all data")


def new_workload(seed: int) -> Workload:
    return Workload(Random(seed), count(1), list(range(DATABASES)), DATABASES)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))])
def test_replicas_are_killed_at_different_positions(release: Path, tmp_path: Path, seed: int) -> None:
    """The last node that is killed has entries that no other has. It returns after the others have elected a leader."""
    workload = new_workload(seed)
    with UpgradableCluster(tmp_path, **FREQUENT_CHECKPOINTS).use(release).start() as cluster:
        last = cluster.leader()
        first, second = cluster.followers(last)
        with writing(last, workload) as writer:
            for node in (first, second):
                go_on(writer, 100 + 200 * (seed % 4))
                wait_for(lambda node=node: node.info("persistence")["rdb_saves"], "it has a checkpoint")
                node.kill()
        cluster.use(None).start(first, second)
        assert_all_have(workload, first, second)
        with writing(first, workload) as writer:
            go_on(writer, 50)
        cluster.start(first, last)
        assert_all_have(workload, *cluster.nodes)


def test_a_witness_and_a_node_that_joined_later(release: Path, tmp_path: Path) -> None:
    workload = new_workload(1)
    cluster = UpgradableCluster(tmp_path, joining=1, **FREQUENT_CHECKPOINTS)
    one, two, witness, joined = cluster.nodes
    witness.settings["witness"] = True
    cluster.write_config()
    cluster.use(release)
    joined.start()
    with cluster.start():
        with writing(one, workload) as writer:
            wait_for(lambda: all(node.info("persistence")["rdb_saves"] for node in (one, two)), "there are checkpoints")
            words = ("--port", one.port, "add", joined.id, f"{joined.host}:{joined.peer_port}")
            run_makoctl(release, *words)
            go_on(writer, 100)
        for node in cluster.nodes:
            node.kill()
        cluster.use(None).start(two, witness, joined)  # three of four: each one's vote is needed
        assert_all_have(workload, joined, two)
        assert state_of(witness) == workload.state
        cluster.start(one)
        assert_all_have(workload, one)


@pytest.mark.long
def test_a_replica_that_lacks_the_entries_of_its_snapshot_gets_the_data_again(release: Path, tmp_path: Path) -> None:
    with UpgradableCluster(tmp_path, **SETTINGS).use(release).start() as cluster:
        leader = cluster.leader()
        behind = cluster.followers(leader)[0]
        write_round(leader, 0)
        expected = read_all(leader)
        wait_for(lambda: read_all(behind, as_replica=True) == expected, "it has all data")
        assert behind.client().save()
        for node in cluster.nodes:
            node.kill()
        with store_of(behind.data, behind.id) as store:
            table, last_index = StateTable(store.engine, GROUP_0), load_log(store.engine, GROUP_0).log.last_index
            blob = changed(decode_blob(table.checkpoint.blob), index=last_index + 1)
            store.write_ops(table.restate(wire_encode(blob)), sync=True)
        cluster.use(None).start(leader, behind)
        wait_for(lambda: read_all(behind, as_replica=True) == expected, "it has all data again")


@pytest.mark.long
@pytest.mark.parametrize("shards", [1, 3])
def test_a_survivor_is_migrated_before_it_continues_alone(release: Path, tmp_path: Path, shards: int) -> None:
    with UpgradableCluster(tmp_path, shards=shards, **SETTINGS).use(release).start().wait_spread() as cluster:
        survivor = cluster[3]
        write_round(survivor, 0)
        expected = read_all(survivor)
        wait_for(lambda: read_all(survivor, as_replica=True) == expected, "it has all data")
        for node in cluster.use(None).nodes:
            node.kill()
        write_file(cluster, survivor.config, "new", joining=("n1", "n2"))
        survivor.start("--alone")
        assert_equal(expected, wait_for(lambda: read_all(survivor), "it answers"))
