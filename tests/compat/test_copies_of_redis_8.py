"""Values mean the same after a copy from or to Redis 8.8."""

import shutil
import struct
import subprocess
from random import Random

import pytest
import redis

from makoredis.commands.vectors.dumps import IN_BLOCK_MAX
from makoredis.copying.from_redis import export
from makoredis.data.config import DataConfig
from makoredis.data.rdb.payload import dump, restore
from makoredis.data.values.vector_set import Quantization, Vector, VectorForm, VectorSet
from makoredis.data.values.vectors import from_numbers, quantize
from tests.cluster.backups.test_redis_replicas import catch_up, port_of, serving
from tests.cluster.processes import Cluster, wait_for
from tests.compat import test_redis_files
from tests.compat.test_takeover import address_of
from tests.compat.test_takeover_of_redis_8 import redis_8

configured = test_redis_files.configured


def test_the_decimals_of_an_array_keep_their_digits(tmp_path):
    rng = Random(1)
    numbers = [rng.uniform(-1, 1) * 10 ** rng.randrange(-9, 16) for _ in range(10_000)]
    singles = struct.unpack("10000f", struct.pack("10000f", *numbers))
    elements = [b"%.*g" % (digits, each) for each in singles for digits in (16, 17)]
    elements += [b"-98889211955469920000000.0", b"8907445512555201000.0"]
    with redis_8(tmp_path) as real:
        real.execute_command("ARSET", "a", 0, *elements)
        copied = [element for _, element in restore(real.dump("a")).items()]
    assert [pair for pair in zip(elements, copied, strict=True) if pair[0] != pair[1]] == []


KINDS = {"Q8": 3000, "NOQUANT": 300, "BIN": 100}
"""The first set is built in clusters, the first two are dumped in steps, and the last at once."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("vectors"), shards=2, disk_ballast_bytes=0).start() as cluster:
        rng, client = Random(1), cluster.leader().client()
        centres = [[rng.gauss(0, 1) for _ in range(64)] for _ in range(5)]
        for kind, count in KINDS.items():
            value = VectorSet(VectorForm(64, Quantization(["NOQUANT", "Q8", "BIN"].index(kind))))
            for number in range(count):
                vector = from_numbers([rng.gauss(each, 0.5) for each in centres[5 * number // count]])
                value.put(b"%d" % number, quantize(vector, value.form.quantization))
            client.restore(kind, 0, dump(value, DataConfig()))
        yield cluster


def check_searches(real):
    real.response_callbacks.clear()
    for kind, count in KINDS.items():
        found = 0
        for number in range(1, count, count // 50):
            words = "VSIM", kind, "ELE", number, "COUNT", 10, "WITHSCORES"
            scores, true = (list(real.execute_command(*words, *more).values()) for more in ((), ("TRUTH",)))
            found += sum(score >= true[-1] for score in scores)
        assert found >= 475, kind


@pytest.mark.parametrize("is_key_by_key", [False, True])
def test_redis_can_search_an_exported_vector_set(monkeypatch, cluster, tmp_path, is_key_by_key):
    if is_key_by_key:
        monkeypatch.setattr(export, "_from_backup", lambda *_: None)
    export.export_file(address_of(cluster[1]), tmp_path / "dump.rdb", pauses=False)
    with redis_8(tmp_path) as real:
        check_searches(redis.Redis(port=port_of(real), protocol=3))
        real.response_callbacks.clear()
        for kind, count in KINDS.items():
            assert all(real.execute_command("VREM", kind, number) for number in range(0, count, 2))
            for number in range(1, count, 2):
                assert real.execute_command("VSIM", kind, "ELE", number, "COUNT", 1) == [b"%d" % number]


@pytest.mark.parametrize("way", ["DUMP", "DUMP in a block", "MIGRATE", "serve-replicas"])
def test_redis_can_search_a_vector_set_that_is_sent_to_it(cluster, tmp_path, way):
    with redis_8(tmp_path) as real:
        real = redis.Redis(port=port_of(real), protocol=3)
        if way.startswith("DUMP"):
            for node in cluster.nodes:
                reads = node.client().pipeline(transaction=way != "DUMP")
                for kind, payload in zip(KINDS, [reads.dump(kind) for kind in KINDS][-1].execute(), strict=True):
                    real.restore(kind, 0, payload, replace=True)
        elif way == "MIGRATE":
            cluster[2].client().migrate("127.0.0.1", port_of(real), [*KINDS], 0, 30_000, copy=True)
        else:
            with serving(tmp_path, cluster[1], "--replica-version", "8.8") as tool:
                real.replicaof("127.0.0.1", tool.port)
                wait_for(lambda: real.info()["master_link_status"] == "up", "the replica has its copy")
                check_searches(real)
                for kind in KINDS:
                    cluster[1].client().restore(kind, 0, cluster[1].client().dump(kind), replace=True)
                catch_up(real, cluster[1].client())
        check_searches(real)


@pytest.mark.parametrize("way", ["SAVE", "SYNC"])
def test_redis_can_search_a_vector_set_in_a_dump(cluster, configured, tmp_path, way):
    server, folder = configured().start(), tmp_path / "redis"
    folder.mkdir()
    for kind in KINDS:
        server.client().restore(kind, 0, cluster[1].client().dump(kind))
    if way == "SAVE":
        server.client().save()
        shutil.copy(tmp_path / "dump.rdb", folder)
    else:
        subprocess.run(["redis-cli", "-p", str(server.port), "--rdb", folder / "dump.rdb"], check=True)
    with redis_8(folder) as real:
        check_searches(redis.Redis(port=port_of(real), protocol=3))


def test_a_large_vector_set_is_dumped_only_by_itself(new_server):
    source, target, value = new_server().start(), new_server().start(), VectorSet(VectorForm(2))
    for number in range(IN_BLOCK_MAX + 1):
        value.put(b"%d" % number, Vector(struct.pack("bb", number % 100, number % 101 - 50), 1.0, 1.0))
    client = source.client()
    client.restore("large", 0, dump(value, DataConfig()))
    with pytest.raises(redis.ResponseError, match="send DUMP by itself"):
        client.eval("return redis.call('DUMP', KEYS[1])", 1, "large")
    client.migrate("127.0.0.1", target.port, ["large"], 0, 60_000, copy=True)
    assert target.client().execute_command("VCARD", "large") == len(value)
