"""The indexes of one keyspace, kept up with its changes.

Whoever changes keys only notes which (`Keyspace.changes`). They are read again before the next query, or in the
background, whichever comes first, so a write costs next to nothing more and a query sees all that it may see: what its
own transaction has changed, too. What is taken back later is noted again.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from makoredis.base.errors import ClientError
from makoredis.base.record import changed
from makoredis.commands.search.documents import Unfit, reader_of, texts_reader
from makoredis.data.access import Access
from makoredis.data.changes import Changes
from makoredis.data.keyspace import Keyspace, kind_of
from makoredis.data.values import Document, Hash
from makoredis.search.definition import Definition

if TYPE_CHECKING:
    from makoredis.search.index import SearchIndex

_AT_ONCE_MAX: Final = 20_000
"""So many documents a query may read first; with more it is refused until the background has come further."""
_LISTED_PER_STEP = 1000


class _Kept:
    """An index, and the keys that it has still to read, oldest change first."""

    def __init__(self, definition: Definition, index: "SearchIndex") -> None:
        self.definition = definition
        self.index = index
        self._noted: dict[bytes, None] = {}
        self._next: list[bytes] = []
        """Those that were noted before, the newest first."""
        self._prefixes = tuple(definition.prefixes)
        self._read_document = reader_of(definition)
        self.unlisted: Iterator[bytes | None] | None = None
        """The rest of the keys that were there when the index was made; None stands for a key of another type."""
        self._listed: dict[bytes, None] = {}

    def list_keys(self, count: int | None) -> None:
        """Looks at up to this many of those keys, or at all. At their end, they go before the changed keys."""
        if self.unlisted is None:
            return
        keys = list(islice(self.unlisted, count))
        self._listed.update((key, None) for key in keys if key is not None and key.startswith(self._prefixes))
        if count is None or len(keys) < count:
            noted, self._noted, self._listed, self.unlisted = self._noted, self._listed, {}, None
            self.note(noted)

    def fits(self, definition: Definition) -> bool:
        """Whether this is the index that a definition wants, whatever it is also called."""
        if definition is not self.definition:
            if definition != changed(self.definition, aliases=definition.aliases):
                return False
            self.definition = definition
        return True

    def note(self, keys: Iterable[bytes]) -> None:
        """These keys may have changed."""
        prefixes, noted = self._prefixes, self._noted
        for key in keys:
            if key.startswith(prefixes):
                noted.pop(key, None)
                noted[key] = None

    @property
    def waiting(self) -> int:
        """How many keys wait."""
        return len(self._noted) + len(self._next)

    def read(self, access: Access, count: int) -> None:
        """Reads up to so many of the keys that wait."""
        kind = Document if self.definition.is_json else Hash
        for _ in range(min(count, self.waiting)):
            if not self._next:
                self._next, self._noted = [*reversed(self._noted)], {}
            key = self._next.pop()
            content = access.find(key)
            value = access.scan(key) if content is not None and kind_of(content) is kind else None
            try:
                document = self._read_document(key, value) if type(value) is kind else None
            except Unfit as error:
                self.index.refuse(key, error.number, error.text)
                continue
            if document is None:
                self.index.remove(key)
            else:
                self.index.put(document)


class SearchEngine:
    """All of them.

    Attributes:
        kept: what this node keeps between commands, such as cursors.
    """

    def __init__(self, space: Keyspace) -> None:
        self.space = space
        self.kept: dict[bytes, Any] = {}
        self._indexes: dict[bytes, _Kept] = {}
        self._slots: object = None
        """Whose changes are noted: those of `Database.slots`."""

    def index(self, access: Access, definition: Definition) -> "SearchIndex":
        """An index that has all that a transaction may see.

        Raises: ClientError if that would take too long.
        """
        index, lacking = self.progress(access, definition)
        if lacking:
            done, total = len(index), len(index) + lacking
            raise ClientError(f"LOADING the index has {done} of {total} documents; try again later")
        return index

    def progress(self, access: Access, definition: Definition) -> "tuple[SearchIndex, int]":
        """The same, and how many documents it lacks if that would take too long."""
        if access.number:
            access = access.in_database(0)  # no other is searched
        self.watch()
        kept = self._kept(access, definition)
        kept.list_keys(None)
        index, config = kept.index, access.space.config
        index.affix_min, index.expansions_max = config.search_affix_min, config.search_expansions_max
        self._take_changes()
        kept.index.uses += 1
        database = self.space.databases[0]
        changed = {effect.key: None for effect in access.effects if effect.key is not None and effect.db == database.id}
        passing = [*changed, *database.due_keys(access.now_ms)]
        kept.note(passing)
        if kept.waiting > _AT_ONCE_MAX and not access.has_own_indexes():
            return kept.index, kept.waiting
        read_count = kept.waiting
        kept.read(access, read_count)
        access.space.begins_long(read_count)  # for the query
        kept.note(passing)  # whatever becomes of this transaction, the next one reads them again
        return kept.index, 0

    def work(self, access: Access, definitions: Iterable[Definition], count: int) -> bool:
        """Reads some of the keys that wait, for whichever index. Returns whether there are more."""
        self.watch()
        wanted = [self._kept(access, definition) for definition in definitions]
        self._take_changes()
        for kept in wanted:
            if kept.unlisted is not None:
                kept.list_keys(_LISTED_PER_STEP)
                return True
        waiting = [kept for kept in wanted if kept.waiting]
        if waiting:
            waiting[0].read(access, count)
        return len(waiting) > 1 or bool(waiting and waiting[0].waiting)

    def indexes(self) -> "list[SearchIndex]":
        return [kept.index for kept in self._indexes.values()]

    def retain(self, definitions: Iterable[Definition]) -> None:
        """Forgets all other indexes."""
        names = {definition.name for definition in definitions}
        for name in self._indexes.keys() - names:
            del self._indexes[name]
        if not names:
            self.space.changes, self._slots = None, None

    def watch(self) -> None:
        """Has changes noted from now on. An index that is made later has those documents in the order they came in."""
        database = self.space.databases[0]
        if self.space.changes is None or self._slots is not database.slots:
            self._indexes.clear()  # the keys are others altogether
            self._slots, self.space.changes = database.slots, Changes(database.id)

    def _take_changes(self) -> None:
        """Has every index know what has changed."""
        changes = self.space.changes
        if changes is not None and changes.keys:
            keys = changes.take()
            for kept in self._indexes.values():
                kept.note(keys)

    def _kept(self, access: Access, definition: Definition) -> _Kept:
        kept = self._indexes.get(definition.name)
        if kept is None or not kept.fits(definition):
            from makoredis.search.columns import column_of
            from makoredis.search.index import SearchIndex

            read, databases = texts_reader(definition), self.space.databases

            def texts_of(key: bytes, number: int) -> Sequence[str]:
                return read(databases[0].scan(key), number)

            kept = _Kept(definition, SearchIndex(definition, column_of, texts_of))
            kept.unlisted = self._keys(access, definition)
            kept.list_keys(_LISTED_PER_STEP)
            self._indexes[definition.name] = kept
        return kept

    def _keys(self, access: Access, definition: Definition) -> Iterator[bytes | None]:
        kind = Document if definition.is_json else Hash
        access.walk(None, kind)
        for slot in filter(None, self.space.databases[0].slots):
            for key, value in list(slot.items()):
                yield key if kind_of(value) is kind else None


def engine_of(space: Keyspace) -> SearchEngine:
    """The engine of a keyspace, made now if nobody has asked before."""
    if space.search is None:
        space.search = SearchEngine(space)
    engine = space.search
    assert isinstance(engine, SearchEngine)
    return engine


def count_indexes(space: Keyspace) -> None:
    """Tells the searched database how much memory its indexes take."""
    indexes = space.search.indexes() if isinstance(space.search, SearchEngine) else []
    size, document_count = sum([each.memory_bytes() for each in indexes]), max(map(len, indexes), default=0)
    for number, database in enumerate(space.databases):
        database.tally.index_bytes = 0 if number else size
        database.tally.indexed_count = max(database.size, document_count, 1)


def index_of(access: Access, definition: Definition) -> "SearchIndex":
    """The index of a definition, with all that the transaction may see. Raises: ClientError."""
    index = engine_of(access.space).index(access, definition)
    index.is_bounded = access.space.config.query_bytes_max > 0 and access.space.databases[0].cold_count > 0
    return index
