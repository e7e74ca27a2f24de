"""The Sentinel port is a Sentinel and nothing else. A real Sentinel decides what it says."""

import os
import signal
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
from redis.sentinel import Sentinel

from tests.cluster.processes import Cluster, wait_for
from tests.sentinels import Deployment, asker
from tools.ports import free_ports

TIMES = {"last-ping-sent", "last-ok-ping-reply", "last-ping-reply", "info-refresh", "role-reported-time"}
TIMES |= {"s-down-time", "last-hello-message", "master-link-down-time"}
NUMBERS = TIMES | {"config-epoch", "slave-repl-offset", "link-pending-commands", "down-after-milliseconds"}
EVENTS = ("+switch-master", "+slave", "+sdown")


class Watched:
    """What one Sentinel says, with a role in the place of each port, and `N` for each time or counter."""

    def __init__(self, port, names):
        self.ask, self.names = asker(port), {str(port): name for port, name in names.items()}
        self.listener = redis.Redis(port=port, protocol=2, decode_responses=True).pubsub(ignore_subscribe_messages=True)
        self.listener.subscribe(*EVENTS)
        self.events = set()

    def plain(self, text):
        return " ".join(":".join(self.names.get(part, part) for part in word.split(":")) for word in text.split(" "))

    def fields(self, words):
        pairs = dict(zip(words[::2], words[1::2]))
        assert all(pairs[name].isdigit() for name in NUMBERS & pairs.keys())
        varying = NUMBERS | {"runid", "voted-leader", "voted-leader-epoch"}
        varying |= {"name"} if "sentinel" in pairs["flags"] else set()
        varying |= {"master-host", "master-port", "master-link-status"} if "s_down" in pairs["flags"] else set()
        return [(name, "N" if name in varying else self.plain(value)) for name, value in pairs.items()]

    def view(self):
        others = self.ask("SENTINEL", "SENTINELS", "m")
        return {
            "address": self.plain(" ".join(self.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "m"))),
            "master": self.fields(self.ask("SENTINEL", "MASTER", "m")),
            "masters": [*map(self.fields, self.ask("SENTINEL", "MASTERS"))],
            "replicas": sorted(map(self.fields, self.ask("SENTINEL", "REPLICAS", "m"))),
            "sentinel": [self.fields(each) for each in others if "sentinel" in each][:1],  # one without other flags
            "info": self.ask("INFO", "sentinel").split("master0:")[1].replace(",slaves", " slaves"),
            "role": self.ask("ROLE"),
        }

    def heard(self):
        while message := self.listener.get_message(timeout=0.05):
            self.events.add((message["channel"], message["data"]))
        named = {(channel, self.plain(text)) for channel, text in self.events}
        return {
            each
            for each in named
            if each[1].startswith(("m ", "slave 127.0.0.1:old")) and "@ m 127.0.0.1 old" not in each[1]
        }


def test_it_says_what_a_real_sentinel_says_through_a_failover(tmp_path):
    ports = free_ports(3)
    labels, parameters = [{"sentinel_port": port} for port in ports], {"sentinel-master-name": "m"}
    with ExitStack() as stack:
        old = stack.enter_context(Deployment(tmp_path / "redis", replicas=2, sentinels=3))
        cluster = stack.enter_context(Cluster(tmp_path, labels=labels, parameters=parameters).start())
        leader = cluster.leader()
        followers = cluster.followers(leader)
        real = Watched(old.sentinels[0], {old.master: "old", **dict.fromkeys([*old.replicas, *old.sentinels], "x")})
        names = {leader.port: "old", **dict.fromkeys([*(node.port for node in followers), *ports], "x")}
        ours = Watched(followers[0].settings["sentinel_port"], names)

        def same():
            views = [each.view() for each in (ours, real)]
            for view, watched in zip(views, (ours, real)):
                view["info"] = watched.plain(view["info"])
            return views

        def settle(what):
            try:
                wait_for(lambda: (views := same())[0] == views[1] and views[0]["sentinel"], what)
            except AssertionError:
                views = same()
                assert views[0] == views[1]  # this shows the difference
                raise

        settle("both know all nodes")
        for words in ("GET a", "SELECT 0", "AUTH x", "AUTH default x", "PING", "PING x", "CLIENT SETNAME x", "HELLO 4"):
            assert ours.ask(*words.split()) == real.ask(*words.split())
        for words in (
            "SENTINEL MASTER other",
            "SENTINEL GET-MASTER-ADDR-BY-NAME other",
            "SENTINEL MASTER",
            "INFO cpus",
        ):
            assert ours.ask(*words.split()) == real.ask(*words.split())
        assert ours.ask("HELLO")[::2] == real.ask("HELLO")[::2] and "sentinel" in ours.ask("HELLO")
        listed = [dict(zip(each[::2], each[1::2])) for each in ours.ask("SENTINEL", "SENTINELS", "m")]
        assert {int(each["port"]) for each in listed} == set(ports) - {followers[0].settings["sentinel_port"]}

        leader.kill(), old.kill(old.master)
        wait_for(lambda: len(real.heard()) == 3, "the real Sentinel has failed over")
        wait_for(lambda: len(ours.heard()) >= 3, "makoredis has failed over")
        assert ours.heard() == real.heard()
        settle("both show the old master as a replica that is down")


def test_a_master_is_down_as_soon_as_its_clients_are_closed(tmp_path):
    """Its keepalive process holds half of its peer connections until it notices the end. Here it never does."""
    with Cluster(tmp_path, labels=[{"sentinel_port": port} for port in free_ports(3)]).start() as cluster:
        leader = cluster.leader()
        sentinels = [asker(each.settings["sentinel_port"]) for each in cluster.followers(leader)]

        def is_named_healthy(ask):
            words = ask("SENTINEL", "MASTER", "makoredis")
            facts = dict(zip(words[::2], words[1::2]))
            return facts["port"] == str(leader.port) and facts["flags"] == "master"

        children = Path(f"/proc/{leader.process.pid}/task/{leader.process.pid}/children")
        wait_for(lambda: all(map(is_named_healthy, sentinels)) and children.read_text(), "the cluster has settled")
        keepalives = int(children.read_text().split()[0])
        os.kill(keepalives, signal.SIGSTOP)
        try:
            leader.kill()
            for ask in sentinels:
                ask("PING")  # the node has now seen all that came before
                assert not is_named_healthy(ask)
        finally:
            os.kill(keepalives, signal.SIGKILL)


@pytest.fixture
def node(tmp_path):
    labels = [{"sentinel_port": free_ports(1)[0]}]
    with Cluster(tmp_path, 1, labels=labels, parameters={"requirepass": "secret"}) as cluster:
        yield cluster[1].start().ready()


def test_without_a_password_it_only_says_where_the_nodes_are(node):
    port = node.settings["sentinel_port"]
    ask, client = asker(port), Sentinel([("127.0.0.1", port)]).master_for("makoredis", password="secret")
    assert client.set("key", "value") and "redis_mode:sentinel" in ask("INFO", "server")
    assert ask("AUTH", "default", "secret") == "OK"
    for words in ("GET key", "MULTI", "CONFIG GET *", "CLIENT LIST", "MAKO STATUS", "PUBLISH a b", "MONITOR", "RESET"):
        assert ask(*words.split()).startswith("ERR unknown")
    assert ask("SENTINEL", "FAILOVER", "makoredis").startswith("NOPERM")
    listener = asker(port)
    assert listener("PSUBSCRIBE", "*") == ["psubscribe", "*", 1]
    assert client.publish("orders", "secret") == client.publish("+switch-master", "forged") == 0
    assert listener("PING") == ["pong", ""]
    assert listener("SUBSCRIBE", "x" * 200).startswith("ERR a Sentinel takes")
    assert listener("QUIT") == "OK" and client.get("key") == b"value"


def test_its_name_login_and_port_are_set_at_run_time(node):
    client, (port,) = redis.Redis(port=node.port, password="secret"), free_ports(1)
    client.config_set("sentinel-master-name", "mymaster", "sentinel-pass", "word", "sentinel-port", port)
    ask = asker(port)
    assert ask("SENTINEL", "MASTERS").startswith("NOAUTH") and ask("HELLO", 3).startswith("NOAUTH")
    assert ask("AUTH", "secret").startswith("WRONGPASS") and ask("AUTH", "other", "word").startswith("WRONGPASS")
    assert ask("AUTH", "word") == "OK" and ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "makoredis") is None
    assert ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") == ["127.0.0.1", str(node.port)]
    client.config_set("sentinel-pass", "new")
    assert ask("PING").startswith("NOAUTH")
    for name, value in (("sentinel-master-name", "a b"), ("sentinel-port", node.port), ("sentinel-tls-port", 1)):
        with pytest.raises(redis.ResponseError, match=name):
            client.config_set(name, value)
    with pytest.raises(redis.ResponseError, match="port"):
        client.config_set("port", port)


def test_a_data_port_is_no_sentinel_for_redisinsight(node):
    for port, is_sentinel in ((node.port, False), (node.settings["sentinel_port"], True)):
        ask = asker(port)
        ask("AUTH", "default", "secret")
        assert isinstance(ask("sentinel", "masters"), list)
        assert ask("CLIENT", "SETNAME", "redisinsight-common-0") == "OK"
        assert isinstance(ask("sentinel", "masters"), list) is is_sentinel


def test_a_login_may_start_a_failover_and_all_nodes_share_the_name(tmp_path):
    ports = free_ports(3)
    with Cluster(tmp_path, labels=[{"sentinel_port": port} for port in ports]).start() as cluster:
        leader = cluster.leader()
        leader.client().config_set("sentinel-master-name", "mymaster", "sentinel-pass", "word")
        ask = asker(cluster.followers(leader)[0].settings["sentinel_port"])
        wait_for(lambda: ask("AUTH", "word") == "OK", "the follower has the password")
        wait_for(lambda: ask("SENTINEL", "FAILOVER", "mymaster") == "OK", "the failover is accepted")
        sentinel = Sentinel([("127.0.0.1", port) for port in ports], 2, sentinel_kwargs={"password": "word"})
        wait_for(lambda: cluster.leader() is not leader, "another node leads")
        assert sentinel.master_for("mymaster").set("key", "value")
