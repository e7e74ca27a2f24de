"""The change feed, through the library and `makoctl changes`."""

import json
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from base64 import b64decode
from collections import Counter
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from itertools import takewhile
from math import inf
from random import Random
from types import SimpleNamespace

import pytest

import makoredis
from makoredis.admin.ctl.makoctl import table
from makoredis.base.record import wire_encode
from makoredis.client.wire import Address, Wire
from makoredis.cluster.log.hold import Hold
from makoredis.copying.archive import nodes as nodes_module
from makoredis.copying.archive.nodes import describe
from makoredis.copying.feed import feed as feed_module
from makoredis.copying.feed import printing
from makoredis.copying.feed.feed import Feed, OtherCluster, Subscription
from makoredis.copying.feed.position import parse_position
from makoredis.server.transfer.archives import CONSUMERS_MAX, HOLDS_FILE, HoldRequest
from tests.cluster.archiving import ctl
from tests.cluster.backups.test_archive_faults import ACCOUNTS, BALANCE, SETTINGS, Bank
from tests.cluster.backups.test_backup import LIBRARY
from tests.cluster.following import everything, makoctl, replay, until_now
from tests.cluster.processes import ROOT, WAIT_SECONDS, Cluster, Commands, wait_for
from tools.ports import free_series


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("source"), 1, shards=3, disk_ballast_bytes=0).start() as cluster:
        yield cluster[1]


@pytest.fixture(scope="module")
def second(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("second"), 1, disk_ballast_bytes=0).start() as cluster:
        yield cluster[1]


@pytest.fixture
def node(shared, second):
    for each in (shared, second):
        with each.client() as client:
            client.flushall()
            client.function_flush()
    return shared


@pytest.fixture
def client(node):
    with node.client(single_connection_client=True) as client:
        yield client


@pytest.fixture
def db(node):
    with makoredis.connect(f"redis://127.0.0.1:{node.port}") as db:
        yield db


def test_transactions_are_whole_and_depend_on_neither_time_nor_chance(db, client):
    client.set("before", 1)
    with db.changes() as feed:
        began = datetime.now(UTC)
        client.pipeline().hset("order:7", "state", "paid").set("a", 1).set("b", 2).execute()
        client.eval("redis.call('SADD', KEYS[1], 'x') redis.call('SPOP', KEYS[1])", 1, "set")
        client.incrbyfloat("float", 1.5)
        client.execute_command("ACL", "SETUSER", "hidden", "on", ">secret")
        db.put("by the library", "1")
        client.set("brief", 1, px=1000)
        deadline = client.pexpiretime("brief")
        wait_for(lambda: not client.exists("brief"), "the key expires")
        first, *others = until_now(feed, client)[:-1]
    assert sorted(first.commands) == [("HSET", b"order:7", b"state", b"paid"), ("SET", b"a", b"1"), ("SET", b"b", b"2")]
    assert began <= first.time <= others[0].time <= datetime.now(UTC)
    assert [command for change in others for command in change.commands] == [
        ("SADD", b"set", b"x"),
        ("SREM", b"set", b"x"),
        ("SET", b"float", b"1.5", b"KEEPTTL"),
        ("SET", b"by the library", b"1"),
        ("SET", b"brief", b"1", b"PXAT", b"%d" % deadline),
        ("DEL", b"brief"),
    ]
    with db.changes(after=first.position) as feed:
        assert [each.commands for each in until_now(feed, client)[: len(others)]] == [each.commands for each in others]


def test_a_feed_without_matching_changes_advances(db, client):
    with db.changes(match="order:*") as feed:
        start = feed.position
        client.set("other", 1)
        progress = next(feed)
        assert progress.commands == [] and start < progress.position == feed.position
        client.mset({"order:1": 1, "other": 2})
        client.flushall()
        changes = (change.commands for change in feed if change.commands)
        assert [next(changes), next(changes)] == [[("SET", b"order:1", b"1")], [("FLUSHDB",)]]
        client.rpush("temporary{1}", *range(20_000))
        client.rename("temporary{1}", "order:{1}")
        assert sum(len(command) - 2 for command in next(changes)) == 20_000
    assert list(feed) == []


EVERY_TYPE = r"""
JSON.SET j $ '{"a":[1,2,3,4,{"b":"x"}],"we\"ird. [":{"n":1.0},"c":[[1,2],[3,4]],"d":null}' | JSON.SET j $.new [1]
JSON.ARRAPPEND j $.a 5 '"six"' | JSON.ARRINSERT j $.c[*] 1 9 | JSON.ARRPOP j $.a 1 | JSON.ARRTRIM j $.a 1 3
JSON.STRAPPEND j $..b '"é"' | JSON.NUMINCRBY j $..n 2 | JSON.DEL j $.c[*][0,2] | JSON.DEL j $.d | JSON.CLEAR j $.new
JSON.MERGE j $ '{"a":null,"e":{"f":1}}' | JSON.MERGE j2 $ '{"a":1}' | JSON.ARRAPPEND j $.new 1 | RENAME j j3
BF.RESERVE bf 0.01 2 | BF.MADD bf a b c d a | BF.ADD bf2 x | BF.INSERT bf3 CAPACITY 2 NONSCALING ITEMS a b c
CF.RESERVE cf 4 | CF.INSERT cf ITEMS a b c d e f a | CF.ADDNX cf2 a | CF.DEL cf a | CF.COMPACT cf
CMS.INITBYDIM cms 10 3 | CMS.INCRBY cms a 2 b 3 | CMS.INITBYDIM cms2 10 3 | CMS.MERGE cms2 1 cms WEIGHTS 2
TOPK.RESERVE top 2 2 2 0.9 | PEXPIRE top 9999999 | TOPK.ADD top a b c d e f a a g | TOPK.INCRBY top h 40
TDIGEST.CREATE td | TDIGEST.ADD td 1 2.5 1e30 | TDIGEST.MERGE td2 1 td | TDIGEST.RESET td
TS.CREATE ts RETENTION 900 LABELS a b | TS.CREATE sum | TS.CREATERULE ts sum AGGREGATION sum 10 | TS.ADD ts 1 1.5
TS.MADD ts 5 2 ts 12 3 ts 25 4 ts 31 1 | TS.ADD ts 5 7 ON_DUPLICATE SUM | TS.INCRBY ts 2 TIMESTAMP 45 | TS.DEL ts 10 26
TS.ALTER ts IGNORE 100 5 LABELS c d | TS.ADD ts 46 3.5 | TS.ADD ts 46 1 ON_DUPLICATE MIN | TS.ADD now * 1 | COPY ts ts3
RENAME ts ts2 | TS.ADD ts2 70 1 | TS.DELETERULE ts2 sum | TS.ADD ts2 90 20
VADD v VALUES 3 1 2 3 a SETATTR '{"x":1}' | VADD v VALUES 3 0.1 -2 7 b | VSETATTR v a '' | VREM v b
VADD v2 REDUCE 2 VALUES 3 1 2 3 a NOQUANT | FT.SUGADD sug hello 1.1 PAYLOAD p | FT.SUGADD sug hello 2 INCR
FT.SUGADD sug other 1 | FT.SUGDEL sug other | FT.CREATE index PREFIX 1 doc: SCHEMA n NUMERIC | HSET doc:1 n 1
HSET h a 1 b 2 c 3 | HPEXPIRE h 9999999 FIELDS 2 a b | HINCRBY h a 1 | HSETEX h KEEPTTL FIELDS 2 b 5 d 6 | COPY h h2
HPERSIST h FIELDS 1 a | HSETEX h PX 9999999 FIELDS 1 e 1 | HGETDEL h FIELDS 1 c
XADD x * f v | XADD x * f w | XGROUP CREATE x g 0 | XREADGROUP GROUP g c STREAMS x > | XTRIM x MAXLEN 1 DELREF
"""


def test_every_type_is_replayed_into_another_server(db, node, client, second):
    with db.changes() as feed:
        for line in EVERY_TYPE.strip().splitlines():
            for text in line.split(" | "):
                client.execute_command(*shlex.split(text))
            replay(until_now(feed, client), second.port)
            assert everything(second.port) == everything(node.port), line
        for name in ("BF", "CF"):
            at, source = 0, name.lower()
            while (chunk := client.execute_command(f"{name}.SCANDUMP", source, at))[0]:
                client.execute_command(f"{name}.LOADCHUNK", f"{source}:loaded", *chunk)
                at = chunk[0]
        client.function_load(LIBRARY)
        client.rpush("{large}a", *range(20_000))
        client.rename("{large}a", "{large}b")
        client.move("{large}b", 2)
        replay(until_now(feed, client), second.port)
    assert everything(second.port) == (expected := everything(node.port))
    with second.client() as other:
        assert other.ft("index").search("@n:[1 1]").total == 1
        other.flushall()
        other.function_flush()

    # The same from a snapshot, of which some keys are in the checkpoint and some in the log.
    with db.changes(snapshot=True) as feed:
        assert feed.position is None
        changes = until_now(feed, client)
    assert [each.position is None for each in changes].count(False) <= 1
    replay(changes, second.port)
    assert everything(second.port) == everything(node.port) != expected


def test_changes_of_whole_databases_keep_their_place_in_a_transaction(db, node, client, second):
    rng = Random(1)
    kinds = ["SET {key} {n}"] * 4 + ["RPUSH list{key} {n}"] * 3 + ["SELECT {db}", "FLUSHDB", "FLUSHALL", "SWAPDB 0 1"]
    with db.changes() as feed:
        for _ in range(15):
            block = client.pipeline()
            for n in range(rng.randint(2, 12)):
                block.execute_command(*rng.choice(kinds).format(key=rng.choice("abcd"), n=n, db=n % 2).split())
            block.execute_command("SELECT", 0).execute()
            replay(until_now(feed, client), second.port)
            assert everything(second.port) == everything(node.port)


def test_the_command_prints_json_and_resumes(tmp_path, node, client, second):
    @contextmanager
    def printing():
        with output.open("wb") as stdout, makoctl(tmp_path / "log", *words, stdout=stdout) as process:
            yield process

    def lines_until(key):
        wait_for(lambda: re.search(f'"{key}".*\n', output.read_text("utf-8")), "the change is printed")
        lines = [json.loads(line) for line in output.read_bytes().split(b"\n")[:-1]]
        return [line for line in lines if line["commands"]]

    output = tmp_path / "output"
    file = tmp_path / "position"
    words = ("-p", node.port, "changes", "--match", "k*", "--match", "none", "--position-file", file, "--snapshot")
    words += ("--consumer", "search")
    client.mset({b"k\xff": b"\x00\xfe\n", "other": 1})
    with printing() as process:
        wait_for(file.exists, "the snapshot is complete")
        client.set("k1", "é\n")
        first, *_, last = lines_until("k1")
        assert first["position"] is None and last["commands"] == [["SET", "k1", "é\n"]]
        assert [b64decode(word["base64"]) for word in first["commands"][0][1:]] == [b"k\xff", b"\x00\xfe\n"]
        process.send_signal(signal.SIGTERM)
        assert process.wait(WAIT_SECONDS) == 0
    client.set("k2", 2)
    file.write_text(file.read_text(), encoding="utf-16", newline="\r\n")  # as an editor may save it
    status = ctl("-p", node.port, "status")
    assert "consumer search: " in table(status) and not status["archives"]
    assert node.info("mako")["feed_lag_ms"] > 0
    with printing():
        assert [each["commands"] for each in lines_until("k2")] == [[["SET", "k2", "2"]]]
    assert client.execute_command("MAKO", "ARCHIVE", "FORGET", "search") == 1
    assert node.info("mako")["feed_lag_ms"] == 0

    def refusal():
        with printing() as process:
            assert process.wait(WAIT_SECONDS) == 1
        return (tmp_path / "log").read_text().splitlines()[-1]

    file.write_text(file.read_text()[:-5])
    assert re.search("is not a position.*; put the last position that you have processed into it", refusal())
    with makoredis.connect(f"redis://127.0.0.1:{second.port}") as other, other.changes() as feed:
        file.write_text(feed.position)
    assert f"; delete {file}, start again with --snapshot" in refusal()
    file.unlink()
    with printing():
        wait_for(file.exists, "the snapshot is complete")
        snapshot = takewhile(lambda line: line["position"] is None, lines_until("k2"))
        assert sum(len(line["commands"]) for line in snapshot) == len(client.keys("k*")) == 3
    client.execute_command("MAKO", "ARCHIVE", "FORGET", "search")


@pytest.mark.parametrize("kind", ["pipe", "socket"])
def test_a_position_file_is_refused_if_lines_may_be_lost_behind_it(tmp_path, node, kind):
    words = ("-p", node.port, "changes", "--position-file", tmp_path / "position")
    ours, theirs = socket.socketpair()
    with ours, theirs, makoctl(tmp_path / "log", *words, stdout=subprocess.PIPE if kind == "pipe" else theirs) as tool:
        assert tool.wait(WAIT_SECONDS) == 1
    assert "resume with --after" in (tmp_path / "log").read_text() and not (tmp_path / "position").exists()


def test_an_output_file_has_each_change_once_wherever_the_command_was_killed(tmp_path, node, client):
    def run(key):
        """Until it has printed a new key."""
        with output.open("ab") as stdout, makoctl(tmp_path / "log", *words, stdout=stdout):
            wait_for(file.exists, "the snapshot is complete")
            early = file.read_bytes()
            client.set(key, 1)
            wait_for(lambda: f'"{key}"' in output.read_text(), "the change is printed")
        return early

    file, output = tmp_path / "position", tmp_path / "output"
    words = ("-p", node.port, "changes", "--position-file", file, "--snapshot")
    client.set("old", 1)
    output.write_text('{"position":null,"time":"","commands":[["SET","old","1"]]}\n{"posi')  # within the snapshot
    file.write_bytes(run("first"))  # before the position was stored
    with output.open("a") as stdout:
        stdout.write('{"position":"17')  # within a line
    run("second")
    keys = [command[1] for line in output.read_text().splitlines() for command in json.loads(line)["commands"]]
    assert keys == ["old", "first", "second"]


def test_an_output_file_repeats_no_change_after_a_kill_while_the_node_grows(tmp_path):
    def run(key):
        with output.open("ab") as stdout, makoctl(tmp_path / "log", *words, stdout=stdout):
            wait_for(file.exists, "it has begun")
            wait_for(lambda: first.client().set(key, 1), "the key is written")
            wait_for(lambda: f'"{key}"' in output.read_text(), "the change is printed")

    file, output = tmp_path / "position", tmp_path / "output"
    with Commands(tmp_path) as commands:
        first = commands.new().start().ready()
        words = ("-p", first.port, "changes", "--consumer", "search", "--position-file", file)
        run("single")
        stored = file.read_bytes()
        commands.new().start("--join", first.address).ready()
        run("grown")
        file.write_bytes(stored)  # the first position of the cluster was printed, but not stored
        run("last")
    keys = [command[1] for line in output.read_text().splitlines() for command in json.loads(line)["commands"]]
    assert keys == ["single", "grown", "last"]


def test_refusals(db, node, client, second):
    with db.changes() as feed, makoredis.connect(f"redis://127.0.0.1:{second.port}") as other:
        with pytest.raises(makoredis.PositionLost, match=r"another cluster.*snapshot"):
            other.changes(after=feed.position)
        for arguments in ({"after": "1" + feed.position[1:].replace("-", "0-", 1)}, {"after": ""}, {"consumer": "a b"}):
            with pytest.raises(ValueError, match="is not a"):
                db.changes(**arguments)
    client.execute_command("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-@admin")
    with makoredis.connect(f"redis://app:secret@127.0.0.1:{node.port}") as app:
        with pytest.raises(makoredis.DatabaseError, match="NOPERM"):
            app.changes()
        client.execute_command("ACL", "SETUSER", "app", "-@all", "+mako", "+dbsize")
        with app.changes(snapshot=True) as feed:
            until_now(feed, client)
            client.acl_deluser("app")
            with pytest.raises(makoredis.DatabaseError, match="WRONGPASS"):
                until_now(feed, client)


def test_a_retired_consumer_makes_room_for_another(db, node, client):
    names = [f"consumer{number}" for number in range(CONSUMERS_MAX)]
    for each in ctl("-p", node.port, "status")["consumers"]:
        client.execute_command("MAKO", "ARCHIVE", "FORGET", each["name"])
    for name in names:
        with closing(Feed(Address(node.host, node.port, "default", ""), Subscription(name), 60, print)) as feed:
            feed.renew()
    with pytest.raises(makoredis.DatabaseError, match="drop one with MAKO ARCHIVE FORGET"):
        db.changes(consumer="new")
    client.execute_command("MAKO", "ARCHIVE", "FORGET", names.pop())
    with db.changes(consumer="new") as feed:
        until_now(feed, client)
    assert all(client.execute_command("MAKO", "ARCHIVE", "FORGET", name) for name in [*names, "new"])


def test_a_database_of_this_process(tmp_path):
    with makoredis.open(tmp_path / "data") as db, db.changes(snapshot=True) as feed:
        db.put("key", "value")
        assert next(each.commands for each in feed if each.commands) == [("SET", b"key", b"value")]
    with makoredis.open() as db, pytest.raises(makoredis.DatabaseError, match="writes no log"):
        db.changes()


def test_the_log_is_kept_within_the_bound(tmp_path):
    def write(count):
        for number in range(count):
            client.set(f"key:{number}", b"x" * 5000)

    cluster = Cluster(tmp_path, 1, disk_ballast_bytes=0, checkpoint_log_bytes=50_000)
    with cluster.start(), makoredis.connect(f"redis://127.0.0.1:{cluster[1].port}") as db, db.redis() as client:
        node, named = cluster[1], {"consumer": "slow", "node_log_max": 1 << 20}
        with db.changes(**named) as feed:
            position = feed.position
        write(60)
        wait_for(lambda: node.info("mako")["archive_kept_log_bytes"] > 200_000, "checkpoints keep the log")
        node.kill()
        cluster.start()
        with db.changes(after=position, **named) as feed:
            assert sum(len(each.commands) for each in until_now(feed, client)) == 61
        write(300)
        wait_for(lambda: "no longer kept for the consumer slow" in node.output(), "the hold lapses")
        index = parse_position(feed.position)[1].cursor.positions[1].index
        with closing(Wire(Address(node.host, node.port, "default", ""))) as wire:
            wait_for(lambda: describe(wire, "").logs[1].base_index > index, "the log is deleted")
        with pytest.raises(makoredis.PositionLost, match=r"too old.*snapshot"):
            until_now(db.changes(after=feed.position, **named), client)
        with db.changes(snapshot=True, **named) as feed:
            changes = until_now(feed, client)
        assert {command[1] for change in changes for command in change.commands} == {*client.keys()}
        client.execute_command("MAKO", "ARCHIVE", "FORGET", "slow")
        assert node.info("mako")["feed_consumers"] == 0


def test_a_temporary_hold_ends(tmp_path, monkeypatch):
    """An archive's hold keeps the log, so that a checkpoint cannot be what makes the position too old."""
    monkeypatch.setattr(feed_module, "TEMPORARY_US", 500_000)
    cluster = Cluster(tmp_path, 1, disk_ballast_bytes=0)
    with cluster.start(), makoredis.connect(f"redis://127.0.0.1:{cluster[1].port}") as db, db.redis() as client:
        client.execute_command("MAKO", "ARCHIVE", "HOLD", wire_encode(HoldRequest("", "/backups", Hold(1 << 30), "id")))
        with db.changes() as feed:
            position = feed.position
        wait_for(lambda: not cluster[1].info("mako")["feed_consumers"], "the hold ends")
        ctl("-p", cluster[1].port, "snapshot")
        client.pipeline().rpush("list", 1, 2).lrem("list", 1, 1).execute()
        with pytest.raises(makoredis.PositionLost, match="too old: b'list' has changed"):
            until_now(db.changes(after=position), client)


@pytest.mark.parametrize("is_running", [False, True])
def test_a_directory_that_is_put_back_loses_the_position(tmp_path, is_running):
    """The node uses the same term and indexes again. The change's own position begins before the logs part."""

    def write(prefix):
        with cluster[1].client() as client:
            for number in range(20):
                client.set(f"{prefix}:{number}", 1)

    with Cluster(tmp_path, 1, disk_ballast_bytes=0).start() as cluster:
        node, db = cluster[1], makoredis.connect(f"redis://127.0.0.1:{cluster[1].port}")
        with db, db.changes(consumer="copy") as feed:
            node.stop()
            shutil.copytree(node.data, tmp_path / "copy")
            cluster.start()
            write("undone")
            changes = until_now(feed, node.client())
            node.kill()
            shutil.rmtree(node.data)
            shutil.move(tmp_path / "copy", node.data)
            cluster.start()
            for prefix in ("new", "newer"):
                write(prefix)
            for after in [None] if is_running else [changes[0].position, changes[-1].position]:
                with pytest.raises(makoredis.PositionLost, match="lost entries"):
                    until_now(feed if is_running else db.changes(after=after), node.client())


def test_the_hold_and_the_lag_follow_what_is_read_from_a_pipe(tmp_path):
    trailing = "from makoredis.copying.feed import feed; feed.HOLD_BEHIND_SECONDS = feed.PROGRESS_SECONDS = 0.2; "
    program = f"import sys; {trailing} from makoredis.admin.ctl.makoctl import main; sys.exit(main())"
    with Cluster(tmp_path, 1, disk_ballast_bytes=0, checkpoint_log_bytes=20_000).start() as cluster:
        node, client = cluster[1], cluster[1].client()
        words = [sys.executable, "-c", program, "-p", str(node.port), "changes", "--consumer", "piped"]
        with subprocess.Popen([*words, "--match", "a*", "--match", "b*"], stdout=subprocess.PIPE, cwd=ROOT) as process:
            try:
                position = json.loads(process.stdout.readline())["position"]
                client.mset({"a": 1, "b": 2, "c": 3})
                wait_for(lambda: client.set("other", b"x" * 5000) and node.info("mako")["feed_lag_ms"] > 2500, "lag")
            finally:
                process.kill()
        db = makoredis.connect(f"redis://127.0.0.1:{node.port}")
        with db, db.changes(after=position, match="?") as feed:
            assert len(next(each.commands for each in feed if each.commands)) == 3


def test_a_hung_follower_does_not_stall_the_feed(tmp_path, monkeypatch):
    monkeypatch.setattr(nodes_module, "REPLY_SECONDS", 10 * WAIT_SECONDS)
    monkeypatch.setattr(nodes_module, "READ_SECONDS", 10 * WAIT_SECONDS)
    with Cluster(tmp_path, disk_ballast_bytes=0, election_ms=3000).start() as cluster:
        leader = cluster.leader()
        with makoredis.connect(f"redis://127.0.0.1:{leader.port}") as db, db.changes() as feed:
            until_now(feed, leader.client())
            ctl("-p", leader.port, "drain", (hung := cluster.followers(leader)[0]).id)
            hung.pause()
            began = time.monotonic()
            for _ in range(5):
                until_now(feed, leader.client())
            assert time.monotonic() - began < WAIT_SECONDS
            hung.resume()


def test_a_dead_consumer_costs_a_live_one_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(feed_module, "HOLD_BEHIND_SECONDS", 0.0)
    monkeypatch.setattr(feed_module, "PROGRESS_SECONDS", 0.05)
    with Cluster(tmp_path, 1, disk_ballast_bytes=0, checkpoint_log_bytes=20_000).start() as cluster:
        node, db = cluster[1], makoredis.connect(f"redis://127.0.0.1:{cluster[1].port}")
        with db, db.changes(consumer="dead"), db.changes(consumer="live", node_log_max=200_000) as feed:
            while node.info("mako")["archive_kept_log_bytes"] < 500_000:
                db.put("key", "x" * 20_000)
                until_now(feed, node.client())
        assert "no longer kept" not in node.output()


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 8))])
def test_a_consumer_that_stops_at_random_sees_each_transfer_once(tmp_path, seed):
    """Meanwhile nodes are killed, and shards are added and removed."""
    rng, balances, receipts, position = Random(seed), {}, Counter(), None

    def take(change):
        for name, key, value, *_ in change.commands:
            assert name == "SET"
            if key.startswith(b"account:"):
                balances[key] = int(value)
            elif key.startswith(b"receipt:"):
                receipts[int(key[8:])] += 1
        if change.position is not None:
            assert sum(balances.values()) == ACCOUNTS * BALANCE

    def consume(bank):
        """It drops what it has fetched beyond its position."""
        nonlocal position
        while not bank.is_over.is_set():
            urls = [f"redis://127.0.0.1:{node.port}" for node in rng.sample(cluster.nodes, 3)]
            with makoredis.connect(*urls) as db:
                try:
                    feed = db.changes(after=position, consumer="bank", snapshot=True)
                    for change in feed:
                        take(change)
                        earliest = (position or "")[: None if change.commands else 16]  # its timestamp may repeat
                        assert change.position is None or change.position >= earliest
                        position = change.position
                        if position and (rng.random() < 0.02 or bank.is_over.is_set()):
                            break
                except makoredis.Unavailable:  # its node was killed before it had named the others
                    assert position
                    time.sleep(0.1)
        stopped.append(position)

    with Cluster(tmp_path, **SETTINGS).start() as cluster:
        stopped = []
        with Bank(cluster, seed) as bank:

            def restart(node):
                node.kill()
                bank.go_on()
                cluster.start(node)

            bank.go_on()
            bank.run(consume, bank)
            wait_for(lambda: position, "the snapshot is complete")
            restart(cluster[1])
            ctl("-p", cluster[1].port, "add-shard")
            ctl("-p", cluster[1].port, "--no-wait", "reshard", 0, 4000, 4)
            restart(rng.choice(cluster.nodes))
            ctl("-p", cluster[1].port, "remove-shard", 2)
            bank.go_on()
        assert stopped, "the consumer has failed"
        with makoredis.connect(f"redis://127.0.0.1:{cluster[2].port}") as db, db.changes(after=position) as feed:
            for change in until_now(feed, db.redis()):
                take(change)
        stored = cluster[1].contents(is_replica=False)
    assert receipts == {int(key[8:]): 1 for key in stored if key.startswith(b"receipt:")}
    assert receipts.keys() >= {number for number, each in bank.transfers.items() if each.acknowledged_ts < inf}
    assert balances == {key: int(value) for key, value in stored.items() if key.startswith(b"account:")}


def test_an_unbuffered_output_gets_whole_lines(tmp_path, monkeypatch):
    with (tmp_path / "output").open("wb", buffering=0) as file:
        short = SimpleNamespace(write=lambda data: file.write(data[:10]), flush=file.flush)
        monkeypatch.setattr(sys, "stdout", SimpleNamespace(fileno=file.fileno, buffer=short))
        printing._Output().print([printing.Change("position", 1, [("SET", b"key", b"value")])])
    assert json.loads((tmp_path / "output").read_bytes())["commands"] == [["SET", "key", "value"]]


def test_the_members_of_another_cluster_get_neither_a_link_nor_a_hold(db, new_server):
    other = new_server(port=free_series(), arguments=["--workers", "2"]).start()
    address = Address("127.0.0.1", other.port, "default", "")
    with db.changes() as ours, closing(Feed(address, Subscription(), 60, print)) as feed:
        with pytest.raises(OtherCluster):
            feed.start(ours.position)
        assert feed.members() == [address]
    assert not ctl("-p", other.port, "status")["consumers"]


def test_the_feed_follows_a_shards_only_replica_to_another_node(new_server):
    """The new node describes the log at the hold, which trails the feed. So the old node's log seems to be longer."""
    source = new_server(port=free_series()).start()
    for _ in range(3):
        ctl("-p", source.port, "add-shard")
    with closing(Feed(Address("127.0.0.1", source.port, "default", ""), Subscription(), 60, print)) as feed:
        feed.start(None)
        source.client().mset({f"key{number}": 1 for number in range(50)})
        source.client().save()  # so the shards move as snapshots, which carry the held entries as files
        wait_for((source.data / HOLDS_FILE).exists, "the hold is saved")
        source.stop()
        source.arguments = ["--workers", "2"]
        source.start(wait=False)
        wait_for(lambda: (feed.poll(), "deleted its replica" in source.output())[1], "a shard has moved")
        source.wait_until_ready()
        source.client().set("new", 1)
        wait_for(lambda: any(b"new" in each for change in feed.poll() for each in change.commands), "the write")
