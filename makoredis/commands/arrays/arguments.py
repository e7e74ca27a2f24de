"""What all commands on arrays share: the typed lookup, and indexes as arguments and as replies."""

import re

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX, int64
from makoredis.data.access import WRONG_TYPE, Access
from makoredis.data.values.array import INDEX_MAX, Array
from resp.replies import BigNumber, Reply

_INVALID_INDEX = ClientError("ERR invalid array index")
_INDEX = re.compile(rb"[ \t\n\v\f\r]*(?:\+|-(?=0+(?:\0|\Z)))?0*([0-9]{1,20})(?:\0|\Z)")
"""What C's `strtoull` takes, without negative numbers."""


def array_at(access: Access, key: bytes) -> Array | None:
    """Raises: ClientError WRONGTYPE if the key holds something else."""
    value = access.get(key)
    if value is None or isinstance(value, Array):
        return value
    raise WRONG_TYPE


def parse_index(raw: bytes, maximum: int = INDEX_MAX) -> int:
    """Raises: ClientError."""
    found = _INDEX.match(raw)
    if found is None or (index := int(found[1])) > maximum:
        raise _INVALID_INDEX
    return index


def parse_limit(raw: bytes) -> int:
    """Raises: ClientError."""
    limit = int64(raw)
    if limit <= 0:
        raise ClientError("ERR LIMIT must be positive")
    return limit


def index_reply(index: int) -> Reply:
    """Returns an index as a reply. RESP's integers end at 2**63 - 1."""
    return index if index <= INT64_MAX else BigNumber(index)
