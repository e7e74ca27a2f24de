"""Commands that run in batches do what they would do one by one."""

import select
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from makoredis.cluster.node import open_node
from makoredis.cluster.settings import NodeSettings
from makoredis.data.access import Access
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ParameterTable
from makoredis.server.execute.limits import COMMANDS_MAX
from makoredis.server.server import Server
from makoredis.storage import disk
from resp.encode import encode_command
from tests.unit.server.clients import Client, start_up


class Defect(Exception):
    pass


Request = tuple[bytes, ...]
MakeServer = Callable[..., Server]
REPLICATED = NodeSettings(listen=("127.0.0.1", 0), tick_seconds=0.01)
"""A cluster that has one member so far."""


def is_saving(node) -> bool:
    """The first checkpoint is a job. While the disk thread writes it, a turn cannot answer its own requests."""
    jobs = (each.is_requested or each.is_running or not each.is_clean() for each in node.keepers.checkpointers())
    return any(jobs) or not node.disk.is_idle or bool(node.disk._completed)


@pytest.fixture
def make_server(tmp_path: Path) -> Iterator[MakeServer]:
    servers: list[Server] = []

    def make(durability: str = "memory", directory: str = "", **parameters: str) -> Server:
        table = ParameterTable()
        for name, value in parameters.items():
            table.set_at_start(name.replace("_", "-"), value)
        config = Config(table)
        path = tmp_path / (directory or f"data{len(servers)}")
        durability, settings = ("sync", REPLICATED) if durability == "replicated" else (durability, NodeSettings())
        server = Server(config, partial(open_node, path, durability, 16, config.data, lambda text: None, settings))
        node = server.node
        if server.node.disk_fd is not None:
            server.reactor.epoll.register(server.node.disk_fd, select.EPOLLIN)
        servers.append(server)
        start_up(server, lambda: all(group.is_serving() for group in node.shards.groups.values()))
        start_up(server, lambda: not is_saving(node))
        return server

    yield make
    for server in servers:
        server.saves_at_stop = False
        server.close()


@pytest.fixture
def one_moment(monkeypatch: pytest.MonkeyPatch) -> None:
    """All servers have the same time, so that they set the same deadlines."""
    now_ns = time.time_ns()
    monkeypatch.setattr(time, "time_ns", lambda: now_ns)
    monkeypatch.setattr("makoredis.server.turn.clock.time", lambda: now_ns / 1e9)


@pytest.fixture
def quick_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """The loop waits for its writes, however busy the machine is: a turn that has requests answers them."""
    monkeypatch.setattr(disk, "DIRECT_SECONDS_MAX", 60.0)


def one_by_one(server: Server) -> Server:
    """Every command goes through the dispatcher, as it does while a client monitors."""
    server.conditions.refresh = lambda: None
    server.conditions.is_special = True
    return server


def counters(server: Server) -> dict[str, tuple[int, ...]]:
    return {"lookups": (server.stats.hits, server.stats.misses)} | {
        name: (route.calls, route.failed, route.rejected)
        for name, route in server.routes.by_name.items()
        if route.calls or route.rejected
    }


def contents(client: Client) -> tuple[list[bytes], bytes]:
    """Every key with what it holds and when it expires; of collections also the encoding that clients see."""
    names = sorted(client.server.node.spaces()[0].databases[0].keys())
    looks = ((b"DUMP",), (b"PEXPIRETIME",), (b"OBJECT", b"ENCODING"))
    return names, client.ask(*[(*look, name) for name in names for look in looks])


@pytest.mark.parametrize("durability", ["sync", "replicated"])
def test_answers_wait_for_the_entry_whoever_writes_it(
    make_server: MakeServer, monkeypatch: pytest.MonkeyPatch, durability: str
) -> None:
    server = make_server(durability)
    clients = [Client(server) for _ in range(4)]
    clients[0].ask((b"SET", b"a", b"1"))
    may_write = threading.Event()
    store, write = server.node.store, server.node.store.write
    monkeypatch.setattr(store, "write", lambda *args, **kwargs: may_write.wait(60) and write(*args, **kwargs))
    monkeypatch.setattr(server.node.disk, "average_write_seconds", 1.0)  # so the thread does it
    for client in clients:
        client.send([(b"SET", b"a", b"2")])
    server.reactor.turn(0.001)
    clients[0].send([(b"GET", b"a")])
    for _ in range(5):
        server.reactor.turn(0.001)
    for client in clients:
        with pytest.raises(TimeoutError):
            client.socket.recv(100)
    may_write.set()
    assert [client.receive() for client in clients] == [b"+OK\r\n$1\r\n2\r\n", *[b"+OK\r\n"] * 3]


@pytest.mark.usefixtures("quick_disk")
def test_who_leaves_while_the_next_entry_gathers_is_answered(make_server: MakeServer) -> None:
    server = make_server("sync")
    server.node.main_group().gathering.seconds = 0.05
    clients = [Client(server) for _ in range(4)]
    for client in clients:
        client.send([(b"SET", b"a", b"1")])
    server.reactor.turn()
    assert [client.socket.recv(100) for client in clients] == [b"+OK\r\n"] * 4
    for client in clients[:3]:
        client.send([(b"SET", b"a", b"2")])
    server.reactor.turn()
    assert server.node.main_group().gathering.is_on, "the fourth may come back"
    with pytest.raises(TimeoutError):
        clients[0].socket.recv(100)
    clients[0].socket.shutdown(socket.SHUT_WR)
    assert clients[0].receive() == b"+OK\r\n"
    assert clients[0].socket.recv(100) == b""


@pytest.mark.usefixtures("quick_disk")
def test_an_entry_waits_until_all_clients_of_the_last_one_are_back(make_server: MakeServer) -> None:
    server = make_server("sync")
    shard = server.node.main_group()
    shard.gathering.seconds = 10
    clients = [Client(server) for _ in range(4)]
    increment = [(b"INCR", b"a")]
    for client in clients:
        client.send(increment)
    server.reactor.turn()
    assert [client.socket.recv(100) for client in clients] == [b":%d\r\n" % number for number in (1, 2, 3, 4)]
    index = shard.applied_index
    for client in clients[:3]:
        client.send(increment)
        server.reactor.turn()
    assert shard.gathering.is_on and shard.applied_index == index
    clients[3].send(increment)
    server.reactor.turn()
    assert [client.socket.recv(100) for client in clients] == [b":%d\r\n" % number for number in (5, 6, 7, 8)]
    assert shard.applied_index == index + 1


@pytest.mark.usefixtures("quick_disk")
def test_who_goes_on_before_the_first_request_has_run_keeps_its_order(make_server: MakeServer) -> None:
    server = make_server("sync")
    server.node.main_group().gathering.seconds = 10
    clients = [Client(server) for _ in range(4)]
    for client in clients:
        client.send([(b"SET", b"a", b"0")])
    server.reactor.turn()
    assert [client.socket.recv(100) for client in clients] == [b"+OK\r\n"] * 4
    clients[0].send([(b"SET", b"a", b"1")])
    server.reactor.turn()
    clients[0].send([(b"APPEND", b"a", b"2"), (b"GET", b"a")])
    server.node.main_group().gathering.seconds = 0
    server.node.main_group().gathering.end()
    assert clients[0].receive() == b"+OK\r\n:2\r\n$2\r\n12\r\n"


KEYS = st.sampled_from((b"a", b"b", b"{a}c", b"list", b"hash", b"set", b"sorted", b"vectors"))
SMALL = st.sampled_from((b"", b"x", b"y", b"zz", b"1", b"7", b"-3", b"9223372036854775806", b"v" * 70, b"w" * 2000))
SCORES = st.sampled_from((b"0", b"-0", b"1", b"1.5", b"inf", b"nan", b"NX", b"x"))
INDEXES = st.sampled_from((b"0", b"1", b"-1", b"-2", b"99", b"x"))
ARGUMENTS: dict[bytes, tuple[st.SearchStrategy[bytes], ...]] = {
    b"GET": (KEYS,),
    b"SET": (KEYS, SMALL),
    b"INCR": (KEYS,),
    b"LPUSH": (KEYS, SMALL),
    b"RPUSH": (KEYS, SMALL),
    b"LPOP": (KEYS,),
    b"RPOP": (KEYS,),
    b"SADD": (KEYS, SMALL),
    b"HSET": (KEYS, SMALL, SMALL),
    b"ZADD": (KEYS, SCORES, SMALL),
    b"MSET": (KEYS, SMALL, KEYS, SMALL),
    b"APPEND": (KEYS, SMALL),
    b"HGET": (KEYS, SMALL),
    b"PERSIST": (KEYS,),
    b"DEL": (KEYS,),
    b"EXPIRE": (KEYS, st.sampled_from((b"100000", b"100000", b"0", b"-1", b"x", b"9223372036854775806"))),
    b"SPOP": (KEYS,),
    b"SRANDMEMBER": (KEYS,),
    b"ZPOPMIN": (KEYS,),
    b"ZPOPMAX": (KEYS,),
    b"LRANGE": (KEYS, INDEXES, INDEXES),
    b"HGETALL": (KEYS,),
    b"PFADD": (KEYS, SMALL),
    b"PFCOUNT": (KEYS,),
    b"PING": (),
    b"VRANDMEMBER": (KEYS,),
    b"VSIM": (KEYS, st.just(b"ELE"), st.sampled_from((b"1", b"2", b"3", b"x"))),
}
SETUP: tuple[Request, ...] = (
    (b"RPUSH", b"list", b"1", b"2", b"3"),
    (b"HSET", b"hash", b"x", b"1"),
    (b"SADD", b"set", b"1", b"2", b"3", b"x", b"5"),
    (b"ZADD", b"sorted", b"1", b"x", b"2", b"y", b"2", b"z"),
    (b"SET", b"b", b"5", b"PXAT", b"99999999999999"),
    *((b"VADD", b"vectors", b"VALUES", b"2", b"1", name, name) for name in (b"1", b"2", b"3")),
)


@st.composite
def runs(draw: st.DrawFn) -> list[Request]:
    """Requests of one command: for one key or for several, now and then with one argument more."""
    name = draw(st.sampled_from(sorted(ARGUMENTS)))
    key = draw(st.one_of(st.none(), KEYS))
    requests = []
    for _ in range(draw(st.integers(1, 8))):
        arguments = [draw(strategy) for strategy in ARGUMENTS[name]]
        if key is not None and arguments:
            arguments[0] = key
        more = draw(st.sampled_from(((),) * 12 + ((b"1",), (b"x", b"y"))))
        requests.append((name, *arguments, *more))
    return requests


@pytest.mark.usefixtures("one_moment")
@pytest.mark.parametrize("durability", ["memory", "interval", "replicated"])
def test_together_as_one_by_one(make_server: MakeServer, durability: str) -> None:
    together, apart = Client(make_server(durability)), Client(one_by_one(make_server()))

    @settings(max_examples=20, deadline=None)
    @given(st.lists(runs(), min_size=1, max_size=8))
    def compare(pipelines: list[list[Request]]) -> None:
        for client in (together, apart):
            client.server.node.rng.seed(1)
        mixed = [request for pipeline in pipelines for request in pipeline]
        transaction = [(b"MULTI",), *mixed, (b"EXEC",)]
        reset = ((b"FLUSHALL",), (b"CONFIG", b"RESETSTAT"))
        for requests in (reset, SETUP, *pipelines, mixed, SETUP, transaction):
            assert together.ask(*requests) == apart.ask(*requests)
        assert counters(together.server) == counters(apart.server)
        assert together.server.stats.errors == apart.server.stats.errors
        assert contents(together) == contents(apart)

    compare()


AMONG_CLIENTS = (b"SPOP", b"SRANDMEMBER", b"VRANDMEMBER", b"MSET", b"PING")
"""What depends on the order among clients: chance, and keys that are not each client's own."""


def of_client(number: int, requests: Sequence[Request]) -> list[Request]:
    """The same requests for keys of the client's own, whose order does not matter to others."""
    return [
        (request[0], b"%d" % number + request[1], *request[2:]) if len(request) > 1 else request for request in requests
    ]


@pytest.mark.usefixtures("one_moment")
@pytest.mark.parametrize("durability", ["memory", "interval", "replicated"])
def test_pipelines_side_by_side_as_one_by_one(make_server: MakeServer, durability: str) -> None:
    together, apart = make_server(durability), one_by_one(make_server())
    clients = [(Client(together), Client(apart)) for _ in range(6)]

    def ask_all(pipelines: list[list[Request]]) -> None:
        for pair, requests in zip(clients, pipelines):
            for client in pair:
                client.send(requests)
        for mine, theirs in clients:
            assert mine.receive() == theirs.receive()

    @settings(max_examples=20, deadline=None)
    @given(st.lists(st.lists(runs(), min_size=1, max_size=5), min_size=1, max_size=6))
    def compare(pipelines: list[list[list[Request]]]) -> None:
        ask_all([[(b"FLUSHALL",), (b"CONFIG", b"RESETSTAT")]])
        ask_all([of_client(number, SETUP) for number in range(len(clients))])
        drawn = [
            of_client(number, [each for part in pipelines[number % len(pipelines)] for each in part])
            for number in range(len(clients))
        ]
        ask_all([[request for request in each if request[0] not in AMONG_CLIENTS] for each in drawn])
        assert counters(together) == counters(apart)
        assert contents(clients[0][0]) == contents(clients[0][1])

    compare()


@pytest.mark.parametrize(
    "requests",
    [
        [(b"MULTI",), (b"INCR", b"n"), (b"INCR", b"n")],
        [(b"MULTI",), (b"INCR", b"n"), (b"EXEC",), (b"GET", b"n"), (b"MULTI",), (b"INCR", b"n"), (b"EXEC",)],
        [(b"INCR", b"n"), (b"multi",), (b"INCR", b"n"), (b"GET", b"n"), (b"exec",), (b"INCR", b"n")],
        [(b"MULTI",), (b"INCR", b"n"), (b"MULTI",), (b"INCR", b"n"), (b"EXEC",)],
        [(b"MULTI",), (b"INCR", b"n"), (b"NONE",), (b"INCR", b"n"), (b"EXEC",)],
        [(b"MULTI",), (b"INCR", b"n"), (b"SELECT", b"1"), (b"INCR", b"n"), (b"EXEC",), (b"INCR", b"n")],
        [(b"MULTI",), (b"EXEC",), (b"MULTI",), (b"INCR", b"n"), (b"DISCARD",), (b"EXEC",), (b"GET", b"n")],
    ],
)
def test_transactions_within_pipelines(make_server: MakeServer, requests: list[Request]) -> None:
    together, apart = make_server(), one_by_one(make_server())
    clients = [(Client(together), Client(apart)) for _ in range(5)]
    mine, theirs = clients[0]
    for _ in range(2):
        assert mine.ask(*requests) == theirs.ask(*requests)
    assert mine.ask((b"EXEC",)) == theirs.ask((b"EXEC",))
    for number, pair in enumerate(clients):
        for client in pair:
            client.send(of_client(number, requests))
    for mine, theirs in clients:
        assert mine.receive() == theirs.receive()
    assert counters(together) == counters(apart)


def break_append(server: Server) -> None:
    """APPEND has a defect from now on: it fails behind its change if the value is `broken`."""
    route = server.routes.by_name["APPEND"]
    plain = route.handler

    def append(access: Access, key: bytes, value: bytes) -> int:
        length = plain(access, key, value)
        if value == b"broken":
            raise Defect
        return length  # type: ignore[no-any-return]

    route.handler = append


def test_a_defect_in_a_pipeline_fails_the_one_command_that_it_concerns(make_server: MakeServer) -> None:
    server = make_server("interval")
    clients = [Client(server) for _ in range(6)]
    break_append(server)
    for number, client in enumerate(clients):
        value = b"broken" if number == 2 else b"x"
        client.send([(b"INCR", b"n"), (b"APPEND", b"k%d" % number, value), (b"INCR", b"m%d" % number), (b"TTL", b"k")])
    replies = [client.receive() for client in clients]
    assert [reply.split(b"\r\n", 1)[1] for reply in replies[:2] + replies[3:]] == [b":1\r\n:1\r\n:-2\r\n"] * 5
    assert replies[2] == b":3\r\n-ERR internal error, see the server's log\r\n:1\r\n:-2\r\n"
    assert clients[0].ask((b"MGET", b"n", b"k1", b"k2")) == b"*3\r\n$1\r\n6\r\n$1\r\nx\r\n$-1\r\n"


def test_requests_of_many_clients_make_one_batch(make_server: MakeServer) -> None:
    server = make_server("interval")
    clients = [Client(server) for _ in range(5)]
    before = server.node.shards.version()
    for number, client in enumerate(clients):
        client.send([(b"SET", b"key%d" % number, b"value%d" % number)])
    assert [client.receive() for client in clients] == [b"+OK\r\n"] * 5
    assert server.node.shards.version() == before + 5
    for number, client in enumerate(clients):
        client.send([(b"GET", b"key%d" % number), (b"GET", b"nothing")])
    assert [client.receive() for client in clients] == [b"$6\r\nvalue%d\r\n$-1\r\n" % number for number in range(5)]
    assert all(client.session.last_command[0] == b"GET" for client in clients)


@pytest.mark.parametrize("ping", [encode_command((b"PING",)), b"PING\r\n"])
def test_pings_of_several_clients_are_answered_and_counted(make_server: MakeServer, ping: bytes) -> None:
    server = make_server()
    clients = [Client(server) for _ in range(4)]
    for client in clients:
        client.socket.sendall(ping * 3)
    assert [client.receive() for client in clients] == [b"+PONG\r\n" * 3] * 4
    assert server.routes.by_name["PING"].calls == 12


def test_clients_of_other_databases_and_protocols_are_left_to_themselves(make_server: MakeServer) -> None:
    server = make_server()
    clients = [Client(server) for _ in range(9)]
    for number, client in enumerate(clients):
        client.ask((b"SELECT", b"%d" % (number % 3)))
        if number >= 6:
            client.ask((b"HELLO", b"3"))
    for number, client in enumerate(clients):
        client.send([(b"SADD", b"set", b"%d" % number), (b"SADD", b"set", b"%d" % number)])
    assert [client.receive() for client in clients] == [b":1\r\n:0\r\n"] * 9
    for client in clients:
        client.send([(b"GET", b"nothing")])
    assert [client.receive() for client in clients] == [b"$-1\r\n"] * 6 + [b"_\r\n"] * 3
    assert [client.ask((b"SCARD", b"set")) for client in clients] == [b":3\r\n"] * 9


def test_clients_of_either_protocol_follow_each_other(make_server: MakeServer) -> None:
    server = one_by_one(make_server())
    clients = [Client(server) for _ in range(6)]
    clients[0].ask((b"ZADD", b"sorted", b"1", b"a"))
    for client in clients[1::2]:
        client.ask((b"HELLO", b"3"))
    for client in clients:
        client.send([(b"ZRANGE", b"sorted", b"0", b"-1", b"WITHSCORES")])
    flat, nested = b"*2\r\n$1\r\na\r\n$1\r\n1\r\n", b"*1\r\n*2\r\n$1\r\na\r\n,1\r\n"
    assert [client.receive() for client in clients] == [flat, nested] * 3


def test_a_command_without_a_name_is_answered(make_server: MakeServer) -> None:
    client = Client(make_server())
    assert client.ask((b"",), (b"",)) == b"-ERR unknown command '', with args beginning with: \r\n" * 2


def test_what_was_written_in_a_series_is_there_after_a_start(make_server: MakeServer) -> None:
    server = make_server("sync", "kept")
    client = Client(server)
    assert client.ask(*[(b"SET", b"k%d" % n, b"v%d" % n) for n in range(20)]) == b"+OK\r\n" * 20
    assert client.ask(*[(b"RPUSH", b"list", b"%d" % n) for n in range(3)]) == b":1\r\n:2\r\n:3\r\n"
    server.close()
    server.close = lambda: None  # type: ignore[method-assign]
    again = Client(make_server("sync", "kept"))
    assert again.ask(*[(b"GET", b"k%d" % n) for n in range(9)]) == b"".join(b"$2\r\nv%d\r\n" % n for n in range(9))
    assert again.ask((b"LRANGE", b"list", b"0", b"-1")) == b"*3\r\n$1\r\n0\r\n$1\r\n1\r\n$1\r\n2\r\n"


def test_a_key_past_its_deadline_is_gone_for_a_series(make_server: MakeServer) -> None:
    server = make_server()
    client = Client(server)
    client.ask((b"SET", b"short", b"1", b"PX", b"1"), (b"RPUSH", b"list", b"x"), (b"PEXPIRE", b"list", b"1"))
    begun = time.time()
    while time.time() < begun + 0.005:
        pass
    assert client.ask(*[(b"GET", b"short")] * 4) == b"$-1\r\n" * 4
    assert client.ask(*[(b"LPUSH", b"list", b"y")] * 4) == b":1\r\n:2\r\n:3\r\n:4\r\n"
    assert client.ask((b"PTTL", b"list")) == b":-1\r\n"


@pytest.mark.parametrize(
    ("observes", "sign", "count"),
    [
        (["MONITOR"], b'"LPUSH"', 3),
        (["CONFIG SET notify-keyspace-events KA", "SUBSCRIBE __keyspace@0__:k"], b"lpush", 3),
        (["BLPOP k 0"], b"first", 1),
    ],
)
def test_an_observer_sees_each_of_equal_commands(
    make_server: MakeServer, observes: list[str], sign: bytes, count: int
) -> None:
    server = make_server()
    observer, client = Client(server), Client(server)
    observer.say(*observes)
    assert client.say("LPUSH k first", "LPUSH k second", "LPUSH k third").startswith(b":1\r\n")
    assert observer.receive().count(sign) == count


def test_a_threshold_of_slowlog_that_is_low_sees_every_request(make_server: MakeServer) -> None:
    client = Client(make_server())
    client.ask((b"CONFIG", b"SET", b"slowlog-log-slower-than", b"0"))
    client.ask(*[(b"SET", b"k", b"%d" % n) for n in range(5)])
    assert client.ask((b"SLOWLOG", b"LEN")) == b":6\r\n"


def test_one_slow_request_in_a_series_is_in_slowlog(make_server: MakeServer) -> None:
    server = make_server()
    client = Client(server)
    route = server.routes.by_name["STRLEN"]
    plain = route.handler

    def strlen(access: Access, key: bytes) -> int:
        if key == b"slow":
            time.sleep(0.02)
        return plain(access, key)  # type: ignore[no-any-return]

    route.handler = strlen
    client.ask((b"STRLEN", b"k"), (b"STRLEN", b"slow"), (b"STRLEN", b"k"), (b"STRLEN", b"k"))
    assert [entry.argv for entry in server.slowlog.entries if b"slow" in entry.argv] == [[b"STRLEN", b"slow"]]


def test_a_defect_in_a_series_ends_the_one_session_that_it_concerns(make_server: MakeServer) -> None:
    server = make_server("interval")
    clients = [Client(server) for _ in range(4)]
    break_append(server)
    for number, client in enumerate(clients):
        client.send([(b"APPEND", b"k", b"broken" if number == 2 else b"x")])
    replies = [client.receive() for client in clients]
    assert replies == [b":1\r\n", b":2\r\n", b"-ERR internal error, see the server's log\r\n", b":3\r\n"]
    assert clients[0].ask((b"GET", b"k")) == b"$3\r\nxxx\r\n"


@pytest.mark.parametrize("value", [b"x" * 10, b"x"])
def test_what_one_client_has_sent_in_part_stays_apart(make_server: MakeServer, value: bytes) -> None:
    server = make_server()
    clients = [Client(server) for _ in range(4)]
    whole = [encode_command((b"SET", b"key%d" % number, value * (number + 1))) for number in range(4)]
    for cut in range(1, len(whole[1])):
        clients[0].socket.sendall(whole[0] * 2)
        clients[1].socket.sendall(whole[1][:cut])
        clients[2].socket.sendall(whole[1][cut:] if cut < 4 else whole[2])
        clients[3].socket.sendall(whole[3])
        server.reactor.turn(0.001)
        clients[1].socket.sendall(whole[1][cut:])
        replies = [client.receive() for client in clients]
        assert replies[0] == b"+OK\r\n" * 2
        assert replies[1] == replies[3] == b"+OK\r\n"
        if cut < 4:  # what is left of a request's first line is a command of no known name, or an error
            assert replies[2].startswith(b"-ERR")
            clients[2] = Client(server)
        else:
            assert replies[2] == b"+OK\r\n"
    assert clients[0].ask(*[(b"GET", b"key%d" % number) for number in range(4)]) == b"".join(
        b"$%d\r\n%b\r\n" % (len(value) * (number + 1), value * (number + 1)) for number in (0, 1, 2, 3)
    )


def test_a_client_that_was_closed_or_restricted_meanwhile_is_not_in_a_batch(make_server: MakeServer) -> None:
    server = make_server()
    clients = [Client(server) for _ in range(6)]
    clients[5].say("ACL SETUSER reader on nopass ~* +get", "AUTH reader any")
    for client in clients:
        server.dispatcher.take(client.session, [[b"INCR", b"n"]])
    server.reactor.close(clients[0].session, "killed")
    server.end_turn()
    clients[5].session.connection.want_flush()
    server.reactor.flush()
    assert [client.receive()[:7] for client in clients] == [b"", *[b":%d\r\n" % n for n in range(1, 5)], b"-NOPERM"]


@pytest.mark.parametrize("count", [COMMANDS_MAX, COMMANDS_MAX + 1])
def test_long_pipelines_run_in_portions(make_server: MakeServer, count: int) -> None:
    client = Client(make_server())
    assert client.ask(*[(b"INCR", b"n")] * count) == b"".join(b":%d\r\n" % (n + 1) for n in range(count))
