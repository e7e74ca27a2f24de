"""Whoever needs a login at a copy's source needs one at its target, and gets no more rights there (docs/adr/0286)."""

from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import Any, cast

from makoredis.base.record import record
from makoredis.client.cluster import LIST_SECONDS, REFUSALS, ClusterClient, retried
from makoredis.client.wire import Address, Failed, Refused, Wire, shown
from makoredis.server.users.selector import UNKNOWN_NAME, BadRule
from makoredis.server.users.user import DEFAULT, User, join_selectors, user_from
from resp.replies import Error

_UNRESTRICTED = [b"on", b"nopass", b"~*", b"&*", b"+@all"]


@record
class Listing:
    """This is the reply to MAKO STATUS USERS, which has password hashes only for a login that may run ACL LIST."""

    login: bytes
    has_hashes: bool
    rules: dict[bytes, list[bytes]]


def listing_of(client: ClusterClient) -> Listing:
    """Only the metadata leader responds. Raises: Refused if no node leads, Failed if the nodes refuse for good."""
    try:
        return client.repeatable(_read_listing, finds_members=True)
    except Refused as error:
        if error.code not in REFUSALS:
            raise Refused(f"{client.seed.place}: {error}") from None
        raise Failed(f"{client.seed.place} does not list its users: {error}") from None


def _read_listing(wire: Wire) -> Listing:
    login, has_hashes, users = cast(list[Any], wire.ask(b"MAKO", b"STATUS", b"USERS"))
    return Listing(login, bool(has_hashes), {name: rules for name, *rules in users})


def is_exposed(source: User | None, target: User | None) -> bool:
    """Returns whether a client without a password may do at a copy what it may not do at the source.

    The arguments are the two default users. None stands for one that needs no password, and has unknown limits.
    Two sets of limits count as different unless their rules are equal.
    """
    if source is not None and not has_protection(source):
        return False
    if target is None:
        return True
    has_rights = target.is_open() and any(rule.startswith((b"+", b"(")) for rule in target.permissions())
    return has_rights and not (source is not None and source.is_open() and source.permissions() == target.permissions())


def has_protection(default: User | None) -> bool:
    """Returns whether a default user needs a password, or has limits."""
    return default is None or not (default.is_open() and default.is_unrestricted)


def is_adopted(source: User, target: Address) -> bool:
    """Returns whether a copy of the users includes the default one. It never takes a password from the target."""
    return has_protection(source) and (not source.is_open() or is_exposed(source, default_user(target)))


def default_user(address: Address) -> User | None:
    """Returns what a client without a password is at a server, for `is_exposed`. Raises: Refused."""
    with closing(Wire(replace(address, user="default", password=""))) as wire:
        ping, name, lines = wire.ask_all([(b"PING",), (b"ACL", b"WHOAMI"), (b"ACL", b"LIST")])
    codes = [each.code if isinstance(each, Error) else b"" for each in (ping, lines)]
    if codes[0] == b"NOAUTH" or (isinstance(name, bytes) and name != DEFAULT):  # a certificate has named another user
        return User(DEFAULT)
    if codes[1] == b"NOPERM" and address.logs_in:
        with closing(Wire(address)) as wire:
            (lines,) = wire.ask_all([(b"ACL", b"LIST")])
    for line in lines if isinstance(lines, list) else ():
        if isinstance(line, bytes) and line.startswith(b"user default "):
            with suppress(Failed):
                return listed_user(line)
            return None
    if codes[1] != b"NOPERM":  # the server has no users
        return user_from(DEFAULT, _UNRESTRICTED)
    with suppress(Failed), closing(ClusterClient(address)) as client:  # the tools' least rights lack ACL LIST
        return user_from(DEFAULT, retried(partial(listing_of, client), LIST_SECONDS).rules[DEFAULT])
    return None


def listed_user(line: bytes) -> User:
    """Parses a line of ACL LIST. Redis 6.0 has no rules on channels, and allows them all.

    A rule on a command that makoredis lacks decides nothing here. Redis 6 lists some that nobody has typed.

    Raises: Failed.
    """
    _, name, *words = line.split(b" ")
    user = User(name, allows_all_channels=not any(word[:1] == b"&" or word == b"resetchannels" for word in words))
    for rule in join_selectors(words):
        try:
            user.apply(rule, allows_all_channels=False)
        except BadRule as error:
            if str(error) == UNKNOWN_NAME and rule[:1] in b"+-" and rule[1:2] != b"@":
                continue
            remedy = "change it at the source, or create the users yourself"
            raise Failed(f"the rule {shown(rule)} of the user {shown(name)} is refused: {error}; {remedy}") from None
    return user


def open_copy(target: Address, *, offers_users: bool) -> Failed:
    """Returns the error for a target that would let anybody do what its source forbids."""
    remedy = "run `CONFIG SET requirepass PASSWORD` there, and put that password into MAKOREDIS_PASSWORD"
    users = "add --users, or " * offers_users
    return Failed(
        f"{target.place} needs no password, so anybody could do there what the source forbids; {users}{remedy}"
    )
