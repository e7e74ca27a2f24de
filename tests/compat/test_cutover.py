"""`makoredis follow` stops a Redis's writes itself, and its Sentinels' clients move on unchanged."""

import re
import signal
import socket
import ssl
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress
from dataclasses import replace

import pytest
import redis
from redis.sentinel import Sentinel

from makoredis.client.wire import Address, Failed
from makoredis.commands.table import TABLE
from makoredis.copying.cutover import destination, users
from makoredis.copying.cutover.sentinels import Sentinels
from tests.certificates import Authority
from tests.cluster.processes import wait_for
from tests.compat.test_follow import following
from tests.forked_process import start_forked
from tests.sentinels import Deployment
from tools.ports import free_ports


@contextmanager
def writing(client):
    """Yields the numbers whose RPUSH was acknowledged, while a thread adds more."""
    acknowledged, is_over = [], threading.Event()

    def write():
        number = 0
        while not is_over.wait(0.002):
            with suppress(redis.RedisError):
                client.rpush("ledger", number := number + 1)
                acknowledged.append(number)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield acknowledged
    finally:
        is_over.set()
        thread.join()


def more(acknowledged):
    count = len(acknowledged)
    wait_for(lambda: len(acknowledged) > count + 20, "more writes are acknowledged")


def down_after(old):
    return {redis.Redis(port=port).sentinel_master("m")["down-after-milliseconds"] for port in old.sentinels}


def test_the_clients_of_sentinels_move_with_their_logins_and_lose_nothing(new_server, tmp_path, monkeypatch):
    target, log = new_server().start(), tmp_path / "log"
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    with Deployment(tmp_path / "old", password="secret") as old:
        source, sentinel = old.client(old.master), Sentinel([("127.0.0.1", port) for port in old.sentinels], 1)
        source.execute_command("ACL SETUSER app on >word ~ledger +rpush +@connection (~other +get)")
        source.eval("for i = 1, 3000 do redis.call('SET', i, i, 'EX', 1000) end", 0)
        source.set("soon", 1, ex=18)
        deadlines = [source.pexpiretime(key) for key in ("1", "3000", "soon")]
        listener = redis.Redis(port=old.sentinels[1]).pubsub(ignore_subscribe_messages=True)
        listener.subscribe("+switch-master")
        options = ("--master-name", "m", "--users", "--verify")
        with (
            writing(sentinel.master_for("m", username="app", password="word")) as acknowledged,
            following(source, target, log, *options, port=old.sentinels[0], keeps_others=False) as tool,
        ):
            more(acknowledged)
            tool.send_signal(signal.SIGINT)
            assert tool.wait(60) == 0, log.read_text()
            more(acknowledged)
        new = redis.Redis(port=target.port, password="secret")
        assert set(acknowledged) <= set(map(int, new.lrange("ledger", 0, -1)))
        assert 0 < source.llen("ledger") < new.llen("ledger")
        assert [new.pexpiretime(key) for key in ("1", "3000", "soon")] == deadlines
        assert re.search(r"keys verified; writes paused for [\d.]+ s", log.read_text())
        event = wait_for(listener.get_message, "the switch is announced")
        assert event["data"].decode() == f"m 127.0.0.1 {old.master} 127.0.0.1 {target.port}"
        assert sentinel.discover_slaves("m") == [] and down_after(old) == {500}
        assert new.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "m")[1] == b"%d" % target.port
        with pytest.raises(redis.ReadOnlyError):
            source.set("late", 1)
        with pytest.raises(redis.AuthenticationError):
            redis.Redis(port=target.port, retry=None).get("1")


WAITS_IN_PAUSE = """
import sys, time
from makoredis.admin.tools.follow import main
from makoredis.copying.cutover.steps import Cutover
Cutover.demote = lambda self: [(self.renew(), time.sleep(0.1)) for _ in range(600)]
sys.exit(main(sys.argv[1:]))
"""


def test_after_an_interrupt_in_the_pause_the_old_deployment_goes_on(new_server, tmp_path):
    target, log = new_server().start(), tmp_path / "log"
    with Deployment(tmp_path / "old", sentinels=1) as old:
        source, sentinel = old.client(old.master), Sentinel([("127.0.0.1", old.sentinels[0])])
        with following(source, target, log) as tool:
            assert tool.wait(60) == 1 and "--master-name" in log.read_text() and not target.client().dbsize()
        with following(source, target, log, "--master-name", "other", port=old.sentinels[0]) as tool:
            assert tool.wait(60) == 1 and "it has 'm'" in log.read_text()
        source.set("held", 1, ex=1000)
        words = [f"127.0.0.1:{old.sentinels[0]}", "--master-name", "m", "--port", target.port]
        log.unlink()
        tool = start_forked(words, log, program=WAITS_IN_PAUSE)
        try:
            wait_for(lambda: "replicating" in log.read_text(), "the keys are there")
            tool.send_signal(signal.SIGINT)
            wait_for(lambda: source.info("clients")["blocked_clients"], "the Sentinel's PUBLISH is paused")
            assert down_after(old) == {60_000}
            tool.send_signal(signal.SIGINT)
            assert tool.wait(60) == 1 and "the old deployment goes on" in log.read_text()
        finally:
            tool.kill()
        assert sentinel.discover_master("m") == ("127.0.0.1", old.master) and down_after(old) == {500}
        assert sentinel.master_for("m", socket_timeout=2).set("key", 1)


def test_a_redis_without_sentinels_is_cut_over_if_the_tool_may(new_server, tmp_path):
    target, log = new_server().start(), tmp_path / "log"
    with Deployment(tmp_path / "old", replicas=0, sentinels=0) as old:
        source = old.client(old.master)
        for each in source, target.client():
            each.execute_command("ACL SETUSER default -replicaof")
        with following(source, target, log, "--cut-over") as tool:
            assert tool.wait(60) == 1 and "stop its clients' writes yourself" in log.read_text()
        source.execute_command("ACL SETUSER default +replicaof")
        with writing(old.client(old.master)) as acknowledged, following(source, target, log, "--cut-over") as tool:
            more(acknowledged)
            tool.send_signal(signal.SIGINT)
            assert tool.wait(60) == 0, log.read_text()
        assert acknowledged == [*map(int, target.client().lrange("ledger", 0, -1))]
        old.restart(old.master)
        assert old.client(old.master).info()["role"] == "slave" and "restart" not in log.read_text()


KILLED_AT = """
import os, signal, sys
from makoredis.admin.tools.follow import main
from makoredis.copying.from_redis import follow
step, tool = follow.{0}, os.getpid()
follow.{0} = lambda *a, **k: os.killpg(0, signal.SIGKILL) if os.getpid() == tool else step(*a, **k)
main(sys.argv[1:])
"""


@pytest.mark.parametrize("step", ["Cutover.demote", "Claim.end", "Sentinels.switch"])
def test_after_a_kill_one_side_takes_the_writes(new_server, tmp_path, step):
    target, is_committed = new_server().start(), step == "Sentinels.switch"
    with Deployment(tmp_path / "old", sentinels=1) as old:
        source, sentinel = old.client(old.master), Sentinel([("127.0.0.1", old.sentinels[0])])
        source.set("before", 1)
        words = [f"127.0.0.1:{old.sentinels[0]}", "--master-name", "m", "--port", str(target.port)]
        command = [sys.executable, "-c", KILLED_AT.format(step), *words]
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "start_new_session": True}
        with subprocess.Popen([*command, "--folder", tmp_path], text=True, **options) as tool:
            assert any("replicating" in line for line in tool.stdout)
            tool.send_signal(signal.SIGINT)
            output = tool.communicate(timeout=60)[0]
        assert tool.returncode == -signal.SIGKILL and "killed during the cut-over" in output
        assert sentinel.discover_master("m")[1] == (target.port if is_committed else old.master)
        assert down_after(old) == {500} and source.info()["role"] == ("slave" if is_committed else "master")
        client = sentinel.master_for("m", socket_timeout=5)
        assert client.set("after", 1) and client.get("before") == b"1"


@pytest.mark.parametrize("rules", ["+config", "-config"])
def test_a_redis_that_would_take_writes_as_a_replica_is_refused(new_server, tmp_path, rules):
    target, log = new_server().start(), tmp_path / "log"
    with Deployment(tmp_path / "old", replicas=0, sentinels=0) as old:
        source = old.client(old.master)
        source.config_set("replica-read-only", "no")
        for each in source, target.client():
            each.execute_command("ACL SETUSER default", rules)
        with following(source, target, log, "--cut-over") as tool:
            if rules == "-config":
                tool.send_signal(signal.SIGINT)
            assert tool.wait(60) == 1 and "replica-read-only yes" in log.read_text()
        assert source.info()["role"] == "master" and source.set("key", 1)


def cut_over(source, target, log, *options, port=0):
    """Returns the exit status and the output of a takeover into a target without other data."""
    with following(source, target, log, *options, port=port, keeps_others=False) as tool:
        if tool.poll() is None:
            tool.send_signal(signal.SIGINT)
        return tool.wait(60), log.read_text()


def with_tls(new_server, authority, parameters):
    """Returns a running server whose `port` is the plain one, and its TLS port."""
    plain, port = free_ports(2)
    server = new_server(parameters=authority.parameters() | parameters | {"tls-port": port}, port=plain).start()
    server.port = plain
    return server, port


def test_plain_clients_of_sentinels_get_the_plain_port_of_a_tool_with_tls(new_server, tmp_path):
    (target, port), log = with_tls(new_server, Authority(tmp_path / "ca"), {"tls-auth-clients": "no"}), tmp_path / "log"
    with Deployment(tmp_path / "old", replicas=0, sentinels=1) as old:
        source, options = old.client(old.master), ("--master-name", "m", "--port", str(port), "--tls", "--insecure")
        assert cut_over(source, target, log, *options, port=old.sentinels[0])[0] == 0, log.read_text()
        assert Sentinel([("127.0.0.1", old.sentinels[0])]).discover_master("m") == ("127.0.0.1", target.port)


def test_sentinels_that_could_not_use_the_target_stop_the_takeover(new_server, tmp_path):
    target, port = with_tls(new_server, Authority(tmp_path / "ca"), {"tls-auth-clients": "no"})
    ours, log, theirs = target.client(), tmp_path / "log", Authority(tmp_path / "theirs")
    with Deployment(tmp_path / "old", replicas=0, sentinels=1, authority=theirs) as old:
        source, sentinel = old.client(old.master), old.client(old.sentinels[0])
        options = (
            "--master-name",
            "m",
            "--port",
            str(port),
            "--tls",
            "--insecure",
            "--source-tls",
            "--source-insecure",
        )

        def refusal():
            status, output = cut_over(source, target, log, *options, port=old.sentinels[0])
            assert (
                status == 1 and source.set("key", 1) and not ours.dbsize() and [*sentinel.sentinel_masters()] == ["m"]
            )
            return output

        assert "its tls-ca-cert-file has the new master's authority" in refusal()
        ours.config_set(*(word for pair in theirs.parameters().items() for word in pair))
        source.execute_command("ACL SETUSER watcher on >own &* +@all")
        sentinel.execute_command("SENTINEL SET m auth-user watcher auth-pass own")
        source.client_kill_filter(_type="normal")
        wait_for(lambda: any(each["user"] == "watcher" for each in source.client_list()), "the Sentinel logs in")
        ours.execute_command("ACL SETUSER watcher on >other &* +@all")
        assert "'watcher' is connected, and could not log in" in refusal()
        ours.execute_command("ACL SETUSER watcher >own -ping")
        assert "the Sentinels would take" in refusal()


def test_the_sentinels_get_an_address_at_which_the_target_listens(new_server, tmp_path, monkeypatch):
    target = Address("both.test", new_server().start().port, "default", "")
    resolve = socket.getaddrinfo

    def with_two_addresses(host, *rest):
        hosts = ["127.0.0.2", "127.0.0.1"] if host == "both.test" else [host]
        return [found for each in hosts for found in resolve(each, *rest)]

    monkeypatch.setattr(socket, "getaddrinfo", with_two_addresses)
    with Deployment(tmp_path / "old", replicas=0, sentinels=1) as old:
        sentinels = Sentinels(Address("127.0.0.1", old.sentinels[0], "default", ""), "m")
        sentinels.check(lambda facts: True)
        assert destination.reachable(target, target, sentinels).host == "127.0.0.1"
        with pytest.raises(Failed, match="clients cannot reach the new master"):
            destination.reachable(replace(target, host="127.0.0.2"), target, sentinels)


def test_clients_get_an_address_that_the_certificate_has(new_server, tmp_path):
    authority = Authority(tmp_path / "ca")
    context = ssl.create_default_context(cafile=authority.certificate)
    context.check_hostname = False

    def server(name, address):
        files = dict(zip(("tls-cert-file", "tls-key-file"), authority.issue(name, address)))
        return Address(
            "127.0.0.1", with_tls(new_server, authority, files | {"tls-auth-clients": "no"})[1], "default", "", context
        )

    right, wrong = server("right", "127.0.0.1"), server("wrong", "192.0.2.1")
    assert destination.certified(replace(right, host="localhost"), right) == right
    assert destination.certified(wrong, wrong) == wrong, "its clients cannot have checked the name"
    with pytest.raises(Failed, match="clients that check it would refuse"):
        destination.certified(wrong, right)


def test_a_rehearsal_leaves_the_old_deployment_as_it_was(new_server, tmp_path):
    target, log = new_server().start(), tmp_path / "log"
    with Deployment(tmp_path / "old", sentinels=1) as old:
        source, sentinel = old.client(old.master), old.client(old.sentinels[0])

        def state():
            files = [{*re.findall(r"(?m)^\w.*", path.read_text())} for path in sorted(old.folder.glob("*/redis.conf"))]
            return files, source.config_get(), source.acl_list(), len(sentinel.sentinel_slaves("m"))

        sentinel.sentinel_set("m", "down-after-milliseconds", 50_000)  # it takes a second to reconnect below
        before = state()
        with following(source, target, log, "--master-name", "m", "--users", port=old.sentinels[0]) as tool:
            wait_for(lambda: source.info()["connected_slaves"] == 2, "the tool is listed")
            count = source.info("commandstats")["cmdstat_subscribe"]["calls"]
            source.client_kill_filter(_type="normal"), source.client_kill_filter(_type="pubsub")
            sentinel.execute_command("SENTINEL", "DEBUG", "INFO-PERIOD", 10)
            wait_for(lambda: source.info("commandstats")["cmdstat_subscribe"]["calls"] > count, "it is back")
            wait_for(lambda: sentinel.sentinel_master("m")["info-refresh"] < 100, "the Sentinel has read the replicas")
            tool.send_signal(signal.SIGTERM)
            assert tool.wait(60) == 1
        assert state() == before and source.set("key", 1)


def test_the_parameters_of_the_applications_move_or_stop_the_takeover(new_server, tmp_path):
    target, log = new_server().start(), tmp_path / "log"
    with Deployment(tmp_path / "old", replicas=0, sentinels=0) as old:
        source, ours = old.client(old.master), target.client()
        source.config_set("notify-keyspace-events", "Egx", "maxmemory-policy", "volatile-lru", "maxmemory", "1gb")
        source.config_set("proto-max-bulk-len", "1gb", "set-max-intset-entries", 7, "hash-max-listpack-value", 9)
        ours.config_set("notify-keyspace-events", "Kl", "hash-max-listpack-value", 11)
        for name, value in ("maxmemory", "2gb"), ("proto-max-bulk-len", "2gb"):
            status, output = cut_over(source, target, log, "--cut-over")
            assert status == 1 and f"`{name} 1073741824`" in output and source.set("key", 1)
            ours.config_set(name, value)
        status, output = cut_over(source, target, log, "--cut-over")
        assert status == 0 and "keeps its `hash-max-listpack-value 11`" in output
        assert {*ours.config_get("notify-keyspace-events")["notify-keyspace-events"]} == {*"EgxKl"}
        wanted = {"maxmemory-policy": "volatile-lru", "set-max-intset-entries": "7", "shows-cluster": "except-info"}
        assert ours.config_get(*wanted) == wanted and ours.info()["maxmemory"] == 2 << 30


def test_the_users_never_replace_the_login_of_the_tool(new_server, tmp_path, monkeypatch):
    log, authority = tmp_path / "log", Authority(tmp_path / "ca")
    target, port = with_tls(new_server, authority, {"tls-auth-clients-user": "CN", "requirepass": "ours"})
    certificate, key = authority.issue("admin")
    target.client(password="ours").execute_command("ACL SETUSER admin on >ours ~* &* +@all")
    with Deployment(tmp_path / "old", replicas=0, sentinels=0, password="theirs") as old:
        source = old.client(old.master)
        source.execute_command("ACL SETUSER admin on >theirs +get")
        monkeypatch.setenv("REDISCLI_AUTH", "theirs")
        status, output = cut_over(source, target, log, "--users", "--password", "ours")
        assert status == 1 and "create an administrator there" in output and target.client(password="ours").ping()
        by_certificate = ("--port", str(port), "--tls", "--insecure", "--cert", certificate, "--key", key)
        for login in ("--user", "admin", "--password", "ours"), by_certificate:
            assert cut_over(source, target, log, "--users", *login)[0] == 0, log.read_text()
            assert (
                target.client(username="admin", password="ours").flushall() and target.client(password="theirs").ping()
            )


def test_the_derived_rules_of_redis_6_give_no_more_rights(monkeypatch):
    line = b"user app on nopass ~* &* -@all +@string +@keyspace +@list +post -flushall -flushdb -sort +host: -stralgo"
    monkeypatch.setattr(users, "_lines", lambda source: [line, b"user default on nopass ~* &* +@all"])
    monkeypatch.setattr(users, "info_of", lambda source: {"redis_version": "6.2.6"})
    app, default = users.users_of(Address("", 0, "", "")).values()
    names = ("SET", "DEL", "EXPIRETIME", "FLUSHALL", "SFLUSH", "SORT_RO")
    assert [name for name in names if not app.check(TABLE[name], [name.encode(), b"key", b"1"])] == [*names[:3]]
    assert default.is_unrestricted
