"""Chooses the address under which clients are sent to a new master, by trying their way. Functions raise Failed."""

import os
import socket
import ssl
from contextlib import closing, suppress
from dataclasses import replace
from ipaddress import ip_address
from typing import Any

from makoredis.base.addresses import is_loopback
from makoredis.client.wire import Address, Failed, Refused, Wire, plain, shown
from makoredis.copying.cutover.sentinels import REPLY_SECONDS, Sentinels
from makoredis.copying.cutover.users import Client, clients_of

_KINDS = ("DNS", "IP Address")
_GREETINGS = (b"NULL", b"hello", b"auth")
"""A connection with such a last command may be a tool's that has not logged in yet."""


def reachable(new: Address, old_master: Address, sentinels: Sentinels) -> Address:
    """Returns the new master's address in the form that the Sentinels use, after they have tried it."""
    old, old_numbers, numbers = sentinels.named_host, _numbers(sentinels.named_host), _numbers(new.host)
    is_local = all(ip_address(each).is_loopback for each in old_numbers)
    numbers = [each for each in numbers if is_local or not (ip_address(each).is_loopback or each in ("::", "0.0.0.0"))]
    if not numbers:
        raise Failed(f"clients cannot reach the new master at {new.host}; name it by an address that they can reach")
    hosts = sorted(numbers, key=lambda each: (":" in each) != (":" in old)) if old in old_numbers else [new.host]
    problems: list[str] = []
    for address in _certified(new, hosts, old_master):
        try:
            with closing(Wire(replace(address, user="default", password=""), REPLY_SECONDS)) as wire:
                wire.ask_all([(b"PING",)])
            sentinels.try_master(address)
            return address
        except Refused as error:
            kind = "without" if address.tls is None else "with"
            problems.append(f"clients cannot reach the new master at {address.place} {kind} TLS ({error})")
        except Failed as error:
            problems.append(str(error))
    raise Failed("; ".join(problems))


def check_reach(nodes: list[Address], new: Address) -> None:
    """Proves that a cluster's clients can use an address that its Sentinel ports name. Raises: Refused too."""
    is_spread = len(nodes) > 1 and not all(is_loopback(node.host) for node in nodes)
    for node in nodes:
        clients = [each for each in clients_of(node) if b"U" not in each[b"flags"]]
        if (is_loopback(new.host) or new.host in ("::", "0.0.0.0")) and (is_spread or any(map(_is_remote, clients))):
            raise Failed(f"clients on other machines cannot reach {new.place}; name it by an address that they can")
        _check_tls(node, clients, new)


def _is_remote(client: Client) -> bool:
    theirs, ours = (client[name].rpartition(b":")[0].strip(b"[]").decode() for name in (b"addr", b"laddr"))
    return theirs != ours and not is_loopback(theirs)


def _check_tls(node: Address, clients: list[Client], new: Address) -> None:
    """Clients keep their protocol when they move. The tool's user may have another one than the applications."""
    names = (b"port", b"tls-port") if new.tls is None else (b"tls-port", b"port")
    kind, other_kind = ("without", "with") if new.tls is None else ("with", "without")
    with closing(Wire(node, REPLY_SECONDS)) as wire:
        port, other_port = (int(plain(wire.ask(b"CONFIG", b"GET", name))[1]) for name in names)
    remedy = f"name a port {other_kind} TLS of {new.host}, {other_kind} --redis-tls"
    if not port and (node.tls is None) != (new.tls is None):
        raise Failed(f"{node.place} has no port {kind} TLS, so its clients could not use {new.place}; {remedy}")
    for each in clients:
        is_tool = each[b"user"] == os.fsencode(node.user) or each[b"cmd"].startswith((b"mako", *_GREETINGS))
        if other_port and each[b"laddr"].endswith(b":%d" % other_port) and not is_tool:
            user = f"the user {shown(each[b'user'])} is connected {other_kind} TLS"
            raise Failed(f"{user}, and could not use {new.place}; {remedy}")


def certified(new: Address, old_master: Address) -> Address:
    """Returns the new master's address by its name or by a number, whichever its certificate has."""
    return _certified(new, [new.host, *_numbers(new.host)], old_master)[0]


def _certified(new: Address, hosts: list[str], old_master: Address) -> list[Address]:
    """Clients may check the name in a certificate, unless the old master's would have failed that check."""
    names = _certificate_names(new)
    matching = [host for host in hosts if _has_name(names, host)]
    if names and not matching and _has_name(_certificate_names(old_master), old_master.host):
        remedy = "name that server as its certificate does, or give it one with that address"
        found = f"the certificate at {new.place} is for {', '.join(sorted(names))}"
        raise Failed(f"{found}, so clients that check it would refuse {hosts[0]}; {remedy}")
    return [replace(new, host=host) for host in matching or hosts]


def _certificate_names(server: Address) -> set[str]:
    """Returns nothing without TLS, or if the tool does not verify this server."""
    with suppress(OSError), server.connect(REPLY_SECONDS) as connection:
        if isinstance(connection, ssl.SSLSocket):
            certificate: Any = connection.getpeercert() or {}
            names = certificate.get("subjectAltName", ())
            return {
                str(ip_address(name)) if kind == "IP Address" else name.lower()
                for kind, name in names
                if kind in _KINDS
            }
    return set()


def _has_name(names: set[str], host: str) -> bool:
    return not names.isdisjoint((host.lower(), f"*.{host.lower().partition('.')[2]}"))


def _numbers(host: str) -> list[str]:
    try:
        return [*dict.fromkeys(str(each[4][0]) for each in socket.getaddrinfo(host, None))]
    except OSError, UnicodeError:  # it may be a master that is gone
        return []
