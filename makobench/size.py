"""`makobench size`: much data, on one node beside redis-server (`Size`), or through an operator's tasks (`Tasks`)."""

import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from time import monotonic, sleep
from typing import Any

from redis import ResponseError

from makobench.console import BenchError, Progress, log
from makobench.machine import cpu_seconds, hardware, resident_bytes
from makobench.report import table
from makobench.request import packed
from makobench.servers import Deployment, require_running, restarted, start_makoredis, start_redis, topology_of
from makobench.watch import Cost, watched

VALUE_BYTES = 100
FIELDS = ("name", "email", "city", "country", "plan", "created", "visits", "score")
BATCH = 500
"""Commands per pipeline, or elements per command, while the data is loaded."""
ROUND = 10
"""Rounds of commands in each pipeline of the loads under which costs and stalls are measured."""
READ_SHARE = 10
"""The reads last for one part in so many of the time of the writes."""
RESTART_SECONDS = 3600.0
TASK_SECONDS = 86_400
POLL_SECONDS = 1.0
MAXMEMORY_MIN = 32 << 20

Words = tuple[str | bytes | int, ...]
Figures = dict[str, float]
"""Of one server, by the names in `ROWS`."""

ROWS = {
    "string_bytes": f"bytes per string of {VALUE_BYTES}",
    "hash_bytes": f"bytes per hash of {len(FIELDS)} short fields",
    "member_bytes": "bytes per member of the sorted set",
    "entry_bytes": "bytes per stream entry",
    "read_us": "CPU time per read, µs",
    "write_us": "CPU time per write, checkpoints included, µs",
    "stall_ms": "longest stall under load while the large collections change, ms",
    "rename_ms": "RENAME of the sorted set, ms",
    "restart_seconds": "restart after kill -9, s",
    "restart_us": "restart per key, µs",
    "resident_mb": "resident after that restart, MB",
}
_DATA_FIELDS = ("mem_account_keys", "mem_account_values", "values_on_disk_bytes")
TASK_COLUMNS = ("", "seconds", "s per GB", "p99 ms", "longest ms", "peak MB")


@dataclass(frozen=True)
class Shape:
    """A deployment, and its data at scale 1."""

    strings: int = 2_000_000
    hashes: int = 300_000
    members: int = 2_000_000
    entries: int = 1_000_000
    value_bytes: int = VALUE_BYTES
    nodes: int = 1
    maxmemory: int = 0
    """Above 0, values are cold."""


SHAPES = {
    "node": Shape(17_400_000, 2_600_000),
    "replicas": Shape(4_350_000, 650_000, 500_000, 250_000, nodes=3),
    "cold": Shape(5_000_000, 300_000, 200_000, 1_000_000, value_bytes=4000, maxmemory=2 << 30),
}


class Size:
    """One run. Both servers sync every write."""

    def __init__(self, program: Sequence[str], scale: float, seconds: float, shape: Shape) -> None:
        self.program = program
        self.scale = scale
        self.shape = shape
        self.seconds = seconds
        self.strings, self.hashes, self.members, self.entries = (
            max(1, round(count * scale)) for count in (shape.strings, shape.hashes, shape.members, shape.entries)
        )

    def report(self) -> str:
        mine = self._measure(start_makoredis("makoredis", topology_of(1), self.program))
        theirs = self._measure(start_redis())
        rows = []
        for name, title in ROWS.items():
            one, other = mine[name], theirs[name]
            rows.append((title, _number(one), _number(other), f"{one / other:.1f}" if other > 0 else ""))
        return f"{self.description()}\n{hardware()}\n\n{table(('', 'makoredis', 'redis-server', 'ratio'), rows)}"

    def description(self) -> str:
        return (
            f"{self.strings:,} strings, {self.hashes:,} hashes, a sorted set of {self.members:,} "
            f"and a stream of {self.entries:,}"
        )

    def parts(self, rng: Random) -> dict[str, tuple[str, Iterator[Words], int, int]]:
        """Returns the arguments of `_fill` for each kind of data, by the row of its size."""
        return {
            "string_bytes": ("strings", _strings(self.strings, self.shape.value_bytes, rng), 1, self.strings),
            "hash_bytes": ("hashes", _hashes(self.hashes), BATCH, self.hashes),
            "member_bytes": ("sorted set", _members(self.members, rng), 1, self.members),
            "entry_bytes": ("stream", map(_entry, range(self.entries)), BATCH, self.entries),
        }

    def _measure(self, server: AbstractContextManager[Deployment]) -> Figures:
        figures: Figures = {}
        rng, begun = Random(1), monotonic()

        def note(name: str, figure: float) -> None:
            """A large run takes long, so each figure is logged as soon as it is known."""
            figures[name] = figure
            log(f"  after {monotonic() - begun:.0f} s: {ROWS[name]}: {_number(figure)}")

        with server as deployment:
            log(f"{deployment.name}:")
            pid = deployment.nodes[0].process.pid
            with deployment.target.client() as client:

                def cost(step: str, commands: Iterator[Words], depth: int, count: int) -> float:
                    before = resident_bytes(pid)
                    _fill(client, step, commands, depth, count)
                    save(client, step)
                    return (resident_bytes(pid) - before) / count

                for name, part in self.parts(rng).items():
                    note(name, cost(*part))
                note("read_us", 1e6 * self._read(client, pid, rng))
                write_seconds, stall_seconds, _ = self.write(client, pid, rng)
                note("write_us", 1e6 * write_seconds)
                note("stall_ms", 1000 * stall_seconds)
                note("rename_ms", 1000 * _seconds_of(lambda: client.rename("{scores}", "{scores}:final")))
                before = _summary(client)
            started = monotonic()
            with restarted(deployment, RESTART_SECONDS) as node, deployment.target.client() as client:
                note("restart_seconds", monotonic() - started)
                note("restart_us", 1e6 * figures["restart_seconds"] / (self.strings + self.hashes))
                note("resident_mb", resident_bytes(node.process.pid) / 1e6)
                if _summary(client) != before:
                    raise BenchError(f"{deployment.name} has other data after the restart")
        return figures

    def _read(self, client: Any, pid: int, rng: Random) -> float:
        """The server's CPU seconds per command of one client's small pipelines."""
        until, used, count = monotonic() + self.seconds / READ_SHARE, cpu_seconds(pid), 0
        while not count or monotonic() < until:
            commands: list[Words] = []
            for _ in range(ROUND):
                commands += [
                    ("GET", _key(rng.randrange(self.strings))),
                    ("HGET", f"user:{rng.randrange(self.hashes)}", rng.choice(FIELDS)),
                    ("ZSCORE", "{scores}", _member(rng.randrange(self.members))),
                ]
            _round_trip(client, commands)
            count += len(commands)
        return (cpu_seconds(pid) - used) / count

    def write(self, client: Any, pid: int, rng: Random) -> tuple[float, float, int]:
        """Returns the CPU seconds per write, the longest round trip and the number of writes. A checkpoint, or a
        rewrite of the append-only file, begins after a third of the time, and the load lasts until that is done."""
        started, longest, is_requested = monotonic(), 0.0, False
        progress, used, count = Progress("writes"), cpu_seconds(pid), 0
        while True:
            commands: list[Words] = []
            for _ in range(ROUND):
                commands += [
                    ("ZADD", "{scores}", rng.randrange(10**9), _member(rng.randrange(self.members))),
                    _entry(rng.randrange(self.entries)),
                    ("XTRIM", "events", "MAXLEN", "~", self.entries),
                    ("SET", _key(rng.randrange(self.strings)), _value(self.shape.value_bytes, rng)),
                ]
            longest = max(longest, _round_trip(client, commands))
            count += len(commands)
            progress.show(f"{count:,} commands, longest stall {1000 * longest:,.0f} ms")
            elapsed = monotonic() - started
            if not is_requested and elapsed > self.seconds / 3:
                is_requested = True
                longest = max(longest, _seconds_of(lambda: _request_save(client)))
            elif elapsed > self.seconds:
                asked = monotonic()
                is_saving = _is_saving(client)
                longest = max(longest, monotonic() - asked)
                if not is_saving:
                    return (cpu_seconds(pid) - used) / count, longest, count


class Tasks:
    """One deployment goes through an operator's tasks. Its data is checked after each that could lose some."""

    def __init__(self, name: str, size: Size, makoctl: Sequence[str]) -> None:
        self._name = name
        self._size = size
        self._makoctl = makoctl
        self._costs: dict[str, Cost] = {}
        self._data_bytes = self._writes = 0
        maxmemory = size.shape.maxmemory and max(MAXMEMORY_MIN, round(size.shape.maxmemory * size.scale))
        parameters = {"maxmemory": maxmemory, "cold-values": "yes"} if maxmemory else {}
        self._topology = topology_of(size.shape.nodes, parameters=parameters)

    def report(self) -> str:
        """Raises: BenchError, RedisError."""
        log(f"{self._name}, scale {self._size.scale:g}:")
        with TemporaryDirectory(prefix="makobench-") as folder:
            backup = Path(folder, "backup")
            with start_makoredis(self._name, self._topology, self._size.program) as deployment:
                expected = self._fill(deployment)
                self._operate(deployment, expected, backup)
            with start_makoredis(self._name, self._topology, self._size.program) as deployment:
                with self._task("restore", deployment, expected, probes=False):
                    self._run(deployment, "restore", str(backup))
                sizes = f"{self._data_bytes / 1e9:.3g} GB of data, a backup of {backup.stat().st_size / 1e9:.3g} GB"
        rate = self._writes / self._costs["writes"].seconds
        title = f"{self._name}: {self._size.description()}\n{sizes}, {rate:,.0f} writes/s\n{hardware()}"
        return f"{title}\n\n{table(TASK_COLUMNS, map(self._row, self._costs))}"

    def _fill(self, deployment: Deployment) -> list[Any]:
        """Loads the data and writes to it. Returns its summary."""
        rng = Random(1)
        with deployment.target.client() as client:
            with self._task("load", deployment):
                for part in self._size.parts(rng).values():
                    _fill(client, *part)
                save(client, "load")
                memory = client.info("memory")
                self._data_bytes = sum(memory.get(name, 0) for name in _DATA_FIELDS)
            with self._task("writes", deployment):
                self._writes = self._size.write(client, deployment.nodes[0].process.pid, rng)[2]
            return _summary(client, "{scores}")

    def _operate(self, deployment: Deployment, expected: list[Any], backup: Path) -> None:
        """With replicas, a follower is restarted and replaced. A single node is verified against its disk."""
        has_replicas = len(deployment.nodes) > 1
        with ExitStack() as stack:
            with self._task("restart after kill -9", deployment, expected, probes=has_replicas):
                stack.enter_context(restarted(deployment, TASK_SECONDS))
            with self._task("backup", deployment):
                self._run(deployment, "backup", str(backup))
            if has_replicas:
                with self._task("replace a replica", deployment, expected):
                    stack.enter_context(restarted(deployment, TASK_SECONDS, is_emptied=True))
            with self._task("add a shard", deployment, expected):
                self._run(deployment, "add-shard")
                self._run(deployment, "rebalance")
            with self._task("verify", deployment):
                self._run(deployment, "verify", *["--stored"] * (not has_replicas))

    @contextmanager
    def _task(
        self, name: str, deployment: Deployment, expected: list[Any] | None = None, *, probes: bool = True
    ) -> Iterator[None]:
        """A large run takes hours, so each row is logged as soon as it is known."""
        with watched(deployment, probes=probes) as self._costs[name]:
            yield
        log("  " + ", ".join(f"{title} {cell}".strip() for title, cell in zip(TASK_COLUMNS, self._row(name)) if cell))
        with deployment.target.client() as client:
            if expected is not None and _summary(client, "{scores}") != expected:
                raise BenchError(f"{self._name} has other data after this task: {name}")

    def _row(self, name: str) -> list[str]:
        cost = self._costs[name]
        per_gigabyte = 0 if name == "writes" else 1e9 * cost.seconds / self._data_bytes
        figures = (cost.seconds, per_gigabyte, cost.latency_ms(99), cost.latency_ms(100), cost.peak_bytes / 1e6)
        return [name, *(_number(figure) if figure else "" for figure in figures)]

    def _run(self, deployment: Deployment, *words: str) -> None:
        options = ["--port", str(deployment.target.addresses[0][1]), "--timeout", str(TASK_SECONDS)]
        streams: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen([*self._makoctl, *options, *words], text=True, **streams) as tool:
            try:
                while (output := _output_within(tool, POLL_SECONDS)) is None:
                    require_running(deployment.nodes)  # the tool would wait for a node that has ended
            finally:
                tool.kill()
        if tool.returncode:
            require_running(deployment.nodes)
            raise BenchError(f"makoctl {words[0]} ended with status {tool.returncode}:\n{output}")


def _output_within(tool: subprocess.Popen[str], seconds: float) -> str | None:
    try:
        return tool.communicate(timeout=seconds)[0]
    except subprocess.TimeoutExpired:
        return None


def _number(figure: float) -> str:
    return f"{figure:,.0f}" if figure >= 20 else f"{figure:.1f}"


def _seconds_of(action: Callable[[], object]) -> float:
    started = monotonic()
    action()
    return monotonic() - started


def _key(number: int) -> str:
    return f"key:{number:010}"


def _value(size: int, rng: Random) -> str:
    return rng.randbytes(size // 2).hex()


def _member(number: int) -> str:
    return f"player:{number}"


def _strings(count: int, size: int, rng: Random) -> Iterator[Words]:
    for start in range(0, count, BATCH):
        numbers = range(start, min(start + BATCH, count))
        yield "MSET", *[word for number in numbers for word in (_key(number), _value(size, rng))]


def _hashes(count: int) -> Iterator[Words]:
    for number in range(count):
        yield "HSET", f"user:{number}", *[word for field in FIELDS for word in (field, f"{field}-{number}")]


def _members(count: int, rng: Random) -> Iterator[Words]:
    for start in range(0, count, BATCH):
        numbers = range(start, min(start + BATCH, count))
        yield "ZADD", "{scores}", *[word for number in numbers for word in (rng.getrandbits(30), _member(number))]


def _entry(number: int) -> Words:
    return "XADD", "events", "*", "user", f"user:{number}", "action", "page-view", "path", f"/products/{number}/reviews"


@contextmanager
def _connection(client: Any) -> Iterator[Any]:
    """For encoded commands: redis-py's pipelines take more CPU time than the servers do."""
    connection = client.connection_pool.get_connection()
    try:
        yield connection
    finally:
        client.connection_pool.release(connection)


def _encoded(commands: list[Words]) -> list[bytes]:
    return [b"".join(map(packed, commands))]


def _receive(connection: Any, count: int) -> None:
    """Raises: ResponseError."""
    for _ in range(count):
        connection.read_response()


def _round_trip(client: Any, commands: list[Words]) -> float:
    """The seconds that a pipeline takes."""
    with _connection(client) as connection:
        data, started = _encoded(commands), monotonic()
        connection.send_packed_command(data)
        _receive(connection, len(commands))
        return monotonic() - started


def _fill(client: Any, step: str, commands: Iterator[Words], depth: int, count: int) -> None:
    """Sends pipelines of `BATCH` elements each, and makes the next one while the server works."""
    progress, sent, unanswered = Progress(step), 0, 0
    with _connection(client) as connection:
        while batch := list(islice(commands, depth)):
            connection.send_packed_command(_encoded(batch))
            _receive(connection, unanswered)
            sent, unanswered = min(sent + BATCH, count), len(batch)
            progress.show(f"{sent:,} of {count:,}")
        _receive(connection, unanswered)


def _is_saving(client: Any) -> bool:
    info = client.info("persistence")
    return any(map(info.get, ("aof_rewrite_in_progress", "aof_rewrite_scheduled", "rdb_bgsave_in_progress")))


def _request_save(client: Any) -> None:
    """BGREWRITEAOF is a checkpoint for makoredis. Either server may have just begun one by itself."""
    try:
        client.bgrewriteaof()
    except ResponseError as error:
        if "in progress" not in str(error):
            raise


def save(client: Any, step: str) -> None:
    """Waits until the server has nothing more to write, so that its buffers do not count as data."""
    _request_save(client)
    progress, started = Progress(step), monotonic()
    while _is_saving(client):
        progress.show(f"saving for {monotonic() - started:.0f} s")
        sleep(0.1)


def _summary(client: Any, scores: str = "{scores}:final") -> list[Any]:
    collections = [client.zcard(scores), client.zrange(scores, 0, 99), client.xlen("events")]
    return [client.dbsize(), client.get(_key(0)), client.xrevrange("events", count=10), *collections]
