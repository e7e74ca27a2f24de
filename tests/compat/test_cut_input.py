"""The same input, cut at random bytes, gets the replies that redis-server gives to all of it at once."""

import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from random import Random

import pytest
import redis

from makoredis.server.net.reactor import READ_BYTES, REQUESTS_PER_LOOK
from makoredis.server.sessions.backlog import TURN_COMMANDS_MAX, WINDOW_BYTES
from resp.encode import encode_command
from resp.parser import INLINE_BYTES_MAX, UNAUTHENTICATED_BULK_BYTES_MAX
from tests.cluster.processes import Cluster, ServerProcess, wait_for
from tests.compat.conftest import connect

pytestmark = pytest.mark.redis

PASSWORD = "secret"
BULK_BYTES_MAX = 1 << 20
LINES = ("PING", "INCR n", "GET a", "MSET a 1 b 2 c 3 d 4 e 5", "AUTH wrong", "NOTHING", "", "RPUSH l x", "STRLEN v")
ENDS = (b"QUIT\r\n", b'GET "open\r\n', b"*x\r\n", b"*1\r\n:1\r\n", b"*1\r\n$%d\r\n" % (BULK_BYTES_MAX + 1))
"""Each makes the server close the connection."""
SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 6))]


def near(rng: Random, *limits: int) -> int:
    return rng.choice(limits) + rng.randrange(-2, 3)


def line(rng: Random, text: str) -> bytes:
    return rng.choice((encode_command(text.encode().split()), text.encode() + b"\r\n"))


def piece(rng: Random) -> bytes:
    match rng.randrange(12):
        case 0:
            return line(rng, "INCR n") * near(rng, REQUESTS_PER_LOOK, 256, TURN_COMMANDS_MAX)
        case 1:
            return encode_command([b"SET", b"v", b"v" * near(rng, READ_BYTES, BULK_BYTES_MAX - 2)])
        case 2:
            return b"SET v %b\r\n" % (b"v" * near(rng, INLINE_BYTES_MAX - 10))
        case 3:
            return b"MULTI\r\n" + line(rng, "INCR n") * near(rng, 2, 256) + b"EXEC\r\n"
        case 4:
            return line(rng, "BLPOP l 0.01")
        case 5 if rng.random() < 0.3:
            return encode_command([b"SET", b"v", b"v" * READ_BYTES]) * near(rng, WINDOW_BYTES // READ_BYTES + 2)
    return line(rng, rng.choice(LINES))


def draw(rng: Random, database: int) -> bytes:
    early = [line(rng, rng.choice(LINES)) for _ in range(rng.randrange(3))]
    if rng.random() < 0.2:
        early.append(encode_command([b"ECHO", b"e" * near(rng, UNAUTHENTICATED_BULK_BYTES_MAX)]))
    login = [line(rng, text) for text in (f"AUTH {PASSWORD}", f"SELECT {database}", "DEL n a l v")]
    return b"".join([*early, *login, *(piece(rng) for _ in range(rng.randrange(12))), rng.choice(ENDS)])


def send_cut(rng: Random, sock: socket.socket, data: bytes) -> None:
    places = range(len(data))
    cuts = [rng.choice(part) for part in (places, places[:100], places[-20:]) for _ in range(rng.randrange(4))]
    with suppress(ConnectionError):
        for start, end in pairwise([0, *sorted(cuts), len(data)]):
            sock.sendall(data[start:end])
            time.sleep(0.001)


def read_all(sock: socket.socket) -> bytes:
    received = b""
    with sock, suppress(ConnectionResetError):
        while data := sock.recv(1 << 16):
            received += data
    return received


def expected(path: Path, data: bytes) -> bytes:
    sock = connect(path)
    with suppress(ConnectionError):
        sock.sendall(data)
    return read_all(sock)


@pytest.fixture
def theirs(redis_server: Path) -> Iterator[Path]:
    with redis.Redis(unix_socket_path=str(redis_server)) as admin:
        admin.config_set("requirepass", PASSWORD, "proto-max-bulk-len", BULK_BYTES_MAX)
        yield redis_server
        admin.config_set("requirepass", "", "proto-max-bulk-len", "512mb")
        admin.flushall()


@pytest.mark.parametrize("seed", SEEDS)
def test_around_a_login_and_in_a_pause(theirs: Path, tmp_path: Path, seed: int) -> None:
    parameters = {"requirepass": PASSWORD, "proto-max-bulk-len": BULK_BYTES_MAX}
    with ServerProcess(tmp_path, durability="interval", parameters=parameters) as server:
        admin = server.client(password=PASSWORD)
        for number in range(30):
            rng = Random(f"{seed} {number}")
            data, sock = draw(rng, 0), server.connect()
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if number % 2:
                admin.client_pause(20, all=rng.random() < 0.5)
            send_cut(rng, sock, data)
            assert read_all(sock) == expected(theirs, data), number


@pytest.mark.parametrize("seed", SEEDS)
def test_around_the_query_buffer_limit(redis_server: Path, tmp_path: Path, seed: int) -> None:
    """The sizes keep a distance, because the two servers count an unfinished request differently."""
    name, limit, rng = "client-query-buffer-limit", 1 << 20, Random(seed)
    server = ServerProcess(tmp_path, durability="interval", parameters={name: limit})
    with server, redis.Redis(unix_socket_path=str(redis_server)) as admin:
        admin.config_set(name, limit)
        try:
            for size, count in [(limit - 1000, 1), (limit - 1000, 3), (READ_BYTES, 20), (3 * limit, 1)] * 2:
                data = encode_command([b"SET", b"v", b"v" * near(rng, size)]) * count + b"STRLEN v\r\nQUIT\r\n"
                send_cut(rng, sock := server.connect(), data)
                assert read_all(sock) == expected(redis_server, data), (size, count)
        finally:
            admin.config_set(name, "1gb")
            admin.flushall()


@pytest.mark.parametrize("seed", SEEDS)
def test_while_a_restarted_node_awaits_its_majority(theirs: Path, tmp_path: Path, seed: int) -> None:
    parameters = {"requirepass": PASSWORD, "proto-max-bulk-len": BULK_BYTES_MAX, "request-timeout-ms": 120_000}
    with Cluster(tmp_path, durability="interval", parameters=parameters) as cluster, ThreadPoolExecutor(16) as pool:
        for node in cluster.nodes:
            node.start()
        for node in cluster.nodes:
            wait_for(lambda node=node: node.client(password=PASSWORD).set("k", "v"), "the node serves")
        for node in cluster.nodes:
            node.kill()
        admin = cluster[1].start().client(password=PASSWORD)
        wait_for(admin.ping, "the node has loaded its data")

        def exchange(database: int) -> tuple[bytes, bytes]:
            rng = Random(f"{seed} {database}")
            data, sock = draw(rng, database), socket.create_connection((cluster[1].host, cluster[1].port), 120)
            send_cut(rng, sock, data)
            return data, read_all(sock)

        results = pool.map(exchange, range(16))
        wait_for(lambda: admin.info("stats")["total_connections_received"] > 16, "all clients have connected")
        cluster[2].start()
        for data, replies in results:
            assert replies == expected(theirs, data)
