"""The keys of a shard that blocked clients wait for, and which of them have changed."""

from collections.abc import Iterable

from makoredis.data.effects import WAKES_NOBODY, Effect
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.txn.shard.locks import Name


class AwaitedKeys:
    """Belongs to one leadership. The driver maintains `names` and empties `ready`."""

    def __init__(self) -> None:
        self.names: dict[Name, None] = {}
        self.ready: dict[Name, None] = {}
        """In the order of their changes."""

    def note(self, effects: Iterable[Effect]) -> None:
        """Effects were applied or rolled back. One on a whole database or on the slots concerns every key."""
        for effect in effects:
            key = effect.key
            if key is None or effect.db == SLOT_TABLE_DB:
                self.ready.update(self.names)
            elif (effect.db, key) in self.names and type(effect) not in WAKES_NOBODY:
                self.ready[effect.db, key] = None
