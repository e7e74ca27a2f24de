"""The login by the cluster's secret, so that nodes recognise each other without any client's password.

A node sends a digest, because it never sends the secret itself (docs/adr/0276). An operator may give the secret.
"""

import hmac

from makoredis.server.users.user import User, user_from

NODE_USER = b"masterauth"
"""A user of the same name takes precedence."""
_RIGHTS = b"on +mako|join +mako|add +mako|status +mako|recover"


def node_user() -> User:
    """Returns the user of this login. It is in no list of users, and no command changes it."""
    return user_from(NODE_USER, _RIGHTS.split())


def node_password(secret: str) -> str:
    """Returns what a node sends as its password."""
    return hmac.new(secret.encode("utf-8", "surrogateescape"), b"makoredis node login", "sha256").hexdigest()


def shows_secret(password: bytes, secret: str) -> bool:
    """Returns whether a password is a secret that is not empty, or its digest."""
    forms = (each.encode("utf-8", "surrogateescape") for each in (secret, node_password(secret)))
    return bool(secret) and any(hmac.compare_digest(password, form) for form in forms)
