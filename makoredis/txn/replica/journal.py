"""The effects on large collections since their rows were written: all that a checkpoint has to add (docs/adr/0003).

A journal may be dropped at any time. The next checkpoint then writes the whole collection, and starts a new journal.
"""

from collections.abc import Iterable
from typing import Final

from makoredis.base.record import wire_encode
from makoredis.data.effects import REPLACES_VALUE, Effect, ExchangeDatabases

PART_BYTES: Final = 64 << 10
"""Effects are stored in parts of about this size."""
ELEMENTS_PER_EFFECT: Final = 4
"""Loading so many elements takes as long as replaying one effect."""
BYTES_PER_EFFECT: Final = 256
"""So does loading this many bytes of long elements."""
EFFECTS_PER_PART_MIN: Final = 16
"""What a stored part counts for at least, which bounds the number of small ones."""


class Journal:
    """Of one key. Its stored value is a *base*, followed by the effects of earlier checkpoints."""

    def __init__(self, ts: int) -> None:
        """
        Args:
            ts: the stored value includes the effects up to this timestamp.
        """
        self.ts = ts
        self.base_length = 0
        """Elements in the base; 0 while it is being written."""
        self.base_bytes = 0
        self.effect_count = 0
        """Of the effects behind the base, stored or not."""
        self.effect_bytes = 0
        self.memory_bytes = 0
        """Of those that are not stored."""
        self._parts: list[bytes] = []
        self._open = bytearray()
        self._open_count = 0

    def add(self, effect: Effect) -> None:
        encoded = wire_encode(effect)
        self._open += encoded
        self._open_count += 1
        self.effect_count += 1
        self.effect_bytes += len(encoded)
        self.memory_bytes += len(encoded)
        if len(self._open) >= PART_BYTES:
            self._close_part()

    def _close_part(self) -> None:
        self._parts.append(b"\xdd" + self._open_count.to_bytes(4, "big") + self._open)  # a MessagePack array
        self.effect_count += max(0, EFFECTS_PER_PART_MIN - self._open_count)
        self._open, self._open_count = bytearray(), 0

    def take(self) -> list[bytes]:
        """The effects that are not stored yet, as parts for `decode_effects`."""
        if self._open_count:
            self._close_part()
        parts, self._parts, self.memory_bytes = self._parts, [], 0
        return parts

    def note_loaded(self, effect_count: int, size: int) -> None:
        """Counts a stored part of effects."""
        self.effect_count += max(effect_count, EFFECTS_PER_PART_MIN)
        self.effect_bytes += size

    def is_too_long(self) -> bool:
        """Whether the effects take more space than the base, or longer to load."""
        if not self.base_length:
            return False
        count_max = max(self.base_length // ELEMENTS_PER_EFFECT, self.base_bytes // BYTES_PER_EFFECT)
        return self.effect_count > count_max or self.effect_bytes > self.base_bytes


class Journals:
    """Of one shard."""

    def __init__(self) -> None:
        self.by_db: dict[int, dict[bytes, Journal]] = {}

    def get(self, db: int, key: bytes) -> Journal | None:
        journals = self.by_db.get(db)
        return None if journals is None else journals.get(key)

    def start(self, db: int, key: bytes, ts: int) -> Journal:
        """Records a key's effects after a timestamp, in place of what was recorded before."""
        journal = Journal(ts)
        self.by_db.setdefault(db, {})[key] = journal
        return journal

    def drop(self, db: int, key: bytes) -> None:
        journals = self.by_db.get(db)
        if journals is not None and journals.pop(key, None) is not None and not journals:
            del self.by_db[db]

    def clear(self) -> None:
        self.by_db.clear()

    def note(self, effects: Iterable[Effect], ts: int) -> None:
        """These effects were applied."""
        for effect in effects:
            key = effect.key
            if key is None:
                for db in (effect.first, effect.second) if isinstance(effect, ExchangeDatabases) else (effect.db,):
                    self.by_db.pop(db, None)
                continue
            journal = self.get(effect.db, key)
            if journal is None or ts <= journal.ts:
                continue
            if type(effect) in REPLACES_VALUE:
                self.drop(effect.db, key)
                continue
            journal.add(effect)
            if journal.is_too_long():
                self.drop(effect.db, key)

    def note_rolled_back(self, effects: Iterable[Effect]) -> None:
        """These effects were rolled back."""
        for effect in effects:
            if effect.key is None:  # the other effects may name databases that were exchanged
                self.clear()
            else:
                self.drop(effect.db, effect.key)

    def memory_bytes(self) -> int:
        return sum([journal.memory_bytes for journals in self.by_db.values() for journal in journals.values()])
