"""Pairs of features on real processes under a small `maxmemory`: no key vanishes without cause, no write is refused,
and memory stays in bounds.

A case names the policy, whether values go cold, and two features. The data always fits, so nothing is a cause until the
last step overfills a cache. `MEMORY_PAIRS=all` runs every pair, and `MEMORY_LIMIT_MB` chooses the limit.

The bound is on every node's peak: 1.25 times the limit beyond an empty node's memory, beside the replies that a feature
leaves unread. Some buffers do not shrink with the limit, so below 80 MB the quarter is replaced by `FIXED_BYTES`.
"""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import combinations
from pathlib import Path
from threading import Event

import pytest
import redis

import makoredis
from makoredis.admin.ctl import makoctl
from makoredis.data.eviction import POLICIES
from tests.cluster.memory.test_cold_values import anonymous_bytes
from tests.cluster.processes import Commands, wait_for
from tests.network.test_eviction import counted
from tests.network.test_memory_accounts import MB, send, write_for_a_while

LIMIT = int(os.environ.get("MEMORY_LIMIT_MB", "16")) * MB
FIXED_BYTES = 20 * MB
BOUND = LIMIT + max(LIMIT // 4, FIXED_BYTES)
VALUE_BYTES = 10_000


def value_of(number: int) -> bytes:
    return b"%09d " % number * (VALUE_BYTES // 10)


class Run:
    """One case's nodes. Each public method but `sample`, `fill` and `check` is a feature."""

    def __init__(self, folder: Path, stack: ExitStack, policy: str, *, is_cold: bool) -> None:
        self.folder, self.stack = folder, stack
        self.commands = stack.enter_context(Commands(folder))
        self.count = (4000 if is_cold else 900) * LIMIT // (16 * MB) // 50 * 50
        self.is_cold = is_cold
        """With cold values, the data alone would exceed the bound."""
        self.options = ["--durability", "interval", "--maxmemory", str(LIMIT), "--maxmemory-policy", policy]
        self.options += ["--cold-values", "yes" if is_cold else "no"]
        self.first = self.commands.new().start(*self.options).ready()
        self.client = self.first.client()
        self.empty_bytes = anonymous_bytes(self.first.process.pid)
        self.unread_bytes = self.passing_bytes = 0
        """What clients hold on top of the bound: from now on, and until the next check."""
        self.peaks: dict[int, int] = {}
        """By port, since the last check."""

    def sample(self, is_done: Event) -> None:
        while not is_done.wait(0.005):
            for node in self.commands.all:
                with suppress(OSError, StopIteration, AttributeError):  # it is not running
                    self.peaks[node.port] = max(anonymous_bytes(node.process.pid), self.peaks.get(node.port, 0))

    def fill(self) -> None:
        for start in range(0, self.count, 50):
            pipeline = self.client.pipeline(transaction=False)
            for number in range(start, start + 50):
                pipeline.hset(f"key:{number}", mapping={"tag": number % 7, "value": value_of(number)})
                pipeline.expire(f"key:{number}", 10_000)
            pipeline.execute()

    def _ctl(self, *words: object) -> None:
        assert makoctl.main(["-p", str(self.first.port), *map(str, words)]) == 0

    def shards(self) -> None:
        self._ctl("add-shard")
        self._ctl("rebalance")

    def resharding(self) -> None:
        self.shards()

    def index(self) -> None:
        self.client.execute_command("FT.CREATE", "tags", "PREFIX", 1, "key:", "SCHEMA", "tag", "TAG")
        resp2, query = self.first.client(protocol=2), ("FT.SEARCH", "tags", "@tag:{0|1|2|3|4|5|6}", "LIMIT", 0, 0)
        wait_for(lambda: resp2.execute_command(*query)[0] == self.count, "all keys are indexed")

    def joining(self) -> None:
        self.commands.new().start("--join", self.first.address).ready()
        wait_for(lambda: self.first.voters() == [1, 2], "two voters")

    def restore(self) -> None:
        self._ctl("backup", self.folder / "backup")
        self._ctl("restore", "--replace", self.folder / "backup")

    def feed(self) -> None:
        with makoredis.connect(f"redis://{self.first.address}") as database, database.changes(snapshot=True) as changes:
            next(each for each in changes if each.position)

    def large_values(self) -> None:
        self.client.set("large", bytes(2 * MB))
        for _ in range(10):
            assert self.client.set("large", bytes(3 * MB), nx=True) is None
        assert len(self.client.mget(["large", "0"] * 8)) == 16
        self.client.delete("large")
        self.passing_bytes = 2 * 16 * MB  # the reply, in pieces and joined

    def slow_readers(self) -> None:
        sock = self.stack.enter_context(self.first.client().connection_pool.get_connection()._sock.dup())
        for number in range(2500):
            send(sock, "HGET", f"key:{number % self.count}", "value")
        self.unread_bytes += 2500 * VALUE_BYTES

    def restart(self) -> None:
        self.first.kill()
        self.first.start(*self.options).ready()
        wait_for(lambda: self.client.set("0", "x"), "it serves again")

    def check(self) -> None:
        write_for_a_while(self.client)
        assert self.client.exists(*(f"key:{number}" for number in range(self.count))) == self.count
        for node in self.commands.all:
            info = node.client().info()
            assert info["evicted_keys"] == 0 and "errorstat_OOM" not in info
            peak = self.peaks.pop(node.port) - self.empty_bytes - self.unread_bytes - self.passing_bytes
            print(f"peak of {node.data.name}: {peak / MB:.1f} MB")
            assert peak < BOUND
            if self.is_cold:
                wait_for(lambda node=node: counted(node.client()) <= LIMIT, "values are dropped")
        if not self.is_cold:
            assert counted(self.client) - MB == pytest.approx(1.1 * self.count * VALUE_BYTES, rel=0.04)
        self.passing_bytes = 0


FEATURES = ["shards", "resharding", "index", "joining", "restore", "feed", "large_values", "slow_readers", "restart"]


def _write(run: Run, is_done: Event) -> None:
    """Each write is a turn in which keys could go. `Run.check` sees whether one got OOM."""
    client = run.first.client()
    while not is_done.wait(0.005):
        with suppress(redis.RedisError):
            client.set("0", "x")


CASES = [
    ("allkeys-lru", True, ("resharding", "restart")),
    ("allkeys-lfu", False, ("restore", "index")),
    ("noeviction", True, ("joining", "large_values")),
    pytest.param("volatile-lru", False, ("shards", "slow_readers"), marks=pytest.mark.long),
    pytest.param("allkeys-random", True, ("feed", "restore"), marks=pytest.mark.long),
]
if os.environ.get("MEMORY_PAIRS") == "all":
    CASES = [(list(POLICIES)[at % 8], at % 3 > 0, pair) for at, pair in enumerate(combinations(FEATURES, 2))]


@pytest.mark.sample(1)
@pytest.mark.parametrize(("policy", "is_cold", "features"), CASES, ids=str)
def test_a_pair_of_features(tmp_path: Path, policy: str, is_cold: bool, features: tuple[str, str]) -> None:
    with ExitStack() as stack:
        run, is_done = Run(tmp_path, stack, policy, is_cold=is_cold), Event()
        threads = stack.enter_context(ThreadPoolExecutor())
        stack.callback(is_done.set)
        threads.submit(run.sample, is_done)
        if "shards" in features:  # from the start
            run.shards()
        run.fill()
        threads.submit(_write, run, is_done)
        for feature in features:
            if feature != "shards":
                getattr(run, feature)()
            run.check()
        for number in range(0, run.count, 37):
            assert run.client.hget(f"key:{number}", "value") == value_of(number)
        if policy != "noeviction" and not is_cold:
            fitting = LIMIT // VALUE_BYTES
            for number in range(fitting * 6 // 10):
                run.client.set(f"more:{number}", value_of(number), ex=10_000)
            wait_for(lambda: counted(run.client) <= LIMIT, "the data is within the limit")
            assert 0.85 * fitting < run.client.dbsize() < 0.92 * fitting
