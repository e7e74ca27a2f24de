"""Copies a large collection that is in memory to another shard, in steps and while it changes (docs/adr/0050).

The copy has the two parts of a checkpoint's: the collection as it was at one moment, then the effects on it since then.
The target applies both to its staged value (`makoredis.data.staging`). If the journal of those effects is dropped,
after a rollback, a replacement of the value or too many writes, the copy has to begin again.
"""

from collections import deque
from collections.abc import Iterator
from typing import Any

from makoredis.base.record import wire_encode
from makoredis.data import parts, sizes, staging
from makoredis.data.effects import Effect, MoveValue, SetDeadline, StageElements, StageGroups, StageValue
from makoredis.data.effects.staging import AT_END
from makoredis.data.encoding import encode_value
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.data.values import Array, Hash, List, Set, SortedSet, Stream
from makoredis.txn.replica.journal import ELEMENTS_PER_EFFECT, Journals

Collection = Hash | List | Set | SortedSet | Stream | Array
STEP_SHARE = 8
"""A step has this fraction of the bytes of a step of pages, because the target handles each element."""


class JournalCopy(staging.Copy):
    """The source's side of one staged collection that has no pages."""

    def begin(self, value: Collection, journals: Journals) -> None:
        """Takes a view of the value, and records its effects from now on."""
        self._journals = journals
        self._journal = journal = journals.start(self.db, self.key, 0)
        journal.base_length, journal.base_bytes = ELEMENTS_PER_EFFECT * len(value), sizes.memory_bytes(value)
        groups = encode_value(value.without_entries()) if isinstance(value, Stream) else b""
        frozen = parts.freeze(value)
        self._base: Iterator[Effect] | None = _base_effects(self.name, self.key, self.kind, frozen, groups)
        self._backlog: deque[bytes] = deque()
        self.missing_bytes = sizes.stored_bytes(value)

    def is_valid(self) -> bool:
        return self._journals.get(self.db, self.key) is self._journal

    def step_weight(self) -> float:
        size = sum([len(effect.part) for effect in self.unconfirmed if isinstance(effect, StageElements)])
        return min(1.0, size / staging.STEP_BYTES)

    def is_between_passes(self) -> bool:
        return False

    def is_nearly_done(self) -> bool:
        return self._base is None and not self.unconfirmed and self._backlog_bytes() <= _step_bytes()

    def _backlog_bytes(self) -> int:
        self._backlog += self._journal.take()
        return sum(map(len, self._backlog))

    def make_step(self) -> None:
        if self.unconfirmed:
            return
        process, number, step = self.stamp
        effects: list[Effect] = [] if step else [StageValue(self.name, encode_value(self.kind()))]
        size = 0
        if self._base is not None:
            effect = next(self._base, None)
            if effect is None:
                self._base = None
            else:
                effects.append(effect)
                size = len(effect.part) if isinstance(effect, StageElements) else 0
                self.missing_bytes = max(0, self.missing_bytes - size)
        if self._base is None:
            self.missing_bytes = self._backlog_bytes()
            while self._backlog and size < _step_bytes():
                size += len(self._backlog[0])
                effects.append(self._staged(self._backlog.popleft()))
        self.stamp, self.unconfirmed = (process, number, step + 1), effects or [self._staged(wire_encode([]))]

    def last_step(self, value: object, deadline_ms: int) -> list[Effect] | None:
        if type(value) is not self.kind or not self.is_valid() or self._base is not None or self.unconfirmed:
            return None
        if self._backlog_bytes() > staging.LAST_STEPS * _step_bytes():
            return None
        moved = MoveValue(self.db, self.key, SLOT_TABLE_DB, self.name)
        return [*map(self._staged, self._backlog), moved, SetDeadline(self.db, self.key, deadline_ms)]

    def _staged(self, encoded: bytes) -> Effect:
        return StageElements(self.name, AT_END, 0, parts.EFFECTS + encoded)


def _step_bytes() -> int:
    return staging.STEP_BYTES // STEP_SHARE


def _base_effects(name: bytes, key: bytes, kind: type[Any], frozen: Iterator[bytes], groups: bytes) -> Iterator[Effect]:
    """Returns the effects that fill an empty staged value. It refers to no copy, so a dropped copy frees its view."""
    next(frozen)
    for part in frozen:
        if kind not in (List, Stream):
            yield StageElements(name, AT_END, 0, parts.EFFECTS + wire_encode(parts.effects_of(kind, key, part)))
        elif part.startswith(parts.ELEMENTS):
            yield StageElements(name, AT_END, 0, part)
    if groups:
        yield StageGroups(name, groups)
