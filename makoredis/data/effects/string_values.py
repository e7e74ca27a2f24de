"""How strings get into the keyspace. Compiled, unlike the effects themselves: every SET comes here on every replica."""

from typing import Final

from makoredis.data.effects.base import Forget, PutBack, Undo
from makoredis.data.keyspace import Database, value_in
from makoredis.data.slots import slot_of

KEEP_DEADLINE: Final = -1


def put_string(database: Database, key: bytes, value: bytes, deadline_ms: int) -> Undo:
    """What `SetString` does."""
    deadline = database.expires.get(key, 0) if database.expires else 0
    number = slot_of(key)
    slot = database.slots[number]
    old = value_in(slot, key)
    if type(old) is not bytes:
        database.put_in(number, key, value)
    else:
        slot[key] = value  # what `put` would do with a string, without the call
    if deadline_ms != deadline and deadline_ms != KEEP_DEADLINE:
        database.set_deadline(key, deadline_ms)
    return Forget(database.id, key) if old is None else PutBack(database.id, key, old, deadline)
