"""`python -m tests.sim.cluster.scale NODES:SHARDS… [--loads set transfer hot idle]`: what a request costs each node.

Real nodes with a replication factor of 3 run in simulated time. Every shard has the same number of clients, which are
connected to its leader and send at a fixed rate. CPU time is the real time of the nodes' turns, uncompiled and without
system calls; messages and frames are those that the nodes receive.

The nodes take turns on one core, so the more there are, the colder its caches are at each turn. The number of function
calls measures the work without that effect, and is the same in every run.
"""

import argparse
import cProfile
import gc
import pstats
import time
from collections import Counter
from dataclasses import dataclass, field
from random import Random

from makoredis.cluster.topology.members import placement_of
from tests.sim.cluster.sockets import ClientSocket, PeerSocket
from tests.sim.cluster.world import MS, Connection, World, in_turn

KEYS_PER_SHARD = 20
START_MS = 1000
"""New leaders send their slots to all nodes, and again after a second. That is no cost of a request."""
TRANSFER_SHARE = 0.2
"""Of the requests of the load `transfer`: they write a key of any other shard too."""


@dataclass
class Costs:
    """Of one run; the counters are by node."""

    seconds: float
    requests: int = 0
    cpu_seconds: Counter = field(default_factory=Counter)
    messages: Counter = field(default_factory=Counter)
    frames: Counter = field(default_factory=Counter)
    calls: Counter = field(default_factory=Counter)
    """Of functions, if the run was profiled."""
    kinds: Counter = field(default_factory=Counter)
    """Messages by type."""
    entries: int = 0
    """Appended to all logs."""

    def per_request(self, counter: Counter) -> float:
        """At a node, for each request of its own clients; the mean over all nodes."""
        return counter.total() / self.requests

    def busiest(self, counter: Counter) -> float:
        """At the busiest node, for each request to the cluster."""
        return max(counter.values()) / self.requests


class ScaleWorld(World):
    """Counts what its nodes do."""

    def __init__(self, nodes: int, shards: int) -> None:
        labels = in_turn(nodes, zone="abc")
        super().__init__(1, nodes, shards=shards, replication_factor=3, labels=labels, quiesce_seconds=1.0)
        self.costs = Costs(0)
        self.clients: list[_Client] = []
        self._profiles: dict[int, cProfile.Profile] = {}
        self.run(START_MS)
        self.keys = self._keys()
        for process in self.up():
            self._meter(process)

    def until(self, is_so, milliseconds: int = 20_000) -> None:
        """Looks every 50 ms, since looking takes long with many shards."""
        for _ in range(0, milliseconds, 50):
            if is_so():
                return
            self.run(50)
        raise AssertionError("it has not happened in time")

    def is_ready(self) -> bool:
        """Whether all leaders are where the placement wants them."""
        placement = placement_of(self.node(1).node.shards.cluster())
        leaders = {} if placement is None else placement.leaders
        return self.is_led() and all(self.node(node).group(shard).is_settled() for shard, node in leaders.items())

    def _keys(self) -> dict[int, list[bytes]]:
        slots, number = self.node(1).node.shards.slots, 0
        tags: dict[int, bytes] = {}
        while len(tags) < len(slots.shards):
            tags.setdefault(slots.shard_of(b"%d" % number), b"%d" % number)
            number += 1
        return {shard: [b"{%s}%d" % (tags[shard], each) for each in range(KEYS_PER_SHARD)] for shard in sorted(tags)}

    def _meter(self, process) -> None:
        turn, take = process.turn, process.node.inbox.take

        def timed_turn() -> None:
            started = time.thread_time()
            if self._profiles:
                self._profiles[process.id].runcall(turn)
            else:
                turn()
            self.costs.cpu_seconds[process.id] += time.thread_time() - started

        def counted_take(sender, message) -> None:
            self.costs.messages[process.id] += 1
            self.costs.kinds[type(message).__name__] += 1
            take(sender, message)

        process.turn, process.node.inbox.take = timed_turn, counted_take
        for socket in process.files.values():
            if isinstance(socket, PeerSocket) and socket.peer:
                self._count_frames(socket)

    def _count_frames(self, socket) -> None:
        send = socket.send

        def counted_send(data: bytes) -> int:
            self.costs.frames[socket.peer] += 1
            return send(data)

        socket.send = counted_send

    def set_load(self, load: str, clients: int = 2, pause_ms: int = 100) -> None:
        """Returns when the load is steady. A client pauses so long between a reply and its next request, on average."""
        for client in self.clients:
            client.is_stopped = True
        shards = {"idle": [], "hot": [1]}.get(load, list(self.keys))
        share = TRANSFER_SHARE if load == "transfer" else 0.0
        self.clients = [_Client(self, shard, share, pause_ms) for shard in shards for _ in range(clients)]
        self.run(2000 if load == "hot" else 2 * pause_ms)
        if load == "idle":
            self.until(self._is_idle)

    def _is_idle(self) -> bool:
        """Whether every shard has followed the last write, and has quiesced."""
        known = [process.node.shards.knowledge for process in self.up()]
        has_followed = min(each.global_ts for each in known) == max(each.highest_ts for each in known)
        return has_followed and all(process.server.is_idle() for process in self.up())

    def measure(self, milliseconds: int) -> Costs:
        before = self._entries()
        gc.collect()
        gc.disable()  # one heap has all nodes, so a collection would cost more with more of them
        try:
            costs = self.costs = Costs(milliseconds / 1000)
            self.run(milliseconds)
        finally:
            gc.enable()
        self.costs = Costs(0)
        costs.entries = self._entries() - before
        return costs

    def profile(self, milliseconds: int) -> tuple[Costs, pstats.Stats]:
        """Counts function calls too, which spoils the CPU times."""
        profiles = self._profiles = {process.id: cProfile.Profile() for process in self.up()}
        costs = self.measure(milliseconds)
        self._profiles, stats = {}, pstats.Stats()
        for node, profile in profiles.items():
            costs.calls[node] = sum(entry.callcount for entry in profile.getstats())
            if costs.calls[node]:
                stats.add(profile)
        return costs, stats

    def _entries(self) -> int:
        groups = [group for process in self.up() for group in process.node.shards.groups.values()]
        return sum(group.core.state.log.last_index for group in groups if group.is_leader)


class _Client(Connection):
    def __init__(self, world: ScaleWorld, shard: int, transfer_share: float, pause_ms: int) -> None:
        leader = next(each for each in world.holders(shard) if each.group(shard).is_leader)
        super().__init__(ClientSocket(leader, self._answered))
        self.world, self.shard, self.transfer_share, self.pause_ms = world, shard, transfer_share, pause_ms
        self.is_stopped = False
        self.rng = Random(world.rng.random())
        self._pause()

    def _pause(self) -> None:
        self.world.clock.after(self.rng.randint(0, 2 * self.pause_ms * MS), self._send)

    def _send(self) -> None:
        keys, rng = self.world.keys, self.rng
        if self.is_stopped:
            return
        key = rng.choice(keys[self.shard])
        if rng.random() < self.transfer_share:
            self.say([b"MSET", key, b"value", rng.choice(keys[rng.randint(1, len(keys))]), b"value"])
        else:
            self.say([b"SET", key, b"value"])

    def _answered(self, data: bytes) -> None:
        assert data == b"+OK\r\n", data
        self.world.costs.requests += 1
        self._pause()


def describe(nodes: int, costs: Costs) -> str:
    node_seconds = nodes * costs.seconds
    text = (
        f"per node and second: {costs.messages.total() / node_seconds:.0f} messages, "
        f"{costs.frames.total() / node_seconds:.0f} frames, {costs.entries / node_seconds:.1f} entries, "
        f"{1000 * costs.cpu_seconds.total() / node_seconds:.1f} ms"
    )
    if costs.requests:
        text += (
            f"\n  per request: {costs.per_request(costs.messages):.2f} messages, "
            f"{costs.per_request(costs.frames):.2f} frames, {1e6 * costs.per_request(costs.cpu_seconds):.0f} µs; "
            f"busiest node {1e6 * costs.busiest(costs.cpu_seconds):.1f} µs; {costs.requests} requests"
        )
    return text + "\n  " + ", ".join(f"{kind} {count}" for kind, count in costs.kinds.most_common())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sizes", nargs="+", metavar="NODES:SHARDS")
    loads = ["set", "transfer", "hot", "idle"]
    parser.add_argument("--loads", nargs="+", choices=loads, default=["set"], help="hot: on one shard only")
    parser.add_argument("--clients", type=int, default=2, help="per shard")
    parser.add_argument("--pause-ms", type=int, default=100)
    parser.add_argument("--milliseconds", type=int, default=1000)
    parser.add_argument("--profile", type=int, default=0, metavar="MILLISECONDS", help="after each measurement")
    arguments = parser.parse_args()
    for size in arguments.sizes:
        nodes, shards = map(int, size.split(":"))
        world = ScaleWorld(nodes, shards)
        for load in arguments.loads:
            world.set_load(load, arguments.clients, arguments.pause_ms)
            costs = world.measure(arguments.milliseconds)
            print(f"{nodes} nodes, {shards} shards, {load}\n  {describe(nodes, costs)}", flush=True)
            if arguments.profile:
                costs, stats = world.profile(arguments.profile)
                if costs.requests:
                    mean, busiest = costs.per_request(costs.calls), costs.busiest(costs.calls)
                    print(f"  per request: {mean:.0f} function calls; busiest node {busiest:.0f}", flush=True)
                stats.sort_stats("tottime").print_stats(30)


if __name__ == "__main__":
    main()
