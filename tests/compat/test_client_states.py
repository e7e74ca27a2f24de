"""What a connection's state does to others and to what is recorded: MONITOR, WAIT, NO-TOUCH, CLIENT LIST."""

import re
import time

import pytest
import redis

from tests.cluster.processes import ServerProcess, wait_for
from tests.conftest import ServerFactory

MONITORED = """
"SET" "a" "b"
"GET" "a\\x00\\n\\t\\\\\\""
"MULTI"
"SET" "a" "1"
"EXEC"
"AUTH" "(redacted)" "(redacted)"
"HELLO" "2" "AUTH" "(redacted)" "(redacted)"
"SELECT" "3"
"PING"
""".strip().splitlines()


def test_monitor_shows_requests_in_the_order_of_their_execution(makoredis_server: ServerProcess) -> None:
    with makoredis_server.connect() as watcher, makoredis_server.connect() as client:
        watcher.sendall(b"MONITOR\r\n")
        assert watcher.recv(100) == b"+OK\r\n"
        for request in (
            b"SET a b",
            b'GET "a\\x00\\n\\t\\\\\\""',
            b"MULTI",
            b"SET a 1",
            b"EXEC",
            b"AUTH default secret",
            b"HELLO 2 AUTH default secret",
            b"CONFIG GET port",
            b"ACL SETUSER monitored >secret",
            b"NOSUCH",
            b"SELECT 3",
            b"PING",
        ):
            client.sendall(request + b"\r\n")
            assert client.recv(10000)
        data = b""
        while b'"PING"' not in data:
            data += watcher.recv(10000)
        client.sendall(b"ACL DELUSER monitored\r\n")
        assert client.recv(100)
    lines = data.decode().splitlines()
    for line, expected in zip(lines, MONITORED, strict=True):
        found = re.fullmatch(r"\+\d+\.\d{6} \[(\d) 127\.0\.0\.1:\d+\] (.*)", line)
        assert found is not None, line
        assert found[2] == expected
        assert found[1] == ("3" if expected in MONITORED[-2:] else "0")


def test_the_slow_log_hides_passwords(makoredis_server: ServerProcess) -> None:
    client = makoredis_server.client()
    before = client.config_get("slowlog-log-slower-than")["slowlog-log-slower-than"]
    client.config_set("slowlog-log-slower-than", 0)
    try:
        client.slowlog_reset()
        client.config_set("masterauth", "secret")
        client.execute_command("ACL", "SETUSER", "slow", ">secret")
        client.execute_command("ACL", "DELUSER", "slow")
        shown = b" ".join(entry["command"] for entry in client.slowlog_get())
        assert b"(redacted)" in shown
        assert b"secret" not in shown
    finally:
        client.config_set("slowlog-log-slower-than", before)
        client.config_set("masterauth", "")


def test_the_slow_log_shows_the_sha1_of_an_unknown_script(makoredis_server: ServerProcess) -> None:
    client = makoredis_server.client()
    before = client.config_get("slowlog-log-slower-than")["slowlog-log-slower-than"]
    client.config_set("slowlog-log-slower-than", 0)
    try:
        with pytest.raises(redis.exceptions.NoScriptError):
            client.evalsha("a" * 40, 1, "key")
        assert client.slowlog_get(1)[0]["command"] == b"EVALSHA %b 1 key" % (b"a" * 40)
    finally:
        client.config_set("slowlog-log-slower-than", before)


def test_wait_is_over_when_its_time_is(makoredis_server: ServerProcess) -> None:
    client = makoredis_server.client()
    client.set("k", 1)
    assert client.wait(0, 1000) == 0
    started = time.monotonic()
    assert client.wait(1, 60) == 0
    assert time.monotonic() - started >= 0.05
    assert client.execute_command("WAITAOF", 1, 0, 1000) == [1, 0]
    assert client.execute_command("WAITAOF", 1, 1, 60) == [1, 0]
    with client.pipeline() as pipeline:
        pipeline.set("k", 2)
        pipeline.execute_command("WAIT", 5, 0)
        assert pipeline.execute() == [True, 0]


def test_waitaof_waits_until_the_disk_is_synced(new_server: ServerFactory) -> None:
    client = new_server(durability="interval").start().client()

    def is_written_only() -> bool:
        return bool(client.set("k", 1)) and client.execute_command("WAITAOF", 0, 0, 0) == [0, 0]

    for _ in range(3):
        wait_for(is_written_only, "writes are synced at once")  # a sync may come in between
        assert client.execute_command("WAITAOF", 1, 0, 0) == [1, 0]
        assert client.execute_command("WAITAOF", 0, 0, 0) == [1, 0]
    wait_for(is_written_only, "writes are synced at once")
    assert client.execute_command("WAITAOF", 1, 0, 1) == [0, 0], "its time is over"


def test_what_is_on_no_disk_is_not_said_to_be(new_server: ServerFactory) -> None:
    client = new_server(durability="memory").start().client()
    client.set("k", 1)
    assert client.execute_command("WAITAOF", 0, 0, 0) == [0, 0]
    with pytest.raises(redis.ResponseError, match="appendonly is disabled"):
        client.execute_command("WAITAOF", 1, 0, 0)


@pytest.mark.parametrize(("mode", "said"), [("TIMEOUT", b":0\r\n"), ("ERROR", b"-UNBLOCKED client unblocked")])
def test_who_waits_for_replicas_is_blocked(makoredis_server: ServerProcess, mode: str, said: bytes) -> None:
    client = makoredis_server.client()
    with makoredis_server.connect() as waiting:
        waiting.sendall(b"CLIENT ID\r\n")
        number = int(waiting.recv(100)[1:])
        waiting.sendall(b"WAIT 5 0\r\n")
        wait_for(lambda: client.info("clients")["blocked_clients"] == 1, "it is blocked")
        assert client.execute_command("CLIENT", "UNBLOCK", number, mode) == 1
        assert waiting.recv(100).startswith(said)
    assert client.info("clients")["blocked_clients"] == 0


@pytest.mark.parametrize(
    ("request_line", "text"),
    [
        ("WAIT x 1", "value is not an integer or out of range"),
        ("WAIT 1 x", "timeout is not an integer or out of range"),
        ("WAIT 1 -1", "timeout is negative"),
        ("WAITAOF 2 0 0", "value is out of range, value must between 0 and 1"),
        ("WAITAOF 0 -1 0", "value is out of range, must be positive"),
        ("REPLICAOF 127.0.0.1 6379", "REPLICAOF is not supported"),
        ("FAILOVER", "FAILOVER is not supported"),
        ("PSYNC ? -1", "PSYNC is not supported"),
    ],
)
def test_refusals(makoredis_server: ServerProcess, request_line: str, text: str) -> None:
    with makoredis_server.client() as client, pytest.raises(redis.ResponseError, match=re.escape(text)):
        client.execute_command(*request_line.split())


def test_replicaof_no_one_is_what_it_is_already(new_server: ServerFactory) -> None:
    with new_server().start().client() as client:
        assert client.execute_command("REPLICAOF", "NO", "ONE") in (True, b"OK")


def test_no_touch(makoredis_server: ServerProcess) -> None:
    client, other = makoredis_server.client(), makoredis_server.client()
    client.set("untouched", 1)
    client.execute_command("CLIENT", "NO-TOUCH", "ON")
    time.sleep(1.1)
    assert client.get("untouched")
    assert other.object("idletime", "untouched") >= 1
    deadline = time.monotonic() + 60
    while client.touch("untouched") and other.object("idletime", "untouched"):  # a second may pass between the two
        assert time.monotonic() < deadline, "TOUCH changes nothing"


FIELDS = (
    "id addr laddr fd name age idle flags db sub psub ssub multi qbuf qbuf-free argv-mem multi-mem rbs rbp "
    "obl oll omem tot-mem events cmd user redir resp lib-name lib-ver"
)
"""What CLIENT LIST of a redis-server 7.2.4 names."""


def test_client_list_has_the_fields_of_redis(makoredis_server: ServerProcess) -> None:
    with makoredis_server.client() as client:
        assert " ".join(client.client_info()) == FIELDS


def test_a_transaction_that_runs(makoredis_server: ServerProcess) -> None:
    """CLIENT LIST shows it to itself, and nobody becomes a monitor in it."""
    with makoredis_server.connect() as connection:
        connection.sendall(b"MULTI\r\nCLIENT INFO\r\nMONITOR\r\nPING\r\nEXEC\r\n")
        data = b""
        while not data.endswith(b"+PONG\r\n"):
            data += connection.recv(10000)
    assert b" flags=x " in data and b" multi=3 " in data
    assert b"\r\n-ERR MONITOR isn't allowed for DENY BLOCKING client\r\n" in data


def test_client_list_shows_what_clients_are_in(makoredis_server: ServerProcess) -> None:
    client = makoredis_server.client()
    with makoredis_server.connect() as connection:
        for request in (
            b"CLIENT SETNAME seen",
            b"CLIENT TRACKING ON",
            b"CLIENT NO-TOUCH ON",
            b"SUBSCRIBE a",
            b"PSUBSCRIBE b*",
        ):
            connection.sendall(request + b"\r\n")
            assert connection.recv(1000)
        (line,) = [line for line in client.client_list() if line["name"] == "seen"]
    assert set(line["flags"]) == {"P", "t", "T"}
    assert (line["sub"], line["psub"], line["ssub"], line["redir"], line["user"]) == ("1", "1", "0", "0", "default")


def test_flags_of_who_tracks(makoredis_server: ServerProcess) -> None:
    """As in Redis: `t` with `B` who is told of all keys, with `R` whose messages go to a client that is gone."""
    client = makoredis_server.client(protocol=3)
    client.execute_command("CLIENT", "TRACKING", "ON", "BCAST")
    assert client.client_info()["flags"] == "tB"
    client.execute_command("CLIENT", "TRACKING", "OFF")
    with makoredis_server.client() as target:
        client.execute_command("CLIENT", "TRACKING", "ON", "REDIRECT", target.client_id())
    client.get("tracked")
    makoredis_server.client().set("tracked", 1)
    wait_for(lambda: client.client_info()["flags"] == "tR", "it knows that nobody is told")
