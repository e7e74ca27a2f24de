"""`makoredis follow`: a real redis-server is taken over while its clients go on."""

import re
import signal
import socketserver
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

import pytest
import redis

from resp.encode import encode_command
from resp.parser import RequestParser
from tests.certificates import Authority
from tests.cluster.processes import ServerProcess, wait_for
from tests.cluster.security.test_least_rights import RULES
from tests.compat.test_rdb_tool import SEARCH, client, contents, fill, real_server
from tests.conftest import ServerFactory
from tests.forked_process import ForkedProcess, start_forked
from tools.ports import free_ports

__all__ = ["client"]


@contextmanager
def following(
    source: redis.Redis, server: ServerProcess, log: Path, *options: str, port: int = 0, keeps_others: bool = True
) -> Iterator[ForkedProcess]:
    """The tool, from when all keys are imported on.

    Args:
        port: of the source, if it is not the one that its client speaks to.
    """
    place = f"127.0.0.1:{port or source.connection_pool.connection_kwargs['port']}"
    words = ["follow", place, "--port", str(server.port), "--folder", str(log.parent), *options]
    words += ["--keep-others"] * keeps_others
    log.unlink(missing_ok=True)
    process = start_forked(words, log)
    try:
        wait_for(lambda: "replicating" in log.read_text() or process.poll() is not None, "the keys are there")
        yield process
    finally:
        process.kill()
        process.wait()


def write(source: redis.Redis, number: int) -> None:
    """Writes of which Redis tells its replicas something else than it was asked, and others."""
    stream = source.xreadgroup("group", "other", {"stream": ">"}, count=2)
    source.xack("stream", "group", *(entry for _, entries in stream for entry, _ in entries))
    source.xadd("stream", {"n": number}, maxlen=40)
    script = "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('SPOP', 'ints', 2)"
    source.eval(script, 1, f"script:{number}", number)
    with source.pipeline() as pipe:
        pipe.incr("number").incrbyfloat("float", 0.1).expire("text", 5000).blpop("list", 1).select(3)
        pipe.set(f"there:{number}", number, ex=3000).select(0).execute()
    source.set(f"short:{number}", 1, px=5)
    source.getdel(f"key:{number}")
    source.publish("channel", number)


def test_a_running_redis_is_taken_over(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    log = tmp_path / "log"
    with real_server(tmp_path) as pool:
        real = pool.client()
        fill(real)
        client.execute_command("ACL", "SETUSER", "follow", "on", ">word", *RULES["follow"])
        with following(real, makoredis_server, log, "--verify", "--user", "follow", "--password", "word") as process:
            for number in range(60):
                write(real, number)
                if number % 20 == 10:
                    wait_for(lambda: real.execute_command("CLIENT", "KILL", "TYPE", "replica") == 1, "a reconnection")
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 0, log.read_text()
        client.acl_deluser("follow")
        assert re.search(r"\n[\d,]+ writes of 127\.0\.0\.1:\d+ replicated; every acknowledged write", log.read_text())
        assert re.search(r"; [\d,]+ keys verified", log.read_text())
        time.sleep(0.01)
        assert contents(client.client()) == contents(real)
    assert [path.name for path in tmp_path.iterdir() if path.is_dir()] == [], "nothing is left behind"


@pytest.mark.parametrize("fault", ["eviction", "crash"])
def test_the_advice_after_a_failure_completes_the_copy(new_server: ServerFactory, tmp_path: Path, fault: str) -> None:
    log, target = tmp_path / "log", new_server(port=free_ports(1)[0]).start()
    with real_server(tmp_path) as real:
        real.set("brief", 1, ex=9999)
        target.client().set("own", 1)
        with following(real, target, log) as process:
            if fault == "crash":
                target.kill()
            else:
                own = target.client()
                own.config_set("maxmemory-policy", "volatile-random", "maxmemory", 1)
                wait_for(lambda: own.info("stats")["evicted_keys"], "it evicts")
                own.config_set("maxmemory", 0)
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 1 and "follow again with --replace" in log.read_text()
        with following(real, target.start() if fault == "crash" else target, log, "--replace") as process:
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 0, log.read_text()
        assert target.client().pexpiretime("brief") == real.pexpiretime("brief") and target.client().get("own") == b"1"


def test_one_that_speaks_tls(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    authority = Authority(tmp_path / "certificates")
    [port] = free_ports(1)
    parameters = {name.replace("-", "_"): value for name, value in authority.parameters().items()}
    certificate, key = authority.issue("tool")
    files = ["--source-cacert", str(authority.certificate), "--source-cert", certificate, "--source-key", key]
    with real_server(tmp_path, tls_port=str(port), **parameters) as real:
        real.set("key", "imported")
        with following(real, makoredis_server, tmp_path / "log", "--source-tls", *files, port=port) as process:
            real.set("other", "followed")
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 0, (tmp_path / "log").read_text()
    assert client.mget("key", "other") == [b"imported", b"followed"]


OF_SEARCH = """
SELECT 0
_FT._CREATEIFNX new PREFIX 1 book: SCHEMA title TEXT
_FT._ALTERIFNX new SCHEMA ADD pages NUMERIC
_FT._ALTERIFNX new SCHEMA ADD pages NUMERIC
_FT._ALIASADDIFNX latest new
_FT.ALIASUPDATE works new
_FT._ALIASDELIFX everything
_FT.SYNUPDATE new words train zug
_FT.DICTADD words pear
_FT.DICTDEL words apple
FT.SUGADD typed help 1
MULTI
DEL bare:1
_FT._DROPINDEXIFX bare _FORCEKEEPDOCS
EXEC
HSET book:3 title zug pages 7
"""
"""Writes as a Redis 8 tells them to its replicas."""


@contextmanager
def told(file: Path, writes: str, refusals: Sequence[bytes] = ()) -> Iterator[int]:
    """One that tells its replicas this, after it has refused PSYNC with these errors. Yields its port."""
    data, errors = file.read_bytes(), list(refusals)
    stream = b"".join(encode_command(line.encode().split()) for line in filter(None, writes.splitlines()))

    class Connection(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            parser = RequestParser()
            while received := self.request.recv(1 << 16):
                for name, *words in parser.parse(received):
                    if name == b"PSYNC" and errors:
                        self.request.sendall(b"-%b\r\n" % errors.pop(0))
                    elif name == b"PSYNC":
                        self.request.sendall(b"+FULLRESYNC history 0\r\n$%d\r\n%b%b" % (len(data), data, stream))
                    elif name == b"INFO":
                        text = b"master_repl_offset:%d\r\n" % len(stream)
                        self.request.sendall(b"$%d\r\n%b\r\n" % (len(text), text))
                    elif words[:1] != [b"ACK"]:
                        self.request.sendall(b"-ERR unknown command\r\n")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Connection) as server:
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
            thread.join()


def test_indexes_are_taken_over(makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path) -> None:
    log = tmp_path / "log"
    with told(SEARCH, OF_SEARCH) as port, following(client, makoredis_server, log, port=port) as process:
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 0, log.read_text()
    ours = redis.Redis(port=makoredis_server.port, protocol=2)
    assert sorted(ours.execute_command("FT._LIST")) == [b"books", b"dark", b"new", b"plain"]
    for name in ("new", "latest", "works"):
        found = ours.execute_command("FT.SEARCH", name, "train", "SORTBY", "pages", "NOCONTENT")
        assert found == [2, b"book:2", b"book:3"]
    with pytest.raises(redis.ResponseError, match="No such index"):
        ours.execute_command("FT.SEARCH", "everything", "train")
    assert ours.execute_command("FT.DICTDUMP", "words") == [b"pear", b"zebra"]
    assert ours.execute_command("FT.SUGGET", "typed", "hel") == [b"hello", b"help"]


@pytest.mark.parametrize(
    ("spoil", "text"),
    [
        (lambda ours: ours.set("text", 1), "of the keys exist already"),
        (lambda ours: ours.config_set("requirepass", "secret"), "NOAUTH"),
    ],
)
def test_what_is_refused(
    new_server: Callable[[], ServerProcess], tmp_path: Path, spoil: Callable[[redis.Redis], object], text: str
) -> None:
    server = new_server().start()
    spoil(server.client())
    with real_server(tmp_path) as real:
        fill(real.client())
        with following(real, server, tmp_path / "log") as process:
            assert process.wait(60) == 1
    assert text in (tmp_path / "log").read_text()


def test_a_write_that_is_not_possible_here_ends_it(
    makoredis_server: ServerProcess, client: redis.Redis, tmp_path: Path
) -> None:
    with real_server(tmp_path) as real, following(real, makoredis_server, tmp_path / "log") as process:
        client.set("list", "is none")
        real.rpush("list", 1)
        assert process.wait(60) == 1
    assert re.search(r"RPUSH succeeded on \S+ but failed here: WRONGTYPE", (tmp_path / "log").read_text())
