"""The indexes of one keyspace, kept up with its changes.

Whoever changes keys only notes which (`Keyspace.changes`). They are read again before the next query, or in the
background, whichever comes first, so a write costs next to nothing more and a query sees all that it may see: what its
own transaction has changed, too. What is taken back later is noted again. A deadline that passes is no change of a
key, so each index knows until when it has read its own documents right (`validity`).

A query that would have to read many documents first is refused with `BEHIND`. Its client's node retries it, while the
background job catches up.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from makoredis.base.errors import BadValue, ClientError
from makoredis.base.record import changed
from makoredis.commands.search.documents import Unfit, reader_of, texts_reader, type_of_documents
from makoredis.commands.search.validity import Validity
from makoredis.data.access import Access
from makoredis.data.changes import Changes
from makoredis.data.keyspace import Keyspace, kind_of
from makoredis.data.values import Hash, Value
from makoredis.search.definition import Definition

if TYPE_CHECKING:
    from makoredis.search.index import SearchIndex

BEHIND: Final = "LOADING the index has"
"""Begins the error of a query that has to wait. Only nodes before version 0.6 pass it on to a client."""
ROOM: Final = 256
"""Writers may be this many documents ahead of the indexes, and one request more."""
_AT_ONCE_MAX: Final = 2 * ROOM
"""A query reads up to this many documents first."""
_SHOWN_MIN: Final = 20_000
"""FT.INFO shows the progress of a build that lacks more documents than this, and otherwise waits as a query does."""
_LISTED_PER_STEP = 1000


class _Kept:
    """An index, and the keys that it has still to read, oldest change first."""

    def __init__(self, definition: Definition, index: "SearchIndex") -> None:
        self.definition = definition
        self.index = index
        self.kind = type_of_documents(definition)
        self.is_building = True
        """Whether it has never been current."""
        self.is_awaited = False
        """Whether a query has been refused since it was last current."""
        self.asked_ms = 0
        """The time of the latest query that had to wait. The job reads as of that, if its own clock lags."""
        self.validity = Validity()
        self._noted: dict[bytes, None] = {}
        self._next: list[bytes] = []
        """Those that were noted before, the newest first."""
        self._prefixes = tuple(definition.prefixes)
        self._read_document = reader_of(definition)
        named = [each.identifier for each in definition.attributes]
        self._fields = None if definition.filter else [*named, definition.score_field, definition.language_field]
        """The fields of a hash that a document is made of; None: any."""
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

    @property
    def lacking(self) -> int:
        """How many keys it is known to lack, also while they are listed."""
        return self.waiting + len(self._listed)

    @property
    def is_current(self) -> bool:
        return self.unlisted is None and not self.waiting

    def read(self, access: Access, count: int) -> None:
        """Reads up to so many of the keys that wait."""
        if count >= self.waiting:
            self.is_building = self.is_awaited = False
            self.asked_ms = 0
        for _ in range(min(count, self.waiting)):
            if not self._next:
                self._next, self._noted = [*reversed(self._noted)], {}
            self._update(access, self._next[-1])
            self._next.pop()  # only now, because a read from the disk may fail

    def _update(self, access: Access, key: bytes) -> None:
        self.validity.note_reading(access, key)
        try:
            value = self._value(access, key)
            document = self._read_document(key, value) if type(value) is self.kind else None
        except Unfit as error:
            self.index.refuse(key, error.number, error.text)
        except BadValue as error:
            self.index.refuse(key, 0, str(error))
        else:
            if document is None:
                self.index.remove(key)
            else:
                self.index.put(document)

    def _value(self, access: Access, key: bytes) -> Value | None:
        content = access.find(key)
        if isinstance(content, Hash) and self.kind is Hash:
            return access.unexpired(content, self._fields)
        return access.scan(key) if content is not None and kind_of(content) is self.kind else None


class SearchEngine:
    """All of them.

    Attributes:
        kept: what this node keeps between commands, such as cursors.
        room: how many more documents writers may change before they have to wait. They subtract their own. Two
            documents that are read make room for one, so a backlog shrinks under any load.
    """

    def __init__(self, space: Keyspace) -> None:
        self.space = space
        self.kept: dict[bytes, Any] = {}
        self.room = float(ROOM)
        self._indexes: dict[bytes, _Kept] = {}
        self._by_prefix: dict[int, dict[bytes, list[_Kept]]] = {}
        """The indexes by the length of a prefix, and by that prefix."""
        self._busy: dict[_Kept, None] = {}
        """The indexes that may have keys to list or to read, in the order in which `work` serves them."""
        self._sizes: dict[_Kept, tuple[int, int]] = {}
        """The bytes and documents of the indexes that have not been used since they were measured."""
        self._wanted: Iterable[Definition] | None = None
        """The definitions that `work` has found an index for, as long as the indexes are the same."""
        self._identity: object = None
        """Whose changes are noted: those of this `Database.identity`."""

    def index(self, access: Access, definition: Definition) -> "SearchIndex":
        """An index that has all that a transaction may see. Raises: ClientError, as `current` does."""
        return self.current(access, definition).index

    def current(self, access: Access, definition: Definition, *, shows_progress: bool = False) -> _Kept:
        """Returns an index that has all that a transaction may see.

        Args:
            shows_progress: whether an index that is far from built is returned as it is.

        Raises: ClientError with `BEHIND`, and sets `access.lacks_index`, if the request had better wait for the job.
        """
        view = searched(access)
        self.watch()
        kept = self._kept(view, definition)
        index, config, database = kept.index, access.space.config, self.space.databases[0]
        index.affix_min, index.expansions_max = config.search_affix_min, config.search_expansions_max
        if config.has_peers:  # it may have had none when the index was made
            index.break_ties_by_key()
        self._take_changes(access)
        # The job knows nothing of a definition, or a whole database, that this transaction has changed.
        may_wait = access.may_await_index and all(effect.key is not None for effect in access.effects)
        if not may_wait:
            kept.list_keys(None)
        if shows_progress and kept.is_building and kept.lacking > _SHOWN_MIN and not access.has_own_indexes():
            return kept
        # In a workspace a swap changes the ids, so an effect on any database may be on this one's keys.
        is_any, id = access.has_own_indexes(), database.id
        changed = {each.key: None for each in access.effects if each.key is not None and (is_any or each.db == id)}
        passing = [*changed, *database.marked]
        kept.note(kept.validity.take_ended(view))
        if may_wait and (kept.unlisted is not None or kept.waiting > _AT_ONCE_MAX + len(passing)):
            kept.is_awaited = access.lacks_index = True
            kept.asked_ms = access.now_ms
            self._busy = {kept: None} | self._busy
            raise ClientError(f"{BEHIND} {len(index)} of {len(index) + kept.lacking} documents; try again later")
        index.uses += 1
        self._sizes.pop(kept, None)
        kept.note([*kept.validity.take_premature(view), *passing])
        try:
            kept.read(view, kept.waiting)
        finally:
            kept.note(passing)  # whatever becomes of this transaction, the next one reads them again
            self._busy[kept] = None
        return kept

    def work(self, access: Access, definitions: Iterable[Definition], count: int) -> bool:
        """Lists or reads some of the keys that wait, for whichever index. Returns whether there are more."""
        self.watch()
        if definitions is not self._wanted:
            for definition in definitions:
                self._kept(access, definition)
            self._wanted = definitions
        self._take_changes(access)
        kept = next(iter(self._busy), None)
        if kept is not None:
            self._sizes.pop(kept, None)
            self.room = min(float(ROOM), self.room + count / 2)
            if kept.unlisted is not None:
                kept.list_keys(_LISTED_PER_STEP)
            else:
                view = access.in_database(0)
                view.now_ms = max(access.now_ms, kept.asked_ms)
                kept.read(view, count)
            if not kept.is_awaited or kept.is_current:  # a long build must not hold up the other indexes
                del self._busy[kept]
            if not kept.is_current:
                self._busy[kept] = None
        if not self._busy:
            self.room = float(ROOM)
        return bool(self._busy)

    def is_urgent(self) -> bool:
        """Returns whether a query or a writer waits for `work`, or would have to."""
        behind = (kept.is_awaited or (kept.waiting > ROOM and not kept.is_building) for kept in self._busy)
        return self.room <= 0 or any(behind)

    def covering(self, key: bytes) -> list[_Kept]:
        """Returns the indexes that have a prefix of a key."""
        return [kept for length, table in self._by_prefix.items() for kept in table.get(key[:length], ())]

    def indexes(self) -> "list[SearchIndex]":
        return [kept.index for kept in self._indexes.values()]

    def sizes(self) -> Iterable[tuple[int, int]]:
        """Returns the bytes and the number of documents of each index."""
        for kept in self._indexes.values() if len(self._sizes) < len(self._indexes) else ():
            if kept not in self._sizes:
                self._sizes[kept] = kept.index.memory_bytes() + kept.validity.memory_bytes(), len(kept.index)
        return self._sizes.values()

    def retain(self, definitions: Iterable[Definition]) -> None:
        """Forgets all other indexes."""
        if definitions is self._wanted:
            return
        names = {definition.name for definition in definitions}
        for name in self._indexes.keys() - names:
            self._drop(name)
        if not names:
            self.space.changes, self._identity, self.room = None, None, float(ROOM)

    def watch(self) -> None:
        """Has changes noted from now on. An index that is made later has those documents in the order they came in."""
        database = self.space.databases[0]
        if self.space.changes is None or self.space.changes.has_gap or self._identity is not database.identity:
            self._indexes, self._by_prefix, self._busy, self._sizes = {}, {}, {}, {}  # the keys are others
            self._wanted = None
            self._identity, self.space.changes = database.identity, Changes(database.id)

    def _take_changes(self, access: Access) -> None:
        """Tells each changed key to the indexes that cover it, unless it neither is nor was a document.

        Behind a transaction's own effects that cannot be told, because they may be rolled back.
        """
        changes, database = self.space.changes, self.space.databases[0]
        for key in changes.take() if changes is not None and changes.keys else ():
            for kept in self.covering(key):
                content, index = database.stored(key), kept.index
                is_document = content is not None and kind_of(content) is kept.kind
                was_document = key in index.places or key in index.refusals or key in kept.validity
                if is_document or was_document or access.effects:
                    kept.note((key,))
                    self._busy[kept] = None

    def _drop(self, name: bytes) -> None:
        kept, self._wanted = self._indexes.pop(name), None
        self._busy.pop(kept, None)
        self._sizes.pop(kept, None)
        for prefix in kept.definition.prefixes:
            table = self._by_prefix[len(prefix)]
            table[prefix].remove(kept)
            if not table[prefix]:
                del table[prefix]
            if not table:
                del self._by_prefix[len(prefix)]

    def _kept(self, access: Access, definition: Definition) -> _Kept:
        kept = self._indexes.get(definition.name)
        if kept is None or not kept.fits(definition):
            from makoredis.search.index import SearchIndex

            read, databases = texts_reader(definition), self.space.databases

            def texts_of(key: bytes, number: int) -> Sequence[str]:
                return read(databases[0].scan(key), number)

            kept = _Kept(definition, SearchIndex(definition, texts_of))
            if access.space.config.has_peers:
                kept.index.break_ties_by_key()
            kept.unlisted = self._keys(access, definition)
            kept.list_keys(_LISTED_PER_STEP)
            if definition.name in self._indexes:
                self._drop(definition.name)
            self._indexes[definition.name], self._busy[kept], self._wanted = kept, None, None
            for prefix in definition.prefixes:
                self._by_prefix.setdefault(len(prefix), {}).setdefault(prefix, []).append(kept)
        return kept

    def _keys(self, access: Access, definition: Definition) -> Iterator[bytes | None]:
        kind = type_of_documents(definition)
        access.walk(None, kind)
        database = self.space.databases[0]
        for number in database.used_slots():
            for key, its_kind in database.kinds(number):
                yield key if its_kind is kind else None


def searched(access: Access) -> Access:
    """Returns a transaction's view of database 0, which is the only one that has indexes."""
    return access.in_database(0) if access.number else access


def engine_of(space: Keyspace) -> SearchEngine:
    """The engine of a keyspace, made now if nobody has asked before."""
    if space.search is None:
        space.search = SearchEngine(space)
    engine = space.search
    assert isinstance(engine, SearchEngine)
    return engine


def count_indexes(space: Keyspace) -> None:
    """Tells the searched database how much memory its indexes take."""
    if not isinstance(space.search, SearchEngine):
        return
    sizes = space.search.sizes()
    size, document_count = sum([each[0] for each in sizes]), max([each[1] for each in sizes], default=0)
    for number, database in [(0, space.databases[0]), *space.used_by_number()]:
        database.tally.index_bytes = 0 if number else size
        database.tally.indexed_count = max(database.size, document_count, 1)


def index_of(access: Access, definition: Definition) -> "SearchIndex":
    """The index of a definition, with all that the transaction may see. Raises: ClientError."""
    index = engine_of(access.space).index(access, definition)
    index.is_bounded = access.space.config.query_bytes_max > 0 and access.space.databases[0].cold_count > 0
    return index
