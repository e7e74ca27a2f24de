"""A restore succeeds, or refuses before it has changed anything."""

import os
import signal
import time
from collections import Counter
from contextlib import closing
from functools import partial

import pytest
import redis

from makoredis.admin.tools import rdb_tool
from makoredis.client.wire import Address, Failed, Refused, Wire
from makoredis.copying.from_redis.replay import HistoryWriter
from makoredis.copying.loader import capacity, load, requests
from makoredis.copying.loader.load import Load
from makoredis.copying.loader.target import Target, as_dict
from makoredis.data import blocks
from makoredis.storage.space import DISK_FREE_BYTES_MIN
from resp.replies import Error
from tests.cluster import every_type
from tests.cluster.archiving import Archiver, ctl
from tests.cluster.processes import Cluster, ServerProcess, wait_for
from tools.ports import free_ports

KEYS = {b"key:%d" % number: b"%d" % number for number in range(300)}
TWO_BLOCKS = {b"key:%d" % number: b"%d" % number for number in range(blocks.BLOCK_KEYS + 50)}
LIBRARY = "#!lua name=tools\nredis.register_function('one', function() return 1 end)"
LONG_SET = "SET {0} " + "{1}" * 10
SMALL_DISK = {"disk_ballast_bytes": 0}


@pytest.fixture
def node(tmp_path):
    with Cluster(tmp_path, 1, **SMALL_DISK).start() as cluster:
        yield cluster[1]


@pytest.fixture
def file(tmp_path):
    return tmp_path / "backup"


def back_up(node, file, *words):
    ctl("-p", node.port, "backup", file, *words)


def restore(node, file, *words):
    return ctl("-p", node.port, "restore", file, *words)


def refusal(node, file, *words):
    """The error of a restore, which a dry run has foretold."""
    errors = [ctl("-p", node.port, "restore", file, *words, *more, status=1)["error"] for more in (["--dry-run"], [])]
    assert all(error.endswith("nothing was restored") for error in errors), errors
    return errors[1]


def strings(client):
    keys = client.keys()
    return dict(zip(keys, client.mget(keys))) if keys else {}


def user(client, *rules):
    client.execute_command("ACL", "SETUSER", "operator", "reset", "on", ">word", *rules)
    return ["--user", "operator", "--password", "word"]


def fill_up(client, command=LONG_SET):
    """Writes until the node refuses or evicts."""
    for start in range(0, 1_000_000, 200):
        pipeline = client.pipeline(transaction=False)
        for number in range(start, start + 200):
            pipeline.execute_command(*command.format(number, f"{number:0100}", number % 50).split())
        is_refused = any(isinstance(reply, Exception) for reply in pipeline.execute(raise_on_error=False))
        if is_refused or client.info("stats")["evicted_keys"]:
            return


# -- sizes


def test_values_above_the_request_limits(node, file):
    client = node.client()
    client.config_set("proto-max-bulk-len", "1mb", "client-query-buffer-limit", "1mb")
    client.setbit("seen", 8 * 2**20 - 1, 1)
    client.execute_command("BF.RESERVE", "filter", 0.001, 2_000_000)
    client.execute_command("BF.ADD", "filter", "in")
    for number in range(30):
        client.rpush("list", os.urandom(100_000))
        client.set(f"medium:{number}", os.urandom(200_000))
    client.mset(KEYS)
    expected = {key: client.dump(key) for key in client.scan_iter()}
    back_up(node, file)

    ordinary = user(client, "~*", "+@all", "-mako|restore")
    assert "'mako|restore' command; grant that" in refusal(node, file, "--replace", *ordinary)
    assert client.dbsize() == len(expected)
    restore(node, file, "--replace")
    assert {key: client.dump(key) for key in client.scan_iter()} == expected

    assert rdb_tool.main(["export", f"{file}.rdb", "--port", str(node.port)]) == 0
    client.flushall()
    assert rdb_tool.main(["import", f"{file}.rdb", "--port", str(node.port)]) == 0
    assert {key: client.dump(key) for key in client.scan_iter()} == expected


@pytest.mark.long
def test_the_largest_string(node, file):
    client = node.client()
    client.setbit("seen", 2**32 - 1, 1)
    client.mset(KEYS)
    back_up(node, file)
    assert restore(node, file, "--replace")["keys"] == client.dbsize() == len(KEYS) + 1
    assert client.getbit("seen", 2**32 - 1) == 1 and client.strlen("seen") == 2**29


def test_values_in_pieces_equal_the_originals(node, file, monkeypatch):
    monkeypatch.setattr(load, "WHOLE_BYTES_MAX", 0)
    monkeypatch.setattr("makoredis.data.blocks.is_loadable", lambda value: False)
    monkeypatch.setattr(requests, "PIECE_BYTES", 50)
    for round in range(3):
        every_type.write_round(node, round)
    client = node.client()
    client.zadd("extremes", {"low": "-inf", "third": 1 / 3, "high": "inf"})
    client.mset({"empty": "", "zeros": bytes(150), "sparse": b"1" + bytes(200) + b"1" + bytes(60)})
    client.rpush("expiring", 1, 2, 3) and client.pexpireat("expiring", 4_000_000_000_000)
    expected = every_type.read_all(node)
    back_up(node, file)
    restore(node, file, "--replace")
    assert {"cmdstat_xsetid", "cmdstat_sadd", "cmdstat_setrange"} <= client.info("commandstats").keys()
    differences = every_type.differences(expected, every_type.read_all(node))
    assert not differences

    assert restore(node, file, "--match", "*")["keys"] == 0, "no piece is added to a key that is kept"
    assert not every_type.differences(expected, every_type.read_all(node))
    assert "rpush" in refusal(node, file, "--replace", *user(client, "~*", "+@all", "-rpush"))
    restore(node, file, "--replace", *user(client, "~*", "+@all", "-llen", "-xlen"))
    assert not every_type.differences(expected, every_type.read_all(node))


@pytest.mark.sample(6)
@pytest.mark.parametrize("is_cache", [False, True])
@pytest.mark.parametrize("write", ["SADD k", "ZADD k 1", "HSET k {0}", "RPUSH k", "XADD k * f", "APPEND k"])
def test_a_key_that_vanishes_between_its_pieces_is_not_taken_for_restored(node, file, monkeypatch, write, is_cache):
    client, check_reply, check, replies = node.client(), Load._check_reply, Load.check, []
    for number in range(30):
        client.execute_command(*write.format(number).split(), f"{number:020}")
    back_up(node, file)

    def evict_once(loading, request, reply):
        replies.append(reply)
        loading.target.ask(b"DEL", b"k" if len(replies) == 3 else b"nothing")
        check_reply(loading, request, reply)

    def with_warning(loading, commands):
        loading.eviction_warning = "it could evict keys" * is_cache
        return check(loading, commands)

    monkeypatch.setattr(Load, "_check_reply", evict_once)
    monkeypatch.setattr(Load, "check", with_warning)
    monkeypatch.setattr("makoredis.data.blocks.is_loadable", lambda value: False)
    for name, value in [("WHOLE_BYTES_MAX", 0), ("BATCH_KEYS", 1)]:
        monkeypatch.setattr(load, name, value)
    monkeypatch.setattr(requests, "PIECE_BYTES", 50)
    outcome = ctl("-p", node.port, "restore", file, "--replace", status=int(not is_cache))
    if is_cache:
        assert "1 restored keys are gone" in outcome["warnings"][-1] and not client.exists("k")
    else:
        assert "'k' in database 0 was evicted or changed before it was complete" in outcome["error"]


def test_a_load_fails_when_a_target_without_a_log_has_restarted(tmp_path):
    with (
        Cluster(tmp_path, 1, durability="memory", **SMALL_DISK).start() as cluster,
        closing(Target(Address(cluster[1].host, cluster[1].port, "default", ""))) as target,
    ):
        cluster[1].client().client_kill_filter(_type="normal")
        assert target.send([(0, (b"INCR", b"key"))]) == [1]
        cluster[1].kill()
        cluster.start()
        with pytest.raises(Failed, match="has restarted"):
            target.send([(0, (b"INCR", b"key"))])


# -- routes, rights and settings


@pytest.mark.parametrize("way", ["redirect", "cluster_client_port"])
def test_a_node_that_redirects(tmp_path, file, way):
    cluster = Cluster(tmp_path, 2, shards=2, **SMALL_DISK, **({"redirect": "moved"} if way == "redirect" else {}))
    port = cluster[1].port
    if way == "cluster_client_port":
        for node, port in zip(reversed(cluster.nodes), free_ports(2)):
            node.settings[way] = port
        cluster.write_config()
    with cluster.start():
        ctl("-p", cluster[1].port, "transfer", "--shard", "all", 2)
        client = cluster[2].client()
        client.mset({b"{a}" + key: value for key, value in KEYS.items()})
        client.mset({b"{b}" + key: value for key, value in KEYS.items()})
        back_up(cluster[2], file)
        words = ("-p", port, "restore", file)
        assert "there are 600 keys" in ctl(*words, status=1)["error"]
        error = ctl(*words, "--replace", *user(client, "~*", "+@all", "-mako|restore"), status=1)["error"]
        assert "'mako|restore' command; grant that" in error and client.dbsize() == 600
        assert ctl(*words, "--replace")["keys"] == client.dbsize() == 600
        with closing(Wire(Address("127.0.0.1", port, "default", ""))) as wire, pytest.raises(Refused, match="MOVED"):
            wire.ask(b"SET", b"{a}key:1", b"ordinary")
        replay = HistoryWriter(Address("127.0.0.1", port, "default", ""), "a source of `follow`")
        replay.apply([[b"SET", b"{a}key:1", b"followed"]])
        replay.finish()
        assert client.get("{a}key:1") == b"followed"

        ctl("-p", cluster[1].port, "each", "CONFIG", "SET", "request-timeout-ms", 500)
        client.config_set("min-replicas-to-write", 2)
        error = ctl(*words, "--replace", status=1)["error"]
        assert "lower min-replicas-to-write; nothing was restored" in error and client.dbsize() == 600


def test_every_missing_right_is_found_first(node, file):
    client = node.client()
    client.mset(KEYS)
    client.function_load(LIBRARY)
    client.execute_command("FT.DICTADD", "dictionary", "word")
    client.config_set("hash-max-listpack-entries", 7)
    client.execute_command("ACL", "SETUSER", "ann", "on", ">a")
    back_up(node, file)
    client.set("since", 1)
    needed = "restore flushall function|flush function|load mako|define config|set acl|setuser multi exec select dbsize"
    needed += " mako|restore"
    for rules in [*(["~*", "+@all", f"-{name}"] for name in needed.split()), ["~key:?", "~key:??", "~key:1*", "+@all"]]:
        error = refusal(node, file, "--replace", "--users", *user(client, *rules))
        assert "NOPERM" in error and "ACL SETUSER" in error, rules
        assert client.dbsize() == len(KEYS) + 1 and client.fcall("one", 0) == 1
    least = user(client, "~key:*", *(f"+{name}" for name in needed.split()))
    assert "INFO was refused" in restore(node, file, "--replace", "--users", *least)["warnings"][0]
    assert strings(client) == KEYS


@pytest.mark.parametrize(
    ("configuration", "error"),
    [
        ({"parameters": {"databases": 2}}, "keys in database 5"),
        ({"arguments": ["--rename-command", "RESTORE", "OTHER"]}, "remove its rename-command"),
        ({"parameters": {"maxmemory": "2mb"}}, "raise maxmemory to"),
        ({"settings": {"disk_free_bytes_min": 1 << 50, **SMALL_DISK}}, "too little space left on the disk"),
    ],
)
def test_a_target_that_cannot_take_the_backup(node, file, tmp_path, configuration, error):
    node.client(db=5).mset({f"key:{number}": os.urandom(10_000) for number in range(400)})
    back_up(node, file)
    assert rdb_tool.main(["export", f"{file}.rdb", "--port", str(node.port)]) == 0
    with ServerProcess(tmp_path / "target", settings=SMALL_DISK, parameters=configuration.get("parameters")) as target:
        target.client().set("kept", 1)
        target.stop()
        vars(target).update(configuration)
        target.start()
        assert error in refusal(target, file, "--replace")
        assert rdb_tool.main(["import", f"{file}.rdb", "--port", str(target.port)]) == 1
        assert target.client().info("keyspace").keys() == {"db0"} and strings(target.client()) == {b"kept": b"1"}


def test_a_disk_that_would_fill_up(node, file, monkeypatch):
    node.client().mset(KEYS)
    back_up(node, file)
    info_of = capacity.info_of
    almost_full = {"disk_free_bytes": str(DISK_FREE_BYTES_MIN + 1000)}
    monkeypatch.setattr(capacity, "info_of", lambda *words: info_of(*words) | almost_full)
    assert "of free disk space" in refusal(node, file, "--replace")
    assert strings(node.client()) == KEYS


OTHER_TYPES = ("HSET {0} a {1} b 1", "ZADD {2} {0} {1}", "XADD {2} * a {1}", 'JSON.SET {0} $ ["{1}",{{}}]')


@pytest.mark.parametrize("command", [LONG_SET, *(pytest.param(each, marks=pytest.mark.long) for each in OTHER_TYPES)])
def test_a_full_node_takes_back_its_backup(node, file, command):
    client = node.client()
    client.config_set("maxmemory", "4mb")
    fill_up(client, command)
    count = client.dbsize()
    back_up(node, file)
    outcome = restore(node, file, "--replace")
    assert outcome["keys"] == client.dbsize() == count and not outcome["warnings"]
    assert client.config_get("maxmemory") == {"maxmemory": str(4 << 20)}


def test_a_full_cache_takes_back_its_backup_and_reports_evictions(node, file):
    client = node.client()
    client.config_set("maxmemory", "4mb", "maxmemory-policy", "allkeys-lru")
    fill_up(client)
    back_up(node, file)
    outcome = restore(node, file, "--replace")
    assert "could evict keys" in outcome["warnings"][0] and "left out" not in str(outcome["warnings"])
    assert client.dbsize() > outcome["keys"] / 2 > 500

    client.flushall()
    client.set("live", 1)
    assert "set maxmemory-policy to noeviction meanwhile" in refusal(node, file, "--match", "*")
    client.config_set("maxmemory-policy", "noeviction")
    assert restore(node, file, "--match", "*")["keys"] == outcome["keys"] == client.dbsize() - 1
    client.delete(*set(client.keys()) - {b"live"})
    client.config_set("maxmemory-policy", "allkeys-lru", "maxmemory", "2mb")
    assert "raise maxmemory to" in refusal(node, file, "--replace")
    client.config_set("maxmemory", "4mb", "maxmemory-policy", "noeviction")
    outcome = restore(node, file, "--replace")
    assert outcome["keys"] == client.dbsize() > 1000
    assert "maxmemory-policy is left out" in outcome["warnings"][-1]


def test_a_parameter_that_would_stop_the_target_is_left_out(node, file):
    client = node.client()
    client.mset(KEYS)
    client.config_set("min-replicas-to-write", 1)
    back_up(node, file)
    assert "lower min-replicas-to-write" in refusal(node, file, "--replace")
    client.config_set("min-replicas-to-write", 0)
    assert "min-replicas-to-write is left out" in restore(node, file, "--replace")["warnings"][0]
    assert client.set("writable", 1)


def test_a_node_that_has_just_joined_and_lists_no_replicas_takes_a_restore(node, file, monkeypatch, look=Target.look):
    is_early = iter([True, True])  # the node learns the replicas after two requests

    def without_replicas(target, *words):
        reply = look(target, *words)
        for shard in as_dict(reply)["shards"] if words == (b"MAKO", b"STATUS") and next(is_early, False) else ():
            shard[shard.index("replicas") + 1] = []
        return reply

    node.client().mset(KEYS)
    back_up(node, file)
    monkeypatch.setattr(Target, "look", without_replicas)
    assert restore(node, file, "--replace")["keys"] == len(KEYS)


def test_the_exemptions_end_with_reset(node):
    node.client().config_set("proto-max-bulk-len", "1mb", "maxmemory", 1)
    with closing(Wire(Address("127.0.0.1", node.port, "default", ""))) as wire:
        wire.ask(b"MAKO", b"RESTORE", b"OVERCOMMIT")
        wire.ask(b"SET", b"key", bytes(2 << 20))
        wire.ask(b"RESET")
        with pytest.raises(Refused, match="OOM"):
            wire.ask(b"SET", b"key", b"")
        with pytest.raises(Refused, match=r"invalid bulk length|connection"):
            wire.ask(b"ECHO", bytes(2 << 20))


# -- interruptions


def interrupt_after_a_batch(monkeypatch, interrupt, step="_load"):
    create = getattr(Load, step)

    def interrupted(self, batch):
        create(self, batch)
        monkeypatch.setattr(Load, step, create)
        interrupt()

    monkeypatch.setattr(Load, step, interrupted)
    monkeypatch.setattr(load, "BATCH_KEYS", 1)


@pytest.fixture
def default_signals():
    """A shell starts a background job with SIGINT ignored, and the tool leaves it so."""
    handlers = {signal.SIGINT: signal.default_int_handler, signal.SIGTERM: signal.SIG_DFL}
    before = {number: signal.signal(number, handler) for number, handler in handlers.items()}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.mark.usefixtures("default_signals")
@pytest.mark.parametrize("cause", [signal.SIGINT, signal.SIGTERM, "kill"])
def test_an_interrupted_restore_says_so_and_can_be_repeated(node, file, monkeypatch, cause):
    node.client().mset(TWO_BLOCKS)
    back_up(node, file)
    interrupt_after_a_batch(monkeypatch, node.kill if cause == "kill" else partial(signal.raise_signal, cause))
    error = ctl("-p", node.port, "restore", "--replace", file, status=1 if cause == "kill" else 130)["error"]
    assert "the restore is partial" in error and "again with --replace" in error
    if cause == "kill":
        node.start()
    wait_for(lambda: node.client().dbsize() == blocks.BLOCK_KEYS, "the first batch is there")
    restore(node, file, "--replace")
    assert strings(node.client()) == TWO_BLOCKS


@pytest.mark.parametrize("keys", [TWO_BLOCKS, KEYS], ids=["between writes", "before the final count"])
def test_a_restore_outlasts_a_failover_and_a_closed_connection(tmp_path, file, monkeypatch, keys):
    with Cluster(tmp_path, **SMALL_DISK).start() as cluster:
        leader = cluster.leader()
        node = cluster.followers(leader)[0]
        client = node.client()
        client.mset(keys)
        back_up(node, file)
        client.config_set("request-timeout-ms", 200)
        interrupt_after_a_batch(monkeypatch, lambda: (leader.kill(), client.client_kill_filter(_type="normal")))
        restore(node, file, "--replace")
        client.config_set("request-timeout-ms", 30_000)
        assert strings(client) == keys


@pytest.mark.parametrize("words", [["--replace"], ["--match", "*"]])
def test_pieces_are_written_once_whatever_their_outcome(node, file, monkeypatch, words):
    """The first attempts of each write get no reply, and have or have not been executed."""
    client, ask_all, attempts = node.client(), Wire.ask_all, Counter()
    client.rpush("list", *range(60))
    for number in range(1, 9):
        client.xadd("stream", {"f": number}, id=number)
    expected = (client.lrange("list", 0, -1), client.xrange("stream"))
    back_up(node, file)
    client.flushall()

    def unreliable(wire, batch):
        writes = tuple(each for each in batch if each[0] in (b"RPUSH", b"XADD") or b"ABSTTL" in each)
        attempts[writes] += 1
        if not writes or (b"DISCARD",) in batch or attempts[writes] > 2:
            return ask_all(wire, batch)
        if attempts[writes] == 1:
            return [ask_all(wire, batch[:1])[0], *(Error(b"UNKNOWN the leader has changed") for _ in batch[1:])]
        ask_all(wire, batch)
        raise Refused("the server has closed the connection")

    monkeypatch.setattr(Wire, "ask_all", unreliable)
    monkeypatch.setattr("makoredis.client.cluster.RETRY_SECONDS", 0)
    monkeypatch.setattr(load, "WHOLE_BYTES_MAX", 0)
    monkeypatch.setattr("makoredis.data.blocks.is_loadable", lambda value: False)
    monkeypatch.setattr(load, "BATCH_KEYS", 3)
    monkeypatch.setattr(requests, "PIECE_BYTES", 50)
    assert restore(node, file, *words)["keys"] == 2
    assert (client.lrange("list", 0, -1), client.xrange("stream")) == expected


def test_an_import_finds_a_library_of_the_same_name_first(node, file, capsys):
    client = node.client()
    client.mset(KEYS) and client.function_load(LIBRARY)
    assert rdb_tool.main(["export", str(file), "--port", str(node.port)]) == 0
    client.flushall()
    assert rdb_tool.main(["import", str(file), "--port", str(node.port)]) == 1
    assert "the first is 'tools' (--replace overwrites them); nothing was imported" in capsys.readouterr().err


# -- users


def test_a_target_keeps_its_users_unless_asked(node, tmp_path):
    def logs_in(name, password):
        try:
            return node.client(username=name, password=password).ping()
        except redis.AuthenticationError:
            return False

    node.client().mset(KEYS)
    user(node.client(), "~*", "+@all")
    node.client().execute_command("ACL", "SETUSER", "ann", "on", ">a", "+ping")
    node.client().config_set("requirepass", "old")
    file, login = tmp_path / "backup", ("--user", "operator", "--password", "word")
    back_up(node, file, *login)
    client = node.client(username="operator", password="word")
    client.config_set("requirepass", "new")
    client.acl_deluser("ann")

    outcome = restore(node, file, "--replace", *login)
    assert outcome["users"] == 0 and "--users" in outcome["warnings"][0]
    assert [logs_in("default", "new"), logs_in("default", "old"), logs_in("ann", "a")] == [True, False, False]
    assert restore(node, file, "--replace", "--users", "-a", "new")["users"] == 3
    assert [logs_in("default", "new"), logs_in("default", "old"), logs_in("ann", "a")] == [False, True, True]
    assert client.config_get("requirepass") == {"requirepass": ""}, "it shows no password that has stopped working"

    with ServerProcess(tmp_path / "new", settings=SMALL_DISK) as new:
        assert restore(new, file)["users"] == 3, "a target without users gets the backup's"
        assert new.client(password="old").dbsize() == len(KEYS)


# -- parts of a backup


@pytest.mark.parametrize("source", ["file", "archive"])
def test_some_keys_are_restored_into_a_live_database(node, tmp_path, file, source):
    client, other = node.client(), node.client(db=3)
    client.mset({"user:1": "a", "user:2": "b", "cart:1": "c"})
    other.mset({"user:1": "d", "more": "e"})
    client.function_load(LIBRARY)
    client.config_set("hash-max-listpack-entries", 7)
    words = []
    if source == "file":
        back_up(node, file)
    else:
        with Archiver(tmp_path, file) as archiver:
            archiver.start(node).wait()
        words = ["--at", "latest"]
    client.delete("user:1", "cart:1") and client.mset({"user:2": "newer", "user:3": "new"}) and other.flushdb()
    client.function_flush()
    client.config_set("hash-max-listpack-entries", 8)
    live = strings(client)

    def counts(*more):
        outcome = restore(node, file, *words, *more)
        return [outcome[name] for name in ("keys", "kept", "overwritten", "deleted")]

    assert counts("--dry-run", "--replace") == [5, 0, 0, 2]
    assert counts("--dry-run", "--match", "user:*") == [2, 1, 0, 0]
    assert "no key that --match and --db select" in refusal(node, file, *words, "--match", "nothing:*", "--replace")
    assert strings(client) == live and not other.dbsize()
    assert counts("--match", "user:*", "--db", 0) == [1, 1, 0, 0]
    assert strings(client) == {**live, b"user:1": b"a"} and not other.dbsize()
    assert counts("--db", 3) == [2, 0, 0, 0]
    assert counts("--match", "user:2", "--match", "cart:*", "--replace") == [2, 0, 1, 0]
    assert strings(client) == {b"user:1": b"a", b"user:2": b"b", b"user:3": b"new", b"cart:1": b"c"}
    assert strings(other) == {b"user:1": b"d", b"more": b"e"}
    assert not client.function_list() and [*client.config_get("hash-max-listpack-entries").values()] == ["8"]


def test_keys_that_have_expired_since_can_be_kept(node, file, monkeypatch):
    client, now_ms = node.client(), time.time_ns() // 1_000_000
    client.set("session", 1, pxat=now_ms + 600_000) and client.set("later", 1, pxat=now_ms + 9_000_000)
    client.hset("fields", mapping={"brief": 1, "lasting": 1}) and client.hset("field", "brief", 1)
    for key in ("fields", "field"):
        client.execute_command("HPEXPIREAT", key, now_ms + 600_000, "FIELDS", 1, "brief")
    back_up(node, file)
    then_ms = now_ms + 1_200_000
    monkeypatch.setattr(time, "time_ns", lambda: then_ms * 1_000_000)

    assert restore(node, file, "--replace")["expired"] == 2 and sorted(client.keys()) == [b"fields", b"later"]
    outcome = restore(node, file, "--replace", "--keep-expired", "1h")
    assert (outcome["keys"], outcome["expired"], outcome["extended"]) == (4, 0, 3)
    assert [client.pexpiretime(key) for key in ("session", "later")] == [then_ms + 3_600_000, now_ms + 9_000_000]
    assert client.execute_command("HPEXPIRETIME", "fields", "FIELDS", 2, "brief", "lasting") == [
        then_ms + 3_600_000,
        -1,
    ]
