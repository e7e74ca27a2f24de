"""Chooses the address under which clients are sent to a new master, by trying their way. Functions raise Failed."""

import socket
import ssl
from contextlib import closing, suppress
from dataclasses import replace
from ipaddress import ip_address
from typing import Any

from makoredis.client.wire import Address, Failed, Refused, Wire
from makoredis.copying.cutover.sentinels import REPLY_SECONDS, Sentinels

_KINDS = ("DNS", "IP Address")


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
