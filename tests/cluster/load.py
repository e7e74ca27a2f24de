"""Clients that write all the time, go to another node when theirs is gone, and remember what was acknowledged."""

import itertools

import redis

from tests.cluster.processes import Node
from tests.cluster.threads import Threads


class Load(Threads):
    """Writers in threads. `acknowledged` is what the cluster must still have at the end."""

    def __init__(self, nodes: list[Node], threads: int = 3) -> None:
        super().__init__()
        self.nodes = list(nodes)
        self.acknowledged: dict[bytes, bytes] = {}
        self.errors: list[str] = []
        """Replies that were errors: a lost connection is none."""
        for number in range(threads):
            self.run(self._write, number)

    @property
    def count(self) -> int:
        return len(self.acknowledged)

    def _write(self, number: int) -> None:
        sequence = itertools.count()
        key, value = b"", b""
        for attempt in itertools.count(number):
            if self.is_over.is_set():
                return
            node = self.nodes[attempt % len(self.nodes)]
            try:
                with node.client(single_connection_client=True) as client:
                    while not self.is_over.is_set():
                        if not key:
                            key, value = b"load:%d:%d" % (number, next(sequence)), b"%d" % number * 50
                        client.set(key, value)
                        self.acknowledged[key] = value
                        key = b""
            except redis.ConnectionError, redis.TimeoutError:
                self.is_over.wait(0.02)
            except redis.RedisError as error:
                self.errors.append(str(error))
