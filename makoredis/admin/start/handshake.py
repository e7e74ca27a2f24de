"""Answers a client's handshake while the node loads, and repeats it once the client has a session (docs/adr/0212).

These replies are predictions, and grant nothing. A connection is closed if the server then answers otherwise.
"""

from collections.abc import Callable, Mapping

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import database_number, each_option
from makoredis.server.commands.connection import checked_name, greeting
from makoredis.server.config.config import Config
from makoredis.server.net.reactor import Reactor
from makoredis.server.sessions.session import Session
from makoredis.server.users.user import DEFAULT, User
from resp.encode import encode
from resp.parser import UNAUTHENTICATED_BULK_BYTES_MAX
from resp.replies import OK

COMMANDS_MAX = 32
"""Further commands of a connection are not part of its handshake."""
_MODE_AND_ROLE = b"".join(encode(word, 2) for word in (b"mode", b"standalone", b"role", b"master"))


class UnknownLogin(Exception):
    """The node's files do not have these credentials. The cluster may have them, so only the server can refuse them."""


class Handshake:
    """The commands that one connection has had accepted."""

    def __init__(self, config: Config, users: Callable[[], Mapping[bytes, User]]) -> None:
        self._config = config
        self._users = users
        self._accepted: list[list[bytes]] = []
        self._has_logged_in = False

    def answer(self, argv: list[bytes]) -> bytes | None:
        """Returns the reply to a valid command of a handshake, and None for any other. Raises: UnknownLogin."""
        if len(self._accepted) >= COMMANDS_MAX or sum(map(len, argv)) > UNAUTHENTICATED_BULK_BYTES_MAX:
            return None
        if argv[0].upper().decode("latin-1") in self._config.renamed:
            return None
        try:
            reply = self._predict(argv)
        except ClientError:
            return None
        if reply is None or not (self._has_logged_in or self._is_open()):
            return None
        self._accepted.append(argv)
        return reply

    def _predict(self, argv: list[bytes]) -> bytes | None:
        match [word.upper() for word in argv]:
            case [b"AUTH", _] if self._is_open():
                raise UnknownLogin
            case [b"AUTH", _] | [b"AUTH", _, _]:
                self._log_in(*[DEFAULT, *argv[1:]][-2:])
            case [b"HELLO", b"3", *_] | [b"HELLO", b"2", _, *_]:  # by any other HELLO, tools wait for loading to end
                options = dict(each_option(argv[2:], {b"AUTH": 2, b"SETNAME": 1}))
                checked_name(b"".join(options.get(b"SETNAME", ())))
                if b"AUTH" in options:
                    self._log_in(*options[b"AUTH"])
                return encode(greeting(self._config, int(argv[1])), int(argv[1]))
            case [b"SELECT", number]:
                database_number(number, self._config.databases)
            case [b"CLIENT", b"SETNAME", name] | [b"CLIENT", b"SETINFO", b"LIB-NAME" | b"LIB-VER", name]:
                checked_name(name)
            case _:
                return None
        return OK.encoded

    def _is_open(self) -> bool:
        default = self._users().get(DEFAULT)
        return default is not None and default.is_open()

    def _log_in(self, name: bytes, password: bytes) -> None:
        user = self._users().get(name)
        if user is None or not user.accepts(password):
            raise UnknownLogin
        self._has_logged_in = True

    def repeat(self, reactor: Reactor, session: Session) -> bool:
        """Runs the accepted commands without sending their replies. Returns whether those were as predicted."""
        for argv in self._accepted:
            reactor.dispatcher.process(session, argv)
            reply = b"".join(session.out)
            session.out.clear()
            if reply != OK.encoded and _MODE_AND_ROLE not in reply:
                return False
        return True
