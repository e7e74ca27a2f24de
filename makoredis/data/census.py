"""Sums over the databases of a shard, at a cost that follows the databases that have changed, not those that exist."""

from typing import Final

_NEVER: Final = 1 << 63


class Census:
    """Each database reports here, and `Keyspace` reads the result."""

    def __init__(self) -> None:
        self.used: set[int] = set()
        """The ids of the databases with keys."""
        self.packing: set[int] = set()
        """The ids of the databases that pack keys."""
        self.uncounted: set[int] = set()
        """The ids of the databases whose counts may differ from those in the sums."""
        self.pinned_bytes = 0
        self.droppable_bytes = 0
        self._counts: dict[int, tuple[int, int]] = {}
        self.since_ms = 0
        """A key without a known use counts as used then: when the shard was loaded, or began to be led here."""
        self.now_ms = 0
        self.is_led = False
        """The time of the last tick (0 while the shard is loaded), and whether the shard was led here then."""
        self.due_ms = _NEVER
        self.due_id = -1
        """No database has anything due before `due_ms`, and this one had then; -1: nothing is scheduled."""

    def note_use(self, id: int, has_keys: bool, packs: bool) -> None:
        (self.used.add if has_keys else self.used.discard)(id)
        (self.packing.add if packs else self.packing.discard)(id)

    def put_counts(self, id: int, pinned: int, droppable: int) -> None:
        before = self._counts.pop(id, (0, 0))
        self.pinned_bytes += pinned - before[0]
        self.droppable_bytes += droppable - before[1]
        if pinned or droppable:
            self._counts[id] = (pinned, droppable)

    def note_due(self, id: int, due_ms: int | None) -> None:
        if due_ms is not None and due_ms < self.due_ms:
            self.due_ms, self.due_id = due_ms, id

    def forget_due(self) -> None:
        self.due_ms, self.due_id = _NEVER, -1
