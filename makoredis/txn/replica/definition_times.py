"""When function libraries and index definitions were changed (docs/adr/0278).

A transaction on keys changes definitions in a second commit. That commit compares these times with the version that the
transaction saw. Contents would not do, because an index may be dropped and created again as it was.
"""

from collections import deque
from typing import Final

from makoredis.data.effects import DeleteDefinition, DeleteLibrary, Effect, PutDefinition, PutLibrary

CHANGES_MAX: Final = 10_000
"""With more changes, the oldest is forgotten."""


class DefinitionTimes:
    """Holds the timestamps of all changes that are later than `floor`."""

    def __init__(self, floor: int) -> None:
        self.floor = floor
        self._changes: deque[tuple[int, bytes, bool]] = deque()
        """Each has its timestamp, its `name_of`, and whether it is a deletion."""

    def note(self, effect: Effect, ts: int) -> None:
        name = name_of(effect)
        if name:
            self._changes.append((ts, name, isinstance(effect, (DeleteDefinition, DeleteLibrary))))
            if len(self._changes) > CHANGES_MAX:
                self.floor = max(self.floor, self._changes.popleft()[0])

    def since(self, seen_ts: int) -> dict[bytes, bool]:
        """Returns the names that changed after a timestamp not below `floor`, and whether each was ever deleted."""
        found: dict[bytes, bool] = {}
        for ts, name, is_deletion in self._changes:
            if ts > seen_ts:
                found[name] = is_deletion or found.get(name, False)
        return found

    def up_to(self, kept_ts: int) -> "DefinitionTimes":
        """Returns a copy without the later changes."""
        kept = DefinitionTimes(self.floor)
        kept._changes.extend([change for change in self._changes if change[0] <= kept_ts])
        return kept


def name_of(effect: Effect) -> bytes:
    """Returns the name under which an effect's definition is noted. It is empty for any other effect."""
    if isinstance(effect, (PutLibrary, DeleteLibrary)):
        return b"library " + effect.name
    return b"catalog " + effect.name if isinstance(effect, (PutDefinition, DeleteDefinition)) else b""
