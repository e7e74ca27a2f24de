"""An application's load with faults, for a long time, on data of a constant size: `makobench soak`.

Each round begins with a fault, and ends with a sample of every node. A run fails if a figure keeps rising. Only one
node is ever killed, because a restart would hide what the others accumulate. The logs are short, so that an hour has
hundreds of checkpoints.
"""

import os
import signal
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from itertools import count, pairwise
from statistics import median
from time import sleep

from makobench.console import BenchError, log
from makobench.database import Database
from makobench.driver import Load, drive
from makobench.histogram import percentile_ms
from makobench.machine import anonymous_bytes
from makobench.report import table
from makobench.request import PREFIX, Request, command, multi, prepare
from makobench.run import Run
from makobench.servers import Deployment, Node, require_running, restarted, start_makoredis, topology_of
from makobench.workloads.app import App

LOG_BYTES = 1 << 20
KEYS = 2000
ROUNDS_MIN = 8
ROUND_SECONDS_MAX = 30.0
PAUSE_SECONDS = 2.0
VISITORS = 20
"""This many clients of each node and kind come and go in a round."""
MEMORY, DISK, DESCRIPTORS, P99 = "memory, MB", "disk, MB", "descriptors", "p99, ms"
TOLERANCES = {MEMORY: (1.03, 2.0), DISK: (1.1, 4.0), DESCRIPTORS: (1.0, 8.0), P99: (2.0, 2.0)}
"""A figure may rise by this factor, plus this amount."""
_VISITS = ("SUBSCRIBE #", "PSUBSCRIBE #*", "WATCH #", "BLPOP # #other 0", "HELLO 3; CLIENT TRACKING ON; GET #", "MULTI")
_COUNT = "return redis.call('INCR', KEYS[1]) + redis.call('DEL', KEYS[1], KEYS[2])"

Curves = dict[str, dict[str, list[float]]]
"""By figure and node, a value for each round."""


@dataclass(frozen=True)
class Service(App):
    """The load `app`, with queues, and with transactions and deadlines on keys that are never used again."""

    name = "soak"
    is_repeatable = False

    def rows(self) -> Iterator[Request]:
        """The rankings and tags begin full, because the load would take hours to fill them."""
        yield from super().rows()
        members = [word for number in range(500) for word in (number, f"m{number}")]
        yield from (command("", "ZADD", f"{PREFIX}z:{number}", *members) for number in range(min(100, self.keys)))
        yield from (command("", "SADD", f"{PREFIX}t:{user}", *range(20)) for user in range(self.keys))

    def requests(self, stream: int) -> Iterator[Request]:
        usual, jobs, events = super().requests(stream), f"{PREFIX}jobs", f"{PREFIX}events"
        for number in count():
            one, other = (f"{PREFIX}{name}:{stream}:{number}" for name in ("order", "payment"))
            yield from (next(usual) for _ in range(15))
            yield command("lock", "SET", f"{one}:lock", 1, "PX", 1000)
            yield multi("order", ("HSET", one, "state", "new"), ("SET", other, 1), ("DEL", one, other))
            yield prepare("script", one, ("EVAL", _COUNT, 2, f"{one}:count", f"{other}:count"))
            yield multi("job", ("LPUSH", jobs, one), ("RPOP", jobs), ("PUBLISH", one, 1))
            yield command("event", "XADD", events, "MAXLEN", "~", 1000, "*", "order", one)


class Soak:
    """One run on three nodes. Its methods raise BenchError."""

    def __init__(self, program: Sequence[str], shards: int, minutes: float, rate: float) -> None:
        self.program, self.shards = program, shards
        self.rounds = max(ROUNDS_MIN, round(60 * minutes / ROUND_SECONDS_MAX))
        self.round_seconds = 60 * minutes / self.rounds
        self.load = Load(rate=rate, seconds=self.round_seconds / 2, warmup=self.round_seconds / 2)
        """The fault is in the warm-up, so p99 is that of the time after it."""
        self.curves: Curves = {name: {} for name in TOLERANCES}

    def run(self) -> None:
        topology = topology_of(3, self.shards, checkpoint_log_bytes=LOG_BYTES, log_keep_bytes=LOG_BYTES)
        with start_makoredis("makoredis", topology, self.program) as deployment, ExitStack() as restarts:
            target = replace(deployment.target, addresses=tuple(node.address for node in deployment.nodes))
            run = Run(deployment, Service(KEYS), "makobench soak")
            for number in range(self.rounds):
                with drive(target, run.workload, self.load, number) as workers:
                    _visit(deployment, number)
                    _disturb(deployment, number, restarts)
                    tally = workers.tally()
                require_running(deployment.nodes)
                if tally.unanswered:
                    raise BenchError(f"round {number + 1}: {tally.unanswered} requests got no reply")
                run.outcomes.acknowledged += tally.acknowledged
                run.outcomes.in_doubt += tally.in_doubt
                self._sample(deployment, percentile_ms(tally.histogram, 99))
                log(f"round {number + 1} of {self.rounds}: {tally.errors.total()} errors {[*tally.errors][:1] or ''}")
            for condition, violation in run.workload.check(Database(target), run.outcomes).items():
                if violation:
                    raise BenchError(f"it is not true that {condition}: {violation}")

    def _sample(self, deployment: Deployment, p99_ms: float) -> None:
        self.curves[P99].setdefault("clients", []).append(p99_ms)
        for node in deployment.nodes:
            pid = node.process.pid
            figures = {MEMORY: anonymous_bytes(pid) / 1e6, DISK: _disk_bytes(node) / 1e6}
            for name, value in (figures | {DESCRIPTORS: len(os.listdir(f"/proc/{pid}/fd"))}).items():
                self.curves[name].setdefault(node.name, []).append(value)

    def report(self) -> str:
        rows = [
            (f"{name} of {node}", *(f"{median(part):,.1f}" for part in _quarters(values)), _verdict(name, values))
            for name, nodes in self.curves.items()
            for node, values in nodes.items()
        ]
        return table(("median in each quarter of the run", "1", "2", "3", "4", ""), rows)

    def has_passed(self) -> bool:
        return not any(_verdict(name, values) for name, nodes in self.curves.items() for values in nodes.values())


def keeps_rising(values: Sequence[float], factor: float, amount: float) -> bool:
    """Returns whether the floor and the median rise in every quarter, and by much after the first one.

    A sawtooth, such as a log between its checkpoints, has a level floor. A cache that fills has a level end.
    """
    for statistic in (min, median):
        levels = [statistic(part) for part in _quarters(values)]
        if any(later <= earlier for earlier, later in pairwise(levels)) or levels[3] <= factor * levels[1] + amount:
            return False
    return True


def _verdict(name: str, values: Sequence[float]) -> str:
    return "keeps rising" if keeps_rising(values, *TOLERANCES[name]) else ""


def _quarters(values: Sequence[float]) -> list[Sequence[float]]:
    return [values[at * len(values) // 4 : (at + 1) * len(values) // 4] for at in range(4)]


def _visit(deployment: Deployment, number: int) -> None:
    """Has clients leave in the middle of what they do."""
    with ExitStack() as stack:
        for node in deployment.nodes:
            for at, text in enumerate(_VISITS * VISITORS):
                lines = text.replace("#", f"{PREFIX}visitor:{number}:{at}").split("; ")
                sock = stack.enter_context(closing(deployment.target.connect(node.address)))
                sock.sendall(prepare("", "", *(tuple(line.split()) for line in lines)).data)
        sleep(0.2)


def _disturb(deployment: Deployment, number: int, restarts: ExitStack) -> None:
    """Kills the last node in one round of four, and pauses the node that leads the most shards in two."""
    if number % 4 == 1:
        restarts.enter_context(restarted(deployment, 120))
    elif number % 4:
        process = max(deployment.nodes, key=deployment.shards_led).process
        try:
            process.send_signal(signal.SIGSTOP)
            sleep(PAUSE_SECONDS)
        finally:
            process.send_signal(signal.SIGCONT)


def _disk_bytes(node: Node) -> int:
    """Returns the size of a node's directory, without the file that only reserves space."""
    total = 0
    for path in node.log.with_suffix("").rglob("*"):
        with suppress(OSError):  # the node has just deleted it
            total += path.stat().st_size * (path.name != "ballast")
    return total
