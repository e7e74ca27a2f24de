"""Each kind of file is damaged in each way, with and without replicas. Every key is right afterwards, or reported.

`DAMAGE_SEEDS=20 pytest -m long tests/crash/test_seeded_damage.py` searches further.
"""

import json
import os
import re
import shutil
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from random import Random

import pytest
from redis.crc import key_slot

from makoredis.boot.offline import salvage
from makoredis.storage.errors import DiskFull
from makoredis.storage.space import DiskSpace
from tests.cluster.damage.test_flipped_bit import COLD, compact, reasons, saved
from tests.cluster.processes import Cluster, ServerProcess, wait_for
from tests.damage import SECTOR_BYTES, WAYS

FILES = {
    "old table": lambda data: min(data.glob("db/*.ldb")),
    "new table": lambda data: max(data.glob("db/*.ldb")),
    "log": lambda data: max(data.glob("db/*.log")),
    "manifest": lambda data: next(data.glob("db/MANIFEST-*")),
    "CURRENT": lambda data: data / "db" / "CURRENT",
    **{name: lambda data, name=name: data / name for name in ("synced", "identity.json", "processes.json", "settings")},
}
NEEDS_BACKUP = ("manifest", "CURRENT", "identity.json")
SEEDS = range(int(os.environ.get("DAMAGE_SEEDS", "1")))
SETTINGS = {"disk_ballast_bytes": 0}
HASHES = 1500
SERVICE_USER = 4321


def cases(quick):
    """All files and ways. Only the named ones are in the default run."""
    return [
        pytest.param(file, way, seed, marks=() if (file, way) in quick and not seed else pytest.mark.long)
        for file, way, seed in product(FILES, WAYS, SEEDS)
    ]


def write(client, step):
    """Three steps, of which the later ones change parts of what the earlier ones have written."""
    with client.pipeline(transaction=False) as pipeline:
        for number in range(0, HASHES, (1, 7, 2)[step]):
            pipeline.hset(f"hash{number}", f"field{step}", f"<{number}>" * 15)
        deleted = range(step, 300, 11)  # a key changes once in a step, so a cut log leaves no third state of it
        for number in range(0, 300, step + 1):
            if number not in deleted:
                pipeline.set(f"string{number}", f"{step} " * 50)
        pipeline.delete(*(f"string{number}" for number in deleted))
        pipeline.rpush("list", *(f"{step}-{number:040}" for number in range(1500)))
        for number in range(0, 60, step + 1):
            pipeline.append(f"apart{number}", f"{step}" * 2000)
        pipeline.append("long", str(step) * 40_000)
        pipeline.rename(f"hash{step + 1}", f"renamed{step}")
        pipeline.execute()
    assert client.execute_command("ACL", "SETUSER", f"user{step}", "on")


def contents(client):
    keys = list(client.scan_iter(count=5000))
    with client.pipeline(transaction=False) as pipeline:
        for key in keys:
            if key.startswith((b"hash", b"renamed")):
                pipeline.hgetall(key)
            else:
                pipeline.lrange(key, 0, -1) if key == b"list" else pipeline.get(key)
        return dict(zip(keys, pipeline.execute()))


@dataclass
class Stored:
    data: Path
    before_log: dict
    contents: dict


def store(folder, parameters):
    """Returns a killed server's directory with two checkpoints in two tables, and later writes in the log."""
    server, states = ServerProcess(folder, settings=SETTINGS, parameters=parameters), []
    for step in range(3):
        with server:  # a start makes a table of what was written
            write(client := server.client(), step)
            if step < 2:
                saved(client)
            states.append(contents(client))
    return Stored(server.data, *states[1:])


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    return store(tmp_path_factory.mktemp("stored"), {})


@pytest.fixture(scope="module")
def stored_cold(tmp_path_factory):
    return store(tmp_path_factory.mktemp("cold"), COLD)


@pytest.fixture
def server(stored, new_server):
    server = new_server(settings=SETTINGS)
    shutil.copytree(stored.data, server.data)
    return server


def refusal(server):
    """Starts the server. Returns its last words; empty if it serves."""
    server.start(wait=False)
    wait_for(lambda: "ready on" in server.output() or not server.is_alive(), "it starts or refuses")
    if "ready on" in server.output():
        server.wait_until_ready()
        return ""
    assert server.wait() == 1 and "Traceback" not in server.output(), server.output()
    return server.output()


def assert_right_or_reported(stored, found, report):
    """A reported key is absent, never there in part. A lost end of the log leaves a key as it was before that."""
    named = {line.split()[1].strip('"').encode() for line in report.out.splitlines()}
    ranges = [range(int(a), int(b) + 1) for a, b in re.findall(r"db 0(?:,\d+)*, slots (\d+)-(\d+)", report.err)]
    assert named.isdisjoint(found)
    for key in {*stored.contents, *found} - named:
        if found.get(key) == stored.contents.get(key):
            continue
        is_in_slots = key not in found and any(key_slot(key) in each for each in ranges)
        is_earlier = "the log is damaged" in report.err and found.get(key) == stored.before_log.get(key)
        assert is_in_slots or is_earlier, (key, found.get(key), report.err)


@pytest.mark.parametrize(("file", "way", "seed"), cases({("old table", "cut"), ("log", "bit"), ("manifest", "cut")}))
def test_without_replicas(stored, server, capsys, file, way, seed):
    path = FILES[file](server.data)
    WAYS[way](path, Random(f"{file} {way} {seed}"))
    tables = set(server.data.glob("db/*.ldb"))
    if "it may be deleted" in (words := refusal(server)):
        path.unlink()
    elif words and salvage.main([str(server.data)]):
        has_lost_end = "table" in file and way in ("cut", "missing")  # it may have had the last checkpoint
        is_lost_record = has_lost_end and re.search("checkpoint record|metadata group", capsys.readouterr().err)
        assert (file in NEEDS_BACKUP or is_lost_record) and tables <= set(server.data.glob("db/*.ldb"))
        return
    elif words and file == "identity.json":  # another node's or cluster's name
        return
    if words:
        server.start()
    found = contents(server.client())
    assert_right_or_reported(stored, found, capsys.readouterr())
    write(server.client(), 0)
    expected = contents(server.client())
    server.kill()
    assert contents(server.start().client()) == expected


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6 * len(SEEDS)))
def test_two_files_at_once_with_values_on_disk(stored_cold, new_server, capsys, seed):
    rng, server = Random(seed), new_server(settings=SETTINGS, parameters=COLD)
    shutil.copytree(stored_cold.data, server.data)
    for path in [FILES[file](server.data) for file in rng.sample(["old table", "new table", "log"], 2)]:
        WAYS[rng.choice(["bit", "sector", "cut"])](path, rng)
    if salvage.main([str(server.data)]):
        assert " lost; nothing was changed" in capsys.readouterr().err
        return
    assert_right_or_reported(stored_cold, contents(server.start().client()), capsys.readouterr())
    write(server.client(), 0)
    expected = contents(server.client())
    saved(server.client())
    server.kill()
    assert contents(server.start().client()) == expected


@pytest.mark.parametrize("has_moved", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_cut_through_several_shards(new_server, capsys, has_moved):
    """It takes a slot table, which is needed only after a slot migration."""
    server = new_server(settings={**SETTINGS, "shards": 2, "nodes": {"n1": {"id": 1}}}).start()
    write(client := server.client(), 0)
    client.mset({f"row{number}": "x" * 3000 for number in range(100)})  # the cut is among these
    if has_moved:
        client.execute_command("MAKO", "MOVE", "SLOTS", 16000, 16383, "TO", 1)
        asker = server.client(protocol=3, decode_responses=True)
        wait_for(lambda: not asker.execute_command("MAKO", "SLOTS")["moves"], "the slots have moved")
    saved(client)
    before = contents(client)
    server.stop()
    compact(server.data)
    table = max(server.data.glob("db/*.ldb"))
    os.truncate(table, table.stat().st_size - 50_000)
    assert "makoredis salvage DIR" in refusal(server)
    assert salvage.main([str(server.data)]) == int(has_moved)
    if has_moved:
        assert "the slot table of shard 2 is lost" in capsys.readouterr().err
    else:
        found = contents(server.start().client())
        assert len(before) / 2 < len(found) < len(before)
        assert_right_or_reported(Stored(server.data, before, before), found, capsys.readouterr())


def test_a_damaged_index_loses_nothing(stored, server, capsys):
    with FILES["old table"](server.data).open("r+b") as table:
        table.seek(-300, os.SEEK_END)
        table.write(b"\xff\xff")
    assert "makoredis salvage DIR" in refusal(server)
    assert salvage.main([str(server.data)]) == 0 and "lost keys: 0\n" in capsys.readouterr().err
    assert contents(server.start().client()) == stored.contents


@pytest.mark.parametrize(("name", "value"), [("standing", 1), ("standing", 7), ("format_version", 0)])
def test_a_flipped_bit_in_a_number_of_the_identity_is_named(server, name, value):
    path = server.data / "identity.json"
    path.write_text(json.dumps({**json.loads(path.read_text()), name: value}))
    assert name in refusal(server)


def zero_rows(server):
    """Zeroes a sector of the block of one hash. The log has later fields of half of its neighbours."""
    newest = max(path for path in server.data.glob("db/*.ldb") if b"<706>" * 15 in path.read_bytes())
    with newest.open("r+b") as table:
        table.seek(table.read().index(b"<706>" * 15) // SECTOR_BYTES * SECTOR_BYTES)
        table.write(bytes(SECTOR_BYTES))


class Killed(BaseException):
    """Nothing that the process would still do reaches the disk."""


@pytest.mark.parametrize("renames", range(3))
def test_a_salvage_that_is_killed_is_repeated(stored, server, capsys, monkeypatch, renames):
    zero_rows(server)
    rename, left = Path.rename, iter(range(renames))

    def rename_or_die(path, target):
        if next(left, None) is None:
            patched.setattr(shutil, "rmtree", lambda *arguments, **options: None)
            raise Killed
        return rename(path, target)

    with monkeypatch.context() as patched, pytest.raises(Killed):
        patched.setattr(Path, "rename", rename_or_die)
        salvage.main([str(server.data)])
    report = capsys.readouterr()
    assert report.out and report.out in next(server.data.glob("damaged-*/lost.txt")).read_text()
    assert salvage.main([str(server.data)]) == 0
    assert_right_or_reported(stored, contents(server.start().client()), report)


def test_a_full_disk_changes_nothing(server, capsys, monkeypatch):
    zero_rows(server)

    def files():
        return {path: path.read_bytes() for path in server.data.rglob("*") if path.is_file() and path.name != "lock"}

    def run_out_of_space(engine):
        raise DiskFull("the disk is full")

    before = files()
    monkeypatch.setattr(salvage.LevelDbEngine, "sync", run_out_of_space)
    assert salvage.main([str(server.data)]) == 1 and "the disk is full" in capsys.readouterr().err
    monkeypatch.setattr(DiskSpace, "free_bytes", lambda space: 1000)
    assert salvage.main([str(server.data)]) == 1 and "bytes of free space" in capsys.readouterr().err
    assert files() == before


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_root_leaves_the_directory_to_its_owner(server, tmp_path):
    def owners():
        return {(path.lstat().st_uid, path.lstat().st_gid) for path in (server.data, *server.data.rglob("*"))}

    (server.data / "lock").unlink()
    (server.data / "link").symlink_to(tmp_path)
    zero_rows(server)
    for path in (server.data, *server.data.rglob("*")):
        os.lchown(path, SERVICE_USER, SERVICE_USER)
    assert salvage.main([str(server.data)]) == 0 and owners() == {(SERVICE_USER, SERVICE_USER)}
    assert server.start().stop() == 0 and owners() == {(SERVICE_USER, SERVICE_USER)}
    assert tmp_path.stat().st_uid == 0


@pytest.mark.parametrize("file", [pytest.param(file, marks=pytest.mark.long) for file in FILES])
@pytest.mark.parametrize("seed", SEEDS)
def test_with_replicas(tmp_path, file, seed):
    """The node serves, repairs itself, or exits with a line that asks for the operator's `--repair`."""
    with Cluster(tmp_path, **SETTINGS).start() as cluster:
        node, client = cluster[3], cluster[1].client()

        def is_equal():
            with node.client(single_connection_client=True) as reader:
                return reader.execute_command("READONLY") and contents(reader) == expected and not reasons(node)

        for way in WAYS if seed else [Random(file).choice([*WAYS])]:  # a repair takes seconds
            for step in range(3):
                wait_for(lambda step=step: write(client, step) or True, "the writes are taken")
                expected = contents(client)
                wait_for(is_equal, "the replica has the writes")
                if step < 2:
                    saved(client, node.client())
                node.kill()
                if step < 2:
                    cluster.start(node)
            WAYS[way](FILES[file](node.data), Random(f"{file} {way} {seed}"))
            node.start()
            wait_for(lambda: node.process.poll() is not None or is_equal(), f"{way}: it is sound again")
            if node.process.poll() is not None:
                assert file == "identity.json" and "Traceback" not in node.output()
                node.kill()
                if way == "missing":
                    node.data.rename(tmp_path / "moved away")
                node.start("--repair")
                wait_for(is_equal, f"{way}: it is repaired")
