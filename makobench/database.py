"""Bulk access to the data of a workload: loading it, reading it back for checks, and deleting it."""

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import closing
from itertools import islice
from time import monotonic
from typing import Any

from makobench.connections import Call, Connections
from makobench.console import BenchError, Progress
from makobench.request import PREFIX, Request, command
from makobench.target import REPLY_SECONDS, Target

CLIENTS = 32
BATCH = 125
"""Requests that one client pipelines."""


class Database:
    def __init__(self, target: Target) -> None:
        self.target = target

    def write(self, step: str, requests: Iterable[Request]) -> None:
        """Executes idempotent requests, in any order. Raises: BenchError."""
        for _ in self.read(step, requests):
            pass

    def read(self, step: str, requests: Iterable[Request]) -> Iterator[Any]:
        """The replies, in the order of the requests. Raises: BenchError."""
        source, progress, count = iter(requests), Progress(step), 0
        batches: deque[list[Call]] = deque()
        finished: set[Call] = set()
        with closing(Connections(self.target, range(CLIENTS))) as connections:
            idle = list(range(CLIENTS))
            while True:
                while idle and (batch := [Call(request, idle[-1], 0.0) for request in islice(source, BATCH)]):
                    idle.pop()
                    batches.append(batch)
                    for call in batch:
                        connections.submit(call)
                if not batches:
                    return
                batch, deadline = batches.popleft(), monotonic() + REPLY_SECONDS
                for call in batch:
                    while call not in finished:
                        if monotonic() > deadline:
                            raise BenchError(f"{step}: no reply within {REPLY_SECONDS:.0f} s")
                        finished.update(connections.poll(0.1))
                    finished.remove(call)
                    if call.error:
                        raise BenchError(f"{step}: {call.error}")
                    yield call.reply
                idle.append(batch[0].client)
                count += len(batch)
                progress.show(f"{count:,} requests")

    def keys(self, pattern: str) -> Iterator[bytes]:
        """The keys that match, some perhaps more than once."""
        progress = Progress("scanning")
        for address in self.target.leaders():
            with self.target.client(address) as client:
                for count, key in enumerate(client.scan_iter(match=pattern, count=5000)):
                    if count % 5000 == 0:
                        progress.show(f"{count:,} keys")
                    yield key

    def clear(self, *, allows_other_data: bool) -> None:
        """Deletes what earlier runs left. Raises: BenchError, before anything is deleted, if there is other data."""
        if not allows_other_data:
            self._refuse_other_databases()
        own = set()
        for key in self.keys(f"{PREFIX}*" if allows_other_data else "*"):
            name = key.decode(errors="backslashreplace")
            if not name.startswith(PREFIX):
                raise _refusal(f"the key {name[:80]!r}")
            own.add(name)
        self.write("deleting the last run's keys", (command("delete", "DEL", name) for name in sorted(own)))

    def _refuse_other_databases(self) -> None:
        with self.target.client() as client:
            others = set(client.info("keyspace")) - {f"db{self.target.options.get('db', 0)}"}
        if others:
            raise _refusal(f"keys in {min(others)}")


def _refusal(found: str) -> BenchError:
    return BenchError(
        f"the server holds other data ({found}). With --allow-other-data the run goes ahead, "
        f"and writes and deletes only keys that start with '{PREFIX}'"
    )
