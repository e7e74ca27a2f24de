"""Free ports for processes that tests and measurements start."""

import random
import socket
from collections import deque
from contextlib import ExitStack
from pathlib import Path

_LOWEST = 10_240
_PEER_PORT_OFFSET = 10_000
"""A node's default peer port is this much above its port. All given ports lie closer together, so none is one."""
_SERIES_LENGTH = 6
_RESERVED_MAX = 384
_RANGE_OF_CALLERS = Path("/proc/sys/net/ipv4/ip_local_port_range")
_chance = random.SystemRandom()


_reserved: deque[socket.socket] = deque()
"""Bound to the ports that were given last."""


def free_ports(count: int, host: str = "127.0.0.1") -> list[int]:
    """Different ports that nobody listens on, below those that the kernel gives to callers.

    A port that the kernel picks (`bind` to 0) is one of the callers' range. While its process is not up, any outgoing
    connection may get it as its own end, even one to this very port, which then answers itself; the process can't
    start after that.

    This process stays bound to the last of them, without listening, so that no other one that looks for free ports
    finds them while their server is not up, or down for a while. The server gets them with SO_REUSEADDR.
    """
    return [_choose(range(1), host) for _ in range(count)]


def free_series(step: int = 100) -> int:
    """Returns the first of six ports that are `step` apart, for a node with workers. All six are reserved."""
    return _choose(range(0, _SERIES_LENGTH * step, step), "127.0.0.1")


def _choose(offsets: range, host: str) -> int:
    """Returns a port such that those at these offsets are reserved, and their default peer ports are unused."""
    highest = min(_first_of_callers(), _LOWEST + _PEER_PORT_OFFSET) - offsets[-1]
    while True:
        first = _chance.randrange(_LOWEST, highest)
        with ExitStack() as stack:
            holders = [stack.enter_context(socket.socket()) for _ in offsets]
            try:
                for holder, offset in zip(holders, offsets):
                    holder.bind((host, first + offset))
                    with socket.socket() as probe:
                        probe.bind((host, first + offset + _PEER_PORT_OFFSET))
            except OSError:
                continue
            stack.pop_all()
        for holder in holders:
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        _reserved.extend(holders)
        while len(_reserved) > _RESERVED_MAX:
            _reserved.popleft().close()
        return first


def _first_of_callers() -> int:
    try:
        return max(int(_RANGE_OF_CALLERS.read_text().split()[0]), _LOWEST + 2000)
    except OSError, ValueError, IndexError:
        return 32_768
