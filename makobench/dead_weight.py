"""The CPU time of everyday commands beside things that they do not touch, such as idle consumers or old scripts.

Each kind of such *dead weight* is added to one node, to three nodes with three shards, and to a redis-server. Each
is compared with a twin that has none. A cost that more than doubles here, and not in Redis, is marked.
Requests are not pipelined, so a cost per turn counts in full.
"""

import resource
import shlex
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from hashlib import sha1
from typing import Any

import redis

from makobench.console import BenchError, Progress
from makobench.machine import cpu_seconds
from makobench.report import table
from makobench.servers import Deployment, start_makoredis, start_redis, topology_of
from resp.encode import encode_command

GROWTH_MAX = 2.0
ROUNDS = 3
RUNS = 20
ROUND_SECONDS_MAX = 0.1
"""In each round a probe runs `RUNS` times, or for this long."""
IDLE_SECONDS = 1.0
SETTLE_SECONDS = 2.0
"""After the weight is added, for indexes and checkpoints."""

_DATABASES = 16
_COUNTING = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end"
_RECORDING = "redis.call('HSET', KEYS[1], 'live', 1) redis.call('XADD', KEYS[2], 'MAXLEN', 20, '*', 'f', 1)"
_LIBRARY = "#!lua name={0}\nredis.register_function('{0}', function(KEYS) " + _COUNTING + " end)"
_COUNT, _RECORD = (f"EVALSHA {sha1(text.encode()).hexdigest()}" for text in (_COUNTING, _RECORDING))
_ADD = "XADD {a}s MAXLEN 20 * f 1"
_SETUP = (
    f'SCRIPT LOAD "{_COUNTING}"', f'SCRIPT LOAD "{_RECORDING}"', f'FUNCTION LOAD "{_LIBRARY.format("count")}"',
    "XGROUP CREATE {a}s g 0 MKSTREAM", "XGROUP CREATE {b}s g 0 MKSTREAM", "HSET {b}h live 1", "HSET doc:1 n 1",
    "FT.CREATE idx PREFIX 1 doc: SCHEMA n NUMERIC",
)  # fmt: skip
"""`{a}` and `{b}` are in different shards."""

IDLE = "an idle second"
ONE_NODE = {
    "SET": "SET {a}k 1", "GET": "GET {a}k", "SET EX": "SET {a}t 1 EX 100", "HSET": "HSET {b}h live 1",
    "HGET": "HGET {b}h live", "HLEN": "HLEN {b}h", "XADD": _ADD, "XRANGE": "XRANGE {a}s - + COUNT 1",
    "stream job": _ADD + "; XREADGROUP GROUP g c NOACK STREAMS {a}s >; XACK {a}s g 9",
    "XAUTOCLAIM": "XAUTOCLAIM {a}s g c 3600000 0 COUNT 1", "list job": "LPUSH {a}l x; BRPOP {a}l 1",
    "WATCH": "WATCH {a}k; MULTI; INCR {a}k; EXEC", "EVALSHA": _COUNT + " 1 {a}k", "FCALL": "FCALL count 1 {a}k",
    "PUBLISH": "PUBLISH news x", "document": "HSET doc:1 n 1; FT.SEARCH idx *", "DBSIZE": "DBSIZE",
    "AUTH, SELECT": "AUTH default x; SELECT 0", "INFO": "INFO", IDLE: "",
}  # fmt: skip
READONLY = {
    "GET": "GET {a}k", "HGET": "HGET {b}h live", "XRANGE": "XRANGE {a}s - + COUNT 1", "MGET": "MGET {a}k {b}k",
    "XREAD": "XREAD COUNT 1 STREAMS {a}s {b}s $ $",
}  # fmt: skip
SHARDS = {
    "SET": "SET {a}k 1; SET {b}k 1", "MSET": "MSET {a}k 1 {b}k 1", "MULTI": f"MULTI; {_ADD}; HSET {{b}}h live 1; EXEC",
    "EVALSHA": _COUNT + " 2 {a}k {b}k", "EVALSHA on collections": _RECORD + " 2 {b}h {a}s",
    "FCALL": "FCALL count 1 {a}k; FCALL count 1 {b}k", "XREAD": READONLY["XREAD"],
    "stream job": _ADD + "; XREADGROUP GROUP g c NOACK STREAMS {a}s {b}s > >",
    "list job": "LPUSH {a}l x; BRPOP {b}l {a}l 1", "PUBLISH": "PUBLISH news x", "document": ONE_NODE["document"],
    "DBSIZE": "DBSIZE", IDLE: "",
}  # fmt: skip
"""The probes by title: commands with a semicolon between them."""


@dataclass(frozen=True)
class Weight:
    """One kind of dead weight."""

    share: float
    """This kind gets this share of the requested amount."""
    commands: str
    """What adds one, with `#n` for its number."""
    needs_client: bool = False
    """Whether each has a connection of its own, which stays open."""


WEIGHTS = {
    "groups": Weight(0.3, "XGROUP CREATE {a}s old#n 0"),
    "consumers": Weight(2, "XGROUP CREATECONSUMER {a}s g old#n"),
    "pending entries": Weight(1, _ADD + "; XREADGROUP GROUP g old STREAMS {a}s >"),
    "fields with deadlines": Weight(2, "HSET {b}h old#n 1; HEXPIRE {b}h 9999 FIELDS 1 old#n"),
    "keys with deadlines": Weight(2, "SET old#n 1 EX 9999"),
    "indexes": Weight(0.03, "FT.CREATE old#n PREFIX 1 old#n: SCHEMA n NUMERIC t TEXT"),
    "users": Weight(0.03, "ACL SETUSER old#n on nopass ~old#n:* +@read"),
    "scripts": Weight(0.5, "SCRIPT LOAD 'return #n'"),
    "functions": Weight(0.05, f'FUNCTION LOAD "{_LIBRARY.format("old#n")}"'),
    "channels": Weight(0.2, "SUBSCRIBE a#n b#n c#n d#n e#n", needs_client=True),
    "patterns": Weight(0.2, "PSUBSCRIBE old#n:*", needs_client=True),
    "idle clients": Weight(0.3, "PING", needs_client=True),
    "blocked clients": Weight(0.3, "BRPOP old#n 9999", needs_client=True),
    "clients in WAIT": Weight(0.1, "SET old#n 1; WAIT 9 0", needs_client=True),
    "watching clients": Weight(0.3, "WATCH old#n", needs_client=True),
    "tracking clients": Weight(0.3, "HELLO 3; CLIENT TRACKING ON; GET old#n", needs_client=True),
    "tracked prefixes": Weight(0.1, "HELLO 3; CLIENT TRACKING ON BCAST PREFIX old#n:", needs_client=True),
    "databases": Weight(0.1, "SELECT #n; SET old 1 EX 9999; SELECT 0"),
}

Servers = tuple[Deployment, Deployment, Deployment]
"""One node, three nodes with three shards, and redis-server."""


def tables(program: Sequence[str], amount: int, wanted: str = "") -> Iterator[str]:
    """Yields a table for each kind of dead weight whose name contains `wanted`."""
    chosen = {name: weight for name, weight in WEIGHTS.items() if wanted in name}
    if not chosen:
        raise BenchError(f"--row: no dead weight is called {wanted!r}; there are {', '.join(WEIGHTS)}")
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    with _servers(program, _DATABASES) as clean:
        for deployment in clean:
            _add(deployment, Weight(0, ""), 0, ExitStack())
        for name, weight in chosen.items():
            count = max(1, int(amount * weight.share))
            with _servers(program, max(count, _DATABASES) if name == "databases" else _DATABASES) as weighted:
                rows = _rows(clean, weighted, weight, count)
            yield table((f"{count:,} {name}, CPU µs", "without", "with", "Redis without", "Redis with", "grows"), rows)


@contextmanager
def _servers(program: Sequence[str], databases: int) -> Iterator[Servers]:
    parameters = {"databases": databases}
    with (
        start_makoredis("one node", topology_of(1, durability="memory", parameters=parameters), program) as single,
        start_makoredis("shards", topology_of(3, 3, durability="interval", parameters=parameters), program) as shards,
        start_redis("memory", options=("--databases", str(databases))) as theirs,
    ):
        yield single, shards, theirs


def _rows(clean: Servers, weighted: Servers, weight: Weight, count: int) -> list[tuple[str, ...]]:
    rows, progress = list[tuple[str, ...]](), Progress("dead weight")
    with ExitStack() as connections:
        has_weight = [_add(deployment, weight, count, connections) for deployment in weighted]
        time.sleep(SETTLE_SECONDS)
        for part, at, probes in (("one node", 0, ONE_NODE), ("across shards", 1, SHARDS), ("READONLY", 1, READONLY)):
            for title, probe in probes.items():
                progress.show(f"{part}: {title}")
                mine, theirs = [
                    _compare(clean[each], weighted[each], probe, is_readonly=probes is READONLY and each == at)
                    if has_weight[each]
                    else None
                    for each in (at, 2)
                ]
                cells = [f"{cost:,.0f}" if pair else "-" for pair in (mine, theirs) for cost in pair or (0, 0)]
                is_fault = _growth(mine) > GROWTH_MAX >= _growth(theirs)
                rows.append((f"{part}: {title}", *cells, f"{_growth(mine):.1f} times" if is_fault else ""))
    return rows


def _growth(costs: tuple[float, float] | None) -> float:
    return costs[1] / costs[0] if costs and costs[0] else 0


def _commands(text: str, number: int = 0) -> list[list[str]]:
    return [shlex.split(each) for each in text.replace("#n", str(number)).split("; ") if each]


def _send(client: Any, commands: list[list[str]]) -> bool:
    """Returns whether all have succeeded."""
    replies = []
    for first in range(0, len(commands), 600):
        pipeline = client.pipeline(transaction=False)
        for words in commands[first : first + 600]:
            pipeline.execute_command(*words)
        replies += pipeline.execute(raise_on_error=False)
    return not any(isinstance(each, redis.RedisError) for each in replies)


def _add(deployment: Deployment, weight: Weight, count: int, connections: ExitStack) -> bool:
    """Gives a server the probes' keys and the weight. Returns whether it has taken the weight."""
    with deployment.target.client() as client:
        client.response_callbacks.clear()
        _send(client, [words for text in _SETUP for words in _commands(text)])
        items = [_commands(weight.commands, number) for number in range(count)]
        for item in items if weight.needs_client else ():
            sock = connections.enter_context(deployment.target.connect(deployment.target.addresses[0]))
            sock.sendall(b"".join([encode_command([word.encode() for word in words]) for words in item]))
        return weight.needs_client or _send(client, [words for item in items for words in item])


def _compare(clean: Deployment, weighted: Deployment, probe: str, *, is_readonly: bool) -> tuple[float, float] | None:
    """Returns the CPU microseconds of a probe without and with the weight; None if the server refuses it.

    The two take turns, and each one's lowest figure counts, because other work on the machine only adds time.
    """
    commands = _commands(probe)
    if not commands:
        before = _cpu_us(clean), _cpu_us(weighted)
        time.sleep(IDLE_SECONDS)
        return (_cpu_us(clean) - before[0]) / IDLE_SECONDS, (_cpu_us(weighted) - before[1]) / IDLE_SECONDS
    try:
        rounds = [[_cost(each, commands, is_readonly) for each in (clean, weighted)] for _ in range(ROUNDS)]
    except redis.ResponseError:
        return None
    return min([each[0] for each in rounds]), min([each[1] for each in rounds])


def _cpu_us(deployment: Deployment) -> float:
    return 1e6 * sum([cpu_seconds(node.process.pid) for node in deployment.nodes])


def _cost(deployment: Deployment, commands: list[list[str]], is_readonly: bool) -> float:
    with deployment.target.client() as client:
        client.response_callbacks.clear()
        for words in [["READONLY"]] * is_readonly + commands:
            client.execute_command(*words)
        before, deadline, runs = _cpu_us(deployment), time.monotonic() + ROUND_SECONDS_MAX, 0
        while not runs or (runs < RUNS and time.monotonic() < deadline):
            for words in commands:
                client.execute_command(*words)
            runs += 1
        return (_cpu_us(deployment) - before) / runs
