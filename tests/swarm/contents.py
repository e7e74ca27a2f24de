"""The form in which data is compared, wherever it comes from.

A *family* is the keys with one numeric prefix, which one client owns. Functions and indexes are the family 0.
"""

import reprlib
from collections import defaultdict

from makoredis.data.config import DataConfig
from makoredis.data.rdb.payload import dump
from makoredis.data.values import TYPE_NAMES, Hash, List, Set, SortedSet, Stream
from makoredis.data.values.suggestions import Suggestions
from makoredis.data.values.t_digest import TDigest
from makoredis.data.values.vector_set import VectorSet

ABSOLUTE_MS = 5 * 10**12
"""Clients give absolute deadlines from here on, so these are compared exactly."""
RELATIVE_MS = 10**9
"""Relative deadlines are multiples of this, and are rounded to it. What has a nearer deadline counts as expired."""
DEFINITIONS = 0
LIBRARIES, CATALOG = -1, -2
"""These stand in the place of a database."""

_shortener = reprlib.Repr()
_shortener.maxlist = _shortener.maxtuple = _shortener.maxfrozenset = 12
_shortener.maxother = 150
short = _shortener.repr


def family_of(key):
    """Returns None for the keys of listeners, guards and tools."""
    prefix = key.partition(b":")[0]
    return int(prefix) if prefix.isdigit() else None


class Contents:
    """Holds the type, the content and the deadline of each key."""

    def __init__(self, start_ms):
        self.start_ms = start_ms
        self.families = defaultdict(dict)
        """Each has its entries by database and key."""
        self.values = {}
        self.expiring = []
        """These databases and commands would delete what is about to expire."""

    def add(self, db, key, value, deadline_ms):
        if family_of(key) is not None and (entry := self.entry(db, key, value, deadline_ms)):
            assert (db, key) not in self.values, f"{key} is twice in database {db}"
            self.families[family_of(key)][db, key] = entry
            self.values[db, key] = value, deadline_ms

    def add_space(self, space):
        for number, database in space.used_by_number():
            for key in list(database.keys()):
                self.add(number, key, database.get(key), database.deadline(key))
        self.add_definitions(space.libraries, space.catalog)
        return self

    def add_definitions(self, libraries, catalog):
        for db, entries in ((LIBRARIES, libraries), (CATALOG, catalog)):
            self.families[DEFINITIONS] |= {(db, name): (b"definition", text, None) for name, text in entries.items()}

    def entry(self, db, key, value, deadline_ms):
        """Returns None for a key that is missing or about to expire."""
        if value is None:
            return None
        if (deadline := self._rounded(deadline_ms)) == 0:
            self.expiring.append((db, [b"DEL", key]))
            return None
        content = self._fields(db, key, value) if isinstance(value, Hash) else content_of(value)
        return None if content is None else (TYPE_NAMES[type(value)], content, deadline)

    def _rounded(self, deadline_ms):
        if deadline_ms <= 0:
            return None
        return deadline_ms if deadline_ms > ABSOLUTE_MS // 2 else round((deadline_ms - self.start_ms) / RELATIVE_MS)

    def _fields(self, db, key, value):
        deadlines = {} if value.deadlines is None else value.deadlines.by_name
        deadlines = {name: self._rounded(each) for name, each in deadlines.items()}
        self.expiring += [(db, [b"HDEL", key, name]) for name, each in deadlines.items() if each == 0]
        fields = ((name, content, deadlines.get(name)) for name, content in value.fields.items())
        return frozenset(each for each in fields if each[2] != 0) or None


def content_of(value):
    """Returns what clients can tell of a value, without what depends on its history or on a clock."""
    match value:
        case bytes() | bytearray():
            return bytes(value[:8] + value[16:] if value.startswith(b"HYLL") else value)  # without the cached count
        case List():
            return tuple(value)
        case Set():
            return frozenset(value.members)
        case SortedSet():
            return frozenset(value.items())
        case Stream():
            entries = tuple((id, *fields) for node in value.nodes for id, fields in node.read(0, node.count))
            groups = frozenset((name, *_group(group)) for name, group in value.groups.items())
            producers = _producers(value.producers)
            return value.last_id, value.max_deleted_id, value.entries_added, entries, groups, producers
        case VectorSet():
            size, vectors = value.form.vector_bytes(), bytes(value.vectors)
            rows = enumerate(value.names)
            return frozenset((name, value.attributes.get(name), vectors[at * size :][:size]) for at, name in rows)
        case Suggestions():
            return frozenset((name, repr(each)) for name, each in value.entries.items())
        case TDigest():
            return value.compression, float(value.total), value.lowest, value.highest
    return dump(value, DataConfig(), 0)


def _group(group):
    pending = frozenset((id, each.consumer, each.delivery_count) for id, each in group.pending.entries.items())
    return group.last_id, group.entries_read, pending, frozenset(group.consumers), tuple(group.released_ids())


def _producers(producers):
    if producers is None:
        return None
    return producers.duration_seconds, producers.size_max, frozenset(producers.records())


def difference(expected, found):
    """Describes the first place in which two entries differ."""
    if isinstance(expected, frozenset) and isinstance(found, frozenset):
        return f"it lacks {short(expected - found)}, and has {short(found - expected)}"
    if isinstance(expected, tuple) and isinstance(found, tuple) and len(expected) == len(found):
        return next(f"[{at}] {difference(*pair)}" for at, pair in enumerate(zip(expected, found)) if pair[0] != pair[1])
    return f"it is {short(found)}, not {short(expected)}"
