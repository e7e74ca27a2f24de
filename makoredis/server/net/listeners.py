"""Where the server listens, and how that changes while it runs (CONFIG SET bind, port, tls-port)."""

import ctypes
import errno
import os
import socket
import struct
from collections.abc import Sequence
from contextlib import suppress
from typing import Protocol

from makoredis.base import console
from makoredis.base.addresses import family_of, locate
from makoredis.base.ports import PORT_KINDS, Port
from makoredis.server.config.places import Places


class Acceptor(Protocol):
    """Takes the connections that arrive at listeners."""

    def add(self, listener: socket.socket, *, has_tls: bool) -> None: ...

    def remove(self, listener: socket.socket) -> None: ...


Endpoint = tuple[str, int, bool]
"""Address, port, and whether clients speak TLS there."""


class Listeners:
    """The open listeners."""

    def __init__(self, doors: Acceptor, backlog: int) -> None:
        """
        Args:
            backlog: how many clients may wait to be let in.
        """
        self._doors = doors
        self._backlog = backlog
        self._open: dict[Endpoint, socket.socket] = {}
        self._unix: socket.socket | None = None
        self._addresses: dict[Endpoint, tuple[str, int]] = {}
        self._unix_path = ""
        """The sockets are not asked for their addresses later, because a stop closes them early."""
        self.places = Places((), 0)

    def move(self, places: Places) -> None:
        """Listens there, and nowhere else.

        Raises: OSError when an address is taken or not ours; then everything is as before.
        """
        ports = [port for port, _ in _ports(places)]
        if any(map(any, places.others.values())) and len(set(ports)) < len(ports):
            raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
        wanted: dict[Endpoint, bool] = {}
        for text in places.hosts:
            for port, has_tls in _ports(places):
                wanted[_host(text), port, has_tls] = text.startswith("-")
        opened: dict[Endpoint, socket.socket] = {}
        for endpoint, is_optional in wanted.items():
            if endpoint in self._open:
                continue
            if (inherited := (places.inherited or {}).get(endpoint)) is not None and inherited.fileno() >= 0:
                inherited.listen(self._backlog)
                opened[endpoint] = inherited
                continue
            workers = places.workers if endpoint[1] in (places.port, places.tls_port) else 0
            try:
                opened[endpoint] = open_listener(endpoint[0], endpoint[1], self._backlog, workers)
            except OSError:
                if is_optional:
                    continue
                for listener in opened.values():
                    listener.close()
                raise
        for endpoint in [each for each in self._open if each not in wanted]:
            if self._open[endpoint] is (places.inherited or {}).get(endpoint):
                self._open[endpoint].shutdown(socket.SHUT_RDWR)  # or the supervisor's copy would go on queueing clients
            self._doors.remove(self._open.pop(endpoint))
            del self._addresses[endpoint]
        for endpoint, listener in opened.items():
            self._doors.add(listener, has_tls=endpoint[2])
            self._open[endpoint], self._addresses[endpoint] = listener, listener.getsockname()[:2]
        self.places = places

    def take_over(self, other: "Listeners") -> None:
        """Goes on with the listeners that were opened before the data was loaded."""
        self._open, self._unix, self.places = other._open, other._unix, other.places
        self._addresses, self._unix_path = other._addresses, other._unix_path
        for (_, _, has_tls), listener in self._open.items():
            self._doors.add(listener, has_tls=has_tls)
        if self._unix is not None:
            self._doors.add(self._unix, has_tls=False)

    def open_unix(self, path: str, mode: int) -> None:
        """Listens at a path too, in the place of what is there. Raises: OSError.

        Args:
            mode: of the file; 0: as the process makes files.
        """
        with suppress(FileNotFoundError):
            os.unlink(path)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            listener.bind(path)
            if mode:
                os.chmod(path, mode)
            listener.listen(self._backlog)
        except OSError:
            listener.close()
            raise
        self._doors.add(listener, has_tls=False)
        self._unix, self._unix_path = listener, path

    def close_unix(self) -> None:
        """Removes the file. The listener itself is closed with the others."""
        if self._unix is not None:
            with suppress(FileNotFoundError):
                os.unlink(self._unix_path)

    def bound(self) -> list[Endpoint]:
        """Where plain clients get in over the network, with the ports that they connect to."""
        return [(host, port, has_tls) for (host, _, has_tls), (_, port) in self._ordinary()]

    def _ordinary(self) -> list[tuple[Endpoint, tuple[str, int]]]:
        return [each for each in self._addresses.items() if self._kind(each[0][1]) is Port.PLAIN]

    def kind_of(self, local_address: str) -> Port:
        """Returns the kind of a local `host:port`."""
        text = local_address.rpartition(":")[2]
        return self._kind(int(text) if text.isdigit() else 0)

    def _kind(self, port: int) -> Port:
        for kind, pair in self.places.others.items():
            if port > 0 and port in pair:
                return kind
        return Port.PLAIN

    def bound_port(self, *, has_tls: bool = False) -> int:
        """The port that clients connect to (of use when 0 was asked for); 0 if there is none."""
        found = 0
        for (_, asked, has), (_, port) in self._addresses.items():
            if has == has_tls and port > found and self._kind(asked) is Port.PLAIN:
                found = port
        return found

    def described(self) -> dict[str, str]:
        """For INFO: by kind, where clients get in."""
        hosts = "".join(f",bind={host}" for host in self.places.hosts)
        found = {}
        if port := self.bound_port():
            found["listener0"] = f"name=tcp{hosts},port={port}"
        if self._unix is not None:
            found["listener1"] = f"name=unix,bind={self._unix_path}"
        if port := self.bound_port(has_tls=True):
            found["listener2"] = f"name=tls{hosts},port={port}"
        return found

    def bound_address(self) -> Endpoint:
        """One at which clients of this machine get through, preferably without TLS; port 0 if there is none."""
        for endpoint, (host, port) in sorted(self._ordinary(), key=lambda each: each[0][2]):
            return host, port, endpoint[2]
        return "", 0, False


def _ports(places: Places) -> list[tuple[int, bool]]:
    """Those to listen on, and whether clients speak TLS there."""
    ports = [(places.port, False)] if places.port or not places.is_port_closed else []
    ports += [(places.tls_port, True)] if places.tls_port else []
    for kind, pair in places.others.items():
        for port, ordinary, has_tls in zip(pair, (places.port, places.tls_port), (False, True)):
            if port and (ordinary or PORT_KINDS[kind].needs is None):
                ports.append((port, has_tls))
    return ports


def _host(text: str) -> str:
    name = text.removeprefix("-")
    return {"*": "0.0.0.0", "::*": "::"}.get(name, name)


def open_listeners(hosts: Sequence[str], port: int, backlog: int) -> list[socket.socket]:
    """One for each address that `bind` names. Raises: OSError."""
    opened: list[socket.socket] = []
    for text in hosts:
        try:
            opened.append(open_listener(_host(text), port, backlog))
        except OSError:
            if text.startswith("-"):
                continue
            for listener in opened:
                listener.close()
            raise
    return opened


def open_shared(places: Places, backlog: int, workers: int) -> dict[Endpoint, socket.socket]:
    """One worker's listeners at the ordinary ports. Raises: OSError.

    The kernel numbers the listeners of a port, and renumbers them when one is closed. A supervisor therefore keeps them
    open while their worker restarts, so that no address is given to another worker.
    """
    opened: dict[Endpoint, socket.socket] = {}
    for text in places.hosts:
        for port, has_tls in ((places.port, False), (places.tls_port, True)):
            with suppress(*[OSError] * text.startswith("-")):
                if port and (endpoint := (_host(text), port, has_tls)) not in opened:
                    opened[endpoint] = open_listener(endpoint[0], port, backlog, workers)
    return opened


def open_listener(host: str, port: int, backlog: int, workers: int = 0) -> socket.socket:
    """A listening socket. Raises: OSError."""
    address = locate(host)
    family = family_of(address)
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if workers:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        listener.bind((address, port))
        listener.listen(backlog)
        if workers:
            _steer_by_source(listener, workers)
    except OSError:
        listener.close()
        raise
    return listener


def _steer_by_source(listener: socket.socket, workers: int) -> None:
    """Has the kernel give all connections from one address to one worker (SO_ATTACH_REUSEPORT_CBPF in socket(7)).

    Client ids, tracking redirections and the script cache belong to a worker, and a connection pool relies on them.
    """
    attach, network_header, load_word, modulo, return_result = 51, -0x100000, 0x20, 0x94, 0x16
    source = network_header + (20 if listener.family == socket.AF_INET6 else 12)  # its last four bytes
    steps = [(load_word, source), (modulo, workers), (return_result, 0)]
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBi", code, 0, 0, value) for code, value in steps))
    try:
        listener.setsockopt(socket.SOL_SOCKET, attach, struct.pack("HP", len(steps), ctypes.addressof(program)))
    except OSError as error:
        console.log("warning", f"a client's connections may reach different workers: {error.strerror}")
