"""The keepalive process, which tells a node's peers that its event loop is working on something long.

A thread could not do that, because compiled code and calls into C hold the GIL. So this file runs as a program of its
own (`keepalives` starts it), and imports only the standard library.

The node writes a byte to the program's standard input at each tick. If a whole period passes without a tick while the
node uses CPU time, each peer gets one byte, a *keepalive*. A node that is stopped, or blocked in a system call, uses no
CPU time and gets none. A loop that spins gets them for `PERIODS_MAX` periods.
"""

import os
import select
import signal
import socket
import sys
import time

FIRST = b"\xc0"
NEXT = b"\xc1"
"""These are the keepalives of one stall. Neither begins a TLS record or a `Refusal`."""
PERIODS_PER_TIMEOUT = 5
PERIODS_MAX = 60 * PERIODS_PER_TIMEOUT
"""A loop that has not ticked for 60 election timeouts counts as hung."""
CPU_SHARE_MIN = 0.02
"""A node that uses less of a core is not working. Its other threads use less while they only wait for a disk."""


class Watch:
    """Decides at the end of each period whether a keepalive is due."""

    def __init__(self, period_seconds: float) -> None:
        self.period_seconds = period_seconds
        self._silent_periods = 0
        self._keepalive = FIRST

    def look(self, has_ticked: bool, cpu_seconds: float) -> bytes:
        """Returns the keepalive for a period in which the node has used this much CPU time, or no bytes."""
        if has_ticked:
            self._silent_periods, self._keepalive = 0, FIRST
            return b""
        self._silent_periods += 1
        if self._silent_periods > PERIODS_MAX or cpu_seconds < CPU_SHARE_MIN * self.period_seconds:
            return b""
        keepalive, self._keepalive = self._keepalive, NEXT
        return keepalive


def _serve(control: socket.socket, connections: dict[bytes, int], seconds: float) -> bool:
    """Adds and removes connections for one period. Returns whether the node is still there.

    A message is a peer's id, with the descriptor of its new connection or without one.
    """
    ends = time.clock_gettime(time.CLOCK_MONOTONIC) + seconds
    while select.select([control], [], [], max(0.0, ends - time.clock_gettime(time.CLOCK_MONOTONIC)))[0]:
        peer, fds, _, _ = socket.recv_fds(control, 32, 1)
        if not peer:
            return False
        if peer in connections:
            os.close(connections.pop(peer))
        if fds:
            connections[peer] = fds[0]
    return True


def _has_ticked() -> bool:
    try:
        return bool(os.read(0, 1 << 16))
    except BlockingIOError:
        return False


def _watch(pid: int, period_seconds: float) -> None:
    """Runs until the node has ended. Standard output is the socket over which it sends its connections."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)  # they are meant for the node, which may take long to stop
    os.set_blocking(0, False)
    control, watch = socket.socket(fileno=1), Watch(period_seconds)
    connections: dict[bytes, int] = {}
    cpu_clock = ~pid << 3 | 2  # what clock_getcpuclockid(3) returns, which Python lacks
    cpu_seconds = time.clock_gettime(cpu_clock)
    while _serve(control, connections, period_seconds) and os.getppid() == pid:
        before, cpu_seconds = cpu_seconds, time.clock_gettime(cpu_clock)
        keepalive = watch.look(_has_ticked(), cpu_seconds - before)
        for fd in connections.values() if keepalive else ():
            try:
                os.write(fd, keepalive)
            except OSError:
                pass  # the connection is full or has ended


if __name__ == "__main__":
    _watch(int(sys.argv[1]), float(sys.argv[2]))
