"""A real redis-server as the replica of a cluster. Put another version on the PATH to check that one."""

import re
import signal
import socket
import subprocess
import sys
import time
from contextlib import closing, contextmanager, suppress
from random import Random

import pytest
import redis

from makoredis.copying.feed.replica_versions import VERSIONS
from makoredis.data.rdb.payload import restore_libraries
from tests.certificates import Authority
from tests.cluster.archiving import ctl
from tests.cluster.backups.test_archive_faults import ACCOUNTS, BALANCE, SETTINGS, Bank
from tests.cluster.backups.test_backup import LIBRARY
from tests.cluster.following import everything, makoctl, mark
from tests.cluster.processes import ROOT, WAIT_SECONDS, Cluster, Commands, wait_for
from tests.cluster.proxy import Proxy
from tests.cluster.security.test_least_rights import RULES, login
from tests.compat.test_rdb_tool import real_server
from tests.compat.test_replay_every_write import Maker, run_some, write_commands
from tests.compat.versions import ON_THE_PATH
from tools.ports import free_ports, free_series

pytestmark = pytest.mark.redis
LONG = pytest.mark.long
INDIRECT = r"LINSERT|LREM|LTRIM|PF|XTRIM|XCLAIM|XSETID|XGROUP\|CREATE$|ZUNIONSTORE|ZPOPMIN|RENAME$"
"""Commands whose effects look least like them."""


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("source"), 1, shards=3, disk_ballast_bytes=0).start() as cluster:
        yield cluster[1]


@pytest.fixture
def node(shared):
    with shared.client() as client:
        client.flushall()
        client.function_flush()
    return shared


@contextmanager
def serving(folder, node, *options):
    (port,), log = free_ports(1), folder / "serve.log"
    log.unlink(missing_ok=True)
    with makoctl(log, "--port", node.port, "serve-replicas", "--port", port, *options) as process:
        wait_for(lambda: "serving replicas" in log.read_text() or process.poll() is not None, "it has started")
        process.port, process.output = port, log.read_text
        yield process


def port_of(client):
    return client.get_connection_kwargs()["port"]


def wait_replica(node, replica, status=0):
    """With the least rights."""
    with node.client() as client:
        client.execute_command("ACL", "SETUSER", "wait-replica", "on", ">word", *RULES["wait-replica"])
        outcome = ctl(*login(node, "wait-replica"), "wait-replica", f"127.0.0.1:{port_of(replica)}", status=status)
        assert not client.acl_log()
    return outcome


def catch_up(replica, client):
    value = mark(client)
    wait_for(lambda: replica.get("mark") == value, "the replica has caught up")


def check_equal(replica, node, context=None):
    with node.client() as client:
        catch_up(replica, client)
    assert everything(port_of(replica)) == everything(node.port), context
    assert replica.info("stats")["unexpected_error_replies"] == 0, context


def run_random_commands(replica, node, seed, between=lambda: None, only=""):
    """Every write command that Redis documents, with random arguments."""
    with redis.Redis(port=port_of(replica), protocol=3) as documented:
        documented.response_callbacks.clear()
        commands = [each for each in write_commands(documented) if re.match(only, each[0])]
    for command in commands:
        between()
        with node.client(protocol=3) as client:
            client.response_callbacks.clear()
            done = run_some(client, Maker(Random(f"{command[0]} {seed}"), [command]))
        check_equal(replica, node, done)


@pytest.fixture
def own_version(monkeypatch):
    """The option for the Redis on the PATH. The commands have deadlines of fields and arrays only if it takes them."""
    from tests.compat import test_replay_every_write as module

    version = max(each for each in VERSIONS if each <= "{}.{}".format(*ON_THE_PATH))
    if version < "7.4":
        monkeypatch.setattr(module, "START", [line for line in module.START if not line.startswith("HPEXPIRE")])
    if version < "8.8":
        monkeypatch.setattr(module, "START", [line for line in module.START if not line.startswith("ARINSERT")])
    return "--replica-version", version


@pytest.mark.parametrize(("seed", "only"), [(0, INDIRECT), *(pytest.param(n, "", marks=LONG) for n in (1, 2))])
def test_every_write_command(tmp_path, node, own_version, seed, only):
    with (
        serving(tmp_path, node, *own_version) as master,
        real_server(tmp_path, replicaof=f"127.0.0.1 {master.port}") as replica,
    ):
        check_equal(replica, node)
        run_random_commands(replica, node, seed, only=only)
        assert master.output().count("full resynchronization") == 1


@LONG
def test_every_write_command_under_kills_resharding_and_broken_links(tmp_path, own_version):
    rng = Random(1)
    with Cluster(tmp_path, **SETTINGS).start() as cluster, serving(tmp_path, cluster[2], *own_version) as master:
        steps = iter([("add-shard",), ("reshard", 0, 9000, 4), ("remove-shard", 2)])

        def disturb():
            chance = rng.random()
            if chance < 0.05:
                (node := rng.choice(cluster.nodes[1:])).kill()
                cluster.start(node)
            elif chance < 0.1 and (words := next(steps, None)):
                ctl("-p", cluster[1].port, *words)
            elif chance < 0.2:
                replica.client_kill_filter(_type="master")

        with real_server(tmp_path, replicaof=f"127.0.0.1 {master.port}") as replica:
            check_equal(replica, cluster[1])
            run_random_commands(replica, cluster[1], 3, disturb)
        assert master.output().count("full resynchronization") == 1


@LONG
def test_every_read_has_the_right_total_while_links_break(tmp_path):
    keys = [f"account:{number}" for number in range(ACCOUNTS)]
    with Cluster(tmp_path, **SETTINGS).start() as cluster, serving(tmp_path, cluster[1]) as master:
        proxy = Proxy(master.port)

        def read_until(condition):
            def is_done():
                with suppress(redis.BusyLoadingError):
                    assert sum(map(int, replica.mget(keys))) == ACCOUNTS * BALANCE
                return condition()

            wait_for(is_done, "the replica goes on")

        with real_server(tmp_path) as replica:
            with Bank(cluster, 1) as bank:
                bank.go_on()
                replica.replicaof("127.0.0.1", proxy.port)
                wait_for(lambda: replica.info("replication")["master_link_status"] == "up", "the link is up")
                for fault in (proxy.reset, cluster[1].kill, proxy.reset):
                    fault()
                    size = replica.dbsize()
                    read_until(lambda size=size: replica.dbsize() > size + 100)
            check_equal(replica, cluster[2])
        proxy.close()
        assert [master.output().count(f"{kind} resynchronization") for kind in ("full", "partial")] == [1, 2]


def test_a_replica_is_waited_for_during_a_pause(tmp_path, node):
    with node.client() as client, real_server(tmp_path) as replica, serving(tmp_path, node) as process:
        client.mset({f"key:{number}": number for number in range(3000)})
        client.function_load(LIBRARY)
        assert "is not a replica" in wait_replica(node, replica, status=1)["error"]
        replica.replicaof("127.0.0.1", process.port)
        wait_replica(node, replica)  # a rehearsal
        client.mset({f"later:{number}": number for number in range(3000)})
        client.client_pause(600_000, all=False)
        try:
            assert "not compared" in wait_replica(node, replica)["text"]
            replica.replicaof("127.0.0.1", 0)
            late = ctl("-p", node.port, "--timeout", 1, "wait-replica", f"127.0.0.1:{port_of(replica)}", status=1)
            assert "within --timeout" in late["error"]
        finally:
            client.client_unpause()
        replica.replicaof("NO", "ONE")
        assert everything(port_of(replica)) == everything(node.port)
        assert replica.fcall("twice", 0, 21) == 42
        process.send_signal(signal.SIGTERM)
        assert process.wait(WAIT_SECONDS) == 0


def test_passwords_tls_and_a_broken_link(tmp_path, node):
    authority = Authority(tmp_path / "authority")
    (certificate, key), own = authority.issue("master"), authority.parameters("replica")
    tls = ("--replica-cert", certificate, "--replica-key", key, "--replica-cacert", authority.certificate)
    with serving(tmp_path, node, "--replica-password", "secret") as master:
        raw = socket.create_connection(("127.0.0.1", master.port), WAIT_SECONDS)
        with raw, raw.makefile("rb") as replies:
            raw.sendall(b"PSYNC ? -1\r\nAUTH wrong\r\nPSYNC ? -1\r\nAUTH secret\r\nGET a\r\n*x\r\n")
            assert [line.split()[0] for line in replies] == [b"-NOAUTH", b"-WRONGPASS", b"-NOAUTH", b"+OK", b"-ERR"]
    with serving(tmp_path, node, "--replica-password", "secret", *tls) as master:
        options = {"masterauth": "secret", "tls-replication": "yes", **own}
        with real_server(tmp_path, replicaof=f"127.0.0.1 {master.port}", **options) as replica:
            check_equal(replica, node)
            replica.client_kill_filter(_type="master")
            check_equal(replica, node)
        assert [master.output().count(f"{kind} resynchronization") for kind in ("full", "partial")] == [1, 1]


@pytest.mark.parametrize("is_early", [pytest.param(True, marks=LONG), False])
def test_what_the_replica_cannot_take_is_never_skipped_in_silence(tmp_path, node, is_early):
    def write():
        client.execute_command("JSON.SET", "document", "$", "1")
        client.execute_command("HSETEX", "fields", "EX", 9999, "FIELDS", 1, "a", 1)

    for options in ((), ("--skip-unsupported",)):
        with node.client() as client, serving(tmp_path, node, *options) as master:
            client.flushall()
            if is_early:
                write()
            with real_server(tmp_path, replicaof=f"127.0.0.1 {master.port}") as replica:
                if not is_early:
                    catch_up(replica, client)
                    write()
                if options:
                    catch_up(replica, client)
                    assert sorted(replica.keys()) == [b"fields", b"mark"]
                    assert replica.info("stats")["unexpected_error_replies"] == 0
                    assert master.output().count("; left out") == 2
                    assert "such as 'document', 'fields'" in wait_replica(node, replica, status=1)["error"]
                else:
                    assert master.wait(WAIT_SECONDS) == 1
                    assert re.search(r"'(document|fields)': Redis 7.0 cannot take .*--skip-uns", master.output())


def test_a_copy_that_may_differ_is_not_reported_as_complete(tmp_path, node):
    """The replica also shows that the file has the lowest version that holds the data."""
    with (
        serving(tmp_path, node, "--replica-version", "8.0") as master,
        real_server(tmp_path, replicaof=f"127.0.0.1 {master.port}", databases="4") as replica,
        node.client() as client,
    ):
        wait_replica(node, replica)
        with node.client(db=9) as ninth:
            ninth.set("key", 1)
        client.pipeline().set("plain", 1).execute_command("JSON.SET", "document", "$", "1").execute()
        replica.config_resetstat()
        error = wait_replica(node, replica, status=1)["error"]
        assert "needs `databases 10`" in error and "lacks JSON.SET" in error and "needs JSON.SET" in master.output()
        replica.config_set("replica-ignore-maxmemory", "no", "maxmemory-policy", "allkeys-lru", "maxmemory", 1)
        wait_for(lambda: replica.info("stats")["evicted_keys"], "it evicts")
        replica.config_set("maxmemory", 0)
        assert "has evicted" in wait_replica(node, replica, status=1)["error"]


def psync(port, id="?", offset=-1):
    """A connection as a replica, and the first line of the reply."""
    sock = socket.create_connection(("127.0.0.1", port), WAIT_SECONDS)
    sock.sendall(f"PSYNC {id} {offset}\r\n".encode())
    replies = sock.makefile("rb")
    sock.close()  # the file keeps it open
    return replies, next(line for line in replies if line.strip()).split()


def test_the_advice_on_an_index_works(tmp_path, node):
    with node.client() as client:
        client.execute_command("FT.CREATE", "i", "SCHEMA", "name", "TAG")
        with serving(tmp_path, node) as master, socket.create_connection(("127.0.0.1", master.port)) as replica:
            replica.sendall(b"PSYNC ? -1\r\n")
            assert master.wait(WAIT_SECONDS) == 1
        option = re.search(r" 'i': Redis 7.0 cannot take .*; pass (\S+) (\S+) if", master.output()).groups()
        with serving(tmp_path, node, *option) as master, psync(master.port)[0] as replies:
            next(line for line in replies if line.startswith(b"$"))
            client.execute_command("FT.CREATE", "later", "SCHEMA", "added", "TAG")
            assert master.wait(WAIT_SECONDS) == 1 and re.search(r" 'later': .*; start again", master.output())
        with serving(tmp_path, node, *option) as master, psync(master.port)[0] as replies:
            size = next(line for line in replies if line.startswith(b"$"))
            assert b"added" in replies.read(int(size[1:]))


def test_a_replica_that_cannot_load_its_copy_has_to_wait(tmp_path, node):
    with serving(tmp_path, node) as master:
        with psync(master.port)[0] as replies:
            next(line for line in replies if line.startswith(b"$"))
        began = time.monotonic()
        replies, words = psync(master.port)
        replies.close()
        assert words[0] == b"+FULLRESYNC" and time.monotonic() - began >= 2
        assert master.output().count("has not loaded its last copy") == 1


def test_a_second_replica_with_the_same_id_and_subscribers(tmp_path, node):
    with (
        serving(tmp_path, node) as master,
        real_server(tmp_path, replicaof=f"127.0.0.1 {master.port}") as replica,
        replica.pubsub() as listener,
        node.client() as client,
    ):
        wait_replica(node, replica)
        info = replica.info("replication")
        replies, words = psync(master.port, info["master_replid"], info["master_repl_offset"] + 1)
        replies.close()
        assert words[0] == b"+FULLRESYNC" and words[1].decode() != info["master_replid"]
        listener.subscribe("news")
        assert listener.get_message(timeout=WAIT_SECONDS)["type"] == "subscribe"
        client.publish("news", "alone")
        client.pipeline().mset({"a": 1, "b": 2}).publish("news", "in a block").execute()
        client.eval("redis.call('PUBLISH', 'news', 'from a script')", 0)
        heard = [listener.get_message(timeout=WAIT_SECONDS)["data"] for _ in range(3)]
        assert sorted(heard) == [b"alone", b"from a script", b"in a block"]
        assert "partial resynchronization" not in master.output()


def test_follow_takes_the_port_for_a_redis(tmp_path, node, new_server):
    target = new_server().start()
    with serving(tmp_path, node) as master, node.client() as client:
        words = [sys.executable, "-m", "makoredis", "follow", f"127.0.0.1:{master.port}", "--port", str(target.port)]
        with subprocess.Popen(words, cwd=ROOT, stdout=subprocess.PIPE) as process:
            assert b"copied the keys" in process.stdout.readline()
            client.mset({f"key:{number}": number for number in range(100)})
            process.send_signal(signal.SIGINT)
            assert process.wait(WAIT_SECONDS) == 0
        assert everything(target.port) == everything(node.port)


@pytest.mark.skipif(ON_THE_PATH < (7, 4), reason="needs Redis 7.4 or later on the PATH")
def test_a_newer_replica_gets_what_its_version_adds(tmp_path, node, own_version):
    """Of the modules' types, every build of Redis 8 has vector sets."""

    def write(key):
        client.execute_command("HSETEX", key, "EX", 9999, "FIELDS", 2, "a", 1, "b", 2)
        client.execute_command("HPERSIST", key, "FIELDS", 1, "b")
        client.hincrby(key, "a", 1)
        if ON_THE_PATH >= (8, 0):
            client.execute_command("VADD", f"{key}:vectors", "VALUES", 3, 1, 2, 3, "a", "SETATTR", '{"x":1}')
            client.execute_command("VADD", f"{key}:vectors", "VALUES", 3, 0.1, -2, 7, "b")
            client.execute_command("VREM", f"{key}:vectors", "b")
            client.copy(f"{key}:vectors", f"{key}:copy")

    with node.client() as client, serving(tmp_path, node, *own_version) as master:
        write("in the file")
        with real_server(tmp_path, replicaof=f"127.0.0.1 {master.port}") as replica:
            check_equal(replica, node)
            write("in the stream")
            check_equal(replica, node)


def test_a_function_that_moves_to_another_library(tmp_path, node):
    def library(name, *functions):
        lines = (f"redis.register_function('{each}', function() return '{name}' end)" for each in functions)
        return "\n".join([f"#!lua name={name}", *lines])

    with node.client() as client, real_server(tmp_path) as replica, serving(tmp_path, node) as master:
        for source in (library("first", "one", "moved", "left"), library("second", "two", "right")):
            client.function_load(source)
        dump = client.function_dump()
        client.function_flush()
        for source in (library("first", "one", "right"), library("second", "two", "moved", "left")):
            client.function_load(source)
        replica.replicaof("127.0.0.1", master.port)
        check_equal(replica, node)
        client.function_restore(dump, "REPLACE")
        check_equal(replica, node)
        theirs, ours = (sorted(restore_libraries(each.function_dump())) for each in (replica, client))
        assert theirs == ours


def test_a_new_server_at_the_sources_address_does_not_overwrite_a_replica(tmp_path, new_server):
    source = new_server(port=free_ports(1)[0]).start()
    source.client().set("only", 1)
    with serving(tmp_path, source) as master, real_server(tmp_path, replicaof=f"127.0.0.1 {master.port}") as replica:
        catch_up(replica, source.client())
        time.sleep(1.5)  # until it has acknowledged its copy, its next one would be delayed anyway
        source.kill()
        empty = new_server(port=source.port).start()
        wait_for(lambda: master.output().count("restart this command") > 1 or not replica.dbsize(), "it has decided")
        assert replica.exists("only") and master.poll() is None
        time.sleep(1)
        assert master.output().count("full resynchronization") < 5
        with serving(tmp_path, empty) as restarted:
            replica.replicaof("127.0.0.1", restarted.port)
            wait_for(lambda: restarted.output().count("gets no data") > 1 or not replica.dbsize(), "it has decided")
            assert replica.exists("only") and "REPLICAOF NO ONE" in restarted.output()
            replica.replicaof("NO", "ONE")
            replica.replicaof("127.0.0.1", restarted.port)
            check_equal(replica, empty)
        with serving(tmp_path, empty) as restarted:
            replica.replicaof("127.0.0.1", restarted.port)
            check_equal(replica, empty)


@LONG
def test_a_recovered_cluster_is_copied_again(tmp_path):
    with Cluster(tmp_path, disk_ballast_bytes=0).start() as cluster, serving(tmp_path, cluster[1]) as master:
        for node in cluster.nodes[1:]:
            node.kill()
        ctl("-p", cluster[1].port, "recover", "--lost", "2,3", "--yes")
        with real_server(tmp_path, replicaof=f"127.0.0.1 {master.port}") as replica:
            check_equal(replica, cluster[1])


def test_a_source_that_has_got_workers_is_still_copied(tmp_path, new_server):
    """The address leads to the second worker, which has never had the standalone server's history."""
    source = new_server(port=free_series()).start()
    source.client().set("only", 1)
    with closing(Proxy(source.port)) as balancer, serving(tmp_path, balancer) as master:
        source.stop()
        source.arguments = ["--workers", "2"]
        balancer.target_port = source.start().port + 200
        with real_server(tmp_path, replicaof=f"127.0.0.1 {master.port}") as replica:
            wait_for(lambda: "gets no data" in master.output() or replica.exists("only"), "it has decided")
            assert "gets no data" not in master.output()
            check_equal(replica, source)


@LONG
def test_a_replica_of_a_standalone_node_stays_with_the_cluster_that_it_grows_into(tmp_path):
    with Commands(tmp_path) as commands, real_server(tmp_path) as replica:
        first = commands.new().start().ready()
        with serving(tmp_path, first) as master:
            replica.replicaof("127.0.0.1", master.port)
            check_equal(replica, first)
            second, third = (commands.new().start("--join", first.address).ready() for _ in range(2))
            wait_for(lambda: first.voters() == [1, 2, 3], "three voters")
            catch_up(replica, second.client())

        def is_copied_from(node):
            value = wait_for(lambda: mark(node.client()), "it takes writes")
            with serving(tmp_path, node) as restarted:
                replica.replicaof("127.0.0.1", restarted.port)
                wait_for(lambda: "gets no data" in restarted.output() or replica.get("mark") == value, "it has decided")
                return replica.get("mark") == value

        for node in (first, second, third):
            node.kill()
        first.start("--alone").ready()
        assert not is_copied_from(first)
        later = commands.new().start("--join", first.address).ready()
        assert not is_copied_from(later)
        first.kill()
        later.kill()
        for node in (second, third):
            node.start()
        assert is_copied_from(second.ready())
