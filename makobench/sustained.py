"""`makobench sustained`: what a write costs in the long run, on one node and on redis-server.

A short run leaves out the checkpoints, or the rewrites of the append-only file, that its writes cause later.
So overwrites are measured over whole cycles, each from the end of one checkpoint to the end of the next.
"""

import socket
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from random import Random

from makobench import machine
from makobench.console import BenchError, Progress, log
from makobench.report import table
from makobench.request import packed
from makobench.servers import Deployment, restarted, start_makoredis, start_redis, topology_of
from makobench.size import RESTART_SECONDS, save
from makobench.target import REPLY_SECONDS

CLIENTS = 16
DEPTH = 100
ROUND = CLIENTS * DEPTH
VALUE_BYTES = 100
SAMPLE_ROUNDS = 10
"""The log and the disk are sampled after at most this many rounds."""
CHECKED_KEYS = 10_000
CYCLE_WRITES_PER_KEY_MAX = 20
"""A run fails if no checkpoint ends within this many writes per key. Fewer than a million keys count as a million."""
_OK = b"+OK\r\n"


def report(program: Sequence[str], keys: int, log_bytes: int = 0) -> str:
    """`log_bytes` is the least log that causes a checkpoint. With 0, each server keeps its default."""
    options = ["--auto-aof-rewrite-min-size", str(log_bytes)] if log_bytes else []
    topology = topology_of(1) | ({"checkpoint_log_bytes": log_bytes} if log_bytes else {})
    columns = {}
    for server in (start_redis(options=options), start_makoredis("one node", topology, program)):
        with server as deployment, ExitStack() as stack:
            columns[deployment.name] = _Writer(deployment, keys, stack).measure()
    rows = [(title, *(column[title] for column in columns.values())) for title in columns["one node"]]
    return f"Commit {machine.commit()}, {machine.hardware()}\n\n{table((f'{keys:,} keys', *columns), rows)}"


class _Writer:
    """Loads one empty server, overwrites its keys and restarts it."""

    def __init__(self, deployment: Deployment, keys: int, stack: ExitStack) -> None:
        self._deployment = deployment
        self._node = deployment.nodes[0]
        self._keys = keys
        self._client = stack.enter_context(deployment.target.client())
        address = self._node.address
        self._sockets = [stack.enter_context(socket.create_connection(address, REPLY_SECONDS)) for _ in range(CLIENTS)]
        self._readers = [stack.enter_context(sock.makefile("rb")) for sock in self._sockets]
        self._rng = Random(1)
        self._progress = Progress("writing")
        self._expected: dict[bytes, bytes] = {}
        self._writes = self._peak_disk_bytes = 0

    def measure(self) -> dict[str, str]:
        """Returns the figures by their titles. What the empty server used is subtracted."""
        pid, keys, cpu = self._node.process.pid, self._keys, machine.cpu_seconds_with_children
        start_seconds, empty_memory, empty_disk = cpu(pid), machine.resident_bytes(pid), self._disk_bytes()
        log(f"{self._deployment.name}: loading")
        for first in range(0, keys, ROUND):
            self._write(range(first, min(first + ROUND, keys)))
        save(self._client, "load")
        load_seconds = cpu(pid) - start_seconds

        log(f"{self._deployment.name}: overwriting")
        longest_log = self._cycle()  # not measured, because it inherits no compactions from an earlier cycle
        before, self._writes = cpu(pid), 0
        while self._writes < keys:
            longest_log = self._cycle()
        overwrite_seconds = (cpu(pid) - before) / self._writes
        longest_log = int(0.9 * longest_log)
        while (reached := self._cycle(until_log_bytes=longest_log)) < longest_log:
            longest_log = int(0.9 * reached)
        peak_memory = machine.peak_resident_bytes(pid)

        log(f"{self._deployment.name}: restarting")
        with restarted(self._deployment, RESTART_SECONDS) as node, self._deployment.target.client() as client:
            restart_seconds = max(0.0, cpu(node.process.pid) - start_seconds)
            if client.dbsize() != keys or client.mget(list(self._expected)) != list(self._expected.values()):
                raise BenchError(f"{self._deployment.name} has other data after the restart")
        return {
            "load, CPU µs per write": f"{1e6 * load_seconds / keys:.1f}",
            "overwrite, CPU µs per write": f"{1e6 * overwrite_seconds:.1f}",
            "restart, CPU µs per key": f"{1e6 * restart_seconds / keys:.1f}",
            "peak memory, bytes per key": f"{(peak_memory - empty_memory) / keys:,.0f}",
            "peak disk, bytes per key": f"{(self._peak_disk_bytes - empty_disk) / keys:,.0f}",
        }

    def _cycle(self, until_log_bytes: float = float("inf")) -> int:
        """Overwrites random keys until a checkpoint ends or the log has that size. Returns the log's largest size."""
        longest, writes_max = 0, CYCLE_WRITES_PER_KEY_MAX * max(self._keys, 1_000_000)
        rounds = min(SAMPLE_ROUNDS, 1 + self._keys // (20 * ROUND))
        for _ in range(writes_max // (rounds * ROUND)):
            for _ in range(rounds):
                self._write(self._rng.sample(range(self._keys), ROUND))
            self._peak_disk_bytes = max(self._peak_disk_bytes, self._disk_bytes())
            size = self._log_bytes()
            if not longest <= size < until_log_bytes:
                return max(longest, size)
            longest = size
        raise BenchError(f"{self._deployment.name} finished no checkpoint in {writes_max:,} writes")

    def _write(self, numbers: Iterable[int]) -> None:
        """Sends one pipeline per client. The numbers must differ, so that each key's last value is known."""
        commands, stride = [], 1 + self._keys // CHECKED_KEYS
        for number in numbers:
            key, value = b"key:%012d" % number, self._rng.randbytes(VALUE_BYTES)
            commands.append(packed((b"SET", key, value)))
            if number % stride == 0:
                self._expected[key] = value
        pipelines = [commands[first : first + DEPTH] for first in range(0, len(commands), DEPTH)]
        for sock, pipeline in zip(self._sockets, pipelines):
            sock.sendall(b"".join(pipeline))
        for reader, pipeline in zip(self._readers, pipelines):
            if (replies := reader.read(len(_OK) * len(pipeline))) != _OK * len(pipeline):
                reason = replies.replace(_OK, b"").decode(errors="replace").partition("\r")[0]
                raise BenchError(f"a write to {self._deployment.name} failed: {reason or 'the connection ended'}")
        self._writes += len(commands)
        self._progress.show(f"{self._writes:,} writes")

    def _log_bytes(self) -> int:
        info = self._client.info("persistence", "mako")
        if "log_bytes_since_checkpoint" in info:
            return int(info["log_bytes_since_checkpoint"])
        return int(info["aof_current_size"] - info["aof_base_size"])

    def _disk_bytes(self) -> int:
        blocks = 0
        for path in list(self._node.log.parent.rglob("*")):
            with suppress(FileNotFoundError):  # the server has just deleted the file
                blocks += path.stat().st_blocks
        return 512 * blocks
