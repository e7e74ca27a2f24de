"""The CPU time of every core command at several sizes, beside redis-server and another build of makoredis.

It checks two rules. No command costs over `RATIO_MAX` times as much as on a larger collection, and none costs over
that many times as much as in the other build. A scan that returns a small collection whole, as in Redis, is compared
per element that it returns.

Commands are pipelined to one node without a log. The servers take turns, and the lowest figure of several rounds
counts, because other work on the machine only adds time. A case that breaks a rule gets more rounds.
"""

import os
import re
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import count
from math import inf
from random import Random
from typing import Any

import hiredis

from makobench.console import BenchError, Progress
from makobench.machine import cpu_seconds
from makobench.report import table
from makobench.servers import Deployment, start_makoredis, start_redis, topology_of
from makobench.sweep_cases import KINDS, Kind
from makobench.target import REPLY_SECONDS
from resp.encode import encode_command

SIZES = (10, 100, 1000, 20_000)
RATIO_MAX = 3.0
MANY = 40
"""The number of elements in a case with many, but at most half of the collection."""
ROUND_US = 10_000
RUNS_MAX = 500
"""In a round a case runs for about that long, and at most this often."""
VARIANTS = 32
"""A case without `{u}` repeats this many random choices of elements."""
EXTRA_ROUNDS = 40
"""A shared machine can run at half its speed for seconds, and every size needs a round at the full one."""
FILL_STEP = 1000

MINE, OTHER, REDIS = "makoredis", "other build", "redis-server"
_END = b"the end of a round"
_REPEATED = re.compile(r"\[(.*?)\]|<(.*?)>")


@dataclass
class Cell:
    """One case at one size."""

    title: str
    size: int
    costs: dict[str, float] = field(default_factory=dict)
    """CPU microseconds by server, without the servers that lack the command."""
    scanned: dict[str, int] = field(default_factory=dict)
    """For a scan, the length of each server's reply."""
    to_larger: float = 0.0
    """The highest ratio to the cost at a larger size."""

    def ratio(self, server: str, other: "Cell | None" = None) -> float:
        """Returns the ratio to a server's cost in this cell or another one; 0 if that has none."""
        other = other or self
        surplus = max(1.0, self.scanned.get(MINE, 0) / max(1, other.scanned.get(server, 0)))
        return self.costs[MINE] / surplus / (other.costs.get(server) or inf)

    def worst(self) -> float:
        return max(self.to_larger, self.ratio(OTHER))


class _Server:
    """A connection that can leave replies unparsed, because parsing would take longer than the server does."""

    def __init__(self, deployment: Deployment, stack: ExitStack) -> None:
        self._pid = deployment.nodes[0].process.pid
        self._socket = stack.enter_context(socket.create_connection(deployment.nodes[0].address, REPLY_SECONDS))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def _exchange(self, requests: bytes) -> bytearray:
        self._socket.sendall(requests + encode_command([b"ECHO", _END]))
        received = bytearray()
        while not received.endswith(_END + b"\r\n"):
            if not (piece := self._socket.recv(1 << 16)):
                raise BenchError("a server has closed the connection")
            received += piece
        return received

    def call(self, requests: bytes) -> list[Any]:
        reader, replies = hiredis.Reader(), []
        reader.feed(bytes(self._exchange(requests)))
        while (reply := reader.gets()) != _END:
            replies.append(reply)
        return replies

    def cpu_us(self, requests: bytes) -> float:
        before = cpu_seconds(self._pid)
        self._exchange(requests)
        return 1e6 * (cpu_seconds(self._pid) - before)


def cases_of(kind: Kind) -> Iterator[tuple[str, str, int]]:
    """Yields the title, the commands and the number of elements of each case."""
    for text in filter(None, map(str.strip, re.split(r"[|\n]", kind.cases))):
        if re.search(r"[\[<]|\{[nkb]\}", text):
            yield from ((f"{text}, n={each}", text, each) for each in (1, MANY))
        else:
            yield text, text, 1


def _encoded(text: str, dumped: bytes = b"") -> bytes:
    commands = filter(None, map(bytes.split, text.encode().split(b";")))
    return b"".join([encode_command([dumped if word == b"DUMPED" else word for word in words]) for words in commands])


class _Sweep:
    """Measures cases on running servers. Each size has a database of its own."""

    def __init__(self, servers: dict[str, _Server], sizes: Sequence[int], rounds: int) -> None:
        self._servers, self._sizes, self._rounds = servers, sorted(set(sizes)), rounds
        self._rng, self._unused = Random(1), count(100_000_000)

    def _expand(self, kind: Kind, text: str, size: int, numbers: Sequence[int]) -> str:
        def fields(number: int) -> dict[str, object]:
            return {"i": number, "m": name(number), "x": name(size + number), "u": next(self._unused)}

        def repeat(found: re.Match[str]) -> str:
            rows = chosen if found[1] else map(fields, range(first, first + length))
            return " ".join(map((found[1] or found[2]).format_map, rows))

        name, length = kind.name.format, len(numbers)
        chosen, first = [fields(number) for number in numbers], self._rng.randrange(size - length + 1)
        text = _REPEATED.sub(repeat, text)
        return text.format(**chosen[0], n=length, k=length - 1, a=first, b=first + length - 1, size=size)

    def _send_all(self, text: str) -> None:
        requests = _encoded(text)
        for name, server in self._servers.items():
            if error := _error_in(server.call(requests)):
                raise BenchError(f"{name} has refused {text[:50]}: {error}")

    def _select(self, size: int) -> None:
        self._send_all(f"SELECT {1 + self._sizes.index(size)}")

    def fill(self, kind: Kind) -> None:
        self._send_all("FLUSHALL")
        for size in self._sizes:
            self._select(size)
            numbers = self._rng.sample(range(size), size) if "SADD" in kind.fill else range(size)
            for first in range(0, size, FILL_STEP):
                self._send_all(self._expand(kind, kind.fill, size, numbers[first : first + FILL_STEP]))
            self._send_all(self._expand(kind, kind.fill.replace("big", "ten"), size, range(size)[:: size // 10][:10]))
            if "XADD" in kind.fill:  # the idle group keeps XACKDEL from deleting
                self._send_all("XGROUP CREATE big g 0; XGROUP CREATE big idle 0; XREADGROUP GROUP g c STREAMS big >")

    def measure(self, kind: Kind, title: str, text: str, length: int) -> list[Cell]:
        cells = [Cell(title, size) for size in self._sizes]
        rounds = [self._rounds_of(cell, kind, text, min(length, cell.size // 2)) for cell in cells]
        for done in range(1, self._rounds + EXTRA_ROUNDS + 1):
            for cell, each in zip(cells, rounds):
                self._select(cell.size)
                next(each)
            for at, cell in enumerate(cells):
                cell.to_larger = max([cell.ratio(MINE, larger) for larger in cells[at + 1 :]], default=0.0)
            if done >= self._rounds and all(cell.worst() <= RATIO_MAX for cell in cells):
                break
        return cells

    def _rounds_of(self, cell: Cell, kind: Kind, text: str, length: int) -> Iterator[None]:
        """Measures one round in each step."""

        def request() -> bytes:
            return _encoded(self._expand(kind, text, cell.size, self._rng.sample(range(cell.size), length)), dumped)

        dumped = self._servers[REDIS].call(_encoded("DUMP big"))[0] if "DUMPED" in text else b""
        variants = [request()]
        for name, server in self._servers.items():
            replies = server.call(variants[0])
            if not (error := _error_in(replies)):
                cell.costs[name] = inf
                cell.scanned[name] = len(replies[0][1]) if "SCAN" in text else 0
            elif name == MINE:
                raise BenchError(f"{cell.title}: {error}")
        runs = 1
        while True:
            if "{u}" in text:
                variants = [request() for _ in range(runs)]
            variants += [request() for _ in range(min(runs, VARIANTS) - len(variants))]
            requests = b"".join([variants[at % len(variants)] for at in range(runs)])
            costs = {name: self._servers[name].cpu_us(requests) / runs for name in cell.costs}
            wanted = min(RUNS_MAX, int(ROUND_US / max(costs[MINE], 1.0)))
            if wanted >= 2 * runs:
                runs, cell.costs = wanted, dict.fromkeys(costs, inf)
            else:
                cell.costs = {name: min(cost, cell.costs[name]) for name, cost in costs.items()}
                yield


def _error_in(replies: list[Any]) -> str:
    return next((str(reply) for reply in replies if isinstance(reply, hiredis.ReplyError)), "")


def measure(program: Sequence[str], other: Sequence[str], sizes: Sequence[int], rounds: int, wanted: str) -> list[Cell]:
    """Returns the cells of the cases whose title contains one of the comma-separated texts in `wanted`."""
    chosen = {
        name: [case for case in cases_of(kind) if any(each in f"{name}: {case[0]}" for each in wanted.split(","))]
        for name, kind in KINDS.items()
    }
    if not any(chosen.values()):
        raise BenchError(f"--rows: no case has {wanted!r} in its title; try a command, or one of {', '.join(KINDS)}")
    cells, progress = list[Cell](), Progress("sweep")
    with ExitStack() as stack:
        # The kernel's count of a process's CPU time is exact only while it does not run, so all share one core.
        stack.callback(os.sched_setaffinity, 0, cores := os.sched_getaffinity(0))
        os.sched_setaffinity(0, {max(cores)})
        topology = topology_of(1, durability="memory")
        programs = {MINE: program, OTHER: other}
        starts = {name: start_makoredis(name, topology, words) for name, words in programs.items() if words}
        starts[REDIS] = start_redis("memory")
        servers = {name: _Server(stack.enter_context(start), stack) for name, start in starts.items()}
        sweep = _Sweep(servers, sizes, rounds)
        for name in filter(chosen.get, KINDS):
            sweep.fill(KINDS[name])
            for title, text, length in chosen[name]:
                progress.show(f"{name}: {title}")
                cells += sweep.measure(KINDS[name], f"{name}: {title}", text, length)
    return cells


def faults(cells: list[Cell]) -> list[Cell]:
    """Returns the cells that break a rule, the worst first."""
    return sorted([cell for cell in cells if cell.worst() > RATIO_MAX], key=Cell.worst, reverse=True)


def report(cells: list[Cell]) -> str:
    """Returns a table with the cells that break a rule, and then the others by their ratio to Redis."""
    broken, rows = faults(cells), []
    for cell in broken + sorted([each for each in cells if each not in broken], key=lambda each: -each.ratio(REDIS)):
        figures = [*map(cell.costs.get, (MINE, OTHER, REDIS)), cell.to_larger, cell.ratio(OTHER), cell.ratio(REDIS)]
        rows.append((cell.title, f"{cell.size:,}", *(f"{each:,.1f}" if each else "-" for each in figures)))
    head = ("CPU µs", "elements", MINE, OTHER, REDIS, "to larger", "to other", "to Redis")
    verdict = f"cost over {RATIO_MAX:g} times as much as on a larger collection or in the other build"
    return f"{table(head, rows)}\n{len(broken)} of {len(cells):,} rows {verdict}."
