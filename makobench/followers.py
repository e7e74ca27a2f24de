"""The time from a write's acknowledgement until a client of another node learns of it."""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from statistics import median, quantiles
from typing import Any

from makobench.servers import Deployment, start_makoredis, topology_of

WRITES = 45
KINDS = ("READONLY read", "notification", "invalidation", "message")


def lags_ms(shards: int, program: Sequence[str]) -> list[tuple[float, float]]:
    """Returns the median and the 90th percentile for each of `KINDS`, on three idle nodes."""
    with start_makoredis("makoredis", topology_of(3, shards), program) as deployment:
        return [(median(each), quantiles(each, n=10)[-1]) for each in _lags(deployment)]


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
    lags = []
    for number in range(WRITES):
        time.sleep(0.02)
        write(f"{prefix}{number}", 1)
        began = time.perf_counter()
        wait(f"{prefix}{number}")
        lags.append(1000 * (time.perf_counter() - began))
    return lags
