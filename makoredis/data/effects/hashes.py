"""Effects on hashes."""

from makoredis.data.effects.declaring import CoreEffect


class HashSet(CoreEffect, tag=30):
    """Sets fields; creates the hash. `pairs` is field, value, field, value … A field loses its deadline unless it is to
    keep it (HINCRBY)."""

    db: int
    key: bytes
    pairs: list[bytes]
    keep_deadlines: bool = False


class HashDelete(CoreEffect, tag=31):
    """Removes fields, all of which exist."""

    db: int
    key: bytes
    fields: list[bytes]


class HashExpire(CoreEffect, tag=32):
    """Sets when fields, all of which exist, expire, in milliseconds since the Unix epoch; 0 clears it."""

    db: int
    key: bytes
    fields: list[bytes]
    deadline_ms: int
