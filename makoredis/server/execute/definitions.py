"""A transaction on keys runs on a copy of the function libraries and index definitions (docs/adr/0278).

Its changes of the copy are submitted to the metadata group once the keys are committed.
"""

from collections.abc import Iterable

from makoredis.base.errors import ClientError
from makoredis.base.record import changed
from makoredis.cluster.checkpoints.definitions import CHANGES
from makoredis.cluster.node import Node
from makoredis.data.access import Access
from makoredis.data.effects import DeleteDefinition, DeleteLibrary, Effect, PutDefinition, PutLibrary
from makoredis.data.keyspace import Keyspace
from makoredis.search.catalog import decode_dictionary, dictionary_entry, encode_dictionary
from makoredis.server.sessions.request import Request
from makoredis.txn.replica.definition_times import DefinitionTimes, name_of

_TOO_LATE = "UNKNOWN the keys were changed, but the change of functions or indexes came too late"


def is_change(effect: object) -> bool:
    """Whether an effect, or an inverse, is on a library or an index definition."""
    return isinstance(effect, CHANGES)


class lent:
    """Gives a transaction a copy of the definitions. Afterwards the list has its changes of them, and `access` none."""

    def __init__(self, definitions: Keyspace, access: Access) -> None:
        self._definitions = definitions
        self._access = access
        self._changes: list[Effect] = []

    def __enter__(self) -> list[Effect]:
        space, definitions = self._access.space, self._definitions
        space.libraries, space.catalog = dict(definitions.libraries), dict(definitions.catalog)
        return self._changes

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        access = self._access
        access.space.libraries, access.space.catalog = {}, {}
        self._changes += filter(is_change, access.effects)
        if self._changes:
            access.effects[:] = [effect for effect in access.effects if not is_change(effect)]
            access.undo[:] = [undo for undo in access.undo if not is_change(undo)]


def seen_dictionaries(node: Node, deleted: list[bytes]) -> dict[bytes, bytes]:
    """Returns the dictionaries among some entries of the catalog, for `Log.dictionaries`."""
    catalog = node.definitions().catalog
    return {name: catalog[name] for name in deleted if name.startswith(dictionary_entry(b"")) and name in catalog}


def note_changes(node: Node, request: Request, changes: list[Effect]) -> None:
    """Adds a run's changes of its copy to the request's result."""
    if changes:
        notes = request.own_notes()
        changes = notes.definitions + changes
        seen = seen_dictionaries(node, [change.name for change in changes if isinstance(change, DeleteDefinition)])
        request.set_notes(changed(notes, definitions=changes, definitions_ts=node.definitions_ts(), dictionaries=seen))


def apply_changes(
    access: Access, changes: Iterable[Effect], times: DefinitionTimes, seen_ts: int, dictionaries: dict[bytes, bytes]
) -> None:
    """Applies changes that were made on a copy, except to definitions that others have changed since.

    An overtaken deletion leaves a newer index. Of a dictionary it removes the words that it saw.

    Raises: ClientError if that is no longer known, or if a change would be lost. The caller then rolls back.
    """
    if 0 < seen_ts < times.floor:
        raise ClientError(_TOO_LATE)
    space, overtaken = access.space, times.since(seen_ts) if seen_ts else {}
    for change in changes:
        name = name_of(change)
        if name not in overtaken:
            if not isinstance(change, (DeleteLibrary, DeleteDefinition)) or not _is_done(space, change):
                access.apply(change)
        elif isinstance(change, DeleteDefinition):
            if change.name in dictionaries and not overtaken[name]:  # after a deletion, all its words are newer
                _remove_words(access, change.name, dictionaries[change.name])
        elif not _is_done(space, change):
            raise ClientError(_TOO_LATE)


def _remove_words(access: Access, entry: bytes, seen: bytes) -> None:
    content = access.space.catalog.get(entry)
    if content is not None:
        left = sorted(set(decode_dictionary(content)).difference(decode_dictionary(seen)))
        access.apply(PutDefinition(entry, encode_dictionary(left)) if left else DeleteDefinition(entry))


def _is_done(space: Keyspace, change: Effect) -> bool:
    """Returns whether a change would change nothing."""
    if isinstance(change, PutLibrary):
        return space.libraries.get(change.name) == change.source
    if isinstance(change, PutDefinition):
        return space.catalog.get(change.name) == change.content
    if isinstance(change, DeleteDefinition):
        return change.name not in space.catalog
    return isinstance(change, DeleteLibrary) and change.name not in space.libraries
