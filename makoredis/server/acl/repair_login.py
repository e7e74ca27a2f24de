"""The login by which a damaged node of release 0.4.0 repairs itself while the cluster is being upgraded.

Its password is derived from the secret of the peer port. It exists only at feature level 4: later nodes report damage
over the peer link (docs/adr/0155). It sees the status, removes a node that is down, and adds a new node at an address
that the cluster knows already.
"""

from contextlib import suppress
from hmac import compare_digest, digest

import msgspec

from makoredis.base.addresses import address_text
from makoredis.base.levels import CLIENT_MEMORY, REPAIR
from makoredis.cluster.membership.joining import Request
from makoredis.cluster.membership.members import notes_of
from makoredis.cluster.node import Node
from makoredis.server.users.user import User, user_from

NAME = b"damaged node"
"""No other user's name has a space."""
USER = user_from(NAME, [b"on", b"+mako|status", b"+mako|remove", b"+mako|add", b"+mako|join"])


def password_of(secret: bytes) -> bytes:
    return digest(secret, b"repair", "sha256").hex().encode()


def user_of(node: Node, name: bytes, password: bytes) -> User | None:
    """`USER`, if these are its credentials. A cluster without a secret has no such login."""
    secret = b"" if node.transport is None else node.transport.hello.secret
    is_offered = name == NAME and bool(secret) and CLIENT_MEMORY <= node.levels.active < REPAIR
    return USER if is_offered and compare_digest(password, password_of(secret)) else None


def is_repair(node: Node, argv: list[bytes]) -> bool:
    """Whether a command that `USER` has the right to stays within a repair."""
    if node.levels.active >= REPAIR:  # the session has outlived the upgrade
        return False
    words = [word.upper() for word in argv[:3]]
    of_file = {b"%d" % each: (each, address_text(*at).encode()) for each, at in node.settings.addresses.items()}
    if words[:2] in ([b"MAKO", b"REMOVE"], [b"MAKO", b"ADD"]):
        member, address = of_file.get(argv[2], (node.settings.id, b"")) if len(argv) == 4 else (node.settings.id, b"")
        if words[1] == b"ADD":
            return member != node.settings.id and argv[3] == address
        return member != node.settings.id and not node.is_connected(member)
    if words == [b"MAKO", b"JOIN", b"ADD"]:
        cluster = node.metadata.core.status().configuration
        with suppress(ValueError, IndexError):
            request = msgspec.json.decode(argv[3], type=Request)
            is_new = request.node > max(notes_of(cluster).last_node, *cluster.members())  # a member would be relabelled
            return is_new and request.address in node.membership.addresses(cluster).values()
        return False
    return True
