"""`makoctl go-back` gives the data and the clients to a Redis. Whatever stops it, exactly one side takes writes."""

import re
import signal
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import pytest
import redis
from redis.sentinel import Sentinel

from tests.certificates import Authority
from tests.cluster.archiving import ctl
from tests.cluster.processes import Cluster, wait_for
from tests.compat.test_cutover import cut_over, down_after, more, with_tls, writing
from tests.forked_process import start_forked
from tests.sentinels import Deployment
from tools.ports import free_ports

PROGRAM = """
import os, signal, sys
from makoredis.admin.ctl.makoctl import main
from makoredis.client.wire import Refused
from makoredis.copying.to_redis.way_back import Cutover, NewRedis, OldCluster, Sentinels
from makoredis.copying.cutover import steps
step, tool = {step}, os.getpid()

def kill(): os.kill(tool, signal.SIGKILL)
def interrupt(): raise KeyboardInterrupt
def fail(): raise Refused("ERR injected")

def replaced(*words):
    result = step(*words)
    if os.getpid() == tool:
        {fault}()
    return result

{step} = replaced
if {loses_guard}:
    steps.Cutover._end_for_tool = lambda self, stage: "the machine has died"
sys.exit(main())
"""
BEFORE_COMMIT = ("NewRedis.follow", "Sentinels.hold", "Cutover.pause", "Cutover.demote", "OldCluster.name_successor")
AFTER_COMMIT = ("OldCluster.retire", "NewRedis.promote", "Sentinels.switch", "NewRedis.settle")


def takes_writes(client):
    try:
        return client.set("probe", 1)
    except redis.ReadOnlyError:
        return False


@dataclass
class Scene:
    """A Redis after its takeover. Without real Sentinels, the clients ask the node."""

    old: Deployment
    node: object
    log: object

    def __post_init__(self):
        self.redis, self.ours = self.old.client(self.old.master), self.node.client(single_connection_client=False)
        self.sentinel = Sentinel([("127.0.0.1", port) for port in self.old.sentinels or [self.node.port]])

    def application(self):
        return self.sentinel.master_for("m", socket_timeout=30)

    def go_back(self, *options, step="NewRedis.close", fault="int", loses_guard=False):
        """Returns the exit status and the output, which includes the guard's."""
        words = ["-p", self.node.port, "go-back", f"127.0.0.1:{self.old.master}", *options]
        words += [word for port in self.old.sentinels[:1] for word in ("--sentinel", f"127.0.0.1:{port}")]
        self.log.unlink(missing_ok=True)
        tool = start_forked(words, self.log, program=PROGRAM.format(step=step, fault=fault, loses_guard=loses_guard))
        try:
            if (status := tool.wait(120)) == -signal.SIGKILL:
                wait_for(lambda: "killed during the cut-over" in self.log.read_text(), "the guard has ended it")
        finally:
            tool.kill()
        return status, self.log.read_text()

    def assert_master(self, port):
        is_back = port == self.old.master
        assert (takes_writes(self.redis), takes_writes(self.ours)) == (is_back, not is_back), self.log.read_text()
        named = wait_for(lambda: self.sentinel.discover_master("m"), "the Sentinel finds its master up", 3)
        assert named == ("127.0.0.1", port) and down_after(self.old) <= {500}
        assert self.redis.config_get("masterauth") == {"masterauth": ""}

    def assert_nothing_lost(self, acknowledged):
        more(acknowledged)
        assert {*acknowledged} <= {*map(int, self.redis.lrange("ledger", 0, -1))}


@contextmanager
def moved(node, tmp_path, *, sentinels, replicas=0):
    with Deployment(tmp_path / "old", replicas=replicas, sentinels=sentinels) as old:
        options = ["--master-name", "m"] if sentinels else ["--cut-over"]
        old.client(old.master).set("stale", 1)
        status, output = cut_over(old.client(old.master), node, tmp_path / "log", *options, port=[*old.sentinels, 0][0])
        assert status == 0, output
        node.client().config_set("sentinel-master-name", "m")
        node.client().delete("stale")
        yield Scene(old, node, tmp_path / "log")


@pytest.mark.parametrize(
    ("sentinels", "fault"),
    [
        (1, "kill"),
        (0, "fail"),
        *(pytest.param(*each, marks=pytest.mark.release) for each in [(0, "kill"), (1, "fail"), (1, "interrupt")]),
    ],
)
def test_after_a_fault_before_the_commit_the_cluster_goes_on(new_server, tmp_path, sentinels, fault):
    with moved(new_server().start(), tmp_path, sentinels=sentinels) as scene, writing(scene.application()) as written:
        for step in (each for each in BEFORE_COMMIT if sentinels or "Sentinels" not in each):
            status, output = scene.go_back(step=step, fault=fault)
            assert status and "the old deployment goes on" in output, output
            scene.assert_master(scene.node.port)
            more(written)
        scene.ours.config_set("notify-keyspace-events", "Ex")
        status, output = scene.go_back()
        assert status == 0 and "writes paused for" in output, output
        scene.assert_master(scene.old.master)
        scene.assert_nothing_lost(written)
        assert not scene.redis.exists("stale") and "x" in scene.redis.config_get()["notify-keyspace-events"]


@pytest.mark.parametrize(
    ("sentinels", "step"),
    [
        pytest.param(count, step, marks=[pytest.mark.release] * ((count, step) != (1, AFTER_COMMIT[0])))
        for count in (0, 1)
        for step in AFTER_COMMIT
        if count or "Sentinels" not in step
    ],
)
def test_after_a_kill_behind_the_commit_the_redis_takes_over(new_server, tmp_path, sentinels, step):
    with moved(new_server().start(), tmp_path, sentinels=sentinels) as scene, writing(scene.application()) as written:
        more(written)
        assert scene.go_back(step=step, fault="kill")[0] == -signal.SIGKILL
        scene.assert_master(scene.old.master)
        scene.assert_nothing_lost(written)


def test_the_same_command_goes_on_after_its_machine_has_died(new_server, tmp_path):
    with moved(new_server().start(), tmp_path, sentinels=0) as scene, writing(scene.application()) as written:
        for step, reason in ("Cutover.demote", "the way back to"), ("OldCluster.retire", "has taken over"):
            assert scene.go_back(step=step, fault="kill", loses_guard=True)[0] == -signal.SIGKILL
            scene.ours.client_unpause()  # the lease would end by itself
            assert not takes_writes(scene.redis) and not takes_writes(scene.ours)
            assert reason in str(ctl("-p", scene.node.port, "health", status=1))
        assert "--force lets both" in ctl("-p", scene.node.port, "promote-standby", status=1)["error"]
        for options in (), ("--replace",):  # a repeat never copies over the Redis's own writes
            assert scene.go_back(*options)[0] == 0, scene.log.read_text()
            scene.assert_nothing_lost(written)
        scene.old.restart(scene.old.master)
        scene.assert_master(scene.old.master)


def test_a_redis_that_restarts_before_its_promotion_does_not_take_over(new_server, tmp_path):
    with moved(new_server().start(), tmp_path, sentinels=0) as scene:
        scene.ours.set("key", 1)
        pause = "(lambda: os.kill(tool, signal.SIGSTOP))"
        words = ["-p", scene.node.port, "go-back", f"127.0.0.1:{scene.old.master}"]
        tool = start_forked(words, scene.log, program=PROGRAM.format(step=AFTER_COMMIT[0], fault=pause, loses_guard=0))
        try:
            wait_for(lambda: "T (stopped)" in open(f"/proc/{tool.pid}/status").read(), "it has committed")  # noqa: SIM115
            scene.old.restart(scene.old.master)
            tool.send_signal(signal.SIGCONT)
            assert tool.wait(60) == 1 and "was not promoted" in scene.log.read_text()
        finally:
            tool.kill()
        scene.assert_master(scene.node.port)


def test_what_would_lose_data_or_clients_is_refused(new_server, tmp_path):
    with moved(new_server().start(), tmp_path, sentinels=1) as scene:
        port, place = scene.node.port, f"127.0.0.1:{scene.old.master}"
        assert "add --sentinel" in ctl("-p", port, "go-back", place, status=1)["error"]
        sentinel = f"127.0.0.1:{scene.old.sentinels[0]}"
        assert "is a Sentinel" in ctl("-p", port, "go-back", sentinel, "--sentinel", sentinel, status=1)["error"]
        scene.ours.execute_command("ACL SETUSER app on >new ~* +@all")
        with scene.node.client(username="app", password="new") as application:
            assert application.ping() and "'app' is connected, and could not log in" in scene.go_back()[1]
        scene.redis.config_set("maxmemory", 1000)
        assert "raise its maxmemory" in scene.go_back()[1]
        scene.redis.config_set("maxmemory", 0)
        scene.ours.json().set("document", "$", {})
        assert re.search("'document': Redis 7.0 cannot take .*; delete that at the cluster", scene.go_back()[1])
        scene.assert_master(port)
        scene.redis.replicaof("NO", "ONE"), scene.redis.set("own", 1)
        assert "--replace deletes its data" in scene.go_back()[1] and scene.redis.exists("own")


def test_a_redis_with_sentinels_of_its_own_is_refused(new_server, tmp_path):
    """They would take a master that calls itself a replica for down, and replace it by a server without the data."""
    node = new_server().start()
    with Deployment(tmp_path / "old", replicas=0, sentinels=1) as old:
        theirs = old.client(old.master)
        wait_for(lambda: theirs.pubsub_numsub("__sentinel__:hello")[0][1], "the Sentinel watches it")
        assert "SENTINEL REMOVE" in ctl("-p", node.port, "go-back", f"127.0.0.1:{old.master}", status=1)["error"]
        assert takes_writes(theirs) and takes_writes(node.client())


@pytest.mark.parametrize("name", ["sentinel-master-name", "sentinel-port"])
def test_the_nodes_name_no_loopback_address_to_clients_on_other_machines(new_server, tmp_path, name):
    elsewhere = """
from makoredis.copying.cutover import destination, users
destination.clients_of = lambda node: [each | {b"addr": b"192.0.2.1:5000"} for each in users.clients_of(node)]
"""
    program, log = elsewhere + PROGRAM.format(step="NewRedis.close", fault="int", loses_guard=False), tmp_path / "log"
    node = new_server(parameters={name: free_ports(1)[0]}).start()
    with Deployment(tmp_path / "old", replicas=0, sentinels=0) as old, node.client() as application:
        assert takes_writes(application)
        tool = start_forked(["-p", node.port, "go-back", f"127.0.0.1:{old.master}"], log, program=program)
        try:
            assert tool.wait(120) == 1 and "other machines cannot reach" in log.read_text(), log.read_text()
        finally:
            tool.kill()
        assert takes_writes(application)


def test_the_nodes_name_no_redis_without_tls_to_clients_with_it(new_server, tmp_path):
    authority = Authority(tmp_path / "ca")
    node, port = with_tls(new_server, authority, {"tls-auth-clients": "no", "sentinel-master-name": "m"})
    with Deployment(tmp_path / "old", replicas=0, sentinels=0) as old:
        with node.client() as administrator:
            administrator.execute_command("ACL SETUSER admin on >ours ~* &* +@all")
        words = ["-p", port, "--tls", "--insecure", "--user", "admin", "--password", "ours"]
        words += ["go-back", f"127.0.0.1:{old.master}"]
        with redis.Redis(port=port, **authority.client_options(None)) as application:
            assert takes_writes(application) and "is connected with TLS" in ctl(*words, status=1)["error"]
            application.config_set("port", 0)
        assert "has no port without TLS" in ctl(*words, status=1)["error"]


def test_a_protected_cluster_of_three_goes_back_under_load(tmp_path, monkeypatch):
    authority, log = Authority(tmp_path / "ca"), tmp_path / "log"
    ports, tls = free_ports(3), authority.client_options(None)
    settings = {"parameters": authority.parameters() | {"tls-auth-clients": "no"}, "disk_ballast_bytes": 0}
    cluster = Cluster(tmp_path / "new", labels=[{"tls_port": port} for port in ports], **settings)
    monkeypatch.setenv("REDISCLI_AUTH", "theirs")
    with ExitStack() as stack:
        node = stack.enter_context(cluster.start())[1]
        node.client().execute_command("ACL SETUSER admin on >ours ~* &* +@all")
        old = stack.enter_context(Deployment(tmp_path / "old", password="theirs", authority=authority))
        source, sentinel = old.client(old.master), Sentinel([("127.0.0.1", each) for each in old.sentinels], 0, tls)
        source.execute_command("ACL SETUSER app on >word ~ledger +rpush +@connection")
        trust = ["--cacert", str(authority.certificate)]
        login = ["--port", str(ports[0]), "--tls", *trust, "--user", "admin", "--password", "ours"]
        written = stack.enter_context(writing(sentinel.master_for("m", username="app", password="word", **tls)))
        options = ["--master-name", "m", "--users", "--source-tls", "--source-cacert", trust[1], *login]
        assert cut_over(source, node, log, *options, port=old.sentinels[0])[0] == 0, log.read_text()
        more(written)

        words = [*login, "go-back", f"127.0.0.1:{old.master}", "--sentinel", f"127.0.0.1:{old.sentinels[1]}"]
        words += ["--redis-tls", "--redis-cacert", trust[1]]
        assert "--replica-cert" in ctl(*words, status=1)["error"]
        words += ["--replica-cert", old.tls_files["tls-cert-file"], "--replica-key", old.tls_files["tls-key-file"]]
        program = PROGRAM.format(step="NewRedis.close", fault="int", loses_guard=False)
        stack.callback((tool := start_forked(words, log, program=program)).kill)
        assert tool.wait(120) == 0, log.read_text()
        more(written)
        assert {*written} <= {*map(int, source.lrange("ledger", 0, -1))}
        assert not any(takes_writes(each.client(username="admin", password="ours")) for each in cluster.nodes)
        assert source.config_get("masterauth") == {"masterauth": "theirs"}
        count = len(written)
        wait_for(lambda: old.client(old.replicas[0]).llen("ledger") >= count, "its replica follows")
