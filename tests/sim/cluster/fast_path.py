"""Worlds for the fast path: one for stories in which an acknowledged request is lost from the log, and one of chaos."""

from collections.abc import Callable
from functools import partial
from typing import Any

from makoredis.cluster.net.batch_messages import RecordBatch
from tests.sim.cluster import chaos
from tests.sim.cluster.checker import Operation, check
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import MS, Client, World, replies

WAY_MS = 10


def info(process: Process, name: str) -> int:
    """A count of INFO."""
    client = Client(process, [[b"INFO", b"mako"]])
    process.world.until(lambda: replies(client))
    return int(dict(line.split(":", 1) for line in replies(client)[0].splitlines() if ":" in line)[name])


class Story(World):
    """A leader, the node of the clients (`near`), and `others`. Appends and reads are kept for the checker."""

    def __init__(self, seed: int = 1, size: int = 5, **settings: Any) -> None:
        super().__init__(seed, size, **{"fast_path": "always", "quiesce_seconds": 0.0} | settings)
        self.message_us = WAY_MS * MS
        self.run(200)
        self.first = self.leader()
        *self.others, self.near = [each for each in self.up() if each is not self.first]
        self._sent: list[tuple[Operation, Client, list[bytes], int]] = []
        """Each with the position of its reply."""

    def begin(self, through: Process | Client, text: str) -> Client:
        """RPUSH, RPUSHX or LRANGE. A connection's previous request must have been answered."""
        client = through if isinstance(through, Client) else Client(through)
        words = text.encode().split()
        operation = Operation(text, len(self._sent), self.clock.now)
        if words[0] != b"LRANGE":
            operation.appends.append((words[1], words[2]))
        self._sent.append((operation, client, words, len(replies(client))))
        client.say(words)
        return client

    def silence_leader(self) -> None:
        """From now on its entries reach only `near`."""
        self.cut(*[(self.first.id, other.id) for other in self.others], is_noticed=False)

    def lose_entries(self) -> None:
        """The two nodes that have them stop."""
        self.first.crash()
        self.near.crash()

    def successor(self) -> Process:
        """Waits until one of the others is elected."""
        self.until(lambda: any(each.is_up and each.group().is_leader for each in self.others))
        return next(each for each in self.others if each.is_up and each.group().is_leader)

    def delay_records(self) -> Callable[[], None]:
        """Records do not reach the others until the returned function is called."""
        held: list[tuple[Process, Callable[[], None]]] = []

        def step(process: Process, real: Any, sender: int, message: object) -> None:
            if isinstance(message, RecordBatch):
                held.append((process, partial(real, sender, message)))
            else:
                real(sender, message)

        def release() -> None:
            for process, action in held:
                process.deliver(action)

        for process in self.others:
            fast = process.group().fast
            fast.step = partial(step, process, fast.step)
        return release

    def recover_all(self) -> None:
        self.heal()
        for process in self.processes.values():
            if not process.is_up:
                process.start()
        self.until(self.is_led)
        self.run(1000)

    def check(self) -> dict[bytes, list[bytes]]:
        """Returns the lists. Raises: Inconsistent."""
        self.recover_all()
        for operation, client, words, at in self._sent:
            for reply in replies(client)[at : at + 1]:
                operation.end = client._heard_us
                if words[0] == b"LRANGE":
                    operation.reads.append((words[1], [each.encode() for each in reply]))
                elif reply:
                    operation.lengths.append((operation.appends[0], reply))
                else:
                    operation.appends.clear()
        keys = sorted({words[1] for _, _, words, _ in self._sent})
        final = {key: [each.encode() for each in self.ask(1, f"LRANGE {key.decode()} 0 -1")] for key in keys}
        check([operation for operation, *_ in self._sent], final)
        return final


LISTS = [b"list %d" % number for number in range(24)]


class Writer(chaos.Client):
    """Mostly single appends to many lists, so that most find nothing pending."""

    def _think(self) -> None:
        connection = self.connections
        self.world.clock.after(self.rng.choice((0, self.rng.randint(0, 40 * MS))), lambda: self._speak(connection))

    def _series(self) -> list[list[bytes]]:
        """An append that is refused unless another client has begun the list."""
        operation, key = self._operation(), self.world.lists()[-1]
        name = self.rng.choice((b"RPUSH", b"RPUSHX", b"RPUSHX", b"RPUSHX"))
        operation.parts = [[name, *self._append(operation, key)[1:]]]  # type: ignore[attr-defined]
        self.waiting.append((operation, "single"))
        return operation.parts  # type: ignore[attr-defined]

    def _transaction(self) -> list[list[bytes]]:
        return self._single(self._operation()) if self.rng.random() < 0.7 else super()._transaction()

    def _part(self, operation: Operation) -> list[bytes]:
        if self.rng.random() < 0.3:
            return [b"LRANGE", self.rng.choice(LISTS), b"0", b"-1"]
        return self._append(operation)

    def _append(self, operation: Operation, key: bytes | None = None) -> list[bytes]:
        return super()._append(operation, key or self.rng.choice(LISTS))


class Chaos(chaos.World):
    """The usual faults, and leaders that fail just after their entries have stopped reaching a majority."""

    def __init__(self, seed: int, size: int, **focus: Any) -> None:
        settings = {"fast_path": "always", "is_synchronous": False, "lease_reads": True}
        super().__init__(seed, (1, 1, 2, 3)[seed % 4], size=size, **settings | focus)
        self.keys += LISTS
        self.fault_ms = max(self.fault_ms, 400)

    def _make_clients(self) -> list[Any]:
        return [Writer(self, number) for number in range(8)]

    def _faults(self) -> list[Callable[[], None]]:
        return super()._faults() + [self._lose_entries] * 12

    def _lose_entries(self) -> None:
        """After a moment of peace, since the fast path needs most nodes."""
        self.heal()
        self._resume()
        for _ in self.processes:
            self._restart()
        self._settle(self.is_led)
        self.run_until(self.clock.now + 300 * MS)
        groups = [(each, group) for each in self.up() for group in each.node.shards.replicas.values()]
        leaders = [each for each, group in groups if group.is_leader]
        if not leaders:
            return
        leader = self.rng.choice(leaders)
        near = self.node(self.rng.choice(leader.peers()))
        self.cut(*[(leader.id, other) for other in leader.peers() if other != near.id], is_noticed=False)
        self.run_until(self.clock.now + self.rng.randint(10, 200) * MS)
        for process in (leader, near):
            if process.is_up:
                self.rng.choice((process.crash, partial(self.isolate, process)))()
        self.run_until(self.clock.now + self.rng.randint(0, 1200) * MS)

    def _count_work(self, process: Process) -> None:
        super()._count_work(process)
        self.events["fast"] += process.server.requests.fast_path.success_count
        self.events["replayed"] += process.node.shards.fast_path.replayed_count
