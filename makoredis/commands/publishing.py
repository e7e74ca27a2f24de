"""Logs, for the change feed, the commands that stand for the effect which was applied last.

Compiled callers test `DataConfig.is_followed` first, so that a node without a consumer pays only for that test.
"""

from makoredis.data.access import Access
from makoredis.data.effects import Published
from makoredis.data.rdb.payload import dump
from makoredis.data.values import Hash


def publish(access: Access, key: bytes, *commands: list[bytes]) -> None:
    """Without commands, the feed leaves the effect out: a replica derives it from another change."""
    if access.space.config.is_followed:
        access.apply(Published(access.database.id, key, list(commands)))


def publish_value(access: Access, key: bytes) -> None:
    """The whole value, for a change that no command can repeat."""
    if not access.space.config.is_followed:
        return
    value = access.database.get(key)
    assert value is not None
    if isinstance(value, bytes | bytearray):
        publish(access, key, [b"SET", key, bytes(value), b"KEEPTTL"])
    else:
        payload = dump(value, access.space.config, compressible_bytes=0)
        publish(access, key, [b"RESTORE", key, b"%d" % access.deadline(key), payload, b"REPLACE", b"ABSTTL"])


def publish_fields(access: Access, key: bytes, value: Hash, pairs: list[bytes]) -> None:
    """Fields were set and have kept their deadlines, which HSET clears."""
    deadlines = {} if value.deadlines is None else value.deadlines.by_name
    kept = [field for field in pairs[::2] if field in deadlines]
    expirations = [[b"HPEXPIREAT", key, b"%d" % deadlines[field], b"FIELDS", b"1", field] for field in kept]
    publish(access, key, [b"HSET", key, *pairs], *expirations)
