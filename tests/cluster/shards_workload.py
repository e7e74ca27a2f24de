"""Clients of a cluster with several shards: appends to lists, transfers between accounts, and a ring of keys that name
each other, all across shards; and registers.

What the first and the last kind did and saw are histories for `tests.sim.txn.checkers` and `….registers`; the others
look at sums that must never change, and at a ring that must never break, at the leaders and in READONLY sessions.
"""

import threading
import time
from collections.abc import Callable
from random import Random
from typing import Any

import redis

from tests.cluster.processes import Cluster, Node
from tests.cluster.threads import Threads
from tests.sim.txn.workload import Event, History

LISTS = 9
APPENDS_PER_GENERATION = 500
"""Then the next lists are used: all of a list is read again and again, and checked each time."""
ACCOUNTS = [f"account:{number}" for number in range(8)]
START_AMOUNT = 100
TOTAL = START_AMOUNT * len(ACCOUNTS)
TRANSFER = """
local have = tonumber(redis.call('GET', KEYS[1]))
local target, amount = KEYS[2] or ARGV[1], tonumber(ARGV[#ARGV])
if have < amount then return 0 end
redis.call('DECRBY', KEYS[1], amount)
redis.call('INCRBY', target, amount)
return 1
"""

RING = [f"ring:{number}" for number in range(7)]
"""Each key has the name of the next one."""
EXCHANGE = """
local first = KEYS[1]
local second = redis.call('GET', first)
local third = redis.call('GET', second)
local fourth = redis.call('GET', third)
redis.call('SET', first, third)
redis.call('SET', third, second)
redis.call('SET', second, fourth)
return 1
"""
"""Two neighbours change places. All keys but the first are found on the way."""

REGISTERS = [f"register:{number}" for number in range(3)]


def now_us() -> int:
    return time.monotonic_ns() // 1000


def keys_of(generation: int) -> list[str]:
    return [f"list:{generation}:{number}" for number in range(LISTS)]


class Workload(Threads):
    """Threads that run until they are stopped; whatever is wrong is in `wrong`."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        super().__init__()
        self.cluster = cluster
        self.seed = seed
        self.history = History()
        self.registers = History()
        self.wrong: list[str] = []
        self.done: dict[str, int] = {}
        self.errors: dict[str, int] = {}
        self.longest_seconds = 0.0
        self._lock = threading.Lock()
        self._processes = 0
        self._next_value = 0

    def start(
        self, step: Callable[["Workload", Any, Random, int], None], node: Node, *, is_readonly: bool = False
    ) -> None:
        """One more client, of this node."""
        rng = Random(self.seed * 1000 + len(self._threads))
        self.run(self._run, step, node, rng, is_readonly)

    def count(self, what: str, *, is_error: bool = False) -> None:
        with self._lock:
            counts = self.errors if is_error else self.done
            counts[what] = counts.get(what, 0) + 1

    def value(self) -> int:
        with self._lock:
            self._next_value += 1
            return self._next_value

    def keys(self) -> list[str]:
        """The lists in use now."""
        return keys_of(self._next_value // APPENDS_PER_GENERATION)

    def keys_used(self) -> list[str]:
        """All that ever were."""
        last = self._next_value // APPENDS_PER_GENERATION
        return [key for generation in range(last + 1) for key in keys_of(generation)]

    def invoke(self, process: int, operations: list[Any]) -> Event:
        with self._lock:
            return self.history.invoke(process, operations, now_us())

    def invoke_register(self, process: int, kind: str, value: int | None) -> Event:
        """The same of an operation on any register."""
        with self._lock:
            key = REGISTERS[len(self.registers.events) % len(REGISTERS)]
            return self.registers.invoke(process, [[kind, key, value]], now_us())

    def _process(self) -> int:
        with self._lock:
            self._processes += 1
            return self._processes

    def _run(self, step: Callable[..., None], node: Node, rng: Random, is_readonly: bool) -> None:
        while not self.is_over.is_set() and node not in self.cluster.dead:
            process = self._process()
            client: Any = None
            try:
                client = node.client(single_connection_client=True, socket_timeout=40)
                if is_readonly:
                    client.execute_command("READONLY")
                while not self.is_over.is_set():
                    started = time.monotonic()
                    step(self, client, rng, process)
                    self.longest_seconds = max(self.longest_seconds, time.monotonic() - started)
            except redis.ConnectionError, redis.TimeoutError:
                self.count("connection", is_error=True)
                time.sleep(0.05)
            except redis.ResponseError as error:
                self.count(str(error)[:60], is_error=True)
                expected = ("CLUSTERDOWN", "UNKNOWN", "STALE", "no leader", "the shards", "this replica")
                if not str(error).startswith(expected):
                    with self._lock:
                        self.wrong.append(f"{node}: {error}")
                    return
            finally:
                if client is not None:
                    client.close()


def append(work: Workload, client: Any, rng: Random, process: int) -> None:
    """One transaction of appends and reads, over any shards."""
    operations: list[Any] = []
    for key in rng.sample(work.keys(), rng.choice([1, 1, 2, 3])):
        operations.append(("append", key, work.value()) if rng.random() < 0.5 else ("r", key, None))
    _transact(work, client, process, operations)


def _transact(work: Workload, client: Any, process: int, operations: list[Any], *, is_stale: bool = False) -> None:
    event = work.invoke(process, operations)
    event.is_stale = is_stale
    if len(operations) == 1:
        kind, key, value = operations[0]
        answers = [client.rpush(key, value) if kind == "append" else client.lrange(key, 0, -1)]
    else:
        pipe = client.pipeline(transaction=True)
        for kind, key, value in operations:
            if kind == "append":
                pipe.rpush(key, value)
            else:
                pipe.lrange(key, 0, -1)
        answers = pipe.execute()
    event.operations = [
        (kind, key, value if kind == "append" else [int(item) for item in answer])
        for (kind, key, value), answer in zip(operations, answers)
    ]
    event.completed_us = now_us()
    work.count("snapshot" if is_stale else "append")


def read_snapshot(work: Workload, client: Any, rng: Random, process: int) -> None:
    """All lists in one READONLY transaction."""
    _transact(work, client, process, [("r", key, None) for key in rng.sample(work.keys(), 4)], is_stale=True)
    time.sleep(0.002)


def transfer(work: Workload, client: Any, rng: Random, process: int) -> None:
    """From one account to another, by a script or by WATCH and EXEC."""
    source, target = rng.sample(ACCOUNTS, 2)
    amount = rng.randint(1, 20)
    if rng.random() < 0.5:
        client.eval(TRANSFER, rng.choice((1, 2)), source, target, amount)  # an unnamed key is borrowed
        work.count("transfer")
        return
    pipe = client.pipeline(transaction=True)
    try:
        pipe.watch(source, target)
        have = int(pipe.get(source))
        if have < amount:
            pipe.unwatch()
            return
        pipe.multi()
        pipe.decrby(source, amount)
        pipe.incrby(target, amount)
        pipe.execute()
        work.count("transfer")
    except redis.WatchError:
        work.count("watch failed")
    finally:
        pipe.reset()


def look_at_sum(work: Workload, client: Any, rng: Random, process: int) -> None:
    """The sum over all accounts, in one command."""
    accounts = rng.sample(ACCOUNTS, len(ACCOUNTS))
    amounts = client.mget(accounts)
    total = sum(int(amount or 0) for amount in amounts)
    if total not in (TOTAL, 0):
        work.wrong.append(f"the accounts sum up to {total}: {dict(zip(accounts, amounts))}")
    work.count("sum")
    time.sleep(0.002)


def use_register(work: Workload, client: Any, rng: Random, process: int) -> None:
    """One write, or one read."""
    if rng.random() < 0.5:
        event = work.invoke_register(process, "write", work.value())
        _, key, value = event.operations[0]
        client.set(key, value)
    else:
        event = work.invoke_register(process, "read", None)
        _, key, _ = event.operations[0]
        event.operations = [["read", key, int(client.get(key) or 0)]]
    event.completed_us = now_us()
    work.count("register")


def exchange(work: Workload, client: Any, rng: Random, process: int) -> None:
    """Two keys of the ring change places."""
    client.eval(EXCHANGE, 1, rng.choice(RING))
    work.count("exchange")
    time.sleep(0.01)


def look_at_ring(work: Workload, client: Any, rng: Random, process: int) -> None:
    """From key to key one comes through all of them, and back."""
    names = client.mget(RING)
    following = {key: name and name.decode() for key, name in zip(RING, names)}
    seen, at = set(), RING[0]
    while at in following and at not in seen:
        seen.add(at)
        at = following[at]
    if any(names) and (len(seen) < len(RING) or at != RING[0]):
        work.wrong.append(f"the ring is broken: {following}")
    work.count("ring")
    time.sleep(0.01)


def close_ring(cluster: Cluster) -> None:
    """Makes it."""
    cluster[1].client().mset(dict(zip(RING, RING[1:] + RING[:1])))


def open_accounts(cluster: Cluster) -> None:
    client = cluster[1].client()
    client.mset(dict.fromkeys(ACCOUNTS, START_AMOUNT))
