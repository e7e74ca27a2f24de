"""The servers under test: their addresses and credentials, and which of them leads which slots."""

import socket
import ssl
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.connection import parse_url
from redis.retry import Retry

from makobench.console import BenchError
from makobench.request import Command

CONNECT_SECONDS = 5.0
REPLY_SECONDS = 60.0
STATUS = ("MAKO", "STATUS", "LOCAL")

Address = tuple[str, int]
"""Host and port; or the path of a Unix socket and 0."""
SlotRange = tuple[int, int, Address]
"""First slot, last slot, and their leader."""


@dataclass(frozen=True)
class Target:
    addresses: tuple[Address, ...]
    """Clients connect to these in turn."""
    fallbacks: tuple[Address, ...] = ()
    """Further nodes, for clients whose node is down."""
    is_cluster: bool = False
    """Whether each request goes to the leader of its key's slot."""
    options: dict[str, Any] = field(default_factory=dict, repr=False)
    """Keyword arguments of `redis.Redis`: credentials, database and TLS."""
    unconfirmed: frozenset[bytes] = frozenset()
    """If it is not empty, a measured request with any other command is followed by `WAITAOF 1 1`."""

    def client(self, address: Address | None = None) -> Any:
        """A blocking client that does not retry."""
        host, port = address or self.addresses[0]
        place: dict[str, Any] = {"host": host, "port": port} if port else {"unix_socket_path": host}
        limits = {"socket_connect_timeout": CONNECT_SECONDS, "socket_timeout": REPLY_SECONDS}
        return redis.Redis(**{**limits, **self.options, **place, "protocol": 2, "retry": Retry(NoBackoff(), 0)})

    def connect(self, address: Address) -> socket.socket:
        """A non-blocking socket, on which `greeting` has to be sent first. Raises: OSError."""
        if address[1]:
            sock = socket.create_connection(address, CONNECT_SECONDS)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self.options.get("ssl"):
                sock = self._tls_context().wrap_socket(sock, server_hostname=address[0])
        else:
            sock = socket.socket(socket.AF_UNIX)
            sock.connect(address[0])
        sock.setblocking(False)
        return sock

    def _tls_context(self) -> ssl.SSLContext:
        options = self.options
        context = ssl.create_default_context(cafile=options.get("ssl_ca_certs"))
        is_verified = options.get("ssl_cert_reqs") != "none"
        context.check_hostname = is_verified and options.get("ssl_check_hostname", True)
        context.verify_mode = ssl.CERT_REQUIRED if is_verified else ssl.CERT_NONE
        if "ssl_certfile" in options:
            context.load_cert_chain(options["ssl_certfile"], options.get("ssl_keyfile"))
        return context

    def greeting(self) -> list[Command]:
        commands: list[Command] = []
        if credentials := [self.options[name] for name in ("username", "password") if self.options.get(name)]:
            commands.append(("AUTH", *credentials))
        if self.options.get("db"):
            commands.append(("SELECT", self.options["db"]))
        return commands

    def slot_ranges(self) -> list[SlotRange]:
        """Nothing if the server is not a cluster."""
        with self.client() as client:
            ranges: list[SlotRange] = []
            with suppress(redis.ResponseError):
                ranges = parse_slots(client.execute_command("CLUSTER", "SLOTS"), self.addresses[0])
                if may_hide_leaders(ranges):
                    ranges = self.parse_status(client.execute_command(*STATUS), self.addresses[0]) or ranges
            return ranges

    def parse_status(self, reply: Any, asked: Address) -> list[SlotRange]:
        """Reads the leaders from makoredis's reply to `STATUS`. Returns nothing while one of them is unknown."""
        status, ranges = _fields(reply), list[SlotRange]()
        nodes = {node[b"id"]: node for node in map(_fields, status[b"nodes"])}
        for shard in map(_fields, status[b"shards"]):
            node, bounds = nodes.get(shard[b"leader"], {}), shard[b"slots"]
            address = (self.options.get("ssl") and node.get(b"client_tls_address")) or node.get(b"client_address")
            if not address:
                return []
            host, _, port = address.decode().rpartition(":")
            ranges += [(*run, (host.strip("[]") or asked[0], int(port))) for run in zip(bounds[::2], bounds[1::2])]
        return sorted(ranges)

    def leaders(self) -> list[Address]:
        """The nodes that have to be asked to see all keys."""
        ranges = self.slot_ranges() if self.is_cluster else []
        return sorted({leader for _, _, leader in ranges}) or [self.addresses[0]]


def parse_slots(reply: Any, asked: Address) -> list[SlotRange]:
    """Reads a reply to CLUSTER SLOTS, in which an empty host stands for that of the node that was asked."""
    return [(first, last, ((leader[0] or b"").decode() or asked[0], leader[1])) for first, last, leader, *_ in reply]


def may_hide_leaders(ranges: list[SlotRange]) -> bool:
    """Returns whether several shards have one master, as makoredis shows them without a port for cluster clients."""
    return len(ranges) > 1 and len({leader for _, _, leader in ranges}) == 1


def _fields(reply: Any) -> dict[bytes, Any]:
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2]))


def from_urls(urls: list[str], *, is_cluster: bool) -> Target:
    """Nodes of one deployment, by redis://, rediss:// or unix:// URLs. Options are those of the first."""
    try:
        parsed: list[dict[str, Any]] = [dict(parse_url(url)) for url in urls]  # type: ignore[no-untyped-call]
    except ValueError as error:
        raise BenchError(f"--url: {error}") from None
    addresses = tuple(
        (each["path"], 0) if "path" in each else (each.get("host", "localhost"), each.get("port", 6379))
        for each in parsed
    )
    options = {name: value for name, value in parsed[0].items() if name not in ("path", "connection_class")}
    target = Target(addresses, (), is_cluster, {**options, "ssl": urls[0].startswith("rediss:")})
    try:
        target.client()
    except TypeError as error:
        raise BenchError(f"--url: {error}") from None
    return target
