"""Copies a Redis's users for `follow --users`, and proves before a cut-over that the clients' logins still work.

The target keeps its other users, and the tool's own login. A target never loses its default user's password.
"""

import os
import re
from contextlib import closing, suppress

from makoredis.client.info import INFO_SECONDS, info_of
from makoredis.client.wire import Address, Failed, Refused, Wire, Words, shown
from makoredis.commands.table import TABLE
from makoredis.copying import protection
from makoredis.copying.cutover.sentinels import Sentinels
from makoredis.copying.loader import settings
from makoredis.copying.loader.target import Target
from makoredis.server.settings.model import USER, Entries
from makoredis.server.users.selector import ALL, BIT, CHANGED_BY
from makoredis.server.users.user import DEFAULT, User

Client = dict[bytes, bytes]
"""These are the fields of a line of CLIENT LIST."""


def users_of(source: Address) -> dict[bytes, User]:
    """Returns a Redis's users by name. Raises: Failed, Refused."""
    try:
        lines = _lines(source)
    except Refused as error:
        raise Failed(f"--users needs Redis 6 or later, and +acl|list at {source.place}: {error}") from None
    users = {user.name: user for user in map(protection.listed_user, lines)}
    if info_of(source).get("redis_version", "").startswith("6."):
        for user in users.values():
            _deny_later_dangers(user)
    return users


def _deny_later_dangers(user: User) -> None:
    """Redis 6 lists `-@dangerous` as the commands that it has, so a category would let the later ones in."""
    selector = user.selectors[0]
    for name, row in TABLE.items() if selector.commands != ALL else ():
        if selector.commands & CHANGED_BY["dangerous"] & BIT[name] and not re.match(r"[1-6]\.", row.since):
            user.apply(b"-" + name.lower().encode(), allows_all_channels=False)


def user_commands(source: Address, target: Target, sentinels: Sentinels | None) -> list[Words]:
    """Returns the commands that give the target the source's logins. It changes nothing. Raises: Failed, Refused."""
    users = users_of(source)
    (named,) = target.send([(0, (b"ACL", b"WHOAMI"))])  # a certificate may have named the user
    login = named if isinstance(named, bytes) else os.fsencode(target.address.user)
    if not protection.is_adopted(users[DEFAULT], target.address):
        del users[DEFAULT]
    if login != DEFAULT:
        users.pop(login, None)
    elif (new := users.get(DEFAULT)) and not (
        new.is_unrestricted and new.accepts(os.fsencode(target.address.password))
    ):
        remedy = "create an administrator there with ACL SETUSER, and name it with --user"
        rules = "limits" if new.is_open() else "password"
        raise Failed(f"--users gives {target.address.place} the {rules} of the source's default user; {remedy}")
    entries: Entries = {USER + name: user.rules() for name, user in users.items()}
    if sentinels is not None and (sentinel := sentinels.seed).password:
        entries |= {b"sentinel-user": [os.fsencode(sentinel.user)], b"sentinel-pass": [os.fsencode(sentinel.password)]}
    commands = settings.commands_of(entries, target)
    target.rehearse(commands)
    return commands


def clients_of(server: Address) -> list[Client]:
    """Returns a server's connections, except for its replicas and the one that asks. Raises: Refused."""
    with closing(Wire(server, INFO_SECONDS)) as wire:
        listed, own = wire.ask(b"CLIENT", b"LIST"), wire.ask(b"CLIENT", b"ID")
    assert isinstance(listed, bytes)
    clients = [dict(re.findall(rb"([\w-]+)=(\S*)", line)) for line in listed.splitlines()]
    return [each for each in clients if int(each[b"id"]) != own and b"S" not in each[b"flags"]]


def is_sentinel(client: Client) -> bool:
    return re.fullmatch(rb"sentinel-\w{8}-(cmd|pubsub)", client[b"name"]) is not None


def check_logins(old: list[Address], new: Address, remedy: str, *, is_tried: bool = False) -> None:
    """Proves that each user who is connected to some servers has the same passwords at a new one.

    If the login of `old` `is_tried` there, it needs no comparison. Tools of makoredis stay. Raises: Failed, Refused.
    """
    own = os.fsencode(old[0].user)
    clients = [each for server in old for each in clients_of(server) if not each[b"cmd"].startswith(b"mako")]
    names = {each[b"user"] for each in clients} - ({own} - {DEFAULT} if not is_tried else set())
    try:
        theirs, ours = (_passwords(server) for server in (old[0], new))
    except Refused as error:
        if others := sorted(names - {own} if is_tried else names):
            raise Failed(f"to compare the login of {shown(others[0])}, both sides need +acl|list: {error}") from None
        return
    for name in sorted(names & theirs.keys()):  # a client that has not logged in counts as the default user
        if name not in ours or not (b"nopass" in ours[name] or theirs[name] <= ours[name]):
            raise Failed(f"the user {shown(name)} is connected, and could not log in at {new.place}; {remedy}")
    with suppress(Refused), closing(Wire(new, INFO_SECONDS)) as wire:
        for name in {each[b"user"] for each in clients if is_sentinel(each)}:
            for reply in wire.ask_all([(b"ACL", b"DRYRUN", name, command) for command in (b"PING", b"INFO")]):
                if isinstance(reply, bytes):
                    raise Failed(f"the Sentinels would take {new.place} for down: {reply.decode()}; {remedy}")


def _passwords(server: Address) -> dict[bytes, set[bytes]]:
    """Returns the hashes, or `nopass`, of each user that is enabled. Raises: Refused."""
    rows = [line.split(b" ")[1:] for line in _lines(server)]
    return {name: {w for w in words if w[:1] == b"#" or w == b"nopass"} for name, *words in rows if b"on" in words}


def _lines(server: Address) -> list[bytes]:
    with closing(Wire(server, INFO_SECONDS)) as wire:
        lines = wire.ask(b"ACL", b"LIST")
    assert isinstance(lines, list)
    return [line for line in lines if isinstance(line, bytes)]
