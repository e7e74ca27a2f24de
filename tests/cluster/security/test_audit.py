"""Each event is in the audit log of its client's node, once, wherever the command runs."""

import pytest

import makoredis
from tests.audit import AuditLog
from tests.cluster.archiving import Archiver
from tests.cluster.operations.test_operator import with_http
from tests.cluster.processes import Cluster
from tests.http_client import Http, basic

LIBRARY = "#!lua name=lib\nredis.register_function('wipe', function() return redis.call('FLUSHDB') end)"


@pytest.mark.sample(1)
@pytest.mark.parametrize("shards", [1, 3])
def test_events_are_logged_where_the_client_is(tmp_path, shards):
    with with_http(Cluster(tmp_path, shards=shards, http_api=True, disk_ballast_bytes=0)) as cluster:
        logs = {node: AuditLog(tmp_path / f"{node.name}.audit") for node in cluster.nodes}
        for node, log in logs.items():
            node.start("--audit-log", str(log.path))
        cluster.leader().client().execute_command("ACL", "SETUSER", "ann", "on", ">pass", "~*", "&*", "+@all")
        cluster.wait_spread()
        for node, log in logs.items():
            client = node.client(username="ann", password="pass", max_connections=1)
            client.mset({f"key:{number}": number for number in range(20)})
            for each in logs.values():
                each.take()
            client.config_set("maxmemory-policy", "noeviction")
            client.function_load(LIBRARY, replace=True)
            assert client.eval("redis.call('INCR', 'runs') redis.call('FLUSHDB') return redis.call('INCR', 'runs')", 0)
            assert client.mget("runs", "key:1") == [b"1", None]
            client.pipeline(transaction=False).set("a", 1).fcall("wipe", 1, "a").incr("a").execute()
            assert client.get("a") == b"1"
            client.pipeline().set("a", 1).flushall().execute()
            client.execute_command("FT.CREATE", "index", "SCHEMA", "name", "TAG")
            client.eval("redis.call('FT.ALIASADD', 'current', 'index')", 0)
            client.execute_command("FT.DROPINDEX", "index", "DD")
            client.flushall()
            http = Http(node.settings["http_port"])
            assert http("POST", "/nodes", {"id": 1, "address": "127.0.0.1:1"}, basic("ann", "pass")).status == 409
            assert log.take("node", "user", "command", "outcome", "context") == [
                (node.id, "ann", *line)
                for line in [
                    ("CONFIG SET", "ok", "toplevel"),
                    ("FUNCTION LOAD", "ok", "toplevel"),
                    ("FLUSHDB", "ok", "lua"),
                    ("FLUSHDB", "ok", "lua"),
                    ("FLUSHALL", "ok", "multi"),
                    ("FT.CREATE", "ok", "toplevel"),
                    ("FT.ALIASADD", "ok", "lua"),
                    ("FT.DROPINDEX", "ok", "toplevel"),
                    ("FLUSHALL", "ok", "toplevel"),
                    ("AUTH", "ok", None),
                    ("MAKO ADD", "failed", "toplevel"),
                ]
            ]
            client.eval("redis.call('FT.CONFIG', 'SET', 'MINPREFIX', ARGV[1])", 1, "a", 10 + node.id)
            assert {*log.take("command", "context")} == {("FT.CONFIG", "lua")}  # each run of the script sets it
            prefixes = [each.client().config_get("search-min-prefix")["search-min-prefix"] for each in cluster.nodes]
            assert [each == str(10 + node.id) for each in prefixes] == [each is node for each in cluster.nodes]
            assert not any(each.take() for each in logs.values())

        with Archiver(tmp_path).start(cluster[1]) as archiver:
            archiver.wait()
        with makoredis.connect(f"redis://ann:pass@127.0.0.1:{cluster[1].port}") as database:
            next(iter(database.changes(consumer="search")))
        lines = logs[cluster[1]].take("event", "user", "arguments")
        assert lines.count(("archiver", "default", [archiver.place[0]])) == 1
        assert lines.count(("consumer", "ann", ["search"])) == 1
