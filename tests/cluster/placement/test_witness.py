"""Two full replicas and a log witness, which votes and keeps no data."""

import re
from io import BytesIO
from pathlib import Path
from typing import Any

import pytest

from makoredis.admin.ctl import backup_tool
from makoredis.admin.tools import rdb_tool
from makoredis.client.wire import Address, Failed
from makoredis.copying.loader.restore import Wanted
from makoredis.data.rdb.file import read_file
from makoredis.search.catalog import definitions
from makoredis.search.rdb.decode import read_section
from tests.cluster.processes import Cluster, Node, wait_for
from tests.compat.conftest import RunningServer
from tests.compat.test_full_copy import fetch_copy

SMALL_LOG = {"checkpoint_log_bytes": 8192, "log_keep_bytes": 8192, "disk_ballast_bytes": 0}


class WithWitness(Cluster):
    """Node 3 is the witness."""

    def write_config(self) -> None:
        self[3].settings["witness"] = True
        super().write_config()


def put(client: Any, prefix: str, count: int = 200) -> None:
    for number in range(0, count, 20):
        client.mset({f"{prefix}:{number + each}": "x" * 200 for each in range(20)})


def last_indexes(node: Node) -> list[int]:
    """Of the logs of the group of all nodes and of the shards."""
    mako = node.info("mako")
    shards = [each["last"] for name, each in mako.items() if re.fullmatch(r"shard\d+", name)]
    return [int(node.info("raft")["raft_last_index"]), *shards]


@pytest.mark.sample(1)
@pytest.mark.parametrize("shards", [1, 3])
def test_a_witness_keeps_the_cluster_going_and_catches_up_without_data(tmp_path: Path, shards: int) -> None:
    with WithWitness(tmp_path, **SMALL_LOG, shards=shards).start() as cluster:
        through_witness, one = cluster[3].client(), cluster[1].client()
        put(through_witness, "first")
        assert through_witness.get("first:7") == b"x" * 200 and through_witness.dbsize() == 200
        cluster[3].kill()
        wait_for(lambda: one.set("one of two", "is there"), "two full replicas go on")
        put(one, "second")
        cluster[3].start()
        wait_for(lambda: through_witness.ping(), "the witness is back")
        cluster[2].kill()  # from now on every entry needs the witness, which has missed more than the log holds
        wait_for(lambda: one.set("one of three", "is there"), "a replica and the witness go on", 60)
        put(one, "third")
        cluster[3].kill()
        cluster[3].start()
        wait_for(lambda: one.set("again", "is there"), "the witness counts after a restart", 60)
        cluster[2].start()
        wait_for(lambda: len(cluster[2].contents()) == 603, "the other replica has everything", 60)
        # What is only on the first node and the witness makes the witness refuse its vote, and must.
        wait_for(lambda: last_indexes(cluster[2]) == last_indexes(cluster[1]), "and the whole log", 60)
        cluster[1].kill()
        wait_for(lambda: through_witness.get("third:7") == b"x" * 200, "and can lead", 60)


@pytest.mark.parametrize("shards", [1, 3])
def test_tools_see_everything_through_a_witness(tmp_path: Path, shards: int) -> None:
    """It has nothing itself, as a replica that lags may lack a database or an index."""
    with WithWitness(tmp_path, **SMALL_LOG, shards=shards).start() as cluster:
        for db in (0, 15):
            cluster[1].client(db=db).set("key", db)
        cluster[1].client().execute_command("FT.CREATE", "index", "SCHEMA", "text", "TEXT")
        witness = Address("127.0.0.1", cluster[3].port, "default", "")

        rdb_tool.export_file(witness, tmp_path / "export.rdb", pauses=False)
        for file in ((tmp_path / "export.rdb").read_bytes(), fetch_copy(RunningServer(witness.port))):
            section, *entries = read_file(BytesIO(file), read_section)
            assert [each.name for each in definitions(section.content.entries)] == [b"index"]
            assert [(entry.db, entry.key) for entry in entries] == [(0, b"key"), (15, b"key")]

        backup_tool.save(Address("127.0.0.1", cluster[1].port, "default", ""), tmp_path / "backup", 60)
        with pytest.raises(Failed, match="there are 2 keys"):
            backup_tool.restore(witness, tmp_path / "backup", Wanted())


@pytest.mark.parametrize("shards", [1, 3])
def test_a_witness_serves_every_client_but_is_not_advertised(tmp_path: Path, shards: int) -> None:
    with WithWitness(tmp_path, **SMALL_LOG, shards=shards).start() as cluster:
        witness, one = cluster[3].client(protocol=2), cluster[1].client(protocol=2)
        witness.function_load("#!lua name=lib\nredis.register_function('f', function() return 1 end)")
        witness.execute_command("FT.CREATE", "index", "SCHEMA", "text", "TEXT")
        assert witness.fcall("f", 1, "key") == 1
        subscriber = witness.pubsub()
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        one.hset("key", "text", "word")
        one.publish("news", "fresh")
        assert subscriber.get_message(timeout=60)["data"] == b"fresh"
        assert witness.execute_command("FT.SEARCH", "index", "word", "NOCONTENT") == [1, b"key"]
        assert witness.execute_command("SUBSCRIBE", "+switch-master") == [b"subscribe", b"+switch-master", 1]

        for request in ("CLUSTER NODES", "CLUSTER SLOTS", "CLUSTER SHARDS", "SENTINEL REPLICAS makoredis"):
            told = str(one.execute_command(*request.split()))
            assert not re.search(rf"\b{cluster[3].port}\b", told), request
