"""A world for stories of the fast path, in which an acknowledged request is lost from the log."""

from collections.abc import Callable
from functools import partial
from typing import Any

from makoredis.cluster.net.batch_messages import RecordBatch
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
