"""The audit log of one node. `tests/cluster/security/test_audit.py` has replicas and shards."""

import json
import re
import resource
import socket
import subprocess
import sys
from contextlib import suppress
from hashlib import sha256

import pytest
import redis

from makoredis.admin.tools import rdb_tool
from makoredis.base.config import load_config
from makoredis.commands.lua.run import script_commands
from makoredis.server.acl.audit import event_of
from makoredis.server.acl.audit_file import SOURCE_FAILURES_MAX
from makoredis.server.lookup.reach import OTHER
from makoredis.server.lookup.routes import Routes
from resp.encode import encode_command
from tests.audit import AuditLog
from tests.cluster.archiving import ctl
from tests.cluster.processes import ROOT, wait_for
from tests.http_client import Http, basic
from tools.ports import free_ports

LIBRARY = "#!lua name=lib\nredis.register_function('wipe', function() return redis.call('FLUSHDB') end) -- hidden"


@pytest.fixture
def log(tmp_path):
    return AuditLog(tmp_path / "audit.log")


@pytest.fixture
def server(new_server, log):
    settings = {"nodes": {"n1": {"id": 1, "http_port": free_ports(1)[0]}}, "http_api": True, "disk_ballast_bytes": 0}
    parameters = {"audit-log": log.path, "requirepass": "hidden-root"}
    server = new_server(parameters=parameters, settings=settings).start()
    log.path.write_bytes(b"")  # the start has logged the password
    return server


@pytest.fixture
def admin(server, log):
    client = server.client(password="hidden-root")
    client.execute_command("ACL", "SETUSER", "bob", "on", ">hidden-bob", "~bob:*", "+@all", "-@admin", "-flushall")
    log.take()
    return client


def attempt(client, *words):
    with suppress(redis.RedisError):
        client.execute_command(*words)


def test_a_line_says_who_did_what(server, log):
    client = server.client(password="hidden-root")
    client.execute_command("ACL", "SETUSER", "bob", "on", ">hidden-bob", "+get")
    client.set("key", "hidden")
    client.config_get("max*")
    login, change = log.lines()
    assert (login["event"], login["outcome"]) == ("login", "ok")
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", change.pop("time"))
    assert change == {
        **{"node": 1, "event": "users", "user": "default", "address": client.client_info()["addr"]},
        **{"command": "ACL SETUSER", "outcome": "ok", "context": "toplevel"},
        "arguments": ["bob", "on", "(redacted)", "+get"],
    }
    assert log.path.stat().st_mode & 0o777 == 0o600


def test_each_kind_of_event_has_its_outcome(server, admin, log):
    for words, *expected in [
        (["CONFIG", "SET", "timeout", 60], "parameters", "ok", ["timeout"]),
        (["CONFIG", "SET", "maxmemory", "much"], "parameters", "failed", ["maxmemory"]),
        (["FUNCTION", "LOAD", LIBRARY], "functions", "ok", ["lib"]),
        (["FCALL", "wipe", 0], "flush", "ok", None),
        (["FUNCTION", "DELETE", "lib"], "functions", "ok", ["lib"]),
        (["FUNCTION", "DELETE", "lib"], "functions", "failed", ["lib"]),
        (["FLUSHALL"], "flush", "ok", None),
        (["FLUSHDB", "NOW"], "flush", "failed", None),
        (["SWAPDB", 0, 1], "flush", "ok", ["0", "1"]),
        (["EVAL", "redis.pcall('FLUSHALL', 'NOW') redis.call('fLuShAlL')", 0], "flush", "ok", None),
        (["SAVE"], "backup", "started", None),
        (["MAKO", "REMOVE", 2], "members", "failed", ["2"]),
        (["DEBUG", "RELOAD"], "admin", "failed", None),
        (["ACL", "LOG", "RESET"], "admin", "ok", None),
        (["MAKO", "DEFINE", "ii", ""], "restore", "ok", ["i"]),
        (["FT.CONFIG", "SET", "timeout", "x"], "parameters", "failed", ["search-timeout"]),
        (["FT.DROPINDEX", "i"], "indexes", "failed", ["i"]),
        (["ACL", "DELUSER", "bob"], "users", "ok", ["bob"]),
    ]:
        attempt(admin, *words)
        assert log.take("event", "outcome", "arguments") == [tuple(expected)], words


@pytest.mark.parametrize("context", ["toplevel", "multi", "lua"])
def test_indexes_and_the_parameters_of_search(admin, log, context):
    for line, *expected in [
        ("FT.CREATE i SCHEMA hidden TEXT", ("indexes", ["i"])),
        ("FT.ALTER i SCHEMA ADD other TAG", ("indexes", ["i"])),
        ("FT.ALIASADD current i", ("indexes", ["current", "i"])),
        ("FT.SYNUPDATE i group hidden word", ("indexes", ["i"])),
        ("FT.DICTADD words hidden", ("indexes", ["words"])),
        ("FT.DROPINDEX i DD", ("indexes", ["i", "DD"])),
        ("FT.CONFIG set MINPREFIX 3", ("parameters", ["search-min-prefix"])),
        ("SWAPDB 0 1", ("flush", ["0", "1"])),
        ("SLOWLOG RESET", ("admin", None)),
        ("FT.CONFIG GET *",),
        ("FT.SUGADD key hidden 1",),
        ("SLOWLOG LEN",),
    ]:
        if context == "multi":
            admin.pipeline().execute_command(*line.split()).execute()
        else:
            admin.execute_command(*["EVAL", "return redis.call(unpack(ARGV))", 0] * (context == "lua"), *line.split())
        lines = [each for each in log.take("event", "arguments", "outcome", "context") if each[0] != "login"]
        assert lines == [(*each, "ok", context) for each in expected], line


def test_no_audited_command_bypasses_the_dispatcher_or_the_check_in_scripts():
    in_scripts = script_commands({}, has_server=True)
    audited = [route for route in Routes().by_name.values() if event_of(route, [b"", b"SET", b"SET"])]
    assert {route.name for route in audited if route.kind != OTHER} == set()
    for command in (in_scripts[route.name.encode()] for route in audited if route.name != "MIGRATE"):
        assert command.is_forbidden or (command.may_be_audited and not command.is_plain), command.name


def test_a_refused_retirement_is_one_denial_of_its_own_command(server, admin, log):
    admin.execute_command("ACL", "SETUSER", "bob", "+mako|archive")
    bob = server.client(username="bob", password="hidden-bob")
    log.take()
    attempt(bob, "MAKO", "ARCHIVE", "FORGET", "daily")
    assert log.take("event", "command", "outcome", "arguments") == [
        ("denied", "MAKO ARCHIVE", "denied", ["FORGET", "daily"])
    ]


def test_denials_and_failed_logins(server, admin, log):
    with server.connect() as stranger:
        stranger.sendall(b"GET a\r\n")
        assert stranger.recv(100).startswith(b"-NOAUTH")
    bob = server.client(username="bob", password="hidden-bob")
    for words in ["FLUSHALL"], ["GET", "a"], ["PUBLISH", "a", "b"], ["EVAL", "redis.call('GET', 'a')", 0]:
        attempt(bob, *words)
    for words in ["MAKO", "RANGE", "a", "z"], ["AUTH", "default", "wrong"], ["HELLO", 3, "AUTH", "nobody", "wrong"]:
        attempt(bob, *words)
    with pytest.raises(redis.RedisError):
        bob.pipeline().set("bob:1", 1).get("a").execute()
    assert log.take("user", "command", "outcome", "reason", "context") == [
        ("default", "GET", "denied", "auth", "toplevel"),
        ("bob", "AUTH", "ok", None, None),
        ("bob", "FLUSHALL", "denied", "command", "toplevel"),
        ("bob", "GET", "denied", "key", "toplevel"),
        ("bob", "PUBLISH", "denied", "channel", "toplevel"),
        ("bob", "GET", "denied", "key", "lua"),
        ("bob", "MAKO RANGE", "denied", "key", "toplevel"),
        ("default", "AUTH", "failed", None, None),
        ("bob", "AUTH", "ok", None, None),  # redis-py connects again after WRONGPASS
        ("(redacted)", "AUTH", "failed", None, None),
        ("bob", "AUTH", "ok", None, None),
        ("bob", "GET", "denied", "key", "multi"),
    ]


def test_a_block_names_the_user_and_outcome_of_each_command(admin, log):
    def block(*commands):
        for words in ["MULTI"], *commands, ["EXEC"]:
            attempt(admin, *words)
        return [line for line in log.take("user", "command", "outcome", "database") if line[1] != "AUTH"]

    assert block(["CONFIG", "SET", "timeout", "x"], ["SELECT", 3], ["AUTH", "bob", "hidden-bob"], ["FLUSHDB"]) == [
        ("default", "CONFIG SET", "failed", None),
        ("bob", "FLUSHDB", "ok", 3),
    ]
    assert block(["FLUSHDB"], ["NONSENSE"]) == [("bob", "FLUSHDB", "aborted", 3)]
    assert block(["SET", "bob:1", 1]) == []


def test_a_client_that_takes_no_reply_leaves_a_line(server, log):
    with server.connect() as connection:
        connection.sendall(b"AUTH hidden-root\r\nCLIENT REPLY OFF\r\nFLUSHALL\r\nCONFIG SET timeout x\r\n")
    wait_for(lambda: len(log.lines()) == 3, "all commands have run")
    assert log.take("command", "outcome")[1:] == [("FLUSHALL", "ok"), ("CONFIG SET", "failed")]


def test_http_requests_are_those_of_their_user_and_address(server, admin, log):
    http = Http(server.settings["nodes"]["n1"]["http_port"])
    assert http("GET", "/kv/a").status == http("GET", "/kv/a", None, basic("bob", "wrong")).status == 401
    assert http("PUT", "/kv/a", "hidden", basic("bob", "hidden-bob")).status == 403
    assert all(line["address"].startswith("127.0.0.1:") for line in log.lines())
    assert log.take() == [
        ("denied", "default", "HELLO", "denied"),
        ("login", "bob", "AUTH", "failed"),
        ("login", "bob", "AUTH", "ok"),
        ("denied", "bob", "SET", "denied"),
    ]


def test_backups_and_restores(server, admin, log, tmp_path):
    admin.set("key", "hidden")
    ctl("--port", server.port, "-a", "hidden-root", "backup", tmp_path / "backup")
    assert log.take("event", "command").count(("backup", "MAKO BACKUP")) == 1
    ctl("--port", server.port, "-a", "hidden-root", "restore", "--replace", tmp_path / "backup")
    assert {("restore", "MAKO RESTORE"), ("flush", "FLUSHALL")} <= set(log.take("event", "command"))


def test_exports_and_migrations(server, admin, log, tmp_path, new_server):
    admin.set("hidden", "hidden")
    for action in ("export", "import"):
        words = [action, str(tmp_path / "dump.rdb"), "--port", str(server.port), "--password", "hidden-root"]
        assert rdb_tool.main(words + ["--replace"] * (action == "import")) == 0
        assert log.take("event", "user").count(("export", "default")) == (action == "export")
    target = new_server(parameters={"requirepass": "hidden"}, settings={"disk_ballast_bytes": 0}).start()
    assert admin.migrate("127.0.0.1", target.port, "hidden", 0, 60_000, auth="hidden")
    assert log.take("event", "command", "arguments") == [("export", "MIGRATE", ["127.0.0.1", str(target.port)])]
    with pytest.raises(redis.ResponseError, match="cannot be part of a transaction"):  # so a script cannot hide one
        admin.eval("return redis.call('MIGRATE', '127.0.0.1', ARGV[1], 'key', 0, 1000)", 0, target.port)


@pytest.mark.parametrize("protocol", [2, 3])
def test_reads_of_secrets(server, admin, log, protocol):
    admin.execute_command("ACL", "SETUSER", "locked")
    client = server.client(password="hidden-root", protocol=protocol)
    log.take()
    for line, *expected in [
        ("CONFIG GET requirepass", ["requirepass"]),
        ("CONFIG GET *", ["requirepass"]),
        ("CONFIG GET masterauth maxmemory",),
        ("ACL GETUSER bob", ["bob"]),
        ("ACL GETUSER locked",),
        ("ACL LIST", None),
    ]:
        client.execute_command(*line.split())
        assert log.take("event", "arguments") == [("secrets", each) for each in expected], line
    admin.pipeline().config_get("req*").execute()
    assert ("secrets", "multi") in log.take("event", "context")
    assert "hidden" not in log.path.read_text()


def test_a_start_logs_what_its_configuration_changes(server, log):
    def restart(*arguments):
        server.stop()
        server.arguments = list(arguments)
        server.start()
        return dict(log.take("event", "arguments"))

    assert restart() == {}
    assert restart("--requirepass", "hidden-new")["parameters"] == ["requirepass"]
    more = ("--user", "eve", "on", ">hidden", "--maxmemory", "1gb")
    assert restart("--requirepass", "hidden-new", *more) == {"users": ["eve"], "parameters": ["maxmemory"]}
    assert restart("--requirepass", "hidden-new", *more[-2:]) == {"users": ["eve"]}
    assert {line["command"] for line in log.lines()} == {"start"} and "hidden" not in log.path.read_text()


def test_standard_output_may_be_a_socket(tmp_path):
    """It is one under systemd. A reader that stalls loses lines, and stops no client."""
    (port,), (journal, output) = free_ports(1), socket.socketpair()
    words = ["--port", str(port), "--dir", tmp_path, "--audit-log", "/dev/stdout", "--logfile", "/dev/stderr"]
    own_log, errors = socket.socketpair()
    with output, errors:
        process = subprocess.Popen([sys.executable, "-m", "makoredis", *words], cwd=ROOT, stdout=output, stderr=errors)
    try:
        with journal, own_log, journal.makefile() as lines, own_log.makefile() as own_lines:
            assert any("ready on" in line for line in own_lines)
            client = redis.Redis(port=port, socket_timeout=60)
            for _ in range(2000):
                client.slowlog_reset()
            assert json.loads(lines.readline())["command"] == "SLOWLOG RESET"
            assert any(json.loads(line)["event"] == "gap" for line in lines)
    finally:
        process.kill()
        process.wait()


def test_no_password_or_value_appears_and_no_text_forges_a_line(server, admin, log):
    hashed = sha256(b"hidden").hexdigest()
    forged = b'x"}\n{"event":"forged"}\r\xe2\x80\xa8\xff\x00\x1b'
    for words in [
        ["ACL", "SETUSER", "eve", "hidden"],
        ["ACL", "SETUSER", ">hidden"],
        ["ACL", "SETUSER", "eve on >hidden ~*"],
        ["ACL", "DELUSER", "nobody", ">hidden"],
        ["ACL", "SETUSER", "eve", "(>hidden)"],
        ["ACL", "SETUSER", "eve", f"#{hashed}", f"!{hashed}", ">hidden", "<hidden"],
        ["CONFIG", "SET", "masterauth", "hidden", "masteruser", "hidden"],
        ["CONFIG", "SET", "hidden", "requirepass"],
        ["CONFIG", "SET", "maxmemory", "hidden"],
        ["AUTH", "hidden"],
        ["AUTH", "hidden-bob", "bob"],
        ["AUTH", "hidden-bob-mistyped", "bob"],
        ["HELLO", 3, "AUTH", "hidden-elsewhere", "bob"],
        ["FUNCTION", "LOAD", LIBRARY + "\nerror('hidden')"],
        ["MAKO", "JOIN", "ADD", "hidden", "hidden"],
        ["AUTH", forged, "hidden"],
        ["AUTH", "x" * 100_000, "hidden"],
        ["ACL", "DELUSER", forged, *range(1000)],
    ]:
        admin.ping()  # after WRONGPASS, it logs in again
        log.take()
        attempt(admin, *words)
        assert len(log.take()) == 1, words
    text = log.path.read_bytes().decode("ascii")
    assert "hidden" not in text and hashed not in text
    assert all(line.isprintable() and len(line) < 1000 for line in text.split("\n"))


def test_the_file_can_be_rotated(admin, log):
    log.path.rename(log.path.with_suffix(".1"))
    admin.flushall()
    assert [line["command"] for line in log.lines()] == ["FLUSHALL"]
    log.path.write_bytes(b"")
    admin.flushdb()
    assert [line["command"] for line in log.lines()] == ["FLUSHDB"]


def test_a_flood_is_counted_and_hides_nobody_else(server, admin, log):
    with server.connect() as flood, flood.makefile("rb") as replies:
        flood.sendall(b"".join(encode_command([b"AUTH", b"user%d" % number, b"x"]) for number in range(3000)))
        assert all(replies.readline().startswith(b"-WRONGPASS") for _ in range(3000))
    wait_for(lambda: sum(line.get("lost", 0) for line in log.lines()) == 3000 - SOURCE_FAILURES_MAX, "the gap shows")
    assert log.take("event").count(("login",)) == SOURCE_FAILURES_MAX
    attempt(server.client(username="bob", password="hidden-bob"), "FLUSHALL")
    admin.flushall()
    assert log.take("user", "outcome") == [("bob", "ok"), ("bob", "denied"), ("default", "ok")]


def test_a_full_disk_leaves_whole_lines_and_a_gap(new_server, log):
    """A limit on the size of files stands in for it. The audit log is by far the node's longest."""
    log.path.write_bytes(b"{%b}\n" % (b" " * 4_000_000))
    server = new_server(parameters={"audit-log": log.path}, settings={"disk_ballast_bytes": 0}).start()
    client, before = server.client(), resource.prlimit(server.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (log.path.stat().st_size + 20, before[1]))
    assert client.flushall() and client.flushall() and client.set("key", 1)
    resource.prlimit(server.pid, resource.RLIMIT_FSIZE, before)
    client.flushdb()
    assert log.take("event", "lost")[1:] == [("gap", 2), ("flush", None)]
    assert server.output().count("loses lines") == 1


def test_logins_leave_the_reserve_of_the_data_directory_alone(new_server, log):
    settings = {"disk_free_bytes_min": 1 << 50, "disk_ballast_bytes": 0}
    server = new_server(parameters={"audit-log": log.path, "requirepass": "secret"}, settings=settings).start()
    server.client(password="secret").config_set("timeout", 60)
    assert log.take("event", "reasons")[-2:] == [("gap", {"the disk is short of space": 1}), ("parameters", None)]


def test_the_log_stays_on_after_a_rewrite_of_the_configuration(server, admin, log):
    admin.config_rewrite()
    assert load_config(server.folder / "config.yml").parameters["audit-log"] == str(log.path)


def test_a_client_cannot_move_the_file_and_a_bad_path_stops_the_start(new_server, admin, tmp_path):
    with pytest.raises(redis.ResponseError, match="immutable"):
        admin.config_set("audit-log", "")
    output = new_server(parameters={"audit-log": tmp_path / "missing/audit.log"}).start_refused()
    assert "audit-log" in output and "No such file or directory" in output and "Traceback" not in output
