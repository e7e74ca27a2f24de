"""Reads the Redis deployment of `makoredis init --from`, so that the new cluster can serve its clients as they are.

It changes nothing there. The users' passwords are not read into the folder, because `follow --users` copies them.
"""

import socket
from collections.abc import Collection, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from itertools import count

import msgspec

from makoredis.admin.init.plan import OldSentinels, Ports
from makoredis.base.addresses import address_text
from makoredis.base.record import record
from makoredis.client.info import INFO_SECONDS, info_of
from makoredis.client.wire import Address, Failed, NoReply, Refused, Wire, plain
from makoredis.copying.cutover.parameters import chosen, values_of
from makoredis.copying.cutover.sentinels import refuse_if_watched
from makoredis.copying.cutover.users import users_of
from makoredis.copying.loader.target import as_dict
from makoredis.server.users.user import DEFAULT, User

_LOGINS = (
    "a Redis's login is --source-user and REDISCLI_AUTH, a Sentinel's --sentinel-user and MAKOREDIS_SENTINEL_PASSWORD"
)


@record
class Source:
    """This is the old deployment, as far as it concerns the new hosts."""

    master: Address
    sentinels: OldSentinels | None
    users: dict[bytes, User]
    parameters: dict[str, str]
    """These differ from the defaults of makoredis."""
    plain_port: int
    """The master takes clients without TLS there; 0 if it takes none."""
    has_tls: bool
    taken: dict[int, str]
    """By port, a new host on which the old deployment has that port."""


def read_source(login: Address, sentinel_login: Address, master_name: str | None, hosts: Collection[str]) -> Source:
    """Reads a Sentinel or a Redis. Both logins have its address. Raises: Failed."""
    try:
        masters = _masters(sentinel_login)
        if masters is None and master_name is not None:
            raise Failed(f"--master-name needs a Sentinel, and {login.place} does not respond as one; {_LOGINS}")
        if masters is None:
            return _read_master(login, None, [], hosts)
        return _read_sentinels(login, sentinel_login, masters, master_name, hosts)
    except NoReply as error:
        advice = "check its certificates" if login.tls else "if it takes only TLS, pass --source-tls and its files"
        raise Failed(f"the old deployment does not respond: {error}; {advice}") from None
    except Refused as error:
        raise Failed(f"the old deployment refuses: {error}; {_LOGINS}") from None


def _masters(sentinel: Address) -> dict[str, dict[str, str]] | None:
    """Returns None for a server that is no Sentinel, or refuses this login."""
    try:
        return {facts["name"]: facts for facts in _list(sentinel, "MASTERS")}
    except NoReply:
        raise
    except Refused:
        return None


def _list(sentinel: Address, *words: str) -> list[dict[str, str]]:
    with closing(Wire(sentinel, INFO_SECONDS)) as wire:
        return [as_dict(each) for each in plain(wire.ask(b"SENTINEL", *map(str.encode, words)))]


def _read_sentinels(
    login: Address, seed: Address, masters: Mapping[str, Mapping[str, str]], name: str | None, hosts: Collection[str]
) -> Source:
    name = next(iter(masters)) if name is None and len(masters) == 1 else name
    if name is None or name not in masters:
        raise Failed(
            f"name a master of the Sentinel at {seed.place} with --master-name: {', '.join(masters) or 'none'}"
        )
    peers = [(seed.host, seed.port), *map(_place, _list(seed, "SENTINELS", name))]
    shared = {peer: host for peer in peers if peer[1] == seed.port and (host := _host_at(peer[0], hosts))}
    sentinels = OldSentinels(
        name,
        "sentinel_tls_port" if seed.tls else "sentinel_port",
        seed.port,
        [host for host in hosts if host in shared.values()],
        [address_text(*peer) for peer in peers if peer not in shared],
        [other for other in masters if other != name],
    )
    host, port = _place(masters[name])
    others = [*peers, *map(_place, _list(seed, "SLAVES", name))]
    return _read_master(replace(login, host=host, port=port), sentinels, others, hosts)


def _place(facts: Mapping[str, str]) -> tuple[str, int]:
    return facts["ip"], int(facts["port"])


def _read_master(
    master: Address, sentinels: OldSentinels | None, others: list[tuple[str, int]], hosts: Collection[str]
) -> Source:
    info = info_of(master)
    if "makoredis_version" in info:
        raise Failed(f"{master.place} is a makoredis already; copy it as docs/standby.md says")
    if "sentinel" in (info.get("redis_mode"), info.get("server_mode")):
        raise Failed(f"{master.place} is a Sentinel that does not list its masters; {_LOGINS}")
    if info.get("cluster_enabled") == "1":
        raise Failed(f"{master.place} is part of a Redis Cluster; leave out --from, and see docs/moving-from-redis.md")
    if info.get("role") != "master":
        raise Failed(f"{master.place} is a replica; name its master, or one of its Sentinels")
    if sentinels is None:
        try:
            refuse_if_watched(master)
        except Failed:
            raise Failed(f"Sentinels watch {master.place}; name one of them with --from") from None
    with closing(Wire(master, INFO_SECONDS)) as wire:
        names = (b"port", b"tls-port", b"tls-auth-clients", b"bind", b"protected-mode")
        replies = wire.ask_all([(b"CONFIG", b"GET", name) for name in names])
    shown: dict[str, str] = dict(each for each in plain(replies) if isinstance(each, list) and each)
    users = users_of(master)
    if users[DEFAULT].is_open() and not _admits_everybody(shown):
        raise Failed(
            f"{master.place} needs no password, and its bind or protected-mode may keep clients out, but the cluster "
            "would be open to the network; give it a password, or guard its port with a firewall and set "
            "`bind 0.0.0.0` and `protected-mode no` there"
        )
    plain_port, tls_port = int(shown.get("port", 0)), int(shown.get("tls-port", 0))
    places = [*others, *((master.host, port) for port in (master.port, plain_port, tls_port) if port)]
    parameters = {**chosen(values_of(master)), "shows-cluster": "except-info"}
    if has_tls := bool(master.tls or tls_port):
        parameters["tls-auth-clients"] = shown.get("tls-auth-clients", "yes")
    taken = {port: host for address, port in places if (host := _host_at(address, hosts))}
    return Source(master, sentinels, users, parameters, plain_port if master.tls else master.port, has_tls, taken)


def _admits_everybody(parameters: Mapping[str, str]) -> bool:
    """Returns whether a Redis is known to take clients at all addresses of its machine, as the nodes will."""
    addresses = [each.removeprefix("-") for each in parameters.get("bind", "hidden").split()] or ["*"]
    return parameters.get("protected-mode") == "no" and not {"*", "0.0.0.0", "::*", "::"}.isdisjoint(addresses)


def _host_at(address: str, hosts: Collection[str]) -> str:
    """Returns the new host that has an address; empty if none has."""
    wanted = {address.lower(), *addresses_of(address)}
    return next((host for host in hosts if not wanted.isdisjoint((host, *addresses_of(host)))), "")


def addresses_of(host: str) -> list[str]:
    """Returns all addresses of a name; none if this machine does not know it."""
    with suppress(OSError, ValueError):
        return sorted({str(each[4][0]) for each in socket.getaddrinfo(host, None)})
    return []


def free_ports(source: Source, given: Mapping[str, int]) -> Ports:
    """Returns the old clients' ports and the defaults, each raised until it is free. Raises: Failed."""
    for name, port in given.items():
        if port in source.taken:
            option = name.replace("_", "-")
            raise Failed(f"the old deployment has port {port} on {source.taken[port]}; choose another --{option}")
    wanted, old = msgspec.structs.asdict(Ports(port=source.plain_port)), source.sentinels
    ports, used = dict(given), {*source.taken, *given.values()}
    if old is not None:
        wanted[old.kind] = old.port
        ports.setdefault(old.kind, next(port for port in count(old.port) if port not in used))
        used |= {old.port, ports[old.kind]}  # `--replace-sentinels` needs the old one
    for name, first in wanted.items():
        used.add(ports.setdefault(name, first and next(port for port in count(first) if port not in used)))
    return Ports(**ports)
