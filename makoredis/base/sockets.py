"""Reads and writes of non-blocking sockets. By its descriptor a call costs a third less than by the socket's method.

The functions take the socket with its `bare_fd`, and raise what its methods raise. The socket must still be open: the
number of a closed one may be another file's.
"""

import os
import socket
from typing import Final

_read: Final = os.read
_write: Final = os.write


def bare_fd(sock: socket.socket | None) -> int:
    """The descriptor of a socket; -1 if its bytes pass through a layer such as TLS."""
    return sock.fileno() if sock is not None and type(sock) is socket.socket else -1


def receive(sock: socket.socket, fd: int, size: int) -> bytes:
    return sock.recv(size) if fd < 0 else _read(fd, size)


def send(sock: socket.socket, fd: int, data: bytes | memoryview) -> int:
    return sock.send(data) if fd < 0 else _write(fd, data)
