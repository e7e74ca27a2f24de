"""Effects on suggestions."""

from makoredis.base.record import Wire
from makoredis.data.effects.base import Forget, Undo, remove_key
from makoredis.data.keyspace import Keyspace
from makoredis.data.values.suggestions import Suggestions


class SuggestionPut(Wire, tag=120):
    """Gives a text a score and a payload; creates all of them."""

    db: int
    key: bytes
    text: bytes
    score: float
    payload: bytes

    def apply(self, space: Keyspace) -> Undo:
        database = space.by_id[self.db]
        value = database.edit(self.key)
        if value is None:
            value = Suggestions()
            value.put(self.text, (self.score, self.payload))
            database.put(self.key, value)
            return Forget(self.db, self.key)
        assert isinstance(value, Suggestions)
        old = value.put(self.text, (self.score, self.payload))
        if old is None:
            return SuggestionRemove(self.db, self.key, self.text)
        return SuggestionPut(self.db, self.key, self.text, *old)


class SuggestionRemove(Wire, tag=121):
    """Removes a text that is there, and the key with the last one."""

    db: int
    key: bytes
    text: bytes

    def apply(self, space: Keyspace) -> Undo:
        database = space.by_id[self.db]
        value = database.edit(self.key)
        assert isinstance(value, Suggestions)
        if len(value) == 1:
            return remove_key(database, self.key)
        return SuggestionPut(self.db, self.key, self.text, *value.remove(self.text))
