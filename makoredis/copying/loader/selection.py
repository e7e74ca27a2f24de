"""Which keys of a backup are restored, and with which deadlines."""

import time
from collections.abc import Sequence

from makoredis.commands.glob import matcher
from makoredis.copying.loader.bulk import Bulk, Item
from makoredis.copying.loader.requests import field_deadlines
from makoredis.data.rdb.file import Entry
from makoredis.data.values import Hash
from makoredis.server.settings.model import Entries
from makoredis.server.state.takeovers import TAKEOVERS, release, takeovers_of


class Selection:
    """Counts what it leaves out or changes."""

    def __init__(self, patterns: Sequence[bytes], databases: Sequence[int], extension_ms: int) -> None:
        """
        Args:
            patterns, databases: a key has to have one of each; none stands for all.
            extension_ms: a key or field whose deadline has passed since the backup lives so long from now; 0: it is
                left out.
        """
        self.is_partial = bool(patterns or databases)
        self.expired = 0
        self.extended = 0
        self._matchers = [matcher(pattern) for pattern in patterns]
        self._databases = databases
        self._extension_ms = extension_ms
        self._now_ms = 0
        """Of the first `take`, so that a second reading selects the same keys."""

    def take(self, items: list[Item], moment_ms: int, settings: Entries) -> list[Item]:
        """Returns the selected keys among some as of a moment. Deadlines of fields are changed in place."""
        self._now_ms = self._now_ms or time.time_ns() // 1_000_000
        found: list[Item] = []
        for item in map(_released, items) if takeovers_of(b"".join(settings.get(TAKEOVERS) or ())) else items:
            if not self._databases or item.db in self._databases:
                for each in _expired_apart(item, self._now_ms):
                    found += self._selected(each, moment_ms, self._now_ms)
        return found

    def includes(self, db: int, key: bytes) -> bool:
        """Returns whether the patterns and databases select a key."""
        return (not self._databases or db in self._databases) and self._matches(key)

    def _matches(self, key: bytes) -> bool:
        return not self._matchers or any(matches(key) for matches in self._matchers)

    def _selected(self, item: Item, moment_ms: int, now_ms: int) -> list[Item]:
        def new(deadline_ms: int) -> int:
            return now_ms + self._extension_ms if moment_ms < deadline_ms <= now_ms else deadline_ms

        if isinstance(item, Bulk):
            bulk = item.where([*map(self._matches, item.keys)]) if self._matchers else item
            return [bulk] if bulk.keys else []
        if not self._matches(item.key):
            return []
        value, deadline_ms, fields = item.value, item.deadline_ms, field_deadlines(item.value)
        passed = {field: at for field, at in fields.items() if new(at) <= now_ms}
        if 0 < new(deadline_ms) <= now_ms or (passed and len(passed) == len(value)):
            self.expired += 1
            return []
        renewed = [field for field, at in fields.items() if new(at) > max(at, now_ms)]
        for field in renewed:
            assert isinstance(value, Hash)
            value.set_deadline(field, new(fields[field]))
        self.extended += bool(renewed) or new(deadline_ms) != deadline_ms
        return [Entry(item.db, item.key, value, new(deadline_ms), 0)]


def _released(item: Item) -> Item:
    """Returns the keys of a backup that was taken during a takeover, with their true deadlines."""
    if isinstance(item, Bulk):
        return Bulk(item.db, item.keys, item.values, [*map(release, item.values, item.deadlines)])
    return Entry(item.db, item.key, item.value, release(item.value, item.deadline_ms), 0)


def _expired_apart(item: Item, now_ms: int) -> list[Item]:
    """Returns the same keys, with an entry for each one whose deadline has passed."""
    if isinstance(item, Entry) or min(filter(None, item.deadlines), default=now_ms + 1) > now_ms:
        return [item]
    return item.divided([not 0 < deadline_ms <= now_ms for deadline_ms in item.deadlines])
