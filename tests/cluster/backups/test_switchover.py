"""A standby and its source exchange their roles, and the standby says what it is (docs/standby.md)."""

import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from itertools import count
from random import Random
from threading import Event, Thread
from unittest.mock import patch

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import MasterNotFoundError, Sentinel

from makoredis.admin.ctl.makoctl import table
from makoredis.base.record import changed
from makoredis.client.wire import Address
from makoredis.copying.standby import promotion
from makoredis.copying.standby.connection import Standby, decode_role
from makoredis.copying.standby.switchover import Options, Switchover
from makoredis.copying.standby.writer import Writer
from makoredis.server.settings.model import Edit, Settings, edited
from makoredis.server.state.standby import STANDBY
from makoredis.server.transfer.standby import LAG_MS_MAX
from makoredis.server.transfer.standby_position import POSITION_KEY
from tests.cluster.archiving import ctl
from tests.cluster.backups.test_standby import catch_up, check_equal, following, refusal, running, stop
from tests.cluster.following import everything, makoctl
from tests.cluster.operations.test_health import _get
from tests.cluster.operations.test_operator import with_http
from tests.cluster.processes import WAIT_SECONDS, Cluster, wait_for
from tests.cluster.security.test_least_rights import RULES, login

LONG = pytest.mark.long
SMALL = {"disk_ballast_bytes": 0}


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    folder = tmp_path_factory.mktemp("clusters")
    audited = {"parameters": {"audit-log": str(folder / "audit.log")}}
    with (
        Cluster(folder / "a", 1, shards=2, **SMALL).start() as a,
        with_http(Cluster(folder / "b", 1, **SMALL, **audited)).start() as b,
    ):
        b[1].audit_log = folder / "audit.log"
        yield a[1], b[1]


@pytest.fixture
def pair(clusters):
    """Two empty clusters without users."""
    for node in clusters:
        with node.client(password="secret", username="default") as client:
            client.execute_command("ACL", "SETUSER", "default", "nopass")
            if node.info("mako")["standby"]:
                ctl("-p", node.port, "promote-standby", "--force")
            client.flushall()
            for name in set(client.acl_users()) - {"default"}:
                client.acl_deluser(name)
            for name in consumers(node):
                client.execute_command("MAKO", "ARCHIVE", "FORGET", name)
    return clusters


def consumers(node):
    return [each["name"] for each in ctl("-p", node.port, "status")["consumers"]]


def switch_words(source, standby, *options):
    return ["-p", standby.port, "switchover", "--from", f"127.0.0.1:{source.port}", *options]


def switch(source, standby, *options, status=0):
    return ctl(*switch_words(source, standby, *options), status=status)


def takes_writes(node):
    try:
        return node.client().delete("no such key") == 0
    except redis.ReadOnlyError:
        return False


def make_standby(folder, source, standby):
    with following(folder, source, standby) as process:
        assert stop(process, signal.SIGTERM) == 0


def check_follows_back(folder, source, standby):
    source.client().rpush("list", "after")
    with following(folder, source, standby) as process:
        check_equal(source, standby)
        assert "resumed" in process.output()


class Writers:
    """Clients that append new numbers to lists at any of some nodes, whatever its role."""

    def __init__(self, nodes, seed=0):
        self.acknowledged = []
        self._nodes, self._rng, self._numbers, self._is_over = nodes, Random(seed), count(), Event()
        self._threads = [Thread(target=self._write, args=(node,)) for node in nodes]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._is_over.set()
        for thread in self._threads:
            thread.join()

    def _write(self, node):
        client = node.client(socket_timeout=3, retry=Retry(NoBackoff(), 0))
        while not self._is_over.wait(0.01):
            number = next(self._numbers)
            try:
                client.pipeline().rpush("left", number).rpush("right", number).execute()
                self.acknowledged.append(number)
            except redis.RedisError:
                self._is_over.wait(0.05)

    def go_on(self):
        before = len(self.acknowledged)
        wait_for(lambda: len(self.acknowledged) > before + 5, "writes are acknowledged")

    def check(self, node):
        left, right = (list(map(int, node.client().lrange(key, 0, -1))) for key in ("left", "right"))
        assert left == right and len(set(left)) == len(left) and not set(self.acknowledged) - set(left)


def test_a_forgotten_writer_is_refused_and_the_source_follows_back(tmp_path, pair):
    a, b = pair
    for node in pair:
        node.client().execute_command("ACL", "SETUSER", "switchover", "on", ">word", *RULES["switchover"])
        node.client().acl_log_reset()
    narrow = ["--source-user", "switchover", "--user", "switchover", "--password", "word"]
    with Writers([a]) as writers, following(tmp_path, a, b, *narrow, REDISCLI_AUTH="word") as process:
        writers.go_on()
        outcome = ctl(*login(b, "switchover"), "switchover", "--from", f"127.0.0.1:{a.port}")
        assert process.wait(WAIT_SECONDS) == 1
    writers.check(b)
    assert outcome["source"] == f"127.0.0.1:{b.port}" and outcome["user_differences"] is None
    assert (takes_writes(a), takes_writes(b)) == (False, True) and not consumers(a)
    assert not a.client().acl_log() and not b.client().acl_log() and not b.client(db=15).dbsize()
    assert "takes writes already" in switch(a, b)["text"]
    assert "promote it first" in refusal(tmp_path, a, b, "--replace")
    check_follows_back(tmp_path, b, a)
    switch(b, a)  # without a running `follow`, and as another user than the next one
    with following(tmp_path, a, b, *narrow, REDISCLI_AUTH="word") as process:
        check_equal(a, b)
        assert "resumed" in process.output()


@contextmanager
def interrupted(owner, name, calls):
    """Raises KeyboardInterrupt when a function has returned for that many times."""
    original, counter = getattr(owner, name), count(1)

    def call(*arguments):
        result = original(*arguments)
        if next(counter) == calls:
            raise KeyboardInterrupt
        return result

    with patch.object(owner, name, call):
        yield


@pytest.mark.parametrize(
    ("point", "writable"),
    [
        ((Standby, "set_mark", 1), [True, False]),
        ((Standby, "set_mark", 2), [False, False]),
        ((Switchover, "_hand_over", 1), [False, False]),
        ((Standby, "set_mark", 3), [False, False]),
        ((Standby, "set_mark", 5), [False, True]),
    ],
    ids=["taken over", "fenced", "position stored", "two standbys", "promoted"],
)
def test_a_repeat_finishes_an_interrupted_switch(tmp_path, pair, point, writable):
    a, b = pair
    make_standby(tmp_path, a, b)
    a.client().rpush("list", "before")
    with interrupted(*point):
        switch(a, b, status=130)
    assert [takes_writes(a), takes_writes(b)] == writable
    switch(a, b)
    assert [takes_writes(a), takes_writes(b)] == [False, True] and not consumers(a)
    assert not b.client(db=15).exists(POSITION_KEY)
    check_follows_back(tmp_path, b, a)
    assert a.client().lrange("list", 0, -1) == [b"before", b"after"]


def test_a_source_whose_leaders_have_no_floors_is_refused(pair):
    def decode_at_level_9(reply):
        return changed(decode_role(reply), level=9, members=[1, 2, 3])

    with patch("makoredis.copying.standby.connection.decode_role", decode_at_level_9):
        assert "is at feature level 9" in switch(*pair, status=1)["error"]
    assert takes_writes(pair[0])


@pytest.mark.sample(3)
@pytest.mark.parametrize("calls", [1, 2, 3], ids=["taken over", "fenced", "two standbys"])
@pytest.mark.parametrize("is_finished", [False, True], ids=["under way", "finished"])
def test_a_switch_yields_to_one_that_takes_over(tmp_path, pair, calls, is_finished):
    a, b = pair
    make_standby(tmp_path, a, b)
    a.client().rpush("list", "before")
    set_mark, counter = Standby.set_mark, count(1)

    def set_and_be_overtaken(standby, mark):
        set_mark(standby, mark)
        if next(counter) == calls:
            with nullcontext() if is_finished else interrupted(Switchover, "_hand_over", 1):
                switch(a, b, status=0 if is_finished else 130)

    with patch.object(Standby, "set_mark", set_and_be_overtaken):
        error = switch(a, b, status=1)["error"]
    assert error.startswith("another switchover has taken over") and "promote-standby" not in error
    assert [takes_writes(a), takes_writes(b)] == [False, is_finished]
    switch(a, b)
    assert takes_writes(b) and b.client().lrange("list", 0, -1) == [b"before"]


def test_of_several_switches_at_once_one_wins(tmp_path, pair):
    a, b = pair
    make_standby(tmp_path, a, b)
    with Writers([a]) as writers, ThreadPoolExecutor() as threads:
        writers.go_on()
        addresses = [Address("127.0.0.1", node.port, "default", "") for node in pair]
        runs = [Switchover(*addresses, Options(False, 1 << 30, 600)) for _ in range(3)]
        results = [threads.submit(each.run) for each in runs]
        errors = [str(error) for each in results if (error := each.exception(WAIT_SECONDS))]
    assert len(errors) == 2 and all(each.startswith("another switchover has taken over") for each in errors), errors
    writers.check(b)
    assert [takes_writes(a), takes_writes(b)] == [False, True]
    check_follows_back(tmp_path, b, a)


def test_an_interrupted_switch_can_be_cancelled(tmp_path, pair):
    a, b = pair
    assert "is not a standby" in switch(a, b, status=1)["error"]
    make_standby(tmp_path, a, b)
    assert "same cluster" in switch(b, b, status=1)["error"]
    with interrupted(Switchover, "_hand_over", 1):
        assert "promote-standby" in switch(a, b, status=130)["error"]
    assert "switchover is not finished" in table(ctl("-p", a.port, "status"))
    assert "unfinished switchover" in switch(b, a, status=1)["error"]
    for way in ((a, b), (b, a)):
        assert "repeat `makoctl switchover`" in refusal(tmp_path, *way, "--replace")
    assert "cancelled" in ctl("-p", a.port, "promote-standby")["text"]
    check_follows_back(tmp_path, a, b)
    assert not consumers(b)


def test_a_write_that_was_in_flight_does_not_let_the_clusters_differ_in_silence(tmp_path, pair):
    a, b = pair
    make_standby(tmp_path, a, b)
    promote, runs, init = promotion.promote, [], Switchover.__init__

    def write_late(standby):
        writer = Writer(runs[0]._old, 5)
        writer.take_over()
        writer.commit([("SET", b"late", b"1")], writer.position + "0")
        return promote(standby)

    with (
        patch.object(Switchover, "__init__", lambda self, *words: init(self, *words) or runs.append(self)),
        patch.object(promotion, "promote", write_late),
    ):
        assert "follow again with --replace" in switch(a, b, status=1)["error"]
    assert takes_writes(b) and "no position" in refusal(tmp_path, b, a)


def test_services_for_both_directions_need_no_attention(tmp_path, pair):
    a, b = pair

    def service(source, standby):
        return running(tmp_path, ["follow", f"127.0.0.1:{source.port}", "--port", standby.port, "--resume-only"])

    with service(a, b) as forth, service(b, a) as back:
        wait_for(lambda: "waiting until" in forth.output() and "waiting until" in back.output(), "both wait")
        assert takes_writes(a) and takes_writes(b)
        with following(tmp_path, a, b) as first:
            assert first.wait(WAIT_SECONDS) == 1 and "taken over" in first.output()
        check_equal(a, b)
        switch(a, b)
        check_equal(b, a)
        assert forth.wait(WAIT_SECONDS) == 1 and back.poll() is None


def test_following_back_at_once_is_no_late_write(tmp_path, pair):
    a, b = pair
    make_standby(tmp_path, a, b)
    clean_up = Switchover._clean_up

    def follow_back_first(*arguments):
        check_follows_back(tmp_path, b, a)
        clean_up(*arguments)

    with patch.object(Switchover, "_clean_up", follow_back_first):
        assert "after a pause" in switch(a, b)["text"]
    assert not consumers(a)
    check_follows_back(tmp_path, b, a)


def test_a_switch_succeeds_although_the_displaced_follow_has_ended_the_hold(tmp_path, pair):
    a, b = pair
    make_standby(tmp_path, a, b)
    clean_up = Switchover._clean_up

    def drop_the_log_first(run, feed, consumer):
        feed.present_ts()  # this logs entries that the feed has not fetched
        assert a.client().execute_command("MAKO", "ARCHIVE", "FORGET", consumer)
        a.client().save()
        clean_up(run, feed, consumer)

    with patch.object(Switchover, "_clean_up", drop_the_log_first):
        assert "after a pause" in switch(a, b)["text"]
    assert not consumers(a)
    check_follows_back(tmp_path, b, a)


def test_ctrl_c_makes_no_second_master(tmp_path, pair):
    a, b = pair
    with following(tmp_path, a, b) as process:
        assert stop(process, signal.SIGINT) == 1 and f"switchover --from 127.0.0.1:{a.port}" in process.output()
    assert a.client().set("lock", 1, nx=True)
    with pytest.raises(redis.ReadOnlyError):
        b.client().set("lock", 2, nx=True)
    switch(a, b)
    assert b.client().get("lock") == b"1"


def test_users_follow_on_request(tmp_path, pair):
    a, b = pair
    source, standby = (node.client(username="default", password="secret") for node in pair)
    source.execute_command("ACL", "SETUSER", "app", "on", ">word", "~app:*", "+get", "(~other:* +set)")
    source.execute_command("ACL", "SETUSER", "narrow", "on", ">secret", *RULES["changes"])
    standby.acl_setuser("stray", enabled=True, nopass=True)
    differences = "it lacks 'app', 'narrow'; only it has 'stray'"
    with following(tmp_path, a, b, "--source-user", "narrow", REDISCLI_AUTH="secret") as process:
        assert differences in process.output()
    assert differences in ctl("-p", b.port, "promote-standby", "--force")["text"]
    source.execute_command("ACL", "SETUSER", "default", "resetpass", ">secret")
    listing = a.client(username="narrow", password="secret").execute_command("MAKO", "STATUS", "USERS")
    assert [rule for rules in listing[2] for rule in rules if rule[:1] == b"#"] == [b"#"] * 3
    with pytest.raises(redis.exceptions.NoPermissionError):
        source.execute_command("ACL", "SETUSER", "monitor", "on", "nopass", *RULES["status"])
        a.client(username="monitor", password="any").execute_command("MAKO", "STATUS", "USERS")
    for options, advice in (
        (["--source-user", "narrow"], "needs +acl|list at the source"),
        (["--password", "another"], "log in there with that password"),
    ):
        with following(tmp_path, a, b, "--users", *options, REDISCLI_AUTH="secret") as process:
            assert process.wait(WAIT_SECONDS) == 1 and advice in process.output() and takes_writes(b)

    for _ in range(2):  # the same command works when the standby has the password
        with following(tmp_path, a, b, "--users", REDISCLI_AUTH="secret") as process:
            assert standby.acl_list() == source.acl_list() and "differ" not in process.output()
            with pytest.raises(redis.AuthenticationError):
                b.client().get("app:1")
    with following(tmp_path, a, b, "--users", REDISCLI_AUTH="secret") as process:
        source.execute_command("ACL", "SETUSER", "app", "<word", ">new")
        source.acl_deluser("narrow")
        wait_for(lambda: standby.acl_list() == source.acl_list(), "the changes have arrived")
        assert b.client(username="app", password="new").get("app:1") is None
    source.acl_setuser("last", enabled=True)
    assert switch(a, b, "--users", "--password", "secret")["user_differences"] is None and "last" in standby.acl_users()


def test_a_standby_says_what_it_is(tmp_path, pair):
    a, b = pair
    other, http_port = b.client(), b.settings["http_port"]
    name = ctl("-p", b.port, "status")["cluster"]
    sentinel = Sentinel([("127.0.0.1", b.port)])
    with following(tmp_path, a, b):
        catch_up(a, b)
        facts = b.info("replication")
        assert (facts["role"], facts["master_port"], facts["master_link_status"]) == ("slave", a.port, "up")
        assert other.role()[:4] == [b"slave", b"127.0.0.1", a.port, b"connected"]
        assert b.client(protocol=3).execute_command("HELLO", 3)[b"role"] == b"replica"
        assert [port for _, port in sentinel.discover_slaves(name)] == [b.port]
        with pytest.raises(MasterNotFoundError):
            sentinel.discover_master(name)
        assert Sentinel([("127.0.0.1", b.port), ("127.0.0.1", a.port)]).discover_master(name)[1] == a.port
        for words in (["REPLICAOF", "NO", "ONE"], ["SENTINEL", "FAILOVER", name]):
            with pytest.raises(redis.ResponseError, match="promote-standby"):
                other.execute_command(*words)
        assert ctl("-p", b.port, "health")["verdict"] == "healthy"
        assert json.loads(_get(http_port, "/console/state")[1])["standby_of"] == f"127.0.0.1:{a.port}"
        ctl("-p", b.port, "backup", tmp_path / "backup")

    with b.client(db=15, single_connection_client=True) as writer:  # as if `follow` had ended long ago
        stored = writer.get(POSITION_KEY)
        writer.execute_command("MAKO", "STANDBY", "ATTACH", stored.split()[1])
        writer.set(POSITION_KEY, b"%016d" % (time.time_ns() // 1000 - 2000 * LAG_MS_MAX) + stored[16:])
    wait_for(lambda: b.info("replication")["master_link_status"] == "down", "the link is down")
    health = ctl("-p", b.port, "health", status=1)
    assert health["verdict"] == "degraded" and f"behind 127.0.0.1:{a.port}" in health["reasons"][0]

    before = b.audit_log.read_text().count('"promotion"')
    ctl("-p", b.port, "promote-standby", "--force")
    assert b.audit_log.read_text().count('"promotion"') == before + 1
    assert other.role()[0] == b"master" and sentinel.discover_master(name)[1] == b.port
    other.flushall()
    ctl("-p", b.port, "restore", tmp_path / "backup")
    assert other.info("keyspace").keys() == {"db0"}


def test_the_way_back_after_a_disaster_leaves_no_dead_consumer(tmp_path, pair):
    a, b = pair
    make_standby(tmp_path, a, b)
    ctl("-p", b.port, "promote-standby", "--force")
    assert len(consumers(a)) == 1
    a.client().execute_command("ACL", "SETUSER", "follow", "on", ">word", *RULES["follow"])
    with following(tmp_path, b, a, "--replace", "--user", "follow", "--password", "word"):
        assert not consumers(a)


@pytest.mark.parametrize("side", [0, pytest.param(1, marks=LONG)], ids=["source", "standby"])
@pytest.mark.parametrize("is_halfway", [False, pytest.param(True, marks=LONG)])
def test_a_full_disk_delays_the_switch(tmp_path, side, is_halfway):
    def restart(free_bytes_min):
        cluster = (a, b)[side]
        cluster[1].kill()
        cluster.settings["disk_free_bytes_min"] = free_bytes_min
        cluster.write_config()
        cluster.start()

    with Cluster(tmp_path / "a", 1, **SMALL).start() as a, Cluster(tmp_path / "b", 1, **SMALL).start() as b:
        make_standby(tmp_path, a[1], b[1])
        a[1].client().rpush("list", "before")
        if is_halfway:
            with interrupted(Switchover, "_fence", 1):
                switch(a[1], b[1], status=130)
        restart(1 << 50)
        error = switch(a[1], b[1], "--timeout", 2, status=1)["error"]
        assert error.startswith(f"127.0.0.1:{(a, b)[side][1].port}: MISCONF")
        assert ("refuse" if is_halfway else "no role has changed") in error and not takes_writes(b[1])
        assert a[1].info("mako")["standby"] == is_halfway
        restart(0)
        switch(a[1], b[1])
        check_follows_back(tmp_path, b[1], a[1])


@pytest.mark.parametrize("policy", [pytest.param("noeviction", marks=LONG), "allkeys-lru"])
def test_a_standby_with_the_maxmemory_of_a_full_source(tmp_path, policy):
    limited = SMALL | {"parameters": {"maxmemory": "8mb", "maxmemory-policy": policy}}

    def fill(prefix):
        with suppress(redis.OutOfMemoryError):
            for number in range(500):
                client.set(f"{prefix}:{number}", bytes(20_000))

    a, b = Cluster(tmp_path / "a", 1, **limited), Cluster(tmp_path / "b", 1, shards=2, **limited)
    with a.start(), b.start():
        client = a[1].client()
        fill("first")
        with following(tmp_path, a[1], b[1]) as process:
            assert "until Ctrl-C" in process.output()
            client.delete(*client.keys()[:100])
            fill("second")
            client.delete(*client.keys()[:2])
            wait_for(lambda: set(b[1].client().keys()) == set(client.keys()), "the standby has the same keys")
            assert not b[1].info("stats")["evicted_keys"]
            switch(a[1], b[1])


def test_a_late_edit_does_not_change_a_role():
    """A node has died before it could submit a promotion, and returns when the cluster is a standby again."""
    settings = edited(Settings(), 1, [Edit(STANDBY, [b"first"], number=1, seen_version=0)])
    late = Edit(STANDBY, None, number=1, seen_version=settings.version)
    settings = edited(settings, 1, [Edit(b"maxmemory", [b"1"], number=2)])
    assert edited(settings, 2, [late]).entries[STANDBY] is None
    for number, value in ((3, None), (4, [b"second"])):
        settings = edited(settings, 1, [Edit(STANDBY, value, number=number, seen_version=settings.version)])
    settings = edited(settings, 2, [late])
    assert settings.entries[STANDBY] == [b"second"] and settings.applied[2] == 1


def test_a_node_that_is_cut_off_does_not_stop_the_switch(tmp_path, pair):
    _, b = pair
    with Cluster(tmp_path / "a", proxied=True, **SMALL).start() as a:
        leader = a.leader()
        lonely = a.followers()[0]
        make_standby(tmp_path, leader, b)
        a.cut(lonely)
        switch(leader, b)
        a.heal()
        with suppress(redis.ConnectionError):  # a write is in flight when the node learns of the mark
            assert not takes_writes(lonely)
        assert not takes_writes(lonely)
        check_follows_back(tmp_path, b, lonely)
        with lonely.client().pubsub(ignore_subscribe_messages=True) as sentinel:
            sentinel.subscribe("+switch-master")
            switch(b, leader)
            assert wait_for(sentinel.get_message, "Sentinel clients are told")["data"].split()[1:3] == [b"?", b"0"]
        wait_for(lambda: not consumers(b), "the hold has ended")


@LONG
@pytest.mark.parametrize("seed", range(2))
def test_five_switches_under_load_and_faults_lose_no_acknowledged_write(tmp_path, seed):
    """Each switch meets a fault on both sides at once, and is killed at a random moment."""
    rng = Random(seed)
    source = Cluster(tmp_path / "a", proxied=True, shards=2, **SMALL)
    standby = Cluster(tmp_path / "b", proxied=True, shards=rng.choice((1, 3)), **SMALL)

    def disturb(cluster, node):
        """Returns what ends the fault."""
        faults = [(node.kill, lambda: cluster.start(node)), (node.pause, node.resume)]
        fault, cure = rng.choice([*faults, (lambda: cluster.cut(node), cluster.heal)])
        fault()
        return cure

    def is_writable(cluster):
        with suppress(redis.RedisError):
            return takes_writes(cluster[1])
        return False

    with source.start(), standby.start():
        make_standby(tmp_path, source[1], standby[1])
        with Writers([*source.nodes, *standby.nodes], seed) as writers:
            for _ in range(5):
                with following(tmp_path, source[1], standby[1], "--resume-only") as process:
                    assert "resumed" in process.output()
                    writers.go_on()
                    with makoctl(tmp_path / "switch.log", *switch_words(source[1], standby[1])):
                        if rng.random() < 0.8:
                            wait_for(lambda node=source[1]: node.info("mako")["standby"], "the source is fenced")
                        time.sleep(rng.uniform(0, 0.5))
                        cures = [disturb(each, rng.choice(each.nodes)) for each in (source, standby)]
                        time.sleep(rng.uniform(0, 3))
                        if rng.random() < 0.5:
                            while cures:
                                cures.pop()()
                            time.sleep(rng.uniform(0, 1))
                    for cure in cures:
                        cure()
                    assert not (is_writable(standby) and is_writable(source))
                    switch(source[1], standby[1])
                source, standby = standby, source
                assert not any(map(takes_writes, standby.nodes))
            writers.go_on()
        writers.check(source[1])
        check_follows_back(tmp_path, source[1], standby[1])
        assert everything(standby[1].port)[0] and not consumers(standby[1])
