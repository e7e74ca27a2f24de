"""When each function library and index definition was last changed (docs/adr/0206).

A transaction on keys changes definitions in a second commit. That commit compares these times with the version that the
transaction saw. Contents would not do, because an index may be dropped and created again as it was.
"""

from typing import Final

from makoredis.data.effects import DeleteDefinition, DeleteLibrary, Effect, PutDefinition, PutLibrary

NAMES_MAX: Final = 10_000
"""With more names, the time of the oldest change is forgotten."""


class DefinitionTimes:
    """Holds the timestamps of all changes that are later than `floor`."""

    def __init__(self, floor: int) -> None:
        self.floor = floor
        self._times: dict[bytes, int] = {}

    def note(self, effect: Effect, ts: int) -> None:
        name, times = _name_of(effect), self._times
        if name:
            times[name] = max(ts, times.pop(name, 0))
            if len(times) > NAMES_MAX:
                self.floor = max(self.floor, times.pop(next(iter(times))))

    def has_changed(self, effect: Effect, since_ts: int) -> bool:
        """Returns whether an effect's definition has changed after a timestamp, which must not be below `floor`."""
        return self._times.get(_name_of(effect), 0) > since_ts


def _name_of(effect: Effect) -> bytes:
    if isinstance(effect, (PutLibrary, DeleteLibrary)):
        return b"library " + effect.name
    return b"catalog " + effect.name if isinstance(effect, (PutDefinition, DeleteDefinition)) else b""
