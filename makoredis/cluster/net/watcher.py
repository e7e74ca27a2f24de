"""The keepalive process, which tells a node's peers that its event loop is working on something long.

A thread could not do that, because compiled code and calls into C hold the GIL. So this file runs as a program of its
own (`keepalives` starts it), and imports only the standard library.

The node writes a byte to the program's standard input at each tick. If a whole period passes without a tick while the
loop's thread uses CPU time, each peer gets one byte, a *keepalive*. A loop that is stopped, or blocked in a system
call, uses no CPU time and gets none. A loop that spins gets them for `PERIODS_MAX` periods.

The node also shares one byte of memory, which is set while it runs a command that holds no lock on another node.
`LOCAL` then follows each keepalive, so that no shard keeps the node's cross-shard transactions for that long.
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
LOCAL = b"\xc2"
"""This follows a keepalive if no cross-shard transaction is the cause of the stall; from feature level 10 on."""
ALL_BYTES = FIRST + NEXT + LOCAL
PERIODS_PER_TIMEOUT = 5
PERIODS_MAX = 60 * PERIODS_PER_TIMEOUT
"""A loop that has not ticked for 60 election timeouts counts as hung."""
CPU_SHARE_MIN = 0.02
"""A loop that uses less of a core is not working."""
_DYING = 0x4 | 0x400
"""These are the kernel's flags PF_EXITING and PF_SIGNALED."""


class Watch:
    """Decides at the end of each period whether a keepalive is due."""

    def __init__(self, period_seconds: float) -> None:
        self.period_seconds = period_seconds
        self._silent_periods = 0
        self._keepalive = FIRST

    def look(self, has_ticked: bool, cpu_seconds: float, is_local: bool = False) -> bytes:
        """Returns the keepalive for a period in which the node has used this much CPU time, or no bytes."""
        if has_ticked:
            self._silent_periods, self._keepalive = 0, FIRST
            return b""
        self._silent_periods += 1
        if self._silent_periods > PERIODS_MAX or cpu_seconds < CPU_SHARE_MIN * self.period_seconds:
            return b""
        keepalive, self._keepalive = self._keepalive, NEXT
        return keepalive + LOCAL if is_local else keepalive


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


def cpu_seconds_in(stat: bytes) -> float | None:
    """Returns the CPU time in a thread's `stat` file (proc(5)), or None if the thread is dying.

    The kernel charges a dying thread for writing its core file and for freeing its memory, which can take seconds.
    """
    fields = stat.rpartition(b")")[2].split()
    flags, user_ticks, system_ticks = int(fields[6]), int(fields[11]), int(fields[12])
    return None if flags & _DYING else (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")


def _watch(stat_fd: int, mark_fd: int, period_seconds: float) -> None:
    """Runs until the node dies. Standard output is the socket over which it sends its connections."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)  # they are meant for the node, which may take long to stop
    os.set_blocking(0, False)
    control, watch = socket.socket(fileno=1), Watch(period_seconds)
    connections: dict[bytes, int] = {}
    cpu_seconds = cpu_seconds_in(os.pread(stat_fd, 4096, 0))
    while cpu_seconds is not None and _serve(control, connections, period_seconds):
        before, cpu_seconds = cpu_seconds, cpu_seconds_in(os.pread(stat_fd, 4096, 0))  # this raises once it has ended
        if cpu_seconds is None:
            return
        keepalive = watch.look(_has_ticked(), cpu_seconds - before, os.pread(mark_fd, 1, 0) != b"\0")
        for fd in connections.values() if keepalive else ():
            try:
                os.write(fd, keepalive)
            except OSError:
                pass  # the connection is full or has ended


if __name__ == "__main__":
    _watch(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]))
