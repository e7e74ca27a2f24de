"""A second cluster follows the first (docs/standby.md)."""

import json
import os
import re
import shlex
import signal
import time
from contextlib import contextmanager, suppress
from random import Random
from unittest.mock import patch

import pytest
import redis

from makoredis.admin.ctl.makoctl import table
from makoredis.client.wire import Address, Failed
from makoredis.copying.feed.feed import Feed, Unreachable
from makoredis.copying.loader.load import Load
from makoredis.copying.standby.following import Following
from tests.cluster.archiving import ctl, now_ts, ts_of
from tests.cluster.backups.test_archive_faults import ACCOUNTS, BALANCE, SETTINGS, Bank
from tests.cluster.backups.test_backup import LIBRARY
from tests.cluster.backups.test_change_feed import EVERY_TYPE
from tests.cluster.backups.test_redis_replicas import INDIRECT
from tests.cluster.following import everything, mark
from tests.cluster.operations.test_health import _get
from tests.cluster.operations.test_operator import with_http
from tests.cluster.processes import ROOT, WAIT_SECONDS, Cluster, wait_for
from tests.cluster.security.test_least_rights import RULES, login
from tests.compat.test_rdb_tool import real_server
from tests.compat.test_replay_every_write import Maker, run_some, write_commands
from tests.forked_process import start_forked
from tools.ports import free_ports

LONG = pytest.mark.long


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    folder, small = tmp_path_factory.mktemp("clusters"), {"disk_ballast_bytes": 0}
    with (
        Cluster(folder / "source", 1, shards=3, **small).start() as source,
        with_http(Cluster(folder / "standby", 1, shards=2, **small)).start() as standby,
    ):
        yield source, standby


@pytest.fixture
def pair(clusters):
    """Two empty clusters."""
    for cluster in clusters:
        if cluster[1].info("mako")["standby"]:
            ctl("-p", cluster[1].port, "promote-standby", "--force")
        with cluster[1].client() as client:
            client.flushall()
            client.function_flush()
            for each in ctl("-p", cluster[1].port, "status")["consumers"]:
                client.execute_command("MAKO", "ARCHIVE", "FORGET", each["name"])
    return clusters[0][1], clusters[1][1]


@contextmanager
def running(folder, words, **environment):
    log = folder / f"follow-{time.monotonic_ns()}.log"
    with patch.dict(os.environ, environment):
        process = start_forked(words, log)
    process.output = log.read_text
    try:
        yield process
    except BaseException as error:
        error.add_note(f"--- follow\n{log.read_text()}")
        raise
    finally:
        process.kill()
        process.wait()


@contextmanager
def following(folder, source, standby, *options, **environment):
    """Until it replicates or has ended."""
    words = ["follow", f"127.0.0.1:{getattr(source, 'port', source)}", "--port", getattr(standby, "port", standby)]
    with running(folder, [*words, *options], **environment) as process:
        wait_for(lambda: "until Ctrl-C" in process.output() or process.poll() is not None, "it has started")
        yield process


def refusal(folder, source, standby, *options):
    with following(folder, source, standby, *options) as process:
        assert process.wait(WAIT_SECONDS) == 1
        return process.output()


def stop(process, number):
    process.send_signal(number)
    return process.wait(WAIT_SECONDS)


def finish(process, standby):
    """Lets `follow` catch up at Ctrl-C, and promotes the standby."""
    assert stop(process, signal.SIGINT) == 1 and "before Ctrl-C was copied" in process.output()
    return ctl("-p", standby.port, "promote-standby", "--force")


def catch_up(source, standby):
    with source.client() as client, standby.client() as other:
        value = mark(client)
        wait_for(lambda: other.get("mark") == value, "the standby has caught up")


def check_equal(source, standby, context=None):
    catch_up(source, standby)
    assert everything(standby.port) == everything(source.port), context


def write_every_type(client):
    for text in re.split(r" \| |\n", EVERY_TYPE.strip()):
        client.execute_command(*shlex.split(text))
    client.function_load(LIBRARY)


def test_a_limit_on_clients_does_not_close_the_tool(tmp_path, pair):
    source, standby = pair
    with source.client() as client, standby.client() as other, following(tmp_path, source, standby):
        client.set("long", bytes(5 << 20))
        try:
            for each in (client, other):
                each.config_set("maxmemory-clients", "1mb")
            client.copy("long", "copy")
            wait_for(lambda: other.strlen("copy") == 5 << 20, "the copy has arrived")
        finally:
            for each in (client, other):
                each.config_set("maxmemory-clients", 0)


def test_a_switch_compares_the_keys_without_the_node_that_was_named(tmp_path, pair):
    with Cluster(tmp_path / "source").start() as source, following(tmp_path, source[1], pair[1], "--verify") as process:
        catch_up(source[2], pair[1])
        source[1].kill()
        catch_up(source[2], pair[1])
        assert finish(process, pair[1]) and "1 keys verified" in process.output()


def test_a_transaction_on_a_series_and_its_compactions_keeps_its_order(tmp_path, pair):
    source, standby = pair
    with source.client() as client, following(tmp_path, source, standby):
        for series, compaction in ("ab", "bc", "ca", "ba"):  # each key has another shard
            block = client.pipeline().delete("a", "b", "c")
            for line in ("CREATE {0}", "CREATE {1}", "CREATERULE {0} {1} AGGREGATION sum 10", "MADD {0} 1 1 {0} 11 1"):
                block.execute_command(*f"TS.{line}".format(series, compaction).split())
            block.execute_command("TS.ADD", compaction, 0, 7, "ON_DUPLICATE", "LAST").execute()
            check_equal(source, standby)


def test_every_type_is_copied_and_followed(tmp_path, pair):
    source, standby = pair
    with source.client() as client, standby.client() as other:
        write_every_type(client)
        client.execute_command("TS.CREATERULE", "ts2", "sum", "AGGREGATION", "avg", 10)
        client.execute_command("TS.ADD", "ts2", 95, 1)
        client.set("__table__::record", 1)
        with following(tmp_path, source, standby, "--verify") as process:
            client.execute_command("TS.ADD", "ts2", 120, 1)
            check_equal(source, standby)
            assert other.ft("index").search("@n:[1 1]").total == 1
            client.flushall()
            client.function_flush()
            check_equal(source, standby)
            assert other.execute_command("FT._LIST") == []
            write_every_type(client)
            client.pipeline().swapdb(0, 15).set("moved", 1).swapdb(15, 0).move("h", 2).execute()
            check_equal(source, standby)
            assert other.ft("index").search("@n:[1 1]").total == 1
            client.set("last", 1)
            assert stop(process, signal.SIGINT) == 1 and other.get("last") == b"1"
        ctl("-p", standby.port, "promote-standby", "--force")
        assert "keys verified" in process.output() and other.get("last") == b"1" and other.fcall("twice", 0, 21) == 42
        assert other.info("keyspace").keys() == client.info("keyspace").keys() and other.set("own", 1)


def test_a_standby_takes_no_writes_and_only_hides_expired_keys(tmp_path, clusters, pair):
    source, standby = pair
    client, other = source.client(), standby.client()
    with following(tmp_path, source, standby) as process:
        pipeline = client.pipeline(transaction=False)
        for key in ("renewed", "brief"):
            pipeline.set(key, 1, px=1500).execute_command("HSETEX", f"{key}:hash", "PX", 1500, "FIELDS", 1, "field", 1)
        pipeline.persist("renewed").execute_command("HPERSIST", "renewed:hash", "FIELDS", 1, "field").execute()
        client.set("late", 1, px=1500)
        wait_for(lambda: other.dbsize() == 5, "the standby has the deadline")
        process.send_signal(signal.SIGTERM)
        assert client.persist("late") and process.wait(WAIT_SECONDS) == 0
    client.pipeline().set("unseen", 1, px=300).append("unseen", "0").persist("unseen").execute()
    standby.kill()
    wait_for(lambda: not client.exists("brief", "brief:hash"), "the keys expire at the source")
    clusters[1].start()
    other = standby.client()
    script = "return redis.call(unpack(ARGV))"
    wait_for(lambda: other.get("late") is None, "the key is hidden")
    assert other.eval(script, 0, "GET", "late") is None and other.pttl("late") == -2 and b"late" not in other.keys("*")
    assert other.pipeline(transaction=False).get("late").eval("return 1", 1, "late").execute() == [None, 1]
    assert other.pipeline().mget("late", *"abcd").exists("late").execute() == [[None] * 5, 0]
    assert other.eval("return redis.call('EXISTS', unpack(KEYS))", 5, "late", *"abcd") == 0
    for words in ("SET a 1", "DEL late", "FLUSHALL", "FUNCTION FLUSH", "BLPOP a 1", "FT.CREATE i SCHEMA a TEXT"):
        with pytest.raises(redis.ReadOnlyError):
            other.execute_command(*words.split())
    for write in (other.pipeline().set("a", 1).set("b", 1).execute, lambda: other.eval(script, 0, "DEL", "late")):
        with pytest.raises(redis.ResponseError, match="read only"):
            write()

    status = ctl("-p", standby.port, "status")
    assert status["standby"]["lag_ms"] > 1000 and re.search(r"standby of 127\S+: [\d.]+ s behind", table(status))
    http_port = standby.settings["http_port"]
    assert float(re.search(r"(?m)^makoredis_standby_lag_seconds (.*)", _get(http_port, "/metrics")[1])[1]) > 1
    assert json.loads(_get(http_port, "/console/state")[1])["standby_lag_ms"] > 1000
    with following(tmp_path, source, standby) as process:
        check_equal(source, standby)
        assert "resumed" in process.output() and other.mget("late", "unseen", "brief") == [b"1", b"10", None]
        client.set("after", 1, px=2000)
        catch_up(source, standby)
        ctl("-p", standby.port, "promote-standby", "--force")
        assert process.wait(WAIT_SECONDS) == 1 and "was promoted" in process.output()
    wait_for(lambda: other.info("keyspace")["db0"]["expires"] == 0, "keys expire again")


def test_mistakes_change_nothing(tmp_path, pair):
    source, standby = pair
    client, other = source.client(), standby.client()
    client.set("key", 1)
    other.set("own", 1)
    assert "not a standby" in ctl("-p", standby.port, "promote-standby", status=1)["error"]
    assert "same cluster" in refusal(tmp_path, source, source, "--replace")
    assert "--replace deletes" in refusal(tmp_path, source, standby)
    assert other.keys() == [b"own"] and other.set("own", 2)
    scripts = [("redis.call('DEL', unpack(KEYS))", len(keys), *keys) for keys in ("a", "abcd")]
    assert [other.eval(*each) for each in scripts] == [None, None]
    worker = standby.client().connection_pool.get_connection()
    worker.send_command("BLPOP", "jobs", 0)
    wait_for(lambda: standby.info("clients")["blocked_clients"], "a worker waits")
    with following(tmp_path, source, standby, "--replace") as first:
        client.rpush("jobs", 1)
        check_equal(source, standby, "the worker has taken nothing")
        for each in scripts:
            with pytest.raises(redis.ResponseError, match="read only"):
                other.eval(*each)
        other.execute_command("ACL", "SETUSER", "narrow", "on", "nopass", *RULES["changes"])
        assert "promote it first" in refusal(tmp_path, standby, source, "--replace", "--source-user", "narrow")
        with following(tmp_path, source, standby, "--replace") as second:
            assert first.wait(WAIT_SECONDS) == 1 and "taken over" in first.output() and "resumed" in second.output()
            check_equal(source, standby)

            other.config_set("proto-max-bulk-len", "1mb")
            client.setrange("long", 2 << 20, "x")
            assert second.wait(WAIT_SECONDS) == 1 and "differs from its source now: SETRANGE 'long'" in second.output()
            other.config_set("proto-max-bulk-len", "512mb")
    assert "no complete copy" in ctl("-p", standby.port, "promote-standby", status=1)["error"]
    assert "no position; --replace" in refusal(tmp_path, source, standby)
    with following(tmp_path, source, standby, "--replace"):
        check_equal(source, standby)


def test_the_advice_on_a_standby_that_is_too_small_and_on_a_lost_source(tmp_path):
    a = Cluster(tmp_path / "a", 1, disk_ballast_bytes=0, parameters={"databases": 18})
    b = Cluster(tmp_path / "b", 1, disk_ballast_bytes=0, parameters={"maxmemory": "4mb"})

    def restart_with(databases):
        b[1].kill()
        b.settings["parameters"] |= {"databases": int(databases)}
        b.write_config()
        b.start()

    with a.start(), b.start():
        client, other = a[1].client(), b[1].client()
        client.mset({f"key:{number}": bytes([number]) * 50_000 for number in range(100)})
        other.config_set(*re.search(r"raise (maxmemory) to (\w+)", refusal(tmp_path, a[1], b[1])).groups())
        with following(tmp_path, a[1], b[1]) as process:
            a[1].client(db=17).set("high", 1)
            assert process.wait(WAIT_SECONDS) == 1
        restart_with(re.search(r"restart the standby with `databases (\d+)`", process.output())[1])
        with following(tmp_path, a[1], b[1]) as process:
            b[1].client().config_set("maxmemory", "1mb", "maxmemory-policy", "allkeys-lru")
            for policy in ("noeviction", "allkeys-lru"):
                client.mset({f"more:{policy}:{number}": bytes(50_000) for number in range(10)})
                check_equal(a[1], b[1], "it takes whatever its source has taken, and evicts nothing")
                b[1].client().config_set("maxmemory-policy", policy)
            b[1].client().config_set("maxmemory", 0)
            assert "resumed" in process.output() and b[1].client(db=17).get("high") == b"1"
            expected = everything(a[1].port)
            a[1].kill()
            process.send_signal(signal.SIGINT)
            wait_for(lambda: "Ctrl-C again stops at once" in process.output(), "it tries to catch up")
            assert stop(process, signal.SIGINT) == 1 and "the standby is not promoted" in process.output()
        b[1].client().execute_command("ACL", "SETUSER", "promote-standby", "on", ">word", *RULES["promote-standby"])
        text = ctl(*login(b[1], "promote-standby"), "promote-standby")["text"]
        assert everything(b[1].port) == expected and b[1].client().set("after", 1)
        retire = re.search(r"run `makoctl (.*)` there", text)[1].split()
        assert ctl("-p", a.start()[1].port, *retire)["answers"] == {"1": 1}
        assert not ctl("-p", a[1].port, "status")["consumers"]


def test_the_advice_after_an_interrupted_copy_and_a_switch_without_the_source(tmp_path, pair, monkeypatch):
    """In this process, for a fault at an exact point."""

    def run(step, fault):
        source, target = (Address(node.host, node.port, "default", "") for node in pair)
        with patch.object(*step, side_effect=fault), pytest.raises(Failed) as failure:
            Following(source, target, tmp_path, 1 << 30).run(replaces=False, verifies=False)
        return str(failure.value)

    monkeypatch.setattr(signal, "signal", lambda *_: None)
    pair[0].client().mset({f"key:{number}": number for number in range(50)})
    assert run((Load, "write"), KeyboardInterrupt).endswith("before the copy was complete; run the command again")
    monkeypatch.setattr(Following, "_follow", lambda *_: None)
    assert "run `makoctl promote-standby`" in run((Feed, "present_ts"), Unreachable("no server"))
    ctl("-p", pair[1].port, "promote-standby", "--force")
    assert everything(pair[1].port) == everything(pair[0].port)


def test_a_node_without_the_position_knows_the_lag(tmp_path, pair):
    source, _ = pair
    with Cluster(tmp_path, 2, shards=2, replication_factor=1, disk_ballast_bytes=0).start() as cluster:
        began_ms = now_ts() // 1000
        with following(tmp_path, source, cluster[1]):
            for node in cluster.nodes:
                wait_for(lambda node=node: node.info("mako")["standby_complete_ms"] > began_ms, "it knows the moment")
                with pytest.raises(redis.ReadOnlyError):
                    node.client().set("key", 1)


def test_the_page(tmp_path, monkeypatch):
    """Its commands in their order, from an open standby of a protected source, and the service's command."""
    export, *lines = re.findall(r"(?m)^\$ (.*)", (ROOT / "docs/standby.md").read_text())
    unit = (ROOT / "conf/deploy/makoredis-follow@.service").read_text()
    command = unit.partition("ExecStart=")[2]
    lines.append(re.sub(r"\$\{?(\w+)}?", lambda match: re.search(f"{match[1]}=(.*)", unit)[1], command))
    for pair in shlex.split(export, comments=True)[1:]:
        monkeypatch.setenv(*pair.split("="))
    with Cluster(tmp_path / "a", 1, disk_ballast_bytes=0) as a, Cluster(tmp_path / "b", 1, disk_ballast_bytes=0) as b:
        nodes = {"a.example": a.start()[1], "b.example": b.start()[1]}
        at_a, at_b = (node.client(username="default", password="secret") for node in nodes.values())

        def words(line):
            line = re.sub(r"(\w\.example):6380", lambda match: f"127.0.0.1:{nodes[match[1]].port}", line)
            line = re.sub(r"--host (\S+)", lambda match: f"--port {nodes[match[1]].port}", line)
            return shlex.split(line.splitlines()[0], comments=True)[1:]

        start, status, switch, follow_back, promote, way_back, service = map(words, lines)
        at_a.mset({f"key:{number}": number for number in range(3000)})
        at_a.config_set("requirepass", "secret")
        with running(tmp_path, start) as first:
            wait_for(lambda: "until Ctrl-C" in first.output(), "the copy is complete")
            assert "s behind" in table(ctl(*status)) and at_b.acl_list() == at_a.acl_list()
            with running(tmp_path, service):
                assert first.wait(WAIT_SECONDS) == 1
                at_a.set("planned", 1)
                ctl(*switch)
        assert at_b.set("at b", 1) and at_b.dbsize() == 3002
        with running(tmp_path, follow_back) as process:
            wait_for(lambda: at_a.get("at b"), "it follows back")
            assert "resumed" in process.output()
            ctl("-p", a[1].port, "switchover", "--from", f"127.0.0.1:{b[1].port}")

        with running(tmp_path, service):
            began = now_ts()
            at_a.set("last", 1)
            wait_for(lambda: at_b.get("last"), "the standby has caught up")
            a[1].pause()
            assert began < ts_of(ctl(*promote)["complete_up_to"]) < now_ts()
        a[1].resume()
        assert at_a.set("stray", 1) and at_b.set("after", 1)
        with running(tmp_path, way_back) as process:
            wait_for(lambda: "until Ctrl-C" in process.output(), "the copy is complete")
            retire = re.search(r"run `makoctl (.*)` there", finish(process, a[1])["text"])[1].split()
            ctl("-p", b[1].port, *retire)
        assert set(at_a.keys()) == set(at_b.keys()) and at_a.dbsize() == 3004
        assert not any(ctl("-p", node.port, "status")["consumers"] for node in nodes.values())


def test_tls_narrow_users_and_cold_values(tmp_path, authority):
    rights = RULES["changes"], RULES["follow"]
    parameters = authority.parameters() | {"cold-values": "yes", "maxmemory": "24mb"}
    ports = free_ports(2)
    a, b = (
        Cluster(tmp_path / str(port), 1, labels=[{"tls_port": port}], parameters=parameters, disk_ballast_bytes=0)
        for port in ports
    )
    with a.start(), b.start():
        client, other, rng = a[1].client(), b[1].client(), Random(1)
        for each, rules in zip((client, other), rights):
            each.execute_command("ACL", "SETUSER", "narrow", "on", ">secret", *rules)
        values = {f"key:{number}": rng.randbytes(100_000) for number in range(300)}
        for key, value in values.items():
            client.set(key, value)
        client.function_load(LIBRARY)
        client.execute_command("FT.CREATE", "index", "SCHEMA", "n", "NUMERIC")
        certificate, key = authority.issue("tool")
        options = ["--password", "secret"]
        for side in ("--", "--source-"):
            options += [f"{side}user", "narrow", f"{side}tls", f"{side}cacert", authority.certificate]
            options += [f"{side}cert", certificate, f"{side}key", key]
        with following(tmp_path, *ports, *options, REDISCLI_AUTH="secret") as process:
            for key in list(values)[:30]:
                client.append(key, "!")
                values[key] += b"!"
            catch_up(a[1], b[1])
            assert other.info("memory")["values_on_disk"] > 30
            finish(process, b[1])
        assert all(other.get(key) == value for key, value in values.items())
        assert not client.acl_log() and not other.acl_log()


@pytest.mark.redis
@pytest.mark.parametrize(("seed", "only"), [(0, INDIRECT), pytest.param(1, "", marks=LONG)])
def test_every_write_command(tmp_path, pair, seed, only):
    with following(tmp_path, *pair):
        run_random_commands(tmp_path, *pair, seed, only)


def run_random_commands(folder, source, standby, seed, only):
    """Those of the differential tests."""
    with real_server(folder) as real, redis.Redis(port=real.get_connection_kwargs()["port"], protocol=3) as documented:
        documented.response_callbacks.clear()
        commands = [each for each in write_commands(documented) if re.match(only, each[0])]
    for command in commands:
        with source.client(protocol=3) as client:
            client.response_callbacks.clear()
            done = run_some(client, Maker(Random(f"{command[0]} {seed}"), [command]))
        check_equal(source, standby, done)


@LONG
@pytest.mark.parametrize("seed", range(1, 5))
def test_every_read_has_the_right_total_under_faults_on_both_sides(tmp_path, seed):
    rng, totals, keys = Random(seed), [], [f"account:{number}" for number in range(ACCOUNTS)]
    a = Cluster(tmp_path / "a", proxied=True, **SETTINGS)
    b = Cluster(tmp_path / "b", proxied=True, **SETTINGS | {"shards": 2})

    def read(node, is_replica):
        while not bank.is_over.wait(0.02):
            with suppress(redis.RedisError), node.client(socket_timeout=1, single_connection_client=True) as client:
                client.execute_command("READONLY" if is_replica else "READWRITE")
                totals.append(sum(int(each or 0) for each in client.mget(keys)))

    def write():
        """A push that is repeated or lost shows at the end."""
        while not bank.is_over.wait(0.02):
            with suppress(redis.RedisError), rng.choice(a.nodes).client(socket_timeout=1) as client:
                client.rpush("log", len(totals))

    def go_on(source, standby):
        wait_for(lambda: catch_up(source, standby) is None, "the standby follows")
        bank.go_on()

    with a.start(), b.start(), Bank(a, seed) as bank:
        bank.run(write)
        with following(tmp_path, a[1], b[1]) as first:
            for number, node in enumerate(b.nodes):
                bank.run(read, node, number % 2)
            for node in (a[1], b[1]):
                node.kill()
            go_on(a[2], b[2])
            b.start(b[1])
            ctl("-p", a[2].port, "add-shard")
            ctl("-p", b[2].port, "--no-wait", "add-shard")
            ctl("-p", a[2].port, "--no-wait", "reshard", 0, 4000, 4)
        bank.go_on()
        with following(tmp_path, a[1], b[2]) as second:  # the named node of the source is still down
            a.start(a[1])
            ctl("-p", b[2].port, "--no-wait", "reshard", 2000, 12000, 3)
            cut = rng.choice(a.nodes), rng.choice(b.nodes)
            a.cut(cut[0])
            b.cut(cut[1])
            go_on(*(next(node for node in each.nodes if node not in cut) for each in (a, b)))
            a.heal()
            b.heal()
            ctl("-p", a[2].port, "remove-shard", 2)
            go_on(a[2], b[2])
            bank.stop()
            check_equal(a[2], b[3])
            bank.check(b[3], now_ts())
            if seed > 1:
                run_random_commands(tmp_path, a[2], b[3], seed, INDIRECT)
    assert "copied the keys" in first.output() and "resumed" in second.output()
    assert set(totals) == {ACCOUNTS * BALANCE} and len(totals) > 50
