"""`makoredis follow` stops a Redis's writes itself, and its Sentinels' clients move on unchanged."""

import re
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress

import pytest
import redis
from redis.sentinel import Sentinel

from tests.certificates import Authority
from tests.cluster.processes import Cluster, wait_for
from tests.compat.test_follow import following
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


def test_after_an_interrupt_in_the_pause_the_old_deployment_goes_on(new_server, tmp_path):
    target, log = new_server().start(), tmp_path / "log"
    with Deployment(tmp_path / "old", sentinels=1) as old:
        source, sentinel = old.client(old.master), Sentinel([("127.0.0.1", old.sentinels[0])])
        with following(source, target, log) as tool:
            assert tool.wait(60) == 1 and "--master-name" in log.read_text() and not target.client().dbsize()
        with following(source, target, log, "--master-name", "other", port=old.sentinels[0]) as tool:
            assert tool.wait(60) == 1 and "it has 'm'" in log.read_text()
        source.set("held", 1, ex=1000)
        with following(source, target, log, "--master-name", "m", port=old.sentinels[0]) as tool:
            wait_for(lambda: target.client().exists("held"), "the key is copied")
            target.client().client_pause(3000, all=False)  # the release of that deadline waits, in the source's pause
            tool.send_signal(signal.SIGINT)
            wait_for(lambda: source.info("clients")["blocked_clients"], "the Sentinel's PUBLISH is paused")
            assert down_after(old) == {60_000}
            tool.send_signal(signal.SIGINT)
            assert tool.wait(60) == 1 and "the old deployment goes on" in log.read_text()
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
        assert old.client(old.master).info()["role"] == "slave"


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


def test_plain_clients_of_sentinels_are_not_sent_to_a_tls_port(tmp_path):
    (port,), log = free_ports(1), tmp_path / "log"
    parameters = Authority(tmp_path / "ca").parameters() | {"tls-auth-clients": "no"}
    new = Cluster(tmp_path / "new", 1, labels=[{"tls_port": port}], parameters=parameters, disk_ballast_bytes=0)
    with new.start(), Deployment(tmp_path / "old", replicas=0, sentinels=1) as old:
        target = new[1]
        source, options = old.client(old.master), ("--master-name", "m", "--port", str(port), "--tls", "--insecure")
        source.set("key", 1)
        with following(source, target, log, *options, port=old.sentinels[0]) as tool:
            assert tool.wait(60) == 1 and "name the target's plain port" in log.read_text()
        assert source.set("key", 2) and down_after(old) == {500} and not target.client().dbsize()
