"""Checks that a copy needs a login if its source does."""

from contextlib import closing
from dataclasses import replace

from makoredis.client.wire import Address, Failed, Wire
from resp.replies import Error


def is_open(address: Address) -> bool:
    """Returns whether a client without a password becomes the default user there. Raises: Refused."""
    with closing(Wire(replace(address, user="default", password=""))) as wire:
        replies = wire.ask_all([(b"PING",), (b"ACL", b"WHOAMI")])
    is_denied = isinstance(replies[0], Error) and replies[0].code in (b"NOAUTH", b"NOPERM")
    is_named = isinstance(replies[1], bytes) and replies[1] != b"default"  # by its certificate
    return not (is_denied or is_named)


def open_copy(target: Address, *, offers_users: bool) -> Failed:
    """Returns the error for a target that would show to anybody what its source protects."""
    remedy = "run `CONFIG SET requirepass PASSWORD` there, and put that password into MAKOREDIS_PASSWORD"
    users = "add --users, or " * offers_users
    return Failed(f"{target.place} needs no password, so anybody could read what the source protects; {users}{remedy}")
