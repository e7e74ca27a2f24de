"""Started from a redis.conf, makoredis loads the files of a real redis-server, and writes the dump that it names."""

import os
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread

import pytest
import redis

from makoredis.admin.ctl.makoctl import main as makoctl
from makoredis.boot.setup.first_start import take_place_of_redis
from makoredis.data.rdb.file import Entry, read_file
from makoredis.server.config.config import Config
from makoredis.server.config.redis_conf import RedisConf
from makoredis.server.transfer.redis_files import OUTDATED, fingerprint, is_known, write_known
from resp.encode import encode_command
from tests.cluster.processes import ServerProcess, wait_for
from tests.compat.test_follow_completeness import LATE, VALKEY
from tests.compat.test_rdb_tool import LIBRARY, SEARCH, real_server
from tests.conftest import ServerFactory
from tests.forked_process import run_forked


class InPlaceOfRedis(ServerProcess):
    """`makoredis redis.conf`, whose `dir` is the folder."""

    def words(self) -> list[str]:
        return [*self.arguments, "--port", "0"]


Configured = Callable[..., ServerProcess]


@pytest.fixture
def configured(tmp_path: Path) -> Iterator[Configured]:
    """Makes servers from lines of a redis.conf, or from other arguments. Not started yet."""
    servers: list[ServerProcess] = []

    def make(*lines: str, arguments: tuple[str, ...] = ()) -> ServerProcess:
        (tmp_path / "redis.conf").write_text("\n".join([f"dir {tmp_path}", *lines]))
        servers.append(InPlaceOfRedis(tmp_path, arguments=arguments or [str(tmp_path / "redis.conf")]))
        return servers[-1]

    yield make
    for server in servers:
        server.kill()


def commands(*lines: str) -> bytes:
    return b"".join(encode_command(line.encode().split()) for line in lines)


def strings_in(path: Path) -> dict[bytes, object]:
    with path.open("rb") as file:
        return {item.key: item.value for item in read_file(file) if isinstance(item, Entry)}


def saved(client: redis.Redis) -> None:
    client.bgsave()
    wait_for(lambda: not client.info("persistence")["rdb_bgsave_in_progress"], "the dump is written")


def test_a_dump_goes_there_and_back(configured: Configured, tmp_path: Path) -> None:
    with real_server(tmp_path) as real:
        real.pipeline().set("text", 1, pxat=LATE).rpush("list", 1, 2).select(3).sadd("set", 1).select(0).execute()
        real.function_load(LIBRARY)
        real.save()
    original = (tmp_path / "dump.rdb").read_bytes()
    server = configured("maxmemory 1", 'rename-command RESTORE ""', "list-max-ziplist-entries 512", "hz 20").start()
    assert f"loaded 3 keys from {tmp_path}/dump.rdb" in server.output()
    client = server.client()
    assert client.config_get("dir", "save") == {"dir": str(tmp_path), "save": "3600 1 300 100 60 10000"}
    client.config_set("maxmemory", 0, "hz", 30, "activedefrag", "no")
    client.config_set("activedefrag", "no")
    named = [line.partition("without effect in makoredis: ")[2] for line in server.output().splitlines()]
    assert list(filter(None, named)) == ["hz, list-max-ziplist-entries", "activedefrag"]
    client.pipeline().delete("list").set("new", 2).execute()
    saved(client)
    assert client.info("persistence")["rdb_changes_since_last_save"] == 0
    assert set(strings_in(tmp_path / "dump.rdb")) == {b"text", b"set", b"new"}
    client.set("last", 3)
    server.kill()
    client = server.start().client()
    assert "loaded" not in server.output() and client.get("last") == b"3"
    assert server.stop() == 0
    dump, kept = sorted(tmp_path.glob("*.rdb*"))
    assert dump.name == "dump.rdb" and kept.name.startswith("dump.rdb.original-") and kept.read_bytes() == original
    with real_server(tmp_path) as real:
        assert real.mget("text", "new", "last") == [b"1", b"2", b"3"] and real.pexpiretime("text") == LATE
        assert real.fcall("hello", 0) == b"hello" and real.info("keyspace")["db3"]["keys"] == 1


def test_an_append_only_directory_is_loaded(configured: Configured, tmp_path: Path) -> None:
    with real_server(tmp_path, appendonly="yes", appendfsync="always", aof_timestamp_enabled="yes") as real:
        real.set("stale", 1)
        real.save()
        real.pipeline().delete("stale").set("base", 1).select(3).set("other", 1).select(0).execute()
        real.bgrewriteaof()
        wait_for(lambda: not (tmp_path / "appendonlydir" / "appendonly.aof.1.base.rdb").exists(), "it is rewritten")
        real.pipeline().hset("renewed", "f", 1).pexpire("renewed", 300).set("expired", 1, px=300).execute()
        passed = time.time() + 0.3
        real.pipeline().hset("renewed", "f", 1).pexpireat("renewed", LATE).incr("base").execute()
    wait_for(lambda: time.time() > passed, "the first deadline has passed")
    with next((tmp_path / "appendonlydir").glob("*.incr.aof")).open("ab") as file:
        file.write(commands("MULTI", "SET unfinished 1") + b"*1\r\n$4\r\nEX")
    stale = (tmp_path / "dump.rdb").read_bytes()
    server = configured("appendonly yes").start()
    assert "ends inside a command or transaction" in server.output()
    client = server.client()
    assert sorted(client.keys()) == [b"base", b"renewed"] and server.client(db=3).get("other") == b"1"
    assert (client.get("base"), client.hgetall("renewed"), client.pexpiretime("renewed")) == (b"2", {b"f": b"1"}, LATE)
    client.save()
    assert [path.read_bytes() for path in tmp_path.glob("dump.rdb.not-loaded-*")] == [stale]
    assert b"base" in strings_in(tmp_path / "dump.rdb")


def test_a_load_that_is_killed_begins_again(configured: Configured, tmp_path: Path) -> None:
    """The file is one of Redis 6: a preamble, then commands. `--dir` is Redis's directory."""
    writes = commands("PEXPIREAT text 1000", "PERSIST text", "bump count") + commands("INCR count") * 5000
    (tmp_path / "appendonly.aof").write_bytes(VALKEY.read_bytes() + writes)
    server = configured(arguments=("--dir", str(tmp_path), "--rename-command", "INCR", "bump")).start(wait=False)
    identity = tmp_path / "makoredis-data" / "loading" / "identity.json"
    wait_for(identity.exists, "the load is under way")
    server.kill()
    assert not (tmp_path / "makoredis-data" / "identity.json").exists()
    client = server.start().client()
    assert "loaded 7 keys and 5,003 later commands" in server.output()
    assert client.execute_command("bump", "count") == 5002 and client.pexpiretime("text") == -1
    assert not identity.parent.exists()


@pytest.mark.parametrize(
    ("names", "stands_in"),
    [
        ([], False),
        (["dump.rdb"], True),
        (["dump.rdb", "makoredis-data/identity.json"], False),
        (["makoredis-data/identity.json", "makoredis-data/redis-files.json"], True),
    ],
)
def test_without_a_configuration_the_first_start_decides(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, names: list[str], stands_in: bool
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("makoredis-data").mkdir()
    for name in names:
        Path(name).touch()
    config = Config()
    take_place_of_redis(config, RedisConf())
    assert (config.redis_directory, config.directory) == (tmp_path if stands_in else None, "./makoredis-data")


MANIFEST = "appendonlydir/appendonly.aof.manifest"


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"dump.rdb": VALKEY.read_bytes()[:-20]}, "it ends too early"),
        ({"appendonly.aof": commands("SET a 1", "GRAPH.QUERY g x")}, "GRAPH.QUERY succeeded on Redis but failed"),
        ({"appendonly.aof": commands("SET a 1")[:-3]}, "ends inside a command"),
        ({"appendonlydir/appendonly.aof.1.incr.aof": b""}, "no appendonly.aof.manifest"),
        ({MANIFEST: b"file gone.aof seq 1 type i\n"}, "No such file"),
        ({MANIFEST: b"file ../redis.conf seq 1 type i\n"}, "line 1 does not name a file"),
    ],
)
def test_what_cannot_be_loaded_stops_the_start(
    configured: Configured, tmp_path: Path, files: dict[str, bytes], reason: str
) -> None:
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(content)
    output = configured("aof-load-truncated no").start_refused()
    assert "cannot load" in output and reason in output and "Traceback" not in output
    assert not (tmp_path / "makoredis-data" / "identity.json").exists()
    assert {name: (tmp_path / name).read_bytes() for name in files} == files


def follow_advice(output, at):
    """Runs one of the two commands in a refusal."""
    subprocess.run(["sh", "-c", re.findall(r"`(mv .*?)`", output)[at]], check=True)


@pytest.mark.parametrize(("appendonly", "choice"), [("no", 0), ("yes", 0), ("yes", 1)])
def test_a_start_after_a_rehearsal_is_refused(configured, tmp_path, appendonly, choice):
    with real_server(tmp_path, appendonly=appendonly, appendfsync="always") as real:
        assert real.set("token", 1) and real.save()
    server = configured(f"appendonly {appendonly}").start()
    assert server.client().set("rehearsed", 1) and server.stop() == 0
    if appendonly == "yes":
        (tmp_path / MANIFEST).write_bytes((tmp_path / MANIFEST).read_bytes().removesuffix(OUTDATED))
    with real_server(tmp_path, appendonly=appendonly, appendfsync="always") as real:
        assert real.flushall() and real.set("order", 1) and (appendonly == "yes" or real.save())
    follow_advice(server.start_refused(), choice)
    assert set(server.start().client().keys()) == [{b"order"}, {b"token", b"rehearsed"}][choice]


@pytest.mark.parametrize("before", ["nothing", "directory", "single file"])
def test_redis_refuses_its_outdated_append_only_file(configured, tmp_path, before):
    if before == "directory":
        with real_server(tmp_path, appendonly="yes", appendfsync="always") as real:
            real.set("old", 1)
    elif before == "single file":
        (tmp_path / "appendonly.aof").write_bytes(commands("SET old 1"))
    server = configured("appendonly yes").start()
    assert server.client().set("new", 1) and server.stop() == 0
    assert server.start().stop() == 0 and "not loaded" not in server.output()
    words = ["redis-server", tmp_path / "redis.conf", "--port", "0", "--unixsocket", tmp_path / "socket"]
    done = subprocess.run(words, capture_output=True, timeout=30, check=False)
    assert done.returncode == 1 and OUTDATED.strip() in done.stdout
    shutil.rmtree(tmp_path / "makoredis-data")
    if before != "nothing":
        assert "is outdated" in server.start_refused()
        (tmp_path / "dump.rdb").rename(tmp_path / "aside")
        assert server.start().client().keys() == [b"old"]
    else:
        assert server.start().client().keys() == [b"new"]


def test_a_rehearsal_leaves_the_directory_of_a_running_redis_alone(configured, tmp_path):
    with real_server(tmp_path, appendonly="yes", appendfsync="always") as real:
        real.set("order", 1)
        manifest, server = (tmp_path / MANIFEST).read_bytes(), configured("appendonly yes")
        assert "a running Redis writes" in server.start_refused()
        assert (tmp_path / MANIFEST).read_bytes() == manifest
    assert server.start().client().keys() == [b"order"]


def test_a_copied_folder_has_no_other_data(configured, tmp_path):
    server, dump = configured().start(), tmp_path / "dump.rdb"
    assert server.client().set("key", 2) and server.stop() == 0
    os.replace(shutil.copy(dump, tmp_path / "copy"), dump)
    assert server.start().client().get("key") == b"2"


def test_a_dump_that_came_later_is_kept(configured: Configured, tmp_path: Path) -> None:
    server = configured("save 1 1").start()
    server.kill()
    shutil.copy(SEARCH, tmp_path / "dump.rdb")
    follow_advice(server.start_refused(), 1)
    client = server.start().client()
    shutil.copy(SEARCH, tmp_path / "dump.rdb")
    client.execute_command("FT.CREATE", "index", "SCHEMA", "title", "TEXT")
    client.pipeline().hset("hash", "title", "v").hpexpireat("hash", LATE, "title").execute()
    wait_for(lambda: b"hash" in strings_in(tmp_path / "dump.rdb"), "the save point is reached")
    assert [path.read_bytes() for path in tmp_path.glob("dump.rdb.not-loaded-*")] == [SEARCH.read_bytes()]
    server.kill()
    shutil.rmtree(tmp_path / "makoredis-data")
    client = server.start().client(protocol=2)
    assert client.hpexpiretime("hash", "title") == [LATE] and client.execute_command("FT._LIST") == [b"index"]


def test_an_earlier_dump_that_is_put_back_is_refused(configured, tmp_path):
    server, dump = configured().start(), tmp_path / "dump.rdb"
    assert server.client().set("key", 1) and server.client().save()
    earlier = dump.read_bytes()
    assert server.client().flushall() and server.stop() == 0
    dump.write_bytes(earlier)
    follow_advice(server.start_refused(), 0)
    assert server.start().client().get("key") == b"1"


def test_the_last_dump_that_is_put_back_is_reported_and_kept(configured: Configured, tmp_path: Path) -> None:
    server, dump = configured('save ""\nappendonly yes').start(), tmp_path / "dump.rdb"
    assert server.client().set("key", 1) and server.client().save()
    copy = shutil.copy2(dump, tmp_path / "copy")
    assert server.client().flushall() and server.stop() == 0
    os.replace(copy, dump)
    client = server.start().client()
    assert f"not loaded, because this is not the first start: {dump}" in server.output()
    assert f"`makoredis import --replace {dump}`" in server.output()
    client.save()
    words = shlex.split(re.findall(r"kept as .*`makoredis (.*)`", server.output())[0])
    assert run_forked(*words, "--port", server.port)[0] == 0 and client.get("key") == b"1"
    dump.chmod(0o640)
    assert server.stop() == 0 and server.start().client().save()
    assert "loaded" not in server.output() and len(list(tmp_path.glob("dump.rdb*"))) == 2


def test_the_dump_before_the_last_of_an_earlier_release_is_not_known(tmp_path: Path) -> None:
    for fingerprints, expected in ((["0-last", fingerprint(SEARCH)], False), ([fingerprint(SEARCH), "0-before"], True)):
        write_known(tmp_path, {SEARCH.name: fingerprints})
        assert is_known(tmp_path, SEARCH) is expected


def test_a_dump_is_of_one_moment_or_fails(configured: Configured, tmp_path: Path) -> None:
    server = configured('save ""').start()
    client, is_over = server.client(), Event()
    client.mset({f"account:{number}": 0 for number in range(3000)})

    def transfer() -> None:
        other, number = server.client(), 0
        while not is_over.is_set():
            number += 1
            other.pipeline().incr(f"account:{number % 3000}").decr(f"account:{number * 7 % 3000}").execute()

    thread = Thread(target=transfer)
    thread.start()
    try:
        wait_for(lambda: client.get("account:1") != b"0", "transfers are under way")
        client.save()
    finally:
        is_over.set()
        thread.join()
    balances = [int(value) for value in strings_in(tmp_path / "dump.rdb").values()]
    assert len(balances) == 3000 and any(balances) and sum(balances) == 0
    before, in_the_way = (tmp_path / "dump.rdb").read_bytes(), tmp_path / f"temp-{server.pid}.rdb"
    os.mkdir(in_the_way)
    with pytest.raises(redis.ResponseError, match=r"dump\.rdb cannot be written"):
        client.save()
    assert client.info("persistence")["rdb_last_bgsave_status"] == "err"
    assert (tmp_path / "dump.rdb").read_bytes() == before
    with pytest.raises(redis.ResponseError, match="started without a log"):
        client.config_set("appendonly", "yes")


def test_appendfsync_changes_the_durability(configured: Configured) -> None:
    client = configured("appendonly yes", "enable-protected-configs yes").start().client()
    for value, durability in (("everysec", "interval"), ("always", "sync"), ("everysec", "interval")):
        client.config_set("appendfsync", value)
        client.set("key", value)
        assert client.info("persistence")["durability"] == client.config_get("durability")["durability"] == durability
    with pytest.raises(redis.ResponseError, match="only change at start"):
        client.config_set("dir", "elsewhere")


def test_save_points_keep_a_server_without_a_log(new_server: ServerFactory) -> None:
    server = new_server(durability="memory").start()
    client = server.client()
    client.set("key", 1)
    client.config_set("save", "1 1")
    wait_for(lambda: not client.info("persistence")["rdb_changes_since_last_save"], "the save point is reached")
    wait_for(lambda: not client.info("persistence")["rdb_bgsave_in_progress"], "the checkpoint is written")
    server.kill()
    assert server.start().client().get("key") == b"1"


def test_the_dump_has_the_keys_of_every_shard(configured: Configured, tmp_path: Path) -> None:
    server = configured("appendonly yes").start()
    keys = {b"key:%d" % number: b"%d" % number for number in range(50)}
    client = server.client()
    client.pipeline().mset(keys).select(3).mset(keys).select(0).function_load(LIBRARY).execute()
    for command in ("add-shard", "rebalance"):
        assert makoctl(["--port", str(server.port), command]) == 0
    saved(client)
    server.kill()
    (tmp_path / "appendonlydir").rename(tmp_path / "old-appendonlydir")
    with real_server(tmp_path) as real:
        assert real.mget(list(keys)) == list(keys.values()) and len(real.function_list()) == 1
        assert {name: each["keys"] for name, each in real.info("keyspace").items()} == {"db0": 50, "db3": 50}


def test_forms_that_only_a_log_has_are_loaded(configured: Configured, tmp_path: Path) -> None:
    """As Redis 8.8 logs them. `test_replay_every_write.py` searches for more."""
    log = commands(
        *(f"XADD LIMIT {number}-1 f v" for number in range(1, 7)),
        "XADD LIMIT NOMKSTREAM MAXLEN = 4 LIMIT 1 7-1 LIMIT 5",
        "XTRIM LIMIT limit 1 MINID = 6-1",
        "XGROUP CREATE LIMIT g 0",
        "XACKDEL LIMIT g IDS 1 1-1 IDS 1 2-1",
        "HSET h f 1 FIELDS 2",
        f"HPEXPIREAT h {LATE} FIELDS 2 f FIELDS NX",
        f"HSETEX h FIELDS 1 PXAT v PXAT {LATE} FNX",
        "ZADD a 5 x 7 y",
        "SADD b y z",
        "ZUNIONSTORE union 2 a b AGGREGATE COUNT",
        "ZINTERSTORE both 2 b a AGGREGATE count WEIGHTS 2 0.5",
    )
    (tmp_path / "appendonly.aof").write_bytes(log)
    client = configured().start().client()
    assert client.xrange("LIMIT") == [(b"6-1", {b"f": b"v"}), (b"7-1", {b"LIMIT": b"5"})]
    assert client.hpexpiretime("h", "f", "FIELDS", "PXAT") == [LATE] * 3
    assert dict(client.zrange("union", 0, -1, withscores=True)) == {b"x": 1, b"y": 2, b"z": 1}
    assert dict(client.zrange("both", 0, -1, withscores=True)) == {b"y": 2.5}


def test_a_dir_that_has_a_nodes_data_is_used_and_not_loaded_from_its_dump(configured, tmp_path):
    (tmp_path / "plain.conf").write_text("appendonly yes")
    data = tmp_path / "data"
    first = configured(arguments=(str(tmp_path / "plain.conf"), "--dir", str(data))).start()
    first.client().set("saved", 1)
    first.client().save()
    first.client().set("logged", 1)
    first.kill()
    assert configured("appendonly yes", f"dir {data}").start().client().dbsize() == 2


def unable_to_dump(server: ServerProcess) -> Path:
    """Gives a server a key, and returns the directory that is in the way of its next dump."""
    server.start().client().set("key", 1)
    (obstacle := server.folder / f"temp-{server.pid}.rdb").mkdir()
    return obstacle


def reply_to(server: ServerProcess, *lines: str) -> bytes:
    with server.connect() as connection:
        connection.sendall(commands(*lines))
        return connection.recv(1000)


@pytest.mark.parametrize(
    ("line", "command"),
    [('save ""', "SHUTDOWN SAVE"), ("save 900 1", "SHUTDOWN"), ("cold-values always", "SHUTDOWN NOW")],
)
def test_shutdown_is_refused_while_its_dump_fails(configured, tmp_path, line, command):
    """The reply is that of redis-server 7.0."""
    obstacle = unable_to_dump(server := configured(line))
    for _ in range(2):
        assert reply_to(server, command) == b"-ERR Errors trying to SHUTDOWN. Check logs.\r\n"
    assert server.client().set("later", 2) and "dump.rdb cannot be written" in server.output()
    obstacle.rmdir()
    assert reply_to(server, command, "SET behind 3") == b"" and server.wait() == 0
    assert strings_in(tmp_path / "dump.rdb") == {b"key": b"1", b"later": b"2"}
    assert server.start().client().dbsize() == 2


@pytest.mark.parametrize(("command", "status"), [("SHUTDOWN FORCE", 0), ("SHUTDOWN NOSAVE", 0), (None, 1)])
def test_other_stops_go_on_without_their_dump(configured, command, status):
    unable_to_dump(server := configured("save 900 1"))
    assert (reply_to(server, command) or server.wait() if command else server.stop()) == status
    assert "Traceback" not in server.output() and server.start().client().get("key") == b"1"


def test_shutdown_saves_every_acknowledged_write(configured, tmp_path):
    server, acknowledged = configured('save ""').start(), 0
    with server.connect() as writer, server.connect() as operator, suppress(ConnectionError):
        while writer.send(commands("INCR count")) and writer.recv(100):
            acknowledged += 1
            if acknowledged == 10:
                operator.sendall(commands("SHUTDOWN SAVE"))
    assert server.wait() == 0 and int(strings_in(tmp_path / "dump.rdb")[b"count"]) >= acknowledged
    assert int(server.start().client().get("count")) >= acknowledged
