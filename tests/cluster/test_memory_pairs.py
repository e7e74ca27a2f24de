"""Pairs of features on real processes under a small `maxmemory`: no key vanishes without cause, no write is refused,
and memory stays in bounds.

A seed draws the policy, whether values go cold, and two features. The data always fits, so nothing is a cause until the
last step overfills a cache. `MEMORY_SEEDS="7 8"` chooses the seeds.
"""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random
from threading import Event

import pytest
import redis

import makoredis
from makoredis.admin.ctl import makoctl
from makoredis.data.eviction import POLICIES
from tests.cluster.commands import Commands
from tests.cluster.processes import wait_for
from tests.cluster.test_cold_values import anonymous_bytes
from tests.network.test_eviction import counted
from tests.network.test_memory_accounts import MB, send, write_for_a_while

LIMIT = 16 * MB
VALUE_BYTES = 10_000
SEEDS = [int(each) for each in os.environ.get("MEMORY_SEEDS", "7 13 18").split()]


def value_of(number: int) -> bytes:
    return b"%09d " % number * (VALUE_BYTES // 10)


class Run:
    """One seed's nodes. Each public method but `fill` and `check` is a feature."""

    def __init__(self, folder: Path, stack: ExitStack, policy: str, *, is_cold: bool) -> None:
        self.folder, self.stack = folder, stack
        self.commands = stack.enter_context(Commands(folder))
        self.count = 3000 if is_cold else 900
        self.options = ["--durability", "interval", "--maxmemory", str(LIMIT), "--maxmemory-policy", policy]
        self.options += ["--cold-values", "yes" if is_cold else "no"]
        self.first = self.commands.new().start(*self.options).ready()
        self.client = self.first.client()
        self.empty_bytes = anonymous_bytes(self.first.process.pid)
        self.held_bytes = 0
        """What clients may hold on top of the limit."""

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
        self.held_bytes += 3 * 16 * MB

    def slow_readers(self) -> None:
        sock = self.stack.enter_context(self.first.client().connection_pool.get_connection()._sock.dup())
        for number in range(2500):
            send(sock, "HGET", f"key:{number % self.count}", "value")
        self.held_bytes += 2500 * VALUE_BYTES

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
            assert anonymous_bytes(node.process.pid) - self.empty_bytes < 3 * LIMIT + self.held_bytes


FEATURES = ["shards", "resharding", "index", "joining", "restore", "feed", "large_values", "slow_readers", "restart"]


def _write(run: Run, is_done: Event) -> None:
    """Each write is a turn in which keys could go. `Run.check` sees whether one got OOM."""
    client = run.first.client()
    while not is_done.wait(0.005):
        with suppress(redis.RedisError):
            client.set("0", "x")


@pytest.mark.parametrize("seed", SEEDS)
def test_a_pair_of_features(tmp_path: Path, seed: int) -> None:
    rng = Random(seed)
    policy, is_cold, features = rng.choice(list(POLICIES)), rng.random() < 2 / 3, rng.sample(FEATURES, 2)
    print(f"MEMORY_SEEDS={seed}: {policy}, cold values {is_cold}, {features}")
    with ExitStack() as stack:
        run, is_done = Run(tmp_path, stack, policy, is_cold=is_cold), Event()
        if "shards" in features:  # from the start
            run.shards()
        run.fill()
        stack.enter_context(ThreadPoolExecutor()).submit(_write, run, is_done)
        stack.callback(is_done.set)
        for feature in features:
            if feature != "shards":
                getattr(run, feature)()
            run.check()
        for number in range(0, run.count, 37):
            assert run.client.hget(f"key:{number}", "value") == value_of(number)
        if policy != "noeviction" and not is_cold:
            for number in range(1000):
                run.client.set(f"more:{number}", value_of(number), ex=10_000)
            wait_for(lambda: counted(run.client) < 1.05 * LIMIT, "the data is within the limit")
            assert 1000 < run.client.dbsize() < 1700
