"""A cluster whose turns take simulated time, and the loads that `tests.sim.virtual` measures on it."""

import time
from collections import Counter, deque
from functools import cache, partial
from itertools import accumulate, cycle, islice
from random import Random
from statistics import median

import hiredis

from makobench.workloads.tpcc.workload import Tpcc
from makoredis.data.access import Access
from resp.encode import encode_command
from tests.sim.cluster.node import Process
from tests.sim.cluster.sockets import ClientSocket
from tests.sim.cluster.world import Connection, World

CALL_US = 5
SYNC_CPU_US = 50
REFERENCE_US = 150
"""What `Cluster.calibrate` takes on a simulated core."""
KEYS = 100_000
TPCC_SCALE = 0.1
"""Of the standard's items and customers. Smaller warehouses conflict more."""
TRANSFER = "local left = redis.call('DECRBY', KEYS[1], 5) redis.call('INCRBY', KEYS[2], 5) return left"


def cpu_us():
    return time.clock_gettime(time.CLOCK_THREAD_CPUTIME_ID) * 1e6


def _app(rng, number):
    value, some = "v" * rng.randint(20, 200), rng.randrange(KEYS)
    return rng.choice([
        *[["GET", f"k:{number}"]] * 3, ["SET", f"s:{number}", value, "EX", 600], ["INCR", f"c:{number}"],
        ["HSET", f"h:{number}", f"f{some % 8}", value], ["HGETALL", f"h:{number}"], ["EXPIRE", f"h:{number}", 600],
        ["ZADD", f"z:{number % 100}", some, f"m{some % 500}"], ["ZRANGE", f"z:{number % 100}", 0, 9],
        ["SADD", f"t:{number}", some % 20], ["EXISTS", f"s:{number}"],
    ])  # fmt: skip


@cache
def requests_of(load):
    """Each with its first key, its number of replies and its bytes."""
    rng, found = Random(1), []
    hot = iter(rng.choices(range(KEYS), cum_weights=list(accumulate(n**-0.99 for n in range(1, KEYS + 1))), k=KEYS))
    for _ in range(KEYS // 3):
        kind = ("transfer" if rng.random() < 0.1 else "app") if load == "mix" else load
        first, second = (f"a:{next(hot) if 'zipf' in kind else rng.randrange(KEYS)}" for _ in range(2))
        if kind == "reads":
            first = f"k:{rng.randrange(KEYS)}"
            commands = [["SET", first, "v" * 100] if rng.random() < 0.05 else ["GET", first]]
        elif kind == "app":
            commands = [_app(rng, next(hot))]
            first = commands[0][1]
        else:
            block = [["MULTI"], ["DECRBY", first, 5], ["INCRBY", second, 5], ["EXEC"]]
            commands = {
                "transfer": block,
                "zipf": block,
                "script-zipf": [["EVAL", TRANSFER, 2, first, second]],
                "mget": [["MGET", first, *(f"a:{rng.randrange(KEYS)}" for _ in range(9))]],
            }[kind]
        data = b"".join(encode_command([str(word).encode() for word in command]) for command in commands)
        found.append((first.encode(), len(commands), data))
    return found


def commands_in(data):
    """Without MULTI and EXEC."""
    reader = hiredis.Reader()
    reader.feed(data)
    return [words for words in iter(reader.gets, False) if len(words) > 1]


class Core(Process):
    """Within a turn its clocks are ahead of the world's by the time used. The next turn begins after that."""

    def start(self):
        self.counts, self.free_at, self._mark = Counter(), 0, None
        self.turn_us, self.disk_us = (0, 0), (self.world.sync_us, self.world.sync_us)
        super().start()
        disk = self.node.disk
        disk.is_quick, disk.average_write_seconds = True, self.world.sync_us / 1e6

    def charge(self, fixed_us):
        """Returns how far the turn has got."""
        if self._mark is None:
            return 0
        now = cpu_us()
        used, self._mark = round((now - self._mark) * self.world.scale) + fixed_us, now
        self.stalled_us += used
        self.counts["cpu"] += used
        return self.stalled_us

    def synced(self):
        self.charge(SYNC_CPU_US)
        if self._mark is not None:
            self.stalled_us += self.world.sync_us - SYNC_CPU_US
            self.counts["disk"] += self.world.sync_us - SYNC_CPU_US

    def turn(self):
        self.world.calibrate()
        self.counts["turns"] += 1
        reads = len(self.epoll.ready())
        self._mark = cpu_us()
        self.charge(CALL_US * (1 + reads))
        super().turn()

    def _turn_after(self, delay_us):
        now = self.world.clock.now
        if self._mark is not None:
            self.free_at = now + self.charge(0)
            self._mark, self.stalled_us = None, 0
        super()._turn_after(max(0, self.free_at - now) + delay_us)

    def figures(self):
        shards, scheduler = self.node.shards, self.server.scheduler
        return self.counts + Counter(
            attempts=shards.coordinator.attempts,
            conflicts=shards.coordinator.conflicts,
            entries=sum(each.core.state.log.last_index for each in shards.replicas.values() if each.is_leader),
            groups=scheduler.committed_groups,
            grouped=scheduler.committed_requests,
        )


class Loop(Connection):
    """A client that sends again when it has all replies."""

    def __init__(self, process, supply, depth, *, is_readonly=False):
        super().__init__(ClientSocket(process, self._on_data))
        self.session.set_reads_here(is_readonly)
        self.world, self.supply, self.depth = process.world, supply, depth
        self.reader, self.due, self.rounds, self.sent_us = hiredis.Reader(), 0, 0, 0
        self.world.clock.after(self.world.rng.randrange(5000), self._send)

    def _send(self):
        chosen, clock = list(islice(self.supply, self.depth)), self.world.clock
        self.due, self.sent_us = sum(count for _, count, _ in chosen), clock.now
        if chosen:
            clock.after(self.world.message_us, partial(self.socket.feed, b"".join(data for _, _, data in chosen)))

    def _on_data(self, data):
        self.world.clock.after(self.process.charge(CALL_US) + self.world.message_us, partial(self._receive, data))

    def _receive(self, data):
        self.reader.feed(data)
        while (reply := self.reader.gets()) is not False:
            assert not isinstance(reply, hiredis.ReplyError), reply
            self.due -= 1
        if not self.due:
            self.world.latencies.append(self.world.clock.now - self.sent_us)
            self.rounds += 1
            self._send()


class Probe:
    """A reader and a subscriber on each node. Every 5 ms some node writes and publishes; the delays count from the
    acknowledgement to the first read that shows it, and to the message."""

    def __init__(self, world):
        self.world, self.delays, self.is_on, self._acknowledged, self._count = world, [], True, {}, 0
        self.connections = []
        for process in world.up():
            self._connect(process, self._on_message).say([b"SUBSCRIBE", b"probe"])
            self._connect(process, lambda reply: None).say([b"READONLY"])
        world.run(100)
        self._write()

    def _connect(self, process, on_reply):
        reader = hiredis.Reader()

        def on_data(data):
            reader.feed(data)
            for reply in iter(reader.gets, False):
                self.world.clock.after(process.charge(0), partial(on_reply, reply))

        self.connections.append(Connection(ClientSocket(process, on_data)))
        return self.connections[-1]

    def _write(self):
        self._count += 1
        world, name = self.world, b"probe:%d" % self._count
        if self.is_on:
            writer = self._connect(world.rng.choice(world.up()), partial(self._on_written, name))
            writer.say([b"SET", name, b"1"] if self._count % 2 else [b"PUBLISH", b"probe", name])
            world.clock.after(5000, self._write)

    def _on_written(self, name, reply):
        world = self.world
        self._acknowledged[name] = world.clock.now
        if reply == b"OK":
            shard = world.node(1).node.shards.slots.shard_of(name)
            follower = world.rng.choice([each for each in world.holders(shard) if each is not world.leader(shard)])
            reader = self._connect(follower, lambda reply: self._on_read(reader, name, reply))
            reader.say([b"READONLY"])

    def _on_read(self, reader, name, reply):
        if reply == b"1":
            self.delays.append(self.world.clock.now - self._acknowledged[name])
        else:
            self.world.clock.after(0 if reply else 500, partial(reader.say, [b"GET", name]))

    def _on_message(self, reply):
        if reply[0] == b"message":
            self.delays.append(self.world.clock.now - self._acknowledged.get(reply[2], self.world.clock.now))


class Cluster(World):
    process_class = Core

    def __init__(self, size, speed=1.0, network_us=100, sync_us=300):
        self.shards, self.speed, self.message_us, self.sync_us = size, speed, network_us, sync_us
        self.latencies, self.scale, self._samples, self._sampled_us = [], 1.0, deque(maxlen=15), 0.0
        self._tpcc = []
        super().__init__(size=max(size, 3), replication_factor=3, spreads_leaders=True)
        for _ in range(300):
            self.run(100)
            if self.is_led() and len({self.leader(shard) for shard in range(1, size + 1)}) == size:
                break
        self.run(1500)  # the wall clocks pass those of the new leaders

    def calibrate(self):
        """Times a fixed loop now and then, so that a busy machine does not slow the simulated cores."""
        began = cpu_us()
        if began > self._sampled_us + 10_000:
            table = {}
            for number in range(500):
                table[b"k:%d" % number] = [number, (number, table.get(b"k:1"))]
            self._sampled_us = cpu_us()
            self._samples.append(self._sampled_us - began)
            self.scale = REFERENCE_US / median(self._samples) / self.speed

    def delay_us(self, sender, to):
        process = self.node(sender)
        process.counts["frames"] += 1
        return process.charge(CALL_US) + self.message_us

    def measure(self, load, count, rounds):
        """Returns the cells of a row, from `k/s` on."""
        load, _, how = load.partition("@")
        is_routed, probe = how == "routed", Probe(self) if how == "watched" else None
        load, _, depth = load.partition("/")
        depth, shard_of = int(depth or 1), self.node(1).node.shards.slots.shard_of
        every = (self._tpcc or self._load_tpcc()) if load == "tpcc" else requests_of(load)
        leaders, shared, clients = {n: self.leader(n) for n in range(1, self.shards + 1)}, cycle(every), []
        for shard, process in leaders.items():
            supply = cycle([each for each in every if shard_of(each[0]) == shard]) if is_routed else shared
            for each in self.holders(shard) if how == "followers" else [process]:
                clients += [Loop(each, supply, depth, is_readonly=how == "followers") for _ in range(count)]
        self._run_rounds(rounds / 3, len(clients))
        before = sum((each.figures() for each in leaders.values()), Counter())
        starts = [(client.rounds, client.sent_us) for client in clients]
        core_us = self._run_rounds(rounds, len(clients)) * self.shards
        used, times = sum((each.figures() for each in leaders.values()), Counter()) - before, sorted(self.latencies)
        # Clients move in lockstep, so each one's rate is taken between two of its own replies.
        rate = sum((c.rounds - n) / (c.sent_us - us) for c, (n, us) in zip(clients, starts) if c.rounds > n) * depth
        if load == "tpcc":  # they do not, and that would leave out requests that starve
            rate = len(times) * depth * self.shards / core_us
        for client in clients:
            client.supply = ()
        delays = sorted(probe.delays) if probe else []
        if probe:
            probe.is_on = False
        self.until(lambda: not any(client.due for client in clients))
        for client in clients + (probe.connections if probe else []):
            client.close()
        self.run(200)
        done = len(times) * depth
        return [
            *(f"{each:.1f}" for each in (rate * 1e3, median(times) / 1e3, times[len(times) * 99 // 100] / 1e3)),
            *(f"{used[name] / core_us:.0%}" for name in ("cpu", "disk")),
            f"{used['cpu'] / done:.0f}",
            *(f"{used[name] / done:.3f}" for name in ("frames", "turns", "entries")),
            f"{used['grouped'] / max(used['groups'], 1):.0f}",
            f"{used['conflicts'] / max(used['attempts'], 1):.0%}",
            f"{median(delays) / 1e3:.1f}, {delays[len(delays) * 99 // 100] / 1e3:.1f}" if delays else "",
        ]

    def _load_tpcc(self):
        """Puts a warehouse for each shard straight into the replicas. Returns requests like `requests_of`."""
        workload, first, replicas = Tpcc(self.shards, TPCC_SCALE), self.node(1), {}
        for process in self.up():
            process.node.balancer.tick = lambda now, is_full: None  # a replica that moves would lack these rows
            for shard, local in process.node.shards.snapshot.local.items():
                replicas.setdefault(shard, []).append(Access(local.space, Random(0)))
        for row in workload.rows():
            for words in commands_in(row.data):
                for access in replicas[first.node.shards.slots.shard_of(words[1])]:
                    first.server.routes.find(words).run(access, words)
                    access.effects.clear()
                    access.undo.clear()
        for process in self.up():
            self.ask(process.id, *[["SCRIPT", "LOAD", text] for text in workload.scripts])
        requests = islice(workload.requests(1), 3000 * self.shards)
        self._tpcc = [(commands_in(each.data)[0][3], each.replies, each.data) for each in requests]
        return self._tpcc

    def _run_rounds(self, rounds, client_count):
        began, self.latencies = self.clock.now, []
        while len(self.latencies) < rounds * client_count or self.clock.now - began < rounds * 5000:
            self.run(5)
        return self.clock.now - began
