"""Copies a Redis's users, with the hashes of their passwords, for `follow --users`.

The target keeps its other users, and the one that the tool logs in as unless that is `default`. A target never loses
its default user's password.
"""

import os
from contextlib import closing

from makoredis.client.wire import Address, Failed, Refused, Wire, Words
from makoredis.copying import protection
from makoredis.copying.cutover.sentinels import Sentinels
from makoredis.copying.loader import settings
from makoredis.copying.loader.target import Target
from makoredis.server.settings.model import USER, Entries
from makoredis.server.users.user import DEFAULT


def user_commands(source: Address, target: Target, sentinels: Sentinels | None) -> list[Words]:
    """Returns the commands that give the target the source's logins. It changes nothing. Raises: Failed, Refused."""
    users = {user.name: user for user in map(protection.listed_user, _lines(source))}
    login = os.fsencode(target.address.user)
    if not protection.is_adopted(users[DEFAULT], target.address):
        del users[DEFAULT]
    if login != DEFAULT:
        users.pop(login, None)
    elif (new := users.get(DEFAULT)) and not (
        new.is_unrestricted and new.accepts(os.fsencode(target.address.password))
    ):
        remedy = "log in there with that password, or as another user if it lacks rights"
        if new.is_open():
            remedy = "create an administrator there with ACL SETUSER, and name it with --user"
        rules = "limits" if new.is_open() else "password"
        raise Failed(f"--users gives {target.address.place} the {rules} of the source's default user; {remedy}")
    entries: Entries = {USER + name: user.rules() for name, user in users.items()}
    if sentinels is not None and (sentinel := sentinels.seed).password:
        entries |= {b"sentinel-user": [os.fsencode(sentinel.user)], b"sentinel-pass": [os.fsencode(sentinel.password)]}
    commands = settings.commands_of(entries, target)
    target.rehearse(commands)
    return commands


def _lines(source: Address) -> list[bytes]:
    try:
        with closing(Wire(source)) as wire:
            lines = wire.ask(b"ACL", b"LIST")
    except Refused as error:
        raise Failed(f"--users needs Redis 6 or later, and +acl|list at {source.place}: {error}") from None
    assert isinstance(lines, list)
    return [line for line in lines if isinstance(line, bytes)]
