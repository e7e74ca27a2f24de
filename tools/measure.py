"""Prints the tables of docs/performance.md that `makobench` has no command for.

    python -m tools.measure followers | packed
"""

import argparse
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from random import Random
from statistics import median, quantiles
from typing import Any

from makobench.costs import side_by_side
from makobench.report import table
from makobench.servers import Deployment, start_makoredis, topology_of
from tools.server_command import server_command

WRITES = 45
PACKED_KEYS = 500


def followers() -> str:
    """Returns the time from a write's acknowledgement until a client of another node learns of it."""
    rows = []
    for name, shards in (("three replicas", 1), ("three shards", 3)):
        with start_makoredis(name, topology_of(3, shards), server_command()) as deployment:
            rows.append([name, *(f"{median(each):.1f}, {quantiles(each, n=10)[-1]:.1f}" for each in _lags(deployment))])
    return table(("", "READONLY read", "notification", "invalidation", "message"), rows)


def _lags(deployment: Deployment) -> Iterator[list[float]]:
    with ExitStack() as stack:
        writer, other = (stack.enter_context(deployment.target.client(node.address)) for node in deployment.nodes[:2])
        reader = other.connection_pool.get_connection()

        def ask(*words: object) -> Any:
            reader.send_command(*words)
            return reader.read_response()

        def poll(key: str) -> None:
            while ask("GET", key) is None:
                pass

        ask("READONLY")
        yield _timed("read", writer.set, poll)
        other.config_set("notify-keyspace-events", "K$")
        ask("CLIENT", "TRACKING", "ON", "REDIRECT", ask("CLIENT", "ID"), "BCAST", "PREFIX", "cached")
        ask("SUBSCRIBE", "__redis__:invalidate")
        ask("PSUBSCRIBE", "__keyspace@0__:notified*")
        ask("PSUBSCRIBE", "channel*")
        for prefix, write in (("notified", writer.set), ("cached", writer.set), ("channel", writer.publish)):
            yield _timed(prefix, write, lambda _: reader.read_response())


def _timed(prefix: str, write: Callable[[str, int], object], wait: Callable[[str], object]) -> list[float]:
    lags_ms = []
    for number in range(WRITES):
        time.sleep(0.02)
        write(f"{prefix}{number}", 1)
        began = time.perf_counter()
        wait(f"{prefix}{number}")
        lags_ms.append(1000 * (time.perf_counter() - began))
    return lags_ms


def packed() -> str:
    """Returns the bytes per key of small collections."""
    ids = partial(Random(1).sample, range(100_000))
    commands = {
        "hash of 300 pairs of ids": ("HSET", ids(600)),
        "set of 200 ids": ("SADD", ids(200)),
        "sorted set of 100 members": ("ZADD", [word for id in ids(100) for word in (id, f"user:{id}")]),
        "list of 1,000 digits": ("RPUSH", [id % 10 for id in ids(1000)]),
    }
    rows = [[title] for title in commands]
    with side_by_side("memory", server_command()) as deployments:
        for deployment, field in zip(deployments, ("mem_account_keys", "used_memory")):
            with deployment.target.client() as client:
                for row, (name, words) in zip(rows, commands.values()):
                    before = client.info("memory")[field]
                    for number in range(PACKED_KEYS):
                        client.execute_command(name, f"{name}:{number}", *words)
                    time.sleep(1)  # a node updates its accounts periodically
                    row.append(f"{(client.info('memory')[field] - before) / PACKED_KEYS:,.0f}")
    return table(("collection", "makoredis", "redis-server"), rows)


TABLES = {"followers": followers, "packed": packed}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("table", choices=TABLES)
    print(TABLES[parser.parse_args().table]())
