"""`makoredis follow` ends with equal data, or with a status that is not 0 and the reason."""

import os
import signal
import time
from pathlib import Path

import pytest
import redis

from makoredis.admin.tools.rdb_tool import import_file
from makoredis.client.wire import Address, Failed
from makoredis.copying.from_redis.replay import HistoryWriter
from tests.cluster.processes import ServerProcess, wait_for
from tests.compat.test_follow import following, told
from tests.compat.test_rdb_tool import LIBRARY, client, real_server
from tests.forked_process import ForkedProcess, pause

__all__ = ["client"]

VALKEY = Path(__file__).parents[1] / "data" / "valkey9.rdb"
"""Saved by Valkey 9.1: one key of each type, and `hash`, whose field `f` expires in 2100."""
VALKEY_HASH = bytes.fromhex("16020166017600d8c32cbb03000001670177ffffffffffffffff5000e60a2f75e1b45a59")
"""Its DUMP of `hash`."""
LATE = 4102444800000


def stop(process: ForkedProcess, log: Path) -> tuple[int, str]:
    process.send_signal(signal.SIGINT)
    return process.wait(60), log.read_text()


def kill(server: redis.Redis) -> None:
    os.kill(server.info()["process_id"], signal.SIGKILL)


def port_of(server: redis.Redis) -> int:
    return server.connection_pool.connection_kwargs["port"]


def test_renewed_deadlines_lose_nothing(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    """The tool lags by more than the time to live."""
    log, keys = tmp_path / "log", [f"session:{number}" for number in range(200)]
    with real_server(tmp_path) as real, following(real, makoredis_server, log, "--verify") as process:

        def renew(field: str, milliseconds: int) -> None:
            with real.pipeline() as pipe:
                for key in keys:
                    pipe.hset(key, field, 1).pexpire(key, milliseconds)
                pipe.execute()

        pause(process.pid)
        renew("first", 2000)
        first_deadline = real.pexpiretime(keys[-1])
        renew("second", 600_000)
        wait_for(lambda: time.time() * 1000 > first_deadline, "the first deadline has passed")
        process.send_signal(signal.SIGCONT)
        real.client_pause(600_000, all=False)
        status, text = stop(process, log)
        assert status == 0, text
        for key in keys:
            assert (client.hgetall(key), client.pexpiretime(key)) == (real.hgetall(key), real.pexpiretime(key))
            assert client.hlen(key) == 2


@pytest.mark.parametrize(
    "past",
    [
        "SET k v PXAT 1000",
        "SET k v EXAT 1",
        "SET k v; PEXPIREAT k 1000",
        "SET k v; EXPIREAT k 1 NX",
        "SET k v; GETEX k PXAT 1000",
        "MSETEX 2 j v k v PXAT 1000",
        "SET j v PXAT 1000; RENAME j k",
        "SET j v PXAT 1000; COPY j k",
        "SELECT 1; SET j v PXAT 1000; COPY j k DB 0; SELECT 0",
        "SELECT 1; SET k v PXAT 1000; MOVE k 0; SELECT 0",
        "SELECT 1; SET k v PXAT 1000; SWAPDB 1 2; SELECT 2; MOVE k 0; SWAPDB 1 2",
        "HSET k f v; HPEXPIREAT k 1000 FIELDS 1 f",
        "HSET k f v; HGETEX k PXAT 1000 FIELDS 1 f",
        "HSETEX j PXAT 1000 FIELDS 1 f v; RENAME j k",
    ],
)
def test_deadlines_pass_only_after_the_replay(makoredis_server: ServerProcess, client: redis.Redis, past: str) -> None:
    replay = HistoryWriter(Address("127.0.0.1", makoredis_server.port, "default", ""), "the source")
    replay.apply(line.encode().split() for line in past.split(";"))
    assert client.exists("k")
    replay.finish()
    assert not client.exists("k")


def test_xsetid_below_a_deleted_entry_is_replayed(makoredis_server: ServerProcess, client: redis.Redis) -> None:
    """Redis 7.0 accepts it."""
    replay = HistoryWriter(Address("127.0.0.1", makoredis_server.port, "default", ""), "the source")
    writes = """XADD low 1 f v; MULTI; XADD low 100 f v; XDEL low 100; XSETID low 2 ENTRIESADDED 7; EXEC; XADD low 3 f v
        ; XADD high 1 f v; XDEL high 1; XSETID high 5"""
    replay.apply(line.encode().split() for line in writes.split(";"))
    replay.finish()
    names = "length", "last-generated-id", "max-deleted-entry-id", "entries-added"
    assert [client.xinfo_stream("low")[name] for name in names] == [2, b"3-0", b"2-0", 8]
    assert [client.xinfo_stream("high")[name] for name in names] == [0, b"5-0", b"1-0", 1]


def test_deadlines_are_exact_after_a_replay(makoredis_server: ServerProcess, client: redis.Redis) -> None:
    replay = HistoryWriter(Address("127.0.0.1", makoredis_server.port, "default", ""), "the source")
    far = 253402300799000
    writes = f"""SET px PX; SETEX relative 100 v; SET far v PXAT {far}; SET near v PXAT {far}; PEXPIREAT near {LATE} LT
        ; SET kept v PXAT {LATE}; SET kept w KEEPTTL; MULTI; SET unfinished v"""
    restore = [b"RESTORE", b"hash", b"%d" % (LATE + 1), VALKEY_HASH, b"ABSTTL"]
    replay.apply([restore, *(line.encode().split() for line in writes.split(";"))])
    assert client.hpexpiretime("hash", "f") > [LATE]
    replay.finish()
    deadlines = [client.pexpiretime(key) for key in ("px", "far", "near", "kept", "hash", "unfinished")]
    assert deadlines == [-1, far, LATE, LATE, LATE + 1, -2]
    assert client.hpexpiretime("hash", "f", "g") == [LATE, -1]
    assert 0 < client.ttl("relative") <= 100
    with pytest.raises(Failed, match="which is not supported"):
        replay.held.hold_command(0, [b"EXPIREAT", b"k", b"51000000000"])


def test_a_replica_is_followed(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    (tmp_path / "replica").mkdir()
    log = tmp_path / "log"
    with real_server(tmp_path, repl_diskless_sync_delay="0") as master, real_server(tmp_path / "replica") as replica:
        replica.replicaof("127.0.0.1", port_of(master))
        wait_for(lambda: replica.info()["master_link_status"] == "up", "the replica is connected")
        writer, reader = redis.Redis(port=port_of(master), db=3), redis.Redis(port=port_of(replica), db=3)
        writer.set("before", 1)
        wait_for(lambda: reader.get("before"), "the replica is in database 3")
        with following(replica, makoredis_server, log) as process:
            writer.set("after", 2, pxat=LATE)
            wait_for(lambda: reader.get("after"), "the replica has the write")
            kill(master)
            wait_for(lambda: replica.info()["master_link_status"] == "down", "the replica has noticed")
            status, text = stop(process, log)
    assert status == 1 and "a replica that has lost its master" in text
    ours = redis.Redis(port=makoredis_server.port, db=3)
    assert ours.mget("before", "after") == [b"1", b"2"] and ours.pexpiretime("after") == LATE
    assert client.dbsize() == 0


def test_a_source_that_is_gone(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    log = tmp_path / "log"
    with real_server(tmp_path) as real, following(real, makoredis_server, log) as process:
        kill(real)
        status, text = stop(process, log)
    assert status == 1 and "later ones may be missing" in text and "every acknowledged write" not in text


def test_a_source_with_another_history(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    """As after a restart: its offset is lower than what was applied, and says nothing."""
    log = tmp_path / "log"
    with real_server(tmp_path, enable_debug_command="yes") as real, following(real, makoredis_server, log) as process:
        pause(process.pid)
        real.execute_command("DEBUG", "CHANGE-REPL-ID")
        real.client_kill_filter(_type="replica")
        process.send_signal(signal.SIGINT)
        process.send_signal(signal.SIGCONT)
        assert process.wait(60) == 1 and "no longer has the missed writes" in log.read_text()


def test_groups_and_verification(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    log = tmp_path / "log"
    with real_server(tmp_path) as real, following(real, makoredis_server, log, "--verify") as process:
        for number in range(1, 6):
            real.xadd("stream", {"n": number}, id=f"{number}-1")
        real.xgroup_create("stream", "group", id="0")
        real.xreadgroup("group", "me", {"stream": ">"}, count=3)
        real.xautoclaim("stream", "group", "other", 0)
        real.function_load(LIBRARY)
        real.mset({"gone": 1, "changed": 1, "timed": 1})
        wait_for(lambda: client.exists("timed"), "all writes are here")
        assert client.xinfo_groups("stream") == real.xinfo_groups("stream")
        assert client.xinfo_groups("stream")[0]["entries-read"] == 3
        client.pipeline().delete("gone").set("changed", 2).expire("timed", 500).set("extra", 1).execute()
        client.function_flush()
        status, text = stop(process, log)
    assert status == 1 and "differences: 5" in text, text
    for line in ("'gone' in database 0: missing", "'changed' in database 0: different value", "name=lib': missing"):
        assert line in text
    assert "'timed' in database 0: different expiry time" in text
    assert "database 0 has 1 keys that the source" in text


def test_valkey_is_followed_once_it_has_loaded(
    makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path
) -> None:
    log, writes = tmp_path / "log", f"SELECT 0\nHSETEX hash PXAT {LATE + 1} FIELDS 1 h x\nHGETDEL plain FIELDS 1 f"
    refusals = [b"LOADING Valkey is loading the dataset in memory", b"NOMASTERLINK Can't SYNC"]
    with told(VALKEY, writes, refusals) as port, following(client, makoredis_server, log, port=port) as process:
        status, text = stop(process, log)
    assert status == 0 and "waiting for" in text, text
    assert client.hpexpiretime("hash", "f", "g", "h") == [LATE, -1, LATE + 1]
    assert client.pexpiretime("text") == LATE and not client.exists("plain")


def test_valkey_is_imported(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    address = Address("127.0.0.1", makoredis_server.port, "default", "")
    for head, reason in ((b"VALKEY082", "Valkey's RDB version 82"), (b"VALKEY080\xf3", "unfinished slot migration")):
        (tmp_path / "other.rdb").write_bytes(head + VALKEY.read_bytes()[9:])
        with pytest.raises(Failed, match=reason):
            import_file(address, tmp_path / "other.rdb", replaces=False)
    assert import_file(address, VALKEY, replaces=False).startswith("7 keys imported")
    assert client.hgetall("hash") == {b"f": b"v", b"g": b"w"} and client.hpexpiretime("hash", "f", "g") == [LATE, -1]
    assert client.lrange("list", 0, -1) == [b"a", b"b"] and client.zscore("board", "m") == 1.5
    assert client.xpending("stream", "group")["pending"] == 1
    client.restore("migrated", 0, VALKEY_HASH)
    assert client.hpexpiretime("migrated", "f", "g") == [LATE, -1]
