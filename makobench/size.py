"""`makobench size`: the memory, the stalls and the restart of one node with much data, beside redis-server."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from itertools import islice
from random import Random
from time import monotonic, sleep
from typing import Any

from redis import ResponseError

from makobench.console import BenchError, Progress, log
from makobench.machine import hardware, resident_bytes
from makobench.report import table
from makobench.servers import Deployment, restarted, start_makoredis, start_redis, topology_of

STRINGS, HASHES, MEMBERS, ENTRIES = 2_000_000, 300_000, 2_000_000, 1_000_000
"""At scale 1."""
VALUE_BYTES = 100
FIELDS = ("name", "email", "city", "country", "plan", "created", "visits", "score")
BATCH = 500
"""Commands per pipeline, or elements per command, while the data is loaded."""
ROUND = 10
"""Rounds of writes in each pipeline of the load under which stalls are measured."""
RESTART_SECONDS = 3600.0

Words = tuple[str | bytes | int, ...]


@dataclass
class Figures:
    """Of one server."""

    string_bytes: float = 0.0
    hash_bytes: float = 0.0
    member_bytes: float = 0.0
    entry_bytes: float = 0.0
    stall_ms: float = 0.0
    rename_ms: float = 0.0
    restart_seconds: float = 0.0
    resident_mb: float = 0.0


ROWS = {
    "string_bytes": f"bytes per string of {VALUE_BYTES}",
    "hash_bytes": f"bytes per hash of {len(FIELDS)} short fields",
    "member_bytes": "bytes per member of the sorted set",
    "entry_bytes": "bytes per stream entry",
    "stall_ms": "longest stall under load while the large collections change, ms",
    "rename_ms": "RENAME of the sorted set, ms",
    "restart_seconds": "restart after kill -9, s",
    "resident_mb": "resident after that restart, MB",
}


class Size:
    """One run. Both servers sync every write."""

    def __init__(self, program: Sequence[str], scale: float, seconds: float) -> None:
        self.program = program
        self.seconds = seconds
        self.strings, self.hashes, self.members, self.entries = (
            max(1, round(count * scale)) for count in (STRINGS, HASHES, MEMBERS, ENTRIES)
        )

    def report(self) -> str:
        mine = self._measure(start_makoredis("makoredis", topology_of(1), self.program))
        theirs = self._measure(start_redis())
        rows = []
        for name, title in ROWS.items():
            one, other = getattr(mine, name), getattr(theirs, name)
            rows.append((title, _number(one), _number(other), f"{one / other:.1f}" if other > 0 else ""))
        data = (
            f"{self.strings:,} strings, {self.hashes:,} hashes, a sorted set of {self.members:,} "
            f"and a stream of {self.entries:,}"
        )
        return f"{data}\n{hardware()}\n\n{table(('', 'makoredis', 'redis-server', 'ratio'), rows)}"

    def _measure(self, server: AbstractContextManager[Deployment]) -> Figures:
        figures, rng = Figures(), Random(1)
        with server as deployment:
            log(f"{deployment.name}:")
            pid = deployment.nodes[0].process.pid
            with deployment.target.client() as client:

                def cost(step: str, commands: Iterator[Words], depth: int, count: int) -> float:
                    before = resident_bytes(pid)
                    _send(client, step, commands, depth)
                    _save(client)
                    return (resident_bytes(pid) - before) / count

                figures.string_bytes = cost("strings", _strings(self.strings, rng), 1, self.strings)
                figures.hash_bytes = cost("hashes", _hashes(self.hashes), BATCH, self.hashes)
                figures.member_bytes = cost("sorted set", _members(self.members, rng), 1, self.members)
                figures.entry_bytes = cost("stream", map(_entry, range(self.entries)), BATCH, self.entries)
                figures.stall_ms = 1000 * self._longest_stall(client, rng)
                figures.rename_ms = 1000 * _seconds_of(lambda: client.rename("{scores}", "{scores}:final"))
                before = _summary(client)
            started = monotonic()
            with restarted(deployment, RESTART_SECONDS) as node, deployment.target.client() as client:
                figures.restart_seconds = monotonic() - started
                figures.resident_mb = resident_bytes(node.process.pid) / 1e6
                if _summary(client) != before:
                    raise BenchError(f"{deployment.name} has other data after the restart")
        return figures

    def _longest_stall(self, client: Any, rng: Random) -> float:
        """The longest round trip of one client's small pipelines. A checkpoint, or a rewrite of the append-only file,
        begins after a third of the time, and the load lasts until that is done."""
        started, longest, is_requested = monotonic(), 0.0, False
        while True:
            pipeline = client.pipeline(transaction=False)
            for _ in range(ROUND):
                pipeline.zadd("{scores}", {_member(rng.randrange(self.members)): rng.randrange(10**9)})
                pipeline.execute_command(*_entry(rng.randrange(self.entries)))
                pipeline.xtrim("events", maxlen=self.entries)
                pipeline.set(_key(rng.randrange(self.strings)), _value(rng))
            longest = max(longest, _seconds_of(pipeline.execute))
            elapsed = monotonic() - started
            if not is_requested and elapsed > self.seconds / 3:
                is_requested = True
                longest = max(longest, _seconds_of(lambda: _request_save(client)))
            elif elapsed > self.seconds:
                asked = monotonic()
                is_saving = _is_saving(client)
                longest = max(longest, monotonic() - asked)
                if not is_saving:
                    return longest


def _number(figure: float) -> str:
    return f"{figure:,.0f}" if figure >= 20 else f"{figure:.1f}"


def _seconds_of(action: Callable[[], object]) -> float:
    started = monotonic()
    action()
    return monotonic() - started


def _key(number: int) -> str:
    return f"key:{number:010}"


def _value(rng: Random) -> str:
    return rng.randbytes(VALUE_BYTES // 2).hex()


def _member(number: int) -> str:
    return f"player:{number}"


def _strings(count: int, rng: Random) -> Iterator[Words]:
    for start in range(0, count, BATCH):
        numbers = range(start, min(start + BATCH, count))
        yield "MSET", *(word for number in numbers for word in (_key(number), _value(rng)))


def _hashes(count: int) -> Iterator[Words]:
    for number in range(count):
        yield "HSET", f"user:{number}", *(word for field in FIELDS for word in (field, f"{field}-{number}"))


def _members(count: int, rng: Random) -> Iterator[Words]:
    for start in range(0, count, BATCH):
        numbers = range(start, min(start + BATCH, count))
        yield "ZADD", "{scores}", *(word for number in numbers for word in (rng.randrange(10**9), _member(number)))


def _entry(number: int) -> Words:
    return "XADD", "events", "*", "user", f"user:{number}", "action", "page-view", "path", f"/products/{number}/reviews"


def _send(client: Any, step: str, commands: Iterator[Words], depth: int) -> None:
    progress, count = Progress(step), 0
    while batch := list(islice(commands, depth)):
        pipeline = client.pipeline(transaction=False)
        for words in batch:
            pipeline.execute_command(*words)
        pipeline.execute()
        count += len(batch)
        progress.show(f"{count:,} commands")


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


def _save(client: Any) -> None:
    """Waits until the server has nothing more to write, so that its buffers do not count as data."""
    _request_save(client)
    while _is_saving(client):
        sleep(0.1)


def _summary(client: Any) -> list[Any]:
    scores = "{scores}:final"
    collections = [client.zcard(scores), client.zrange(scores, 0, 99), client.xlen("events")]
    return [client.dbsize(), client.get(_key(0)), client.xrevrange("events", count=10), *collections]
