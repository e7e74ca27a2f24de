"""Only data causes eviction or OOM. Everything else has an account and a limit of its own."""

import fcntl
import os
import signal
import socket
import sys
import termios
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import redis

from makoredis.command_line import main
from makoredis.data.database import COUNTED_USES_MAX
from makoredis.data.sizes import USE_BYTES
from resp.encode import encode_command
from tests.cluster.memory.test_cold_values import anonymous_bytes
from tests.cluster.processes import wait_for
from tests.compat.conftest import redis_server as redis_server
from tests.forked_process import pause
from tests.network.test_eviction import counted

MB = 1 << 20
CACHE = {"maxmemory": "16mb", "maxmemory-policy": "allkeys-lru"}


def fill(client, count, size, key_size=0):
    step = max(1, min(1000, MB // 2 // size))
    for start in range(0, count, step):
        client.mset({b"%0*d" % (key_size, number): b"x" * size for number in range(start, min(count, start + step))})


def send(sock, *words):
    sock.sendall(encode_command([word if isinstance(word, bytes) else str(word).encode() for word in words]))


def write_for_a_while(client, seconds=0.7):
    """Longer than a rise is doubted. Each write is a turn in which keys could go."""
    until = client.info("server")["server_time_usec"] + seconds * 1e6
    wait_for(lambda: client.set("0", "x") and client.info("server")["server_time_usec"] > until, "time passes")


def test_a_reply_that_is_read_late_evicts_no_cold_key(new_server):
    server = new_server(durability="interval", parameters={**CACHE, "cold-values": "yes"}).start()
    client = server.client()
    fill(client, 2000, 20_000)
    with server.connect() as slow:
        send(slow, "MGET", *range(1, 1201))
        wait_for(lambda: client.info("memory")["mem_account_clients"] > 24e6, "the reply waits")
        write_for_a_while(client)
        assert client.dbsize() == 2000


def _unread_reply(connect):
    send(connect(), "MGET", *[1] * 400)


def _unfinished_request(connect):
    connect().sendall(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$30000000\r\n" + bytes(20 * MB))


def _open_transaction(connect):
    sock = connect()
    send(sock, "MULTI")
    for _ in range(20):
        send(sock, "SET", "k", bytes(MB))


def _commands_behind_a_blocked_one(connect):
    sock = connect()
    send(sock, "BLPOP", "nothing", 0)
    for _ in range(20):
        send(sock, "SET", "k", bytes(MB))


def _slow_subscribers(connect):
    for sock in (connect(), connect(), connect()):
        send(sock, "SUBSCRIBE", "news")
        sock.recv(100)
    publisher = connect()
    for _ in range(28):
        send(publisher, "PUBLISH", "news", bytes(MB))
        publisher.recv(100)


def _reply_of_a_write(connect):
    send(connect(), "EVAL", "redis.call('SET', '0', 'x') return string.rep('x', 20000000)", 0)


@pytest.mark.parametrize(
    "hold",
    [_unread_reply, _unfinished_request, _open_transaction, _commands_behind_a_blocked_one, _slow_subscribers,
     _reply_of_a_write],
)  # fmt: skip
def test_what_a_client_holds_is_no_data(new_server, hold):
    server = new_server(durability="interval", parameters=CACHE).start()
    client = server.client()
    fill(client, 200, 50_000)
    with ExitStack() as sockets:
        hold(lambda: sockets.enter_context(server.connect()))
        wait_for(lambda: client.info("memory")["mem_account_clients"] > 15 * MB, "it is held")
        write_for_a_while(client)
        assert client.dbsize() == 200
        assert counted(client) > 8 * MB, "the data is not hidden either"


def test_cold_keys_are_not_evicted_in_vain_and_writers_do_not_hang(new_server):
    client = new_server(durability="interval", parameters={**CACHE, "cold-values": "yes"}).start().client()
    fill(client, 100, 20_000)
    client.config_set("maxmemory", 1)

    def is_refused():
        with suppress(redis.OutOfMemoryError):
            return not client.set(0, "x" * 20_000)
        return True

    wait_for(is_refused, "writes are refused", 20)
    assert client.dbsize() == 100
    with pytest.raises(redis.OutOfMemoryError, match="raise maxmemory or delete keys"):
        client.set(0, "x")
    assert client.delete(1) and client.config_set("maxmemory", "16mb") and client.set(0, "x")


def test_cold_keys_are_evicted_when_they_fill_the_memory(new_server):
    parameters = {**CACHE, "maxmemory": "3mb", "cold-values": "yes"}
    client = new_server(durability="interval", parameters=parameters).start().client()
    fill(client, 4000, 5000, 1000)
    wait_for(lambda: counted(client) < 3.1 * MB, "it is within the limit")
    assert 500 < client.dbsize() < 3000


@pytest.mark.parametrize(("count", "key_size", "size"), [(100_000, 8, 8), (60_000, 200, 400), (400, 8, 100_000)])
def test_the_accounts_add_up_to_the_anonymous_memory(new_server, count, key_size, size):
    server = new_server(durability="memory").start()
    client = server.client()

    def total():
        return sum(size for name, size in client.info("memory").items() if name.startswith("mem_account_"))

    empty, empty_anonymous = total(), anonymous_bytes(server.pid)
    fill(client, count, size, key_size)
    assert total() == pytest.approx(anonymous_bytes(server.pid), rel=0.2)
    grown, log = anonymous_bytes(server.pid) - empty_anonymous, client.info("memory")["mem_account_log"]
    uses = sys.getsizeof(dict.fromkeys(range(count))) - USE_BYTES * COUNTED_USES_MAX if count > COUNTED_USES_MAX else 0
    assert total() - empty > 0.8 * (grown - uses), "only a part of a large table of uses is counted"
    assert total() - empty < 1.2 * grown + log / 2, "the log's account includes names that keys share"


@pytest.mark.parametrize("kind", ["makoredis", pytest.param("redis", marks=pytest.mark.redis)])
def test_maxmemory_clients_closes_the_largest(new_server, request, kind):
    if kind == "redis":
        family, address = socket.AF_UNIX, str(request.getfixturevalue("redis_server"))
        client = redis.Redis(unix_socket_path=address, single_connection_client=True)
    else:
        server = new_server(durability="memory").start()
        family, address, client = socket.AF_INET, ("127.0.0.1", server.port), server.client()

    def holding(name, size, *, is_protected=False):
        sock = stack.enter_context(socket.socket(family))
        sock.connect(address)
        for words in (("CLIENT", "SETNAME", name), ("CLIENT", "NO-EVICT", "on" if is_protected else "off")):
            send(sock, *words)
            sock.recv(100)
        with suppress(ConnectionError):
            sock.sendall(b"*2\r\n$4\r\nECHO\r\n$%d\r\n%b" % (size + 10, bytes(size)))

    def sizes():
        return {each["name"]: int(each["tot-mem"]) for each in client.client_list() if each["name"]}

    with ExitStack() as stack:
        stack.callback(client.config_set, "maxmemory", 0, "maxmemory-clients", 0)
        client.config_resetstat()
        holding("small", 1 * MB)
        holding("large", 4 * MB)
        holding("protected", 5 * MB, is_protected=True)
        wait_for(lambda: sum(sizes().values()) >= 10 * MB, "all has arrived")
        client.config_set("maxmemory-clients", "8%")
        assert len(sizes()) == 3, "a percentage of no limit is none"
        client.config_set("maxmemory", 100 * MB)
        wait_for(lambda: sizes().keys() == {"small", "protected"}, "the largest that may go is closed")
        holding("late", 20 * MB)
        wait_for(lambda: client.info("stats")["evicted_clients"] == 2, "the next one is closed")
        assert sizes().keys() == {"small", "protected"}
        client.config_resetstat()
        assert client.info("stats")["evicted_clients"] == 0


def test_a_reader_beyond_its_output_limit_costs_no_other_client(new_server):
    limits = {"maxmemory-clients": "10mb", "client-output-buffer-limit": "normal 3mb 0 0"}
    server = new_server(durability="memory", parameters=limits).start()
    client = server.client()
    client.set("large", bytes(5 * MB))
    with server.connect() as writer, server.connect() as reader:
        writer.sendall(b"*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$%d\r\n%b" % (7 * MB + 10, bytes(7 * MB)))
        wait_for(lambda: any(int(each["tot-mem"]) > 7 * MB for each in client.client_list()), "the value has arrived")
        send(reader, "GET", "large")
        wait_for(lambda: client.info("clients")["connected_clients"] < 3, "a client is closed")
        writer.sendall(bytes(10) + b"\r\n")
        assert writer.recv(100) == b"+OK\r\n" and client.info("stats")["evicted_clients"] == 0


def test_maxmemory_clients_spares_a_loader_and_a_long_transaction(new_server):
    client = new_server(durability="sync", parameters={"maxmemory-clients": "3mb"}).start().client()
    loader = client.pipeline(transaction=False)
    for number in range(1500):
        loader.set(number % 50, bytes(20_000))
    assert all(loader.execute())
    block = client.pipeline()
    for number in range(15_000):
        block.set(number, 1)
    assert all(block.execute()) and client.info("stats")["evicted_clients"] == 0


def test_replies_of_one_turn_stay_near_maxmemory_clients(new_server):
    server = new_server(durability="memory", parameters={"maxmemory-clients": "12mb"}).start()
    client = server.client()
    client.setrange("large", 10 * MB, "x")

    def peak_bytes():
        return int(Path(f"/proc/{server.pid}/status").read_text().split("VmHWM:")[1].split()[0]) << 10

    with ExitStack() as stack:
        sockets, before = [stack.enter_context(server.connect()) for _ in range(40)], peak_bytes()
        wait_for(lambda: client.info("clients")["connected_clients"] == 41, "all are connected")
        pause(server.pid)
        for sock in sockets:
            send(sock, "GET", "large")
        wait_for(lambda: not any(any(fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4))) for sock in sockets), "all arrive")
        os.kill(server.pid, signal.SIGCONT)
        wait_for(lambda: client.info("stats")["evicted_clients"] == 39, "all but one are closed")
        assert sorted(sock.recv(1) for sock in sockets) == [b""] * 39 + [b"$"]
        print(f"the peak has risen by {(peak_bytes() - before) / MB:.0f} MB")
        assert peak_bytes() - before < 50 * MB


def test_cold_values_that_were_set_at_run_time_hold_from_the_start_on(new_server):
    server = new_server(durability="interval").start()
    client = server.client()
    client.config_set("maxmemory", "8mb", "maxmemory-policy", "allkeys-lru", "cold-values", "yes")
    fill(client, 1000, 20_000)
    client.save()
    server.kill()
    client = server.start().client()
    assert client.info("memory")["used_memory_peak"] < 16 * MB
    assert client.set("0", "x") and client.dbsize() == 1000


@pytest.mark.parametrize(
    ("options", "warning"),
    [
        ("--cold-values yes", "without maxmemory"),
        ("--cold-values yes --maxmemory 1gb --durability memory", "with durability memory"),
        ("--cold-values yes --maxmemory 1gb", ""),
    ],
)
def test_check_config_warns_of_cold_values_without_effect(capsys, monkeypatch, options, warning):
    monkeypatch.setattr("signal.signal", lambda *_: None)
    assert main(["--check-config", *options.split()]) == 0
    output = capsys.readouterr().out
    assert f"# warning: cold-values drops no value {warning}" in output if warning else "warning" not in output


def test_values_that_may_go_cold_have_their_own_account(new_server):
    client = new_server(durability="interval", parameters={"cold-values": "yes"}).start().client()

    def accounts():
        return [client.info("memory")[f"mem_account_{name}"] for name in ("values", "keys")]

    fill(client, 400, 10_000)
    assert accounts()[0] == pytest.approx(4e6, rel=0.05) and accounts()[1] < 2.5 * MB
    client.execute_command("HSETEX", "stays", "EX", 1000, "FIELDS", 1, "field", bytes(3 * MB))
    assert accounts()[0] == pytest.approx(4e6, rel=0.05) and accounts()[1] > 3 * MB
    client.config_set("cold-values", "no")
    assert accounts()[0] == 0 and accounts()[1] > 4e6 + 3 * MB


def test_the_code_that_the_first_index_loads_is_no_data(new_server):
    server = new_server(durability="interval", parameters=CACHE).start()
    for is_restart in (False, True):
        client = server.client()
        if not is_restart:
            client.execute_command("FT.CREATE", "tags", "SCHEMA", "tag", "TAG", "text", "TEXT")
        client.hset("key", mapping={"tag": "a", "text": "some words"})
        client.execute_command("FT.SEARCH", "tags", "@tag:{a} words")
        assert client.info("memory")["mem_account_keys"] < 3 * MB
        server.kill()
        server.start()


def test_eviction_keeps_up_with_requests_that_add_many_keys(new_server):
    client = new_server(durability="memory", parameters={**CACHE, "maxmemory": "3mb"}).start().client()
    for start in range(0, 15_000, 100):
        client.mset(dict.fromkeys(range(start, start + 100), bytes(400)))
    assert client.info("memory")["mem_account_keys"] < 3.3 * MB


def test_a_sample_of_a_thousand_keys_predicts_the_memory_of_many(new_server):
    """This is the recipe in docs/production.md."""
    client = new_server(durability="memory").start().client()

    def load(numbers):
        before = client.info("memory")["mem_account_keys"]
        for start in numbers[::1000]:
            client.mset({b"product:%08d" % number: bytes(100) for number in range(start, start + 1000)})
        return client.info("memory")["mem_account_keys"] - before

    sample = load(range(1000))
    assert (sample / 1000 - 200) * 120_000 == pytest.approx(sample + load(range(1000, 120_000)), rel=0.1)
