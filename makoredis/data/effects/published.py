"""The effects that change nothing, and tell the change feed how to show others (docs/adr/0128)."""

from makoredis.base.record import Wire
from makoredis.data.effects.base import NOTHING, Undo
from makoredis.data.keyspace import Keyspace


class Published(Wire, tag=5):
    """The Redis commands that stand for the effect before it, which is on the same key.

    It is logged only while `DataConfig.is_followed`, behind effects from which no command can be derived.
    """

    db: int
    key: bytes
    commands: list[list[bytes]]

    def apply(self, space: Keyspace) -> Undo:
        return NOTHING


class Ordinal(Wire, tag=6):
    """The next effect, which is on the same key, has this place in a transaction over several shards."""

    db: int
    key: bytes
    place: int

    def apply(self, space: Keyspace) -> Undo:
        return NOTHING
