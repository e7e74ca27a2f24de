"""A node's side of its keepalive process (`watcher`, docs/adr/0265).

Keepalives travel against the direction of messages, on the connections that the peers have dialled. So they never meet
a frame that is half sent. They bypass TLS, because its state is in the node's process, and a peer takes them from the
socket before TLS reads it. A forged keepalive can only delay an election.
"""

import ctypes
import os
import socket
import ssl
import subprocess
import sys
from collections.abc import Callable
from math import inf
from mmap import mmap
from typing import BinaryIO

from makoredis.base.ids import NodeId
from makoredis.cluster.net import watcher

RESTART_SECONDS = 10.0
"""The process is started at most this often."""
_READ_BYTES = 4096
_MFD_CLOEXEC = 1


def take_keepalives(sock: socket.socket) -> bytes:
    """Reads the keepalives that are next on a connection that this node has dialled. Raises: what `recv` raises."""
    receive = super(ssl.SSLSocket, sock).recv if isinstance(sock, ssl.SSLSocket) else sock.recv
    data: bytes = receive(_READ_BYTES, socket.MSG_PEEK)
    count = len(data) - len(data.lstrip(watcher.ALL_BYTES))
    return receive(count) if count else b""


def _is_python(executable: str | None) -> bool:
    """In a frozen program or an embedding server, `sys.executable` is that program."""
    return os.path.basename(executable or "").startswith("python")


def _memory_file() -> BinaryIO:
    """Returns a file in memory with one zero byte. Raises: OSError."""
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(b"keepalives", _MFD_CLOEXEC)  # conda's `os` lacks it
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    os.write(descriptor, b"\0")
    return open(descriptor, "r+b")


class Keepalives:
    """Runs the process from the first peer's call on, and starts another one if it ends or does not read."""

    def __init__(self, timeout_seconds: float, now: Callable[[], float], log: Callable[[str, str], None]) -> None:
        """
        Args:
            timeout_seconds: the election timeout.
        """
        self._period_seconds = timeout_seconds / watcher.PERIODS_PER_TIMEOUT
        self._now = now
        self._log = log
        self._sockets: dict[NodeId, socket.socket] = {}
        self._process: subprocess.Popen[bytes] | None = None
        self._control: socket.socket | None = None
        self._ticks_fd = -1
        self.mark: mmap | bytearray = bytearray(1)
        """This byte tells the process whether the loop is running a command that holds no lock on another node."""
        self._start_due = inf

    def enable(self) -> None:
        """Allows the process, once the event loop runs."""
        self._start_due = -inf

    def add(self, peer: NodeId, sock: socket.socket) -> None:
        """Has keepalives sent on the connection that a peer has dialled."""
        self._sockets[peer] = sock
        self._send(peer, [sock.fileno()])

    def remove(self, peer: NodeId) -> None:
        """Has the process close its copy of a connection. The peer sees the end only then."""
        if self._sockets.pop(peer, None) is not None:
            self._send(peer, [])

    def tick(self) -> None:
        """Tells the process that the loop runs."""
        try:
            if self._process is not None:
                os.write(self._ticks_fd, b".")
            elif self._sockets and self._now() >= self._start_due:
                self._start()
        except OSError as error:
            self._fail(error)

    def close(self) -> None:
        """Ends the process."""
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
        if self._control is not None:
            self._control.close()
        self._process = self._control = None
        self.mark = bytearray(1)

    def _start(self) -> None:
        if getattr(sys, "frozen", False) or not (_is_python(sys.executable) and os.path.isfile(watcher.__file__)):
            self._start_due = inf
            self._log("warning", "no Python interpreter for the keepalive process: long commands may cause elections")
            return
        self._start_due = self._now() + RESTART_SECONDS
        self._control, other_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._control.setblocking(False)
        with other_end, open("/proc/thread-self/stat", "rb") as stat, _memory_file() as mark:
            self.mark, fds = mmap(mark.fileno(), 1), [stat.fileno(), mark.fileno()]
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", watcher.__file__, *map(str, fds), str(self._period_seconds)],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=other_end.fileno(),
                stderr=subprocess.DEVNULL,
                pass_fds=fds,
            )
        assert self._process.stdin is not None
        self._ticks_fd = self._process.stdin.fileno()
        os.set_blocking(self._ticks_fd, False)
        for peer, sock in self._sockets.items():
            self._send(peer, [sock.fileno()])

    def _send(self, peer: NodeId, fds: list[int]) -> None:
        try:
            if self._control is not None:
                socket.send_fds(self._control, [b"%d" % peer], fds)
        except OSError as error:
            self._fail(error)

    def _fail(self, error: OSError) -> None:
        reason = error.strerror or "error"
        self._log("warning", f"no keepalive process ({reason}): until it restarts, long commands may cause elections")
        self.close()
