"""A place in the feed, as text: `TIMESTAMP-LOGS-CHECKSUM`. Positions of one cluster sort in the order of the feed.

Logs are not sorted by timestamp. So beside the timestamp up to which everything is delivered, a position has an index
of each log, behind which all later transactions are.
"""

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable
from zlib import crc32

from makoredis.base.record import Wire, field, wire_decoder, wire_encode
from makoredis.copying.archive.format import Cursor, Position

_FORM = re.compile(r"(([0-9]{16})-([A-Za-z0-9_-]+))-([0-9a-f]{8})")


class Logs(Wire):
    """Users store this, so fields are a file format."""

    history: str
    cursor: Cursor
    seen: dict[int, Position] = field(default_factory=dict)
    """The last entries that were fetched, where they are beyond the cursor. The timestamp rests on them."""


_decode_logs: Callable[[bytes], Logs] = wire_decoder(Logs)


def logs_text(logs: Logs) -> str:
    return urlsafe_b64encode(wire_encode(logs)).decode().rstrip("=")


def position_text(ts: int, logs: str) -> str:
    text = f"{ts:016}-{logs}"
    return f"{text}-{crc32(text.encode()):08x}"


def parse_position(text: str) -> tuple[int, Logs]:
    """Raises: ValueError."""
    match = _FORM.fullmatch(text.strip())
    if match is None or crc32(match[1].encode()) != int(match[4], 16):
        raise ValueError(f"{text[:40]!r} is not a position of the change feed, or it was altered")
    return int(match[2]), _decode_logs(urlsafe_b64decode(match[3] + "=="))
