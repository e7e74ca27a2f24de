"""Which keys of a database have changed, for whoever keeps something that is made of their values (search).

That all keys are others now (FLUSHDB, SWAPDB, a snapshot) is not noted: `Database.identity` is another object then.
"""

from collections.abc import Iterable, Sequence
from typing import Protocol


class _Effect(Protocol):
    @property
    def key(self) -> bytes | None: ...

    @property
    def db(self) -> int: ...


class Changes:
    """Keys whose values were changed, or taken back, since the last look, the oldest change first."""

    __slots__ = ("db", "has_gap", "keys")

    def __init__(self, db: int) -> None:
        """
        Args:
            db: the id of the database that is meant.
        """
        self.db = db
        self.keys: dict[bytes, None] = {}
        self.has_gap = False
        """Whether the keys have been in another database, where their changes are not noted."""

    def note(self, effects: Sequence[_Effect]) -> None:
        """These have been applied, or taken back."""
        db = self.db
        self.note_keys(effect.key for effect in effects if effect.db == db and effect.key is not None)

    def note_keys(self, keys: Iterable[bytes]) -> None:
        """The same for keys of the database."""
        noted = self.keys
        for key in keys:
            noted.pop(key, None)
            noted[key] = None

    def take(self) -> dict[bytes, None]:
        """What was noted since the last call."""
        taken, self.keys = self.keys, {}
        return taken
