"""The logins by which nodes recognise each other without a client's present password.

A node sends a digest, because it never sends the secret itself (docs/adr/0276). An operator may give the secret.
A member that looks for a missing one calls whatever listens at that address. So it sends another digest, which allows
only that question. Without a `masterauth`, it derives that from a password which both nodes' files may have had.
"""

import hmac
from collections.abc import Iterable

from makoredis.server.users.user import User, user_from

NODE_USER = b"masterauth"
"""A user of the same name keeps its own passwords."""


def node_user() -> User:
    """Returns the user of the login by the secret. It is in no list of users, and no command changes it."""
    return user_from(NODE_USER, b"on +mako|join +mako|add +mako|status +mako|recover".split())


def finder_user() -> User:
    """Returns the user of a member that looks for another. `mako_join` allows it only the step FIND."""
    return user_from(NODE_USER, [b"on", b"+mako|join"])


def node_password(secret: str) -> str:
    """Returns what a node sends to join or repair."""
    return hmac.new(_bytes(secret), b"makoredis node login", "sha256").hexdigest()


def finder_password(secret: str) -> str:
    """Returns what a node sends to look for a member."""
    return hmac.new(_bytes(secret), b"makoredis finder login", "sha256").hexdigest()


def shows_secret(password: bytes, secret: str) -> bool:
    """Returns whether a password is a secret that is not empty, or its `node_password`."""
    return bool(secret) and _is_among(password, (secret, node_password(secret)))


def shows_finder(password: bytes, secrets: Iterable[str]) -> bool:
    """Returns whether a password is the `finder_password` of a secret that is not empty."""
    return _is_among(password, map(finder_password, filter(None, secrets)))


def _is_among(password: bytes, forms: Iterable[str]) -> bool:
    return any(hmac.compare_digest(password, _bytes(form)) for form in forms)


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
