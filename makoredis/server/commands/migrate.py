"""MIGRATE: moves or copies keys to another server (`makoredis.server.transfer.migration`)."""

from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import REST, each_option, int64, unsigned
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait
from makoredis.server.transfer.migration import Migration, Order
from resp.replies import Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server

TIMEOUT_MS_DEFAULT = 1000
"""Where the command says 0 or less."""
TIMEOUT_MS_MAX = 24 * 86_400_000
"""A socket cannot wait for 25 days."""
MIGRATIONS_MAX = 16
"""At a time; each has a thread and its keys' payloads in memory."""
_OPTIONS = {b"COPY": 0, b"REPLACE": 0, b"AUTH": 1, b"AUTH2": 2, b"KEYS": REST}
_NEEDS_EMPTY_KEY = ClientError("ERR When using MIGRATE KEYS option, the key argument must be set to the empty string")


@session_command("MIGRATE", "Atomically transfers a key from one Redis instance to another.")
def migrate(server: "Server", session: Client, *words: bytes) -> Reply:
    order = _order(words)
    if not isinstance(session, Session) or session.multi is not None or server.scripting.answers_within(session):
        raise ClientError("ERR MIGRATE cannot be part of a transaction")
    if len(server.migrations) >= MIGRATIONS_MAX:
        raise ClientError(f"TRYAGAIN {MIGRATIONS_MAX} migrations are in progress")
    Migration(order).start(session, server.reactor, server.migrations)
    server.clients.waits.enter(session, Wait.MIGRATE)
    return NO_REPLY


def _order(words: tuple[bytes, ...]) -> Order:
    """Raises: ClientError with Redis's texts."""
    host, port, key, db, timeout = words[:5]
    given = set()
    auth: tuple[bytes, ...] = ()
    keys = [key]
    for option, values in each_option(words[5:], _OPTIONS):
        given.add(option)
        if option in (b"AUTH", b"AUTH2"):
            auth = (b"AUTH", *values)
        elif option == b"KEYS":
            if key:
                raise _NEEDS_EMPTY_KEY
            keys = list(values)
    timeout_ms, number = int64(timeout), int64(db)
    return Order(
        host.decode("latin-1"),
        int(port) if 0 <= unsigned(port) < 65_536 else 0,
        number,
        (min(timeout_ms, TIMEOUT_MS_MAX) if timeout_ms > 0 else TIMEOUT_MS_DEFAULT) / 1000,
        b"COPY" in given,
        b"REPLACE" in given,
        auth,
        keys,
    )
