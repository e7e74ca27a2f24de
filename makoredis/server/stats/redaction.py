"""What MONITOR and the slow log do not show: passwords."""

from collections.abc import Iterator, Sequence

from makoredis.base.config import SECRET_PARAMETERS
from makoredis.commands.table import CommandRow

HIDDEN = b"(redacted)"
_SECRET_PARAMETERS = frozenset(name.encode() for name in (*SECRET_PARAMETERS, "masteruser"))
_SECRET_OPTIONS = {b"HELLO": {b"AUTH": 2}, b"MIGRATE": {b"AUTH": 1, b"AUTH2": 2}}
"""How many words are hidden after every occurrence of an option's name. A key or a client may have the same name."""


def redacted(row: CommandRow, argv: Sequence[bytes]) -> Sequence[bytes]:
    """Returns a request with its secrets hidden. The row decides, because `rename-command` changes the first word."""
    name = row.name.partition("|")[0].encode()
    if name not in (b"AUTH", b"HELLO", b"MIGRATE", b"ACL", b"CONFIG"):
        return argv
    secrets = set(_secret_positions(name, argv))
    return [HIDDEN if at in secrets else word for at, word in enumerate(argv)]


def _secret_positions(name: bytes, argv: Sequence[bytes]) -> Iterator[int]:
    subcommand = argv[1].upper() if len(argv) > 1 else b""
    if name == b"AUTH":
        yield from range(1, len(argv))
    elif (name, subcommand) == (b"ACL", b"SETUSER"):
        yield from range(2, len(argv))
    elif (name, subcommand) == (b"CONFIG", b"SET"):
        yield from (at + 1 for at in range(2, len(argv), 2) if argv[at].lower() in _SECRET_PARAMETERS)
    elif name in _SECRET_OPTIONS:
        for at, word in enumerate(argv):
            yield from range(at + 1, at + 1 + _SECRET_OPTIONS[name].get(word.upper(), 0))
