"""A value that cannot be decoded, or that an effect cannot be applied to, costs only its key (docs/adr/0143).

The key gets a `Marked` in place of its value, and the replica goes on with all others. Only a write that replaces the
whole value removes the mark. Failures that say nothing about the value, such as those of the disk or of the memory,
are raised as before, and so are those of effects on the slot table and on whole databases.
"""

from makoredis.base.errors import BadValue, Fatal
from makoredis.data.effects import Effect
from makoredis.data.encoding import decode_apart
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.markers import NO_VALUE, Marked
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY
from makoredis.data.values import Value

_NOT_THE_VALUES = (Fatal, MemoryError, OSError, ImportError)
_DETAIL_MAX = 120


def decode_or_mark(letter: int, body: bytes) -> Value | Marked:
    """Returns the value of a row, or else a marker that keeps the row's bytes."""
    try:
        return decode_apart(letter, body)
    except Exception as error:  # noqa: BLE001 - whatever a decoder raises costs this key
        return marker_of(error, letter, body)


def marker_of(error: Exception, letter: int = NO_VALUE, body: bytes = b"") -> Marked:
    """Returns the marker of a value that could not be decoded. Raises: the error, if the value is not its cause."""
    _raise_unless_damage(error)
    if letter == NO_VALUE and isinstance(error, KeyError):
        return Marked("it was marked as damaged earlier", letter, body)
    return Marked(f"it cannot be decoded: {_detail(error)}", letter, body)


def put_content(database: Database, key: bytes, content: Value | Marked) -> None:
    """Stores what `decode_or_mark` has returned."""
    if isinstance(content, Marked):
        database.put_cold(key, content)
    else:
        database.put(key, content)


def mark_failed(effect: Effect, space: Keyspace, error: Exception) -> None:
    """Marks the key of an effect that has raised an error. A mark has no inverse: the value may be changed in part.

    Raises: the error, if no value is its cause.
    """
    _raise_unless_damage(error)
    key = effect.key
    if key is None or (effect.db, key) == (SLOT_TABLE_DB, SLOT_TABLE_KEY):
        raise error
    database = space.database(effect.db)
    old = database.stored(key)
    reason = old.reason if isinstance(old, Marked) else f"{type(effect).__name__} does not fit it: {_detail(error)}"
    database.put_cold(key, Marked(reason))  # the bytes of an earlier mark would lack this effect


def _raise_unless_damage(error: Exception) -> None:
    if isinstance(error, _NOT_THE_VALUES) and not isinstance(error, BadValue):
        raise error


def _detail(error: Exception) -> str:
    return (str(error) or type(error).__name__)[:_DETAIL_MAX].encode("unicode_escape").decode()
