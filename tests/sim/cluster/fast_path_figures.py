"""The fast path's figures in simulated time: `python -m tests.sim.cluster.fast_path_figures`.

Messages, turns and disk writes take time here, and computing does not. Clients are at one follower and send their next
SET when the last is answered.
"""

from collections.abc import Callable
from functools import partial
from itertools import accumulate, count
from random import Random
from statistics import mean, median
from typing import Any, NamedTuple

from tests.sim.cluster.fast_path import Story
from tests.sim.cluster.node import Process
from tests.sim.cluster.sockets import ClientSocket
from tests.sim.cluster.world import MS, Connection, World

WAY_MS = 20
KEYS = 100_000


class Figures(NamedTuple):
    median_ms: float
    mean_ms: float
    per_second: float
    attempts: int
    successes: int


def _keep_writing(process: Process, next_key: Callable[[], int], took: list[float]) -> None:
    clock = process.world.clock

    def answered(data: bytes, sent: list[int]) -> None:
        assert data == b"+OK\r\n", data
        took.append((clock.now - sent.pop()) / MS)
        send()

    def send() -> None:
        sent.append(clock.now)
        connection.say([b"SET", b"key %d" % next_key(), b"value"])

    sent: list[int] = []
    connection = Connection(ClientSocket(process, partial(answered, sent=sent)))
    send()


def measure(
    fast_path: str,
    *,
    size: int = 5,
    way_ms: int = WAY_MS,
    down: int = 0,
    zipf: float = 0.0,
    clients: int = 4,
    seconds: float = 10,
    **settings: Any,
) -> Figures:
    """Without `zipf` no key is written twice."""
    world = World(1, size, fast_path=fast_path, **settings)
    world.message_us += way_ms * MS
    near, *others = [each for each in world.up() if each is not world.leader()]
    for process in others[:down]:
        process.crash()
    next_key: Callable[[], int] = count().__next__
    if zipf:
        rng, weights = Random(1), list(accumulate(rank**-zipf for rank in range(1, KEYS + 1)))
        next_key = lambda: rng.choices(range(KEYS), cum_weights=weights)[0]  # noqa: E731
    world.run(500)
    took: list[float] = []
    for _ in range(clients):
        _keep_writing(near, next_key, took)
    world.run(int(1000 * seconds))
    counts = near.server.requests.fast_path
    return Figures(median(took), mean(took), len(took) / seconds, counts.attempt_count, counts.success_count)


def failover_ms(*, recovers: bool, **settings: Any) -> float:
    """From the election until the new leader serves; with 50 requests to re-propose, or with no recovery at all."""
    story = Story(**settings)
    story.message_us = WAY_MS * MS
    story.silence_leader()
    for number in range(50 * recovers):
        story.begin(story.near, f"RPUSH k{number} {number}")
    for process in () if recovers else story.others:
        process.group().fast = None
    story.run(3 * WAY_MS)
    story.lose_entries()
    successor, elected_us = story.successor(), story.clock.now
    story.until(successor.group().is_settled)
    assert successor.node.shards.fast_path.replayed_count == 50 * recovers
    return (story.clock.now - elected_us) / MS


CASES: dict[str, dict[str, Any]] = {
    "5 replicas": {},
    "5 replicas, one down": {"down": 1},
    "5 replicas, two down": {"down": 2},
    "5 replicas, Zipf 1.2, 50 clients": {"zipf": 1.2, "clients": 50},
    "5 replicas, no delay": {"way_ms": 0, "seconds": 2},
    "3 replicas": {"size": 3},
    "3 replicas, one down": {"size": 3, "down": 1},
    "3 replicas, no delay": {"size": 3, "way_ms": 0, "seconds": 2},
}


def main() -> None:
    print(f"{WAY_MS} ms each way. Median and mean SET in ms, SETs per second: never | always | adaptive")
    for name, case in CASES.items():
        found = [measure(mode, **case) for mode in ("never", "always", "adaptive")]
        cells = [f"{each.median_ms:5.1f} {each.mean_ms:5.1f} {each.per_second:5.0f}" for each in found]
        print(f"{name:34}", " | ".join(cells), flush=True)
    print(f"Success rate of `always`, 50 clients, {KEYS:,} keys")
    for zipf in (0.5, 0.6, 0.7, 0.8, 0.9, 1.0, 1.1, 1.2):
        each = measure("always", zipf=zipf, clients=50, seconds=3)
        print(f"Zipf {zipf}: {each.successes / each.attempts:.0%}", flush=True)
    with_recovery, without = failover_ms(recovers=True), failover_ms(recovers=False)
    print(f"Election to service: {with_recovery:.0f} ms with recovery, {without:.0f} ms without")


if __name__ == "__main__":
    main()
