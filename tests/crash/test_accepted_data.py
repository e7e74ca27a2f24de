"""What a real server has accepted survives a replay, a checkpoint, DUMP and RESTORE, and a backup."""

import os
from contextlib import closing

import pytest
import redis

from makoredis.client.wire import Address, Wire
from makoredis.data.config import DataConfig
from makoredis.data.encoding import encode_value
from makoredis.data.rdb.payload import dump, restore
from makoredis.data.values import Hash, Set
from makoredis.data.values.t_digest import TDigest
from resp.replies import Error
from tests import extremes
from tests.cluster.archiving import ctl

SEEDS = range(int(os.environ.get("EXTREME_SEEDS", "3")))


def connect(server):
    return closing(Wire(Address("127.0.0.1", server.port, "default", ""), 60))


def comparable(payload):
    """The order and the encoding of a set or a hash depend on its history."""
    value = restore(payload)
    if isinstance(value, Set):
        return sorted(value.members)
    if isinstance(value, Hash):
        return sorted(value.fields.items()), sorted(value.deadlines.by_name.items()) if value.deadlines else []
    return encode_value(value)


def image(server):
    with connect(server) as wire:
        found = {name: sorted(wire.ask(*name), key=repr) for name in [(b"FT._LIST",), (b"FUNCTION", b"LIST")]}
        for db in (b"0", b"1"):
            wire.ask(b"SELECT", db)
            for key in wire.ask(b"KEYS", b"*"):
                payload, deadline = wire.ask_all([(b"DUMP", key), (b"PEXPIRETIME", key)])
                found[db, key] = comparable(payload), deadline
    return found


def run_programs(server):
    with connect(server) as wire:
        for family in extremes.FAMILIES:
            for seed in SEEDS:
                for run in extremes.program(family, seed, is_alone=False):
                    for reply in wire.ask_all(run[:1] if run[0][0].startswith((b"BL", b"BR", b"BZ")) else run):
                        assert not (isinstance(reply, Error) and b"internal" in reply.text), (run[0], reply)


def dump_and_restore(server):
    with connect(server) as wire:
        for db in (b"0", b"1"):
            wire.ask(b"SELECT", db)
            for key in wire.ask(b"KEYS", b"*"):
                deadline = b"%d" % max(0, wire.ask(b"PEXPIRETIME", key))
                wire.ask(b"RESTORE", key, deadline, wire.ask(b"DUMP", key), b"REPLACE", b"ABSTTL")


def restart(server):
    server.kill()
    return server.start()


def test_extreme_programs(new_server, tmp_path):
    server = new_server().start()
    run_programs(server)
    accepted = image(server)
    assert len(accepted) > len(extremes.FAMILIES)
    assert image(restart(server)) == accepted, "from the log"
    server.client().save()
    assert image(restart(server)) == accepted, "from the checkpoint"
    ctl("-p", server.port, "backup", tmp_path / "backup")
    ctl("-p", server.port, "restore", "--replace", tmp_path / "backup")
    restored = image(server)
    dump_and_restore(server)
    for found in (restored, image(server)):
        assert found.keys() == accepted.keys()
        # RESTORE cuts the compaction rules of a time series, as in Redis.
        assert [name for name in found if found[name] != accepted[name] and b"time series" not in name[-1]] == []


def test_a_digest_of_huge_values(new_server):
    server = new_server().start()
    ask = server.client().execute_command
    ask("TDIGEST.CREATE", "t")
    for _ in range(400):
        ask("TDIGEST.ADD", "t", "1e308", "-1e308")
    ask("SAVE")
    ask = restart(server).client().execute_command
    assert list(map(float, ask("TDIGEST.QUANTILE", "t", 0.1, 0.9))) == [-1e308, 1e308]
    assert abs(ask("TDIGEST.RANK", "t", 0)[0] - 400) < 20


def test_a_digest_whose_means_an_earlier_release_has_let_overflow_is_loaded():
    stored = TDigest(1)
    stored.add([-1e308, 1e308], [1.0, 1.0])
    stored.means += [float("inf"), float("-inf"), float("nan")] * 6
    stored.weights, stored.total = [1.0] * 20, 20.0
    loaded = restore(dump(stored, DataConfig()))
    assert (loaded.total, loaded.lowest, loaded.highest) == (20, -1e308, 1e308) and len(loaded) < loaded.capacity
    assert all(-1e308 <= mean <= 1e308 for mean in loaded.means)


@pytest.mark.long
def test_databases_that_a_row_cannot_name_are_refused(new_server):
    server = new_server(parameters={"databases": 1_000_000}).start()
    client = server.client(db=65534)
    client.set("k", "v")
    for number in (65535, 65536):
        script = f"redis.call('SELECT', {number})"
        for words in (["SELECT", number], ["MOVE", "k", number], ["COPY", "k", "k", "DB", number]):
            with pytest.raises(redis.ResponseError, match="only databases 0 to 65534"):
                client.execute_command(*words)
        for words in (["SWAPDB", 65534, number], ["EVAL", script, 0]):
            with pytest.raises(redis.ResponseError, match="only databases 0 to 65534"):
                client.execute_command(*words)
    client.save()
    assert restart(server).client(db=65534).get("k") == b"v"
