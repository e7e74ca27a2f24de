"""What the commands of all modules' types share."""

from typing import TypeVar

from makoredis.base.errors import ClientError, TooLarge
from makoredis.data.access import WRONG_TYPE, Access
from makoredis.data.values import ModuleValue

Kind = TypeVar("Kind", bound=ModuleValue)


def get(access: Access, key: bytes, kind: type[Kind]) -> Kind | None:
    """The value of a key.

    Raises: ClientError WRONGTYPE when it is of another type.
    """
    value = access.get(key)
    if value is None or isinstance(value, kind):
        return value
    raise WRONG_TYPE


def existing(access: Access, key: bytes, kind: type[Kind], missing: ClientError) -> Kind:
    """The same where the key has to exist. Raises: `missing`, too."""
    value = get(access, key, kind)
    if value is None:
        raise missing
    return value


def exceeds_maxmemory(access: Access, table_bytes: int) -> bool:
    """Returns whether a filter or sketch of this size would not fit even if all other keys were evicted.

    A standby has no such limit, because it has to take whatever its source has accepted.
    """
    config = access.space.config
    return 0 < config.maxmemory_bytes < table_bytes and not config.is_standby


def check_table_size(access: Access, table_bytes: int) -> None:
    """Refuses such a table before it is allocated. Raises: ClientError; with cold values TooLarge, as any write."""
    if exceeds_maxmemory(access, table_bytes):
        text = f"Insufficient memory: the value would take {table_bytes:,} bytes, which is more than maxmemory"
        raise TooLarge(text) if access.space.config.value_bytes_max else ClientError(f"ERR {text}")
