"""Measures one node with `cold-values`, beside one that has all values in memory.

    python -m tools.cold_bench                                           400,000 values of 10 KB, a tenth in memory
    python -m tools.cold_bench --values 4000000 --bytes 1000 --share 4
    python -m tools.cold_bench --kvrocks PROGRAM                         also Kvrocks, with that much block cache

Half of the values are strings, and half are hashes of four fields. The hot keys are those of `app` with 5,000 users.
It starts its own servers, needs redis-benchmark and memory for all values, and writes to TMPDIR. Linux only.
"""

import argparse
import ctypes
import json
import os
import random
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import Self

import hiredis
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tools.archive_bench import cpu_seconds, memory_mb
from tools.ports import free_ports
from tools.server_command import ROOT, server_command

PIPELINE_BYTES = 200_000
UNIFORM_ROUNDS = 6
"""The first reads after a load trigger seek compactions in LevelDB, so the last three rounds give the steady rate."""
APP_ROUNDS = 5
PROCESS_MADVISE, MADV_PAGEOUT = 440, 21


class Server:
    """A process whose anonymous memory is sampled while it runs."""

    def __init__(self, words: list[str], port: int, folder: Path) -> None:
        self.words, self.port, self.folder = words, port, folder
        self.client = redis.Redis(port=port, retry=Retry(NoBackoff(), 0), socket_timeout=None)
        self.peak_mb = 0
        self.start_seconds = 0.0

    def __enter__(self) -> Self:
        began = time.monotonic()
        self.process = subprocess.Popen(self.words, cwd=ROOT, stdout=DEVNULL, stderr=DEVNULL)
        threading.Thread(target=self._sample, args=[self.process], daemon=True).start()
        while self.process.poll() is None:
            with suppress(redis.ConnectionError):
                self.client.get("absent")
                self.start_seconds = time.monotonic() - began
                return self
            time.sleep(0.02)
        raise RuntimeError(f"{self.words} has failed")

    def __exit__(self, *error: object) -> None:
        self.process.terminate()
        self.process.wait()

    def _sample(self, process: subprocess.Popen[bytes]) -> None:
        with suppress(OSError, IndexError):  # it has ended
            while True:
                self.peak_mb = max(self.peak_mb, memory_mb(process, "RssAnon"))
                time.sleep(0.05)

    def wait_until_idle(self) -> None:
        before = -1.0
        while (now := cpu_seconds(self.process)) - before > 0.1:
            before = now
            time.sleep(1)

    def fill_page_cache(self) -> None:
        for path in self.folder.rglob("*"):
            with suppress(OSError):
                path.read_bytes()

    def drop_page_cache(self) -> None:
        """Of its files alone. The kernel keeps mapped pages, so those are paged out first."""
        pidfd, libc = os.pidfd_open(self.process.pid), ctypes.CDLL(None)
        for line in Path(f"/proc/{self.process.pid}/maps").read_text().splitlines():
            if str(self.folder) in line:
                start, end = (int(each, 16) for each in line.split()[0].split("-"))
                libc.syscall(PROCESS_MADVISE, pidfd, (ctypes.c_size_t * 2)(start, end - start), 1, MADV_PAGEOUT, 0)
        os.close(pidfd)
        for path in self.folder.rglob("*"):
            with suppress(OSError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def fill(port: int, count: int, size: int) -> None:
    noise, step = os.urandom(1 << 22), PIPELINE_BYTES // size // 2

    def value(length: int) -> bytes:
        at = random.randrange(len(noise) - length)
        return noise[at : at + length]

    with socket.create_connection(("127.0.0.1", port)) as sock, sock.makefile("rb") as replies:
        for first in range(0, count // 2, step):
            commands: list[tuple[bytes, ...]] = []
            for number in range(first, first + step):
                fields = [word for name in (b"a", b"b", b"c", b"d") for word in (name, value(size // 4))]
                commands += [(b"SET", b"text:%012d" % number, value(size)), (b"HSET", b"hash:%012d" % number, *fields)]
            sock.sendall(b"".join(map(hiredis.pack_command, commands)))
            for _ in commands:
                if (reply := replies.readline()).startswith(b"-"):
                    raise RuntimeError(reply)


def uniform_gets(port: int, count: int, requests: int, clients: int) -> list[str]:
    return f"redis-benchmark -p {port} -n {requests} -r {count // 2} -c {clients} --csv GET text:__rand_int__".split()


def uniform_rate(port: int, count: int) -> float:
    output = subprocess.run(uniform_gets(port, count, 200_000, 50), capture_output=True, text=True, check=True).stdout
    return float(output.splitlines()[-1].split(",")[1].strip('"'))


def hot_rate(port: int) -> float:
    words = [sys.executable, "-m", "makobench", "run", "app", f"--url=redis://127.0.0.1:{port}", "--json"]
    words += ["--allow-other-data", "--keys", "5000", "--seconds", "6"]
    done = subprocess.run(words, cwd=ROOT, stdout=PIPE, check=True)
    return float(json.loads(done.stdout)["transactions_per_second"])


def hot_p99_ms(server: Server, count: int, *, is_cached: bool) -> float:
    """Of one client that reads a hot key, while four others read uniformly."""
    server.client.set("hot", "x" * 100)
    if is_cached:
        server.fill_page_cache()
    else:
        server.drop_page_cache()
    times, until = [], time.monotonic() + 3
    with subprocess.Popen(uniform_gets(server.port, count, 10**9, 4), stdout=DEVNULL) as others:
        while (began := time.monotonic()) < until:
            server.client.get("hot")
            times.append(1000 * (time.monotonic() - began))
            time.sleep(0.001)
        others.kill()
    return statistics.quantiles(times, n=100)[98]


def measure(server: Server, count: int, size: int) -> dict[str, float]:
    with server:
        empty_mb, began = memory_mb(server.process, "RssAnon"), time.monotonic()
        fill(server.port, count, size)
        shown = {"load_seconds": time.monotonic() - began}
        rates = []
        for _ in range(UNIFORM_ROUNDS):
            server.wait_until_idle()
            server.fill_page_cache()
            rates.append(uniform_rate(server.port, count))
        shown |= {"uniform_rate_first": rates[0], "uniform_rate": statistics.median(rates[-3:])}
    with server:
        shown["start_seconds"] = server.start_seconds
        server.wait_until_idle()
        shown["hot_p99_ms"] = hot_p99_ms(server, count, is_cached=True)
        shown["hot_p99_ms_uncached"] = hot_p99_ms(server, count, is_cached=False)
    return shown | {"peak_mb": server.peak_mb - empty_mb}


def hot_rates(cold: Server, memory: Server) -> dict[str, float]:
    """The servers take turns, so that a change of the machine's speed affects both."""
    with cold, memory:
        pairs = [(hot_rate(cold.port), hot_rate(memory.port)) for _ in range(APP_ROUNDS)]
    rates = {kind: statistics.median(column) for kind, column in zip(("cold", "memory"), zip(*pairs))}
    return rates | {"ratio": statistics.median(first / second for first, second in pairs)}


def show(name: str, figures: dict[str, float]) -> None:
    print(name, json.dumps({name: round(value, 2) for name, value in figures.items()}), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--values", type=int, default=400_000)
    parser.add_argument("--bytes", type=int, default=10_000, help="of each value")
    parser.add_argument("--share", type=int, default=10, help="maxmemory is one part in so many of the values' size")
    parser.add_argument("--kvrocks", help="its program")
    options = parser.parse_args()
    limit_mb = options.values * options.bytes // options.share >> 20
    print(f"maxmemory {limit_mb} MB")
    servers: dict[str, Server] = {}
    with ExitStack() as stack:
        for kind in ("cold", "memory", *(["kvrocks"] if options.kvrocks else [])):
            folder = stack.enter_context(tempfile.TemporaryDirectory())
            [port] = free_ports(1)
            words = ["--port", str(port), "--dir", folder]
            if kind == "kvrocks":
                words = [options.kvrocks, *words, "--workers", "1", "--rocksdb.write_options.sync", "yes"]
                words += ["--rocksdb.block_cache_size", str(limit_mb)]
            else:
                words = [*server_command(), *words]
                words += ["--maxmemory", f"{limit_mb}mb", "--cold-values", "yes"] if kind == "cold" else []
            servers[kind] = Server(words, port, Path(folder))
            show(kind, measure(servers[kind], options.values, options.bytes))
        show("app", hot_rates(servers["cold"], servers["memory"]))


if __name__ == "__main__":
    main()
