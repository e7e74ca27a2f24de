"""The CPU time of ordinary work on a server with so many keys that most are packed: `makobench compare --many`.

Each server gets the same requests on random keys, in pipelines, with default settings. A row counts until the server
is quiet again, so it includes packing and checkpoints. Replies must be equal where their order is defined.
"""

import hashlib
import resource
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from itertools import batched
from pathlib import Path
from random import Random
from statistics import geometric_mean
from time import monotonic, sleep
from typing import Any

from makobench.console import BenchError, Progress
from makobench.costs import mixed
from makobench.features import Client, Costs, summary
from makobench.machine import children_cpu_seconds, cpu_seconds
from makobench.quiet import wait_until_quiet
from makobench.report import table
from makobench.servers import Deployment, restarted, start_makoredis, start_redis, topology_of
from resp.encode import encode_command

SHARE = 8
"""A row that does not concern all keys touches one in this many."""
DEPTH = 100
NAMES = 50
"""The commands in a pipeline, and the keys of one MGET or DEL."""
WAIT_SECONDS = 600.0
QUIET_SECONDS = 1.0
"""A node packs its remaining keys after half a second without a write."""
SECONDS_MIN = 0.001
"""With few keys, a difference of two times can be below this by chance."""
ROW_RATIO_MAX = 1.5
MEAN_RATIO_MAX = 1.15
"""Beside another build, a row and the mean of all rows may cost this many times as much. Less than that is noise."""
IMPORT = "import"
_READS = {b"SET": [b"GET"], b"HSET": [b"HGETALL"], b"SADD": [b"SCARD"], b"ZADD": [b"ZRANGE", b"0", b"-1"]}

Figures = dict[str, float]
"""By row, the CPU µs per key."""
Write = tuple[bytes, bytes, bytes]
"""The name of a command that creates a key, the key, and the encoded command."""


class Session:
    """Takes one server through all rows but `IMPORT`."""

    def __init__(self, deployment: Deployment, writes: list[Write], key_count: int, stack: ExitStack) -> None:
        self.figures: Figures = {}
        self.digests: dict[str, str] = {}
        self._deployment, self._stack = deployment, stack
        self._old, self._new = writes[:key_count], writes[key_count:]
        self._rng, self._progress = Random(2), Progress(deployment.name)
        self._count = key_count // SHARE
        self._quiet_seconds = QUIET_SECONDS * min(1, max(0.02, key_count / 100_000))

    def call(self, *words: object) -> Any:
        with self._deployment.target.client() as client:
            return client.execute_command(*words)

    def _seconds(self) -> float:
        pid = self._deployment.nodes[0].process.pid
        return cpu_seconds(pid) + children_cpu_seconds(pid) + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    def _settle(self) -> None:
        wait_until_quiet(self._deployment, self._quiet_seconds)

    @contextmanager
    def row(self, title: str, key_count: int, *, settles: bool = True) -> Iterator[None]:
        self._progress.show(title)
        before = self._seconds()
        yield
        if settles:
            self._settle()
        self.figures[title] = 1e6 * (self._seconds() - before) / key_count

    def _send(self, commands: Iterable[bytes], depth: int = DEPTH) -> str:
        """Returns a digest of the replies."""
        digest = hashlib.sha256()
        with closing(Client(self._deployment.nodes[0].address[1])) as client:
            for some in batched(commands, depth, strict=False):
                client.socket.sendall(b"".join(some))
                digest.update(repr(client.receive(len(some))).encode())
        return digest.hexdigest()

    def _requests(self, title: str, commands: list[bytes], depth: int = DEPTH) -> None:
        with self.row(title, self._count):
            self.digests[title] = self._send(commands, depth)

    def _some(self) -> list[Write]:
        return self._rng.sample(self._old, self._count)

    def _reads(self) -> list[bytes]:
        return [encode_command([_READS[name][0], key, *_READS[name][1:]]) for name, key, _ in self._some()]

    def _start_seconds(self) -> float:
        self._stack.enter_context(restarted(self._deployment, WAIT_SECONDS))
        self._settle()
        return cpu_seconds(self._deployment.nodes[0].process.pid)

    def expect_size(self, size: int) -> None:
        if (found := self.call("DBSIZE")) != size:
            raise BenchError(f"{self._deployment.name} has {found:,} keys instead of {size:,}")

    def load(self) -> None:
        """The kill follows the last write at once. An empty server's start is deducted."""
        empty_seconds, size = self._start_seconds(), len(self._old)
        with self.row("bulk load", size, settles=False):
            self._send(_encoded(self._old), 10 * DEPTH)
        self.figures["start after kill -9"] = 1e6 * max(SECONDS_MIN, self._start_seconds() - empty_seconds) / size
        self.expect_size(size)

    def use(self) -> None:
        self._requests("read", self._reads())
        self._requests("MGET", _in_groups(b"MGET", self._some()), 5)
        self._requests("overwrite", _encoded(self._some()))
        self._requests("EXPIRE", _for_each(b"EXPIRE", self._some(), b"900000"))
        with self.row("SCAN", self._count), closing(Client(self._deployment.nodes[0].address[1])) as client:
            cursor, seen = b"0", 0
            while seen < self._count:
                [[cursor, names]] = client.call([[b"SCAN", cursor, b"COUNT", b"%d" % DEPTH]])
                seen += len(names)
        self.call("CONFIG", "SET", "maxmemory", 1 << 40, "maxmemory-policy", "allkeys-lfu")
        self._requests("read under LFU", self._reads())
        self.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")

    def remove(self) -> None:
        count, left = self._count, len(self._old) - 3 * self._count
        self._requests("DEL", _in_groups(b"DEL", self._old[:count]), 5)
        self.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        self._send(_for_each(b"PEXPIRE", self._old[count : 3 * count], b"1000"), 10 * DEPTH)
        sleep(1)
        self._settle()
        with self.row("mass expiry", 2 * count):
            self.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
            until = monotonic() + WAIT_SECONDS
            while self.call("DBSIZE") > left and monotonic() < until:
                sleep(0.1)
        self.expect_size(left)

    def overfill(self) -> None:
        """The first quarter of the new keys brings the cache to its limit."""
        memory, first = self.call("INFO", "memory"), len(self._new) // 4
        self.call("CONFIG", "SET", "maxmemory", memory.get("mem_account_keys", memory["used_memory"]) * 9 // 10)
        self._send(_encoded(self._new[:first]))
        self._settle()
        evicted = self.call("INFO", "stats")["evicted_keys"]
        with self.row("write to a full cache", len(self._new) - first):
            self._send(_encoded(self._new[first:]))
        if self.call("INFO", "stats")["evicted_keys"] == evicted:
            raise BenchError(f"{self._deployment.name} has evicted nothing, so its cache was not full")
        self.call("CONFIG", "SET", "maxmemory", 0)

    def seconds_of_import(self, program: Sequence[str], file: Path) -> float:
        """Returns the CPU time of the server and the tool, which writes a file to the emptied server."""
        self.call("FLUSHALL", "SYNC")
        self._settle()
        words = [*program, "import", str(file), "--port", str(self._deployment.nodes[0].address[1])]
        before = self._seconds()
        done = subprocess.run(words, capture_output=True, text=True, check=False)
        if done.returncode:
            raise BenchError(f"{' '.join(words)} ended with status {done.returncode}: {done.stderr.strip()}")
        self._settle()
        return self._seconds() - before


def _encoded(writes: list[Write]) -> list[bytes]:
    return [command for _, _, command in writes]


def _for_each(name: bytes, writes: list[Write], argument: bytes) -> list[bytes]:
    return [encode_command([name, key, argument]) for _, key, _ in writes]


def _in_groups(name: bytes, writes: list[Write]) -> list[bytes]:
    return [encode_command([name, *(key for _, key, _ in some)]) for some in batched(writes, NAMES, strict=False)]


class ManyKeys:
    """redis-server is measured first. Its replies are the expected ones, and its RDB files are imported."""

    def __init__(self, key_count: int) -> None:
        rng = Random(1)
        self._key_count = key_count
        commands = (mixed(rng, number) for number in range(key_count + key_count // SHARE))
        self._writes = [(words[0], words[1], encode_command(words)) for words in commands]

    def measure(self, *programs: Sequence[str]) -> list[Costs]:
        """Returns the costs of each build of makoredis beside those of redis-server."""
        with tempfile.TemporaryDirectory(prefix="makobench-") as name:
            files = Path(name, "empty.rdb"), Path(name, "full.rdb")
            theirs = self._of_redis(*files)
            sessions = [self._of_makoredis(program, *files) for program in programs]
        for session in sessions:
            if different := [title for title, digest in theirs.digests.items() if session.digests[title] != digest]:
                raise BenchError(f"makoredis and redis-server reply differently in: {', '.join(different)}")
        return [{title: (own, theirs.figures[title]) for title, own in each.figures.items()} for each in sessions]

    def _per_key(self, seconds_of: Callable[[Path], float], empty: Path, full: Path) -> float:
        fixed_seconds = seconds_of(empty)
        return 1e6 * max(SECONDS_MIN, seconds_of(full) - fixed_seconds) / self._key_count

    def _of_redis(self, empty: Path, full: Path) -> Session:
        """An import is compared with a start from the same file."""

        def save(file: Path) -> None:
            session.call("SAVE")
            shutil.copy(deployment.nodes[0].log.with_name("dump.rdb"), file)

        def seconds_of_start(file: Path) -> float:
            with start_redis("memory", options=["--dir", str(file.parent), "--dbfilename", file.name]) as started:
                return cpu_seconds(started.nodes[0].process.pid)

        with start_redis(options=["--enable-debug-command", "local"]) as deployment, ExitStack() as stack:
            session = Session(deployment, self._writes, self._key_count, stack)
            save(empty)
            session.load()
            session.call("CONFIG", "SET", "auto-aof-rewrite-percentage", 0)  # a rewrite would fall into a random row
            session.use()
            save(full)
            session.remove()
            session.overfill()
        session.figures[IMPORT] = self._per_key(seconds_of_start, empty, full)
        return session

    def _of_makoredis(self, program: Sequence[str], empty: Path, full: Path) -> Session:
        topology = topology_of(1, parameters={"enable-debug-command": "local"})
        with start_makoredis("makoredis", topology, program) as deployment, ExitStack() as stack:
            session = Session(deployment, self._writes, self._key_count, stack)
            session.load()
            session.use()
            session.remove()
            session.overfill()
            session.figures[IMPORT] = self._per_key(lambda file: session.seconds_of_import(program, file), empty, full)
            session.expect_size(self._key_count)
        return session


def report(costs: Costs, beside: Costs | None = None) -> str:
    """Returns a table of all rows and their geometric mean, perhaps with the costs of another build."""
    head, rows = ["CPU µs per key", "makoredis", "redis-server", "ratio"], []
    for title, (own, other) in costs.items():
        rows.append([title, f"{own:,.1f}", f"{other:,.1f}", f"{own / other:.1f}"])
        rows[-1] += [f"{beside[title][0]:,.1f}", f"{own / beside[title][0]:.2f}"] if beside else []
    return f"{table([*head, 'other build', 'ratio'] if beside else head, rows)}\n\n{summary(costs)}"


def regressions(costs: Costs, beside: Costs) -> list[str]:
    """Returns a sentence for each row, and for their mean, that costs too much more than in another build."""
    ratios = {title: own / beside[title][0] for title, (own, _) in costs.items()}
    found = {title: ratio for title, ratio in ratios.items() if ratio > ROW_RATIO_MAX}
    if (mean := geometric_mean(ratios.values())) > MEAN_RATIO_MAX:
        found["the geometric mean"] = mean
    return [f"{title}: {ratio:.2f} times the CPU time of the other build" for title, ratio in found.items()]
