"""The caller of a request: on whose behalf its commands run (docs/adr/0108).

Every request has one, in each attempt and on each node, and execution takes it as an argument. A caller is never
changed. A login gives the connection a new one, so a request that is still under way keeps its own.
"""

from typing import Final

from makoredis.server.users.user import DEFAULT, User, user_from

ALL_RIGHTS: Final = user_from(DEFAULT, [b"on", b"nopass", b"+@all", b"~*", b"&*"])
NO_RIGHTS: Final = User(b"")


class Caller:
    """A caller holds what execution needs to know of a connection, beside each command's database and protocol."""

    def __init__(self, user: User, session_id: int, no_touch: bool) -> None:
        self.user = user
        """On another node than the client's, the user has the permissions but no name."""
        self.session_id = session_id
        """The id of the connection if it is on this node, and otherwise 0."""
        self.no_touch = no_touch
        """Whether reading a key does not count as a use of it (CLIENT NO-TOUCH)."""

    def is_restricted(self) -> bool:
        """Returns whether there is anything that the caller may not do."""
        return self.user is not ALL_RIGHTS and not self.user.is_unrestricted


class NeedsConnection(Exception):
    """A step needs its caller's connection, which is not on this node. The step is rolled back and declined."""


SERVER: Final = Caller(ALL_RIGHTS, 0, False)
"""This caller stands for the server's own work."""
ADMITTED: Final = Caller(NO_RIGHTS, 0, False)
"""This caller stands for clients whose nodes have checked all that their commands touch. Any further check refuses."""
