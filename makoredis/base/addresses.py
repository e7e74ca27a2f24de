"""Addresses: how they are written with a port, and where the host behind a name is."""

import re
import socket
from ipaddress import ip_address

DEFAULT_PORT = 6380
PORT_MAX = 65_535
HOST_LENGTH_MAX = 255
Address = tuple[str, int]
"""Host and port."""


def address_text(host: str, port: int) -> str:
    """`10.0.0.1:6380`, or `[fd00::1]:6380`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def read_address(text: str) -> Address:
    """Host and port of such a text. Raises: ValueError."""
    host, _, port = text.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not host or not (port.isascii() and port.isdigit()) or not 1 <= int(port) <= PORT_MAX:
        raise ValueError(f"'{text}' is not host:port")
    return host, int(port)


def is_host(text: str) -> bool:
    """Returns whether a text has the form of an IP address or a host name."""
    try:
        ip_address(text)
    except ValueError:
        return len(text) <= HOST_LENGTH_MAX and re.fullmatch(r"[\w.-]+", text) is not None
    return True


def locate(host: str) -> str:
    """The address of a host, which may be a name. One that has both kinds is taken by its IPv4 address, so that who
    listens there and who calls agree.

    Raises: OSError, or ValueError for what could be nobody's name.
    """
    return locate_all(host)[0]


def locate_all(host: str) -> list[str]:
    """All addresses of the kind that `locate` prefers. Raises: the same."""
    found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return [str(each[4][0]) for each in [each for each in found if each[0] == socket.AF_INET] or found]


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach an address. Names are not resolved."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def family_of(address: str) -> socket.AddressFamily:
    """Which kind of socket reaches an address that is no name."""
    return socket.AF_INET6 if ":" in address else socket.AF_INET
