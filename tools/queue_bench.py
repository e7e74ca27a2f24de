"""Fills and drains one list and one stream that are larger than `maxmemory`, and does the same without a limit.

    python -m tools.queue_bench                     2,000 MB each, in elements of 1,000 bytes, under 200 MB
    python -m tools.queue_bench --mb 500 --limit-mb 50

It starts its own servers, needs memory for both values, and writes to TMPDIR. Linux only.
"""

import argparse
import json
import os
import socket
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

import hiredis

from tools.archive_bench import cpu_seconds, memory_mb
from tools.cold_bench import Server
from tools.ports import free_ports
from tools.server_command import server_command

PIPELINE = 200
Commands = list[tuple[bytes, ...]]


def phases(count: int, size: int) -> dict[str, Iterator[Commands]]:
    """Each step has `PIPELINE` elements."""
    element, starts = os.urandom(size), range(0, count, PIPELINE)

    def ids(start: int) -> list[bytes]:
        return [b"%d-1" % number for number in range(start, start + PIPELINE)]

    def consumed(start: int) -> Commands:
        read = (b"XREADGROUP", b"GROUP", b"g", b"c", b"COUNT", b"%d" % PIPELINE, b"STREAMS", b"stream", b">")
        return [read, (b"XACK", b"stream", b"g", *ids(start)), (b"XTRIM", b"stream", b"MINID", b"~", b"%d" % start)]

    return {
        "list_fill": ([(b"RPUSH", b"list", element)] * PIPELINE for _ in starts),
        "stream_fill": ([(b"XADD", b"stream", id, b"f", element) for id in ids(start)] for start in starts),
        "list_drain": ([(b"LPOP", b"list")] * PIPELINE for _ in starts),
        "stream_drain": map(consumed, starts),
    }


def run(port: int, steps: Iterable[Commands]) -> None:
    reader = hiredis.Reader()
    with socket.create_connection(("127.0.0.1", port)) as sock:
        for commands in steps:
            sock.sendall(b"".join(map(hiredis.pack_command, commands)))
            for _ in commands:
                while (reply := reader.gets()) is False:
                    if not (data := sock.recv(1 << 20)):
                        raise RuntimeError("the server has closed the connection")
                    reader.feed(data)
                if reply is None or isinstance(reply, Exception):
                    raise RuntimeError(reply)


def measure(server: Server, count: int, size: int) -> dict[str, float]:
    """Elements per second, and the server's CPU time for each, with the checkpoints and compactions that follow."""
    shown: dict[str, float] = {}
    with server:
        empty_mb = memory_mb(server.process, "RssAnon")
        server.client.xgroup_create("stream", "g", "0", mkstream=True)
        for name, steps in phases(count, size).items():
            began, cpu = time.monotonic(), cpu_seconds(server.process)
            run(server.port, steps)
            shown[f"{name}_rate"] = round(count / (time.monotonic() - began))
            server.wait_until_idle()
            shown[f"{name}_cpu_us"] = round(1e6 * (cpu_seconds(server.process) - cpu) / count, 1)
    return shown | {"peak_mb": server.peak_mb - empty_mb}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mb", type=int, default=2000, help="of each value")
    parser.add_argument("--bytes", type=int, default=1000, help="of each element")
    parser.add_argument("--limit-mb", type=int, default=200)
    options = parser.parse_args()
    count = options.mb * 10**6 // options.bytes // PIPELINE * PIPELINE
    for kind in ("cold", "memory"):
        with tempfile.TemporaryDirectory() as folder:
            [port] = free_ports(1)
            words = [*server_command(), "--port", str(port), "--dir", folder]
            words += ["--maxmemory", f"{options.limit_mb}mb", "--cold-values", "yes"] if kind == "cold" else []
            print(kind, json.dumps(measure(Server(words, port, Path(folder)), count, options.bytes)), flush=True)


if __name__ == "__main__":
    main()
