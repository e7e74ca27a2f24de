"""Finds out whether a connection comes from this process's system user, who can read its files anyway."""

import os
import socket
import struct

_ESTABLISHED, _LISTENING = "01", "0A"


def is_own_user(sock: socket.socket) -> bool:
    """Returns whether the other end of a TCP connection is an open socket of this process's user (proc_net(5)).

    A call that has not been accepted yet belongs to no user, so the listeners on its port decide.
    """
    try:
        ends = [_as_in_proc(sock.family, *address[:2]) for address in (sock.getpeername(), sock.getsockname())]
        with open("/proc/net/tcp6" if sock.family == socket.AF_INET6 else "/proc/net/tcp", encoding="ascii") as lines:
            rows = [line.split() for line in lines if ends[0][-5:] + " " in line]
    except OSError:
        return False
    owners = [row for row in rows if row[1:3] == ends]
    if owners and owners[0][3] == _ESTABLISHED and owners[0][9] == "0":
        wildcard = "0" * ends[0].index(":") + ends[0][-5:]
        owners = [row for row in rows if row[3] == _LISTENING and row[1] in (ends[0], wildcard)]
    return bool(owners) and all(int(row[7]) == os.geteuid() and row[9] != "0" for row in owners)  # 0: it is closed


def _as_in_proc(family: int, host: str, port: int) -> str:
    words = struct.iter_unpack("=I", socket.inet_pton(family, host))
    return "".join(f"{word:08X}" for (word,) in words) + f":{port:04X}"
