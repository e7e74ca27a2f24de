"""`makoredis import` and `export` between a real redis-server's files and a makoredis server."""

import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis

from makoredis.admin.tools import rdb_tool
from makoredis.copying.from_redis import export, rdb_import
from makoredis.copying.spool import BUFFER_BYTES
from makoredis.data.config import DataConfig
from makoredis.data.rdb.file import FileWriter
from tests.cluster.processes import ServerProcess, wait_for
from tests.forked_process import run_forked as run
from tools.ports import free_ports

LIBRARY = "#!lua name=lib\nredis.register_function('hello', function() return 'hello' end)"

SEARCH = Path(__file__).parents[1] / "data" / "search.rdb"


@contextmanager
def real_server(folder: Path, name: str = "redis-server", **parameters: str) -> Iterator[redis.Redis]:
    """A real redis-server that loads, and saves into, `folder/dump.rdb`."""
    program = shutil.which(name)
    if program is None:
        pytest.skip("no redis-server on the PATH")
    port = int(parameters.pop("port", 0)) or free_ports(1)[0]
    words = [word for name, value in parameters.items() for word in (f"--{name.replace('_', '-')}", value)]
    process = subprocess.Popen(
        [program, "--port", str(port), "--dir", str(folder), "--save", "3600 1", *words], stdout=subprocess.DEVNULL
    )
    try:
        client = redis.Redis(port=port)
        deadline = time.monotonic() + 20
        while True:
            assert process.poll() is None, "redis-server did not start: it refuses the file"
            try:
                if client.ping():
                    break
            except redis.ConnectionError:
                assert time.monotonic() < deadline
                time.sleep(0.02)
        yield client
    finally:
        process.kill()
        process.wait()


@pytest.fixture
def client(makoredis_server: ServerProcess) -> redis.Redis:
    connection = redis.Redis(port=makoredis_server.port)
    connection.flushall()
    connection.function_flush()
    return connection


def fill(client: redis.Redis) -> None:
    """Some keys of every type, in two databases, with and without deadlines."""
    pipe = client.pipeline(transaction=False)
    pipe.set("text", b"caf\xc3\xa9\x00\xff").set("number", 42).set("late", "x", px=9_000_000)
    pipe.rpush("list", *range(1000)).sadd("ints", *range(100)).sadd("words", *(f"w{n}" for n in range(500)))
    pipe.hset("hash", mapping={f"f{n}": "v" * n for n in range(200)})
    pipe.zadd("board", {f"m{n}": n / 3 for n in range(300)})
    for number in range(50):
        pipe.xadd("stream", {"n": number}, id=f"{number + 1}-1")
    pipe.xgroup_create("stream", "group", id="0").xreadgroup("group", "me", {"stream": ">"}, count=5)
    pipe.pfadd("visitors", *range(300)).setbit("bits", 7777, 1)
    for number in range(3000):
        pipe.set(f"key:{number}", "x" * (number % 50))
    pipe.select(3).set("elsewhere", 1).select(0)
    pipe.function_load(LIBRARY, replace=True)
    pipe.execute()


def contents(client: redis.Redis) -> dict[tuple[int, bytes], object]:
    """What both servers must agree on. Encodings may differ, so collections are compared by what is in them."""
    found: dict[tuple[int, bytes], object] = {}
    pipe = client.pipeline(transaction=False)
    reads = {
        b"string": (pipe.get, bytes),
        b"list": (lambda key: pipe.lrange(key, 0, -1), list),
        b"set": (pipe.smembers, sorted),
        b"hash": (pipe.hgetall, dict),
        b"zset": (lambda key: pipe.zrange(key, 0, -1, withscores=True), list),
        b"stream": (pipe.xrange, list),
    }

    def replies(db: int, keys: list[bytes], ask: Callable[[bytes], object]) -> dict[bytes, Any]:
        pipe.select(db)
        for key in keys:
            ask(key)
        return dict(zip(keys, pipe.select(0).execute()[1:]))

    for db in (0, 3):
        client.select(db)
        keys = list(client.scan_iter(count=1000))
        kinds, deadlines = replies(db, keys, pipe.type), replies(db, keys, pipe.pexpiretime)
        for key, value in replies(db, keys, lambda key, kinds=kinds: reads[kinds[key]][0](key)).items():
            rows = client.xinfo_groups(key) if kinds[key] == b"stream" else []
            groups = [(row["name"], row["pending"], row["last-delivered-id"]) for row in rows]
            found[db, key] = (kinds[key], reads[kinds[key]][1](value), groups, deadlines[key])
    client.select(0)
    return found


def test_a_file_of_redis_is_imported(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    with real_server(tmp_path) as real:
        real = real.client()
        fill(real)
        real.set("expired", 1, px=1)
        real.save()
        time.sleep(0.05)
        expected = contents(real)
    status, text = run("import", tmp_path / "dump.rdb", "--port", makoredis_server.port)
    *warnings, outcome = text.strip().splitlines()
    assert (status, outcome.split(" imported")[0]) == (0, "3,012 keys and 1 function libraries"), text
    ours = client.client()
    assert ["like a cluster" in each for each in warnings] == [True] * ours.info()["cluster_enabled"]
    assert contents(ours) == expected
    assert client.fcall("hello", 0) == b"hello"

    status, text = run("import", tmp_path / "dump.rdb", "--port", makoredis_server.port)
    assert status == 1 and "3,012 of the keys exist already" in text and "nothing was imported" in text
    client.set("text", "other")
    status, text = run("import", tmp_path / "dump.rdb", "--replace", "--port", makoredis_server.port)
    assert status == 0, text
    assert contents(ours) == expected


def test_a_damaged_file_is_refused_whole(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    with real_server(tmp_path) as real:
        fill(real.client())
        real.save()
    data = tmp_path.joinpath("dump.rdb").read_bytes()
    middle = len(data) // 2
    damaged = {
        "cut": data[:middle],
        "flipped": data[:middle] + bytes((data[middle] ^ 0x40,)) + data[middle + 1 :],
        "empty": b"",
        "other": b"SQLite format 3\0" + data,
    }
    for name, broken in damaged.items():
        path = tmp_path / f"{name}.rdb"
        path.write_bytes(broken)
        status, text = run("import", path, "--port", makoredis_server.port)
        assert status == 1 and "at byte " in text and "nothing was imported" in text, (name, text)
        assert client.dbsize() == 0, name


def test_a_file_of_too_many_databases_is_refused_whole(
    makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path
) -> None:
    few = ServerProcess(tmp_path / "few", durability="memory", parameters={"databases": 2})
    fill(client.client())
    assert run("export", tmp_path / "dump.rdb", "--port", makoredis_server.port)[0] == 0
    with few:
        status, text = run("import", tmp_path / "dump.rdb", "--replace", "--port", few.port)
        assert status == 1 and "DB index is out of range; nothing was imported" in text
        assert redis.Redis(port=few.port).dbsize() == 0


def test_redis_reads_what_is_exported(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    ours = client.client()
    fill(ours)
    status, text = run("export", tmp_path / "dump.rdb", "--pause", "--port", makoredis_server.port)
    assert status == 0 and text.startswith("3,012 keys and 1 function libraries exported"), text
    assert [path.name for path in tmp_path.iterdir()] == ["dump.rdb"]
    assert client.set("free", 1, nx=True), "the pause is over"
    client.delete("free")
    with real_server(tmp_path) as real:
        assert contents(real.client()) == contents(ours)
        assert real.fcall("hello", 0) == b"hello"


def test_deadlines_of_fields_come_back(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    """Only files in the format of Redis 7.4 hold them, so nothing else changes the format."""
    client.hset("hash", mapping={"a": 1, "b": 2})
    client.execute_command("HPEXPIRE", "hash", 9_000_000, "FIELDS", 1, "a")
    expected = client.execute_command("HPEXPIRETIME", "hash", "FIELDS", 2, "a", "b")
    assert run("export", tmp_path / "new.rdb", "--port", makoredis_server.port)[0] == 0
    client.flushall()
    status, text = run("import", tmp_path / "new.rdb", "--port", makoredis_server.port)
    assert status == 0, text
    assert client.execute_command("HPEXPIRETIME", "hash", "FIELDS", 2, "a", "b") == expected


def test_indexes_and_dictionaries(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    """The file was written by a Redis 8 (tests/unit/search/rdb)."""
    address = rdb_tool.Address("127.0.0.1", makoredis_server.port, "default", "")

    def ask(line: str) -> object:
        reply = redis.Redis(port=makoredis_server.port, protocol=2).execute_command(*line.split())
        return [each.decode() for each in reply if isinstance(each, bytes)]

    imported = f"3 keys, 4 indexes and 1 dictionaries imported from {SEARCH}"
    assert rdb_tool.import_file(address, SEARCH, replaces=False) == imported
    assert ask("FT.SEARCH plain auto|zug NOCONTENT SORTBY title") == ["book:1", "book:2"]
    assert ask("FT.SEARCH works @tags:{B} NOCONTENT") == ["book:1"]
    assert ask("FT.DICTDUMP words") == ["apple", "zebra"]

    exported = tmp_path / "dump.rdb"
    text = rdb_tool.export_file(address, exported, pauses=False)
    assert text.startswith("3 keys, 4 indexes and 1 dictionaries exported")
    client.delete("book:1", "book:2", "typed")
    rdb_tool.import_file(address, exported, replaces=False)  # they are the same
    client.delete("book:1", "book:2", "typed")
    client.execute_command("FT.ALTER", "plain", "SCHEMA", "ADD", "more", "TEXT")
    client.execute_command("FT.ALIASUPDATE", "works", "dark")
    with pytest.raises(export.Failed, match=r"^3 indexes or dictionaries exist already .* nothing was imported"):
        rdb_tool.import_file(address, SEARCH, replaces=False)
    assert client.dbsize() == 0
    assert rdb_tool.import_file(address, SEARCH, replaces=True) == imported
    assert ask("FT.SEARCH works @tags:{B} NOCONTENT") == ["book:1"]


def test_what_cannot_be_done_is_one_line(makoredis_server: ServerProcess, tmp_path: Path) -> None:
    missing = tmp_path / "missing.rdb"
    assert run("import", missing, "--port", makoredis_server.port) == (
        1,
        f"makoredis: {missing}: No such file or directory\n",
    )
    [port] = free_ports(1)
    status, text = run("export", tmp_path / "file.rdb", "--port", port)
    assert status == 1 and text.startswith(f"makoredis: no server at 127.0.0.1:{port}") and text.count("\n") == 1
    assert not list(tmp_path.iterdir())


def test_a_pause_is_short_and_renewed(
    makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So writes go on soon if the export is killed; if they went on before its end, it says so."""

    def pauses() -> int:
        row = client.info("commandstats").get("cmdstat_client|pause", {"calls": 0})
        return int(row["calls"])

    address = rdb_tool.Address("127.0.0.1", makoredis_server.port, "default", "")
    monkeypatch.setattr(export, "RENEW_SECONDS", 0.01)
    before = pauses()
    with export._writes_held(address):
        wait_for(lambda: pauses() > before + 3, "the pause is renewed")
    assert client.set("free", 1), "the pause is over"

    monkeypatch.setattr(export, "PAUSE_SECONDS", 0.001)
    before = pauses()
    with pytest.raises(export.Failed, match="resumed writes early"), export._writes_held(address):
        wait_for(lambda: pauses() > before + 1, "the pause is renewed too late")


@pytest.mark.parametrize("rights", [["+@all"], ["+@all", "-mako|backup"]], ids=["backup", "key by key"])
def test_an_export_uses_no_key(new_server, tmp_path, rights):
    server = new_server().start()
    client = server.client()
    client.execute_command("ACL", "SETUSER", "exporter", "on", ">word", "~*", *rights)
    client.restore("idle", 0, client.set("idle", "value") and client.dump("idle"), replace=True, idletime=1000)
    client.set("gone", "value", px=1)
    client.config_resetstat()
    login = ["--port", str(server.port), "--user", "exporter", "--password", "word"]
    assert rdb_tool.main(["export", str(tmp_path / "dump.rdb"), *login]) == 0
    assert [item.key for batch in rdb_import.batches_of(tmp_path / "dump.rdb") for item in batch] == [b"idle"]
    assert client.object("idletime", "idle") >= 1000
    assert ("cmdstat_dump" in client.info("commandstats")) == (len(rights) > 1)


def dump_of(path, keys):
    with path.open("wb") as file:
        writer = FileWriter(file, DataConfig())
        for db, key, value in keys:
            writer.put(db, key, value, 0)
        writer.finish()
    return str(path)


def test_an_import_needs_no_temporary_folder(client, makoredis_server, tmp_path, monkeypatch):
    """A first start and `follow` load their files in the same way, and /tmp may be small or read-only."""
    count = 2 * BUFFER_BYTES // 20_000
    path = dump_of(tmp_path / "dump.rdb", [(0, b"%d" % n, b"%04d" % n * 5000) for n in range(count)])
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    assert rdb_tool.main(["import", path, "--port", str(makoredis_server.port)]) == 0
    assert client.dbsize() == count and client.get("7") == b"0007" * 5000


def test_a_taken_key_in_another_database_stops_an_import_before_it_writes(client, makoredis_server, tmp_path, capsys):
    other = redis.Redis(port=makoredis_server.port, db=3)
    other.set("taken", "old")
    path = dump_of(tmp_path / "dump.rdb", [(0, b"new", b"1"), (3, b"taken", b"2")])
    assert rdb_tool.main(["import", path, "--port", str(makoredis_server.port)]) == 1
    assert "1 of the keys exist already" in capsys.readouterr().err
    assert client.dbsize() == 0 and other.get("taken") == b"old"
