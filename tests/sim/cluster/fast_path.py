"""A world for stories of the fast path, in which an acknowledged request is lost from the log."""

from collections.abc import Callable
from functools import partial
from typing import Any

from makoredis.cluster.net.batch_messages import RecordBatch
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import MS, Client, World, replies
from tests.sim.txn.checkers import require_one_order
from tests.sim.txn.workload import Event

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
        self._sent: list[tuple[Event, Client, int]] = []
        """Each with the position of its reply."""

    def begin(self, through: Process | Client, text: str) -> Client:
        """RPUSH, RPUSHX or LRANGE. A connection's previous request must have been answered."""
        client = through if isinstance(through, Client) else Client(through)
        name, key, value, *_ = text.split()
        event = Event(len(self._sent), [["r" if name == "LRANGE" else "append", key, value]], self.clock.now)
        self._sent.append((event, client, len(replies(client))))
        client.say(text.encode().split())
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

    def check(self) -> None:
        """Asserts that one order of the requests explains their replies and the final lists."""
        self.recover_all()
        keys = sorted({event.operations[0][1] for event, _, _ in self._sent})
        final = {key: self.ask(1, f"LRANGE {key} 0 -1") for key in keys}
        lengths = []
        for event, client, at in self._sent:
            [operation] = event.operations
            for reply in replies(client)[at : at + 1]:
                event.completed_us, event.is_failed = client._heard_us, reply == 0
                if operation[0] == "r":
                    operation[2] = reply
                elif reply:
                    lengths.append((*operation[1:], reply))
        require_one_order([event for event, _, _ in self._sent], final)
        for key, value, length in lengths:
            assert final[key][length - 1 : length] == [value], f"{value} was told to be number {length}: {final[key]}"
