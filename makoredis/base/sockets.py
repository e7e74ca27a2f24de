"""Reads and writes of non-blocking sockets. By its descriptor a call costs a third less than by the socket's method.

The functions take the socket with its `bare_fd`, and raise what its methods raise. The socket must still be open: the
number of a closed one may be another file's.
"""

import os
import socket
import sys
from fcntl import ioctl
from typing import Final

UNREAD: Final = 0x541B
UNACKNOWLEDGED: Final = 0x5411
UNSENT: Final = 0x894B
"""These are SIOCINQ, SIOCOUTQ and SIOCOUTQNSD, for `queued_bytes`."""
TCP_NOTSENT_LOWAT: Final = 25
"""This is Linux's number of the option, whose name conda's `socket` lacks."""
_read: Final = os.read
_write: Final = os.write


def bare_fd(sock: socket.socket | None) -> int:
    """The descriptor of a socket; -1 if its bytes pass through a layer such as TLS."""
    return sock.fileno() if sock is not None and type(sock) is socket.socket else -1


def receive(sock: socket.socket, fd: int, size: int) -> bytes:
    return sock.recv(size) if fd < 0 else _read(fd, size)


def send(sock: socket.socket, fd: int, data: bytes | memoryview) -> int:
    return sock.send(data) if fd < 0 else _write(fd, data)


def is_tcp(sock: socket.socket) -> bool:
    return isinstance(sock, socket.SocketType) and sock.family != socket.AF_UNIX


def queued_bytes(sock: socket.socket, queue: int) -> int:
    """Returns the length of one of the kernel's queues of a TCP connection (tcp(7)), and 0 for any other socket."""
    return int.from_bytes(ioctl(sock, queue, bytes(4)), sys.byteorder) if is_tcp(sock) else 0
