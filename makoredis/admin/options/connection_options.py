"""The options that say which makoredis a tool talks to, and as whom. They are the same for all tools.

An option goes before the profile, and the profile before the environment.
"""

import argparse
import os
from collections.abc import Sequence
from pathlib import Path

from makoredis.admin.options import arguments, tls_options
from makoredis.base.addresses import DEFAULT_PORT
from makoredis.client import seeds
from makoredis.client.profile import Profile, from_variables, read_profile
from makoredis.client.wire import Address, Refused


def add_options(
    parser: argparse.ArgumentParser, timeout_help: str, port_flags: Sequence[str] = ("-p", "--port")
) -> None:
    """Adds the options without their `defaults`, since makoctl takes them before and behind a command."""
    profile = "file with the cluster's addresses and a login (default: $MAKOREDIS_PROFILE)"
    parser.add_argument("--profile", type=arguments.file, metavar="FILE", help=profile)
    hosts = "host of any node of the cluster, or several with commas (default: 127.0.0.1)"
    parser.add_argument("--host", type=arguments.hosts, help=hosts)
    port = f"client port of that node (default: {DEFAULT_PORT})"
    parser.add_argument(*port_flags, dest="port", type=arguments.port, help=port)
    socket = "the server's Unix socket; it overrides the host and the port"
    parser.add_argument("-s", "--socket", type=arguments.file, metavar="PATH", help=socket)
    parser.add_argument("--user", help="ACL user name (default: the user `default`)")
    parser.add_argument("-a", "--password", help="password (default: $MAKOREDIS_PASSWORD)")
    tls_options.add_options(parser)
    parser.add_argument("--timeout", type=arguments.timeout, metavar="S", help=timeout_help)


def defaults() -> dict[str, object]:
    """Returns the arguments for a parser's `set_defaults`."""
    unset = dict.fromkeys(("profile", "host", "port", "socket", "user", "password", "timeout"))
    return {**unset, "has_profile": False}


def address_of(options: argparse.Namespace, *, is_service: bool = False) -> Address:
    """Returns a node and the login. A service runs until it is stopped, and remembers the members. Raises: Refused."""
    addresses = addresses_of(options)
    if is_service and addresses[0].port:
        return seeds.first_member(addresses, options.timeout)
    return seeds.first_responding(addresses)


def addresses_of(options: argparse.Namespace) -> list[Address]:
    """Returns the login at each given address, without connecting. Raises: Refused.

    It completes the options from the profile, and sets `has_profile` if the login is for these addresses only.
    """
    hosts: list[str] = options.host.split(",") if options.host else []
    profile, variables = _profiles(options, hosts)
    own = [(host, options.port or DEFAULT_PORT) for host in hosts or ["127.0.0.1"]]
    places = [(options.socket, 0)] if options.socket else profile.matching(hosts, options.port) or own
    user = options.user or profile.user or "default"
    usable = [each for each in (profile, variables) if not each.addresses or (each.user or "default") == user]
    password = next((each.password for each in usable if each.password), "")
    options.has_profile = bool(profile.addresses)
    options.user = options.user or profile.user or None
    options.tls = getattr(options, "tls", False) or profile.has_tls
    for name in ("cacert", "cert", "key"):
        setattr(options, name, getattr(options, name, None) or getattr(profile, name) or None)
    tls = tls_options.tls_of(options)
    password = password if options.password is None else options.password
    return [Address(host, port, user, password, tls) for host, port in places]


def _profiles(options: argparse.Namespace, hosts: list[str]) -> tuple[Profile, Profile]:
    """Returns the profile that counts, and the environment's. One for other servers is left out. Raises: Refused."""

    def applies(profile: Profile) -> bool:
        return not profile.addresses or (not options.socket and bool(profile.matching(hosts, options.port)))

    variables = from_variables(os.environ)
    variables = variables if applies(variables) else Profile()
    if path := options.profile or os.environ.get("MAKOREDIS_PROFILE"):
        profile = read_profile(Path(path))
        if applies(profile):
            is_shared = not variables.addresses or {*variables.addresses} == {*profile.addresses}
            return profile, variables if is_shared else Profile()
        if options.profile:
            remedy = "add it to MAKOREDIS_ADDRESSES there, or leave out --profile"
            raise Refused(f"{path} does not list the server of --host, --port or --socket; {remedy}")
    return variables, variables
