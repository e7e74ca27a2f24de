"""Sends a workload's transactions from worker processes, in a closed or an open loop, and times them.

* Throughput counts the transactions that finish within the measured seconds.
* Latency counts those that start within them, however late they finish, retries included.
* In an open loop a transaction starts when it is due, not when the client gets to send it. A stall therefore shows in
  the latency of everything that should have been sent meanwhile (no coordinated omission).
"""

import multiprocessing
import signal
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import lru_cache, partial
from itertools import cycle, islice
from math import ceil, log
from multiprocessing.connection import Connection
from time import monotonic, sleep

import redis

from makobench.connections import Call, Connections
from makobench.console import BenchError
from makobench.histogram import BUCKETS_PER_E
from makobench.request import Request, confirmed
from makobench.target import REPLY_SECONDS, Target
from makobench.workloads.base import Workload

TIMELINE_SECONDS = 0.1
SUBMITS_PER_POLL = 1000
"""An open loop that has fallen behind reads replies after so many requests."""


@dataclass(frozen=True)
class Load:
    clients: int = 50
    in_flight: int = 1
    """Requests that each client of a closed loop keeps under way."""
    rate: float = 0.0
    """Transactions per second of an open loop; 0: a closed loop."""
    seconds: float = 10.0
    warmup: float = 1.0
    processes: int = 1
    prepared: int = 100_000
    """Requests that are drawn before the clock runs, and sent in a cycle."""
    drain_seconds: float = REPLY_SECONDS
    """How long clients wait for outstanding replies after the end."""


@dataclass
class Tally:
    """What clients counted."""

    finished: Counter[str] = field(default_factory=Counter)
    """By kind, within the measured seconds."""
    acknowledged: Counter[str] = field(default_factory=Counter)
    in_doubt: Counter[str] = field(default_factory=Counter)
    """By kind, from the warm-up to the last reply."""
    errors: Counter[str] = field(default_factory=Counter)
    histogram: Counter[int] = field(default_factory=Counter)
    kind_histogram: Counter[tuple[str, int]] = field(default_factory=Counter)
    """An open loop also counts its latencies by kind and bucket."""
    timeline: Counter[int] = field(default_factory=Counter)
    """Transactions finished in each `TIMELINE_SECONDS`."""
    retries: int = 0
    unanswered: int = 0

    def add(self, other: "Tally") -> None:
        for name, value in vars(other).items():
            setattr(self, name, getattr(self, name) + value)


@dataclass
class Workers:
    """Processes that are sending a load."""

    starts_at: float
    """When the warm-up ends, on the monotonic clock."""
    pids: list[int]
    pipes: list[Connection]

    def tally(self) -> Tally:
        """Waits for the last reply."""
        tally = Tally()
        for pipe in self.pipes:
            tally.add(_receive(pipe))
        return tally


@contextmanager
def drive(target: Target, workload: Workload, load: Load, round_number: int) -> Iterator[Workers]:
    """Starts the workers once all of them are connected. Each round on the same data needs a number of its own."""
    context = multiprocessing.get_context("fork")  # the workers inherit the prepared requests
    count = min(load.processes, load.clients)
    prepared = _prepared(workload, load.prepared) if workload.is_repeatable else []
    confirm = partial(confirmed, reads=target.unconfirmed)
    prepared = list(map(confirm, prepared)) if target.unconfirmed else prepared
    processes, pipes = [], []
    try:
        for number in range(count):
            stream = round_number << 16 | number
            drawn = map(confirm, workload.requests(stream)) if target.unconfirmed else workload.requests(stream)
            requests = cycle(prepared[number::count]) if prepared[number:] else drawn
            mine, theirs = context.Pipe()
            clients = range(number, load.clients, count)
            process = context.Process(target=_work, args=(theirs, target, workload, load, clients, requests))
            process.start()
            theirs.close()
            processes.append(process)
            pipes.append(mine)
        for pipe in pipes:
            _receive(pipe)
        starts_at = monotonic() + load.warmup
        for pipe in pipes:
            pipe.send(starts_at)
        yield Workers(starts_at, [process.pid or 0 for process in processes], pipes)
    finally:
        for process in processes:
            process.kill()
            process.join()


@lru_cache(maxsize=8)
def _prepared(workload: Workload, count: int) -> list[Request]:
    return list(islice(workload.requests(0), count))


def _receive(pipe: Connection) -> Tally:
    try:
        message: Tally | str = pipe.recv()
    except EOFError:
        raise BenchError("a client process ended early") from None
    if isinstance(message, str):
        raise BenchError(message)
    return message


def _work(
    pipe: Connection, target: Target, workload: Workload, load: Load, clients: range, requests: Iterator[Request]
) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent ends its workers
    try:
        next(requests)  # sets up the generator before the clock runs
        with closing(Connections(target, clients, workload.scripts)) as connections:
            pipe.send(Tally())
            loop = _Loop(connections, load, clients, requests, pipe.recv())
            pipe.send(loop.run())
    except (OSError, redis.RedisError) as error:
        pipe.send(f"a client failed: {error}")
    sleep(REPLY_SECONDS)  # the parent still reads this process's CPU time


class _Loop:
    def __init__(
        self, connections: Connections, load: Load, clients: range, requests: Iterator[Request], starts_at: float
    ) -> None:
        self.connections = connections
        self.load = load
        self.clients = clients
        self.requests = requests
        self.starts_at = starts_at
        self.ends_at = starts_at + load.seconds
        self.tally = Tally()

    def run(self) -> Tally:
        deadline = self.ends_at + self.load.drain_seconds
        if self.load.rate:
            self._open_loop(deadline)
        else:
            self._closed_loop()
        while self.tally.unanswered and monotonic() < deadline:
            self._collect(0.1)
        self.tally.retries, self.tally.in_doubt = self.connections.retries, self.connections.in_doubt
        return self.tally

    def _closed_loop(self) -> None:
        submit, requests = self.connections.submit, self.requests
        idle = [client for client in self.clients for _ in range(self.load.in_flight)]
        while (now := monotonic()) < self.ends_at:
            self.tally.unanswered += len(idle)
            for client in idle:
                submit(Call(next(requests), client, now))
            idle = [call.client for call in self._collect(0.05)]

    def _open_loop(self, deadline: float) -> None:
        """Request `n` of all processes together is due after `n / rate` seconds."""
        rate, begins_at = self.load.rate, self.starts_at - self.load.warmup
        schedule = range(self.clients.start, ceil((self.ends_at - begins_at) * rate), self.clients.step)
        clients, sent = cycle(self.clients), 0
        while sent < len(schedule) and (now := monotonic()) < deadline:
            for number in schedule[sent : sent + SUBMITS_PER_POLL]:
                due = begins_at + number / rate
                if due > now:
                    break
                self.connections.submit(Call(next(self.requests), next(clients), due))
                sent += 1
                self.tally.unanswered += 1
            self._collect(due - monotonic())
        if sent < len(schedule):
            self.tally.errors["not sent, because the client could not keep up"] = len(schedule) - sent

    def _collect(self, seconds: float) -> list[Call]:
        calls = self.connections.poll(seconds)
        now, tally, starts_at = monotonic(), self.tally, self.starts_at
        self.tally.unanswered -= len(calls)
        kinds = []
        for call in calls:
            if call.error:
                tally.errors[call.error] += 1
                self.connections.in_doubt[call.request.kind] += 1
            else:
                kinds.append(call.request.kind)
                if call.started >= starts_at:
                    bucket = round(BUCKETS_PER_E * log(now - call.started))
                    tally.histogram[bucket] += 1
                    if self.load.rate:
                        tally.kind_histogram[call.request.kind, bucket] += 1
        tally.acknowledged.update(kinds)
        if starts_at <= now < self.ends_at:
            tally.finished.update(kinds)
            tally.timeline[int((now - starts_at) / TIMELINE_SECONDS)] += len(kinds)
        return calls
