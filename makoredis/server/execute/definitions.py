"""A transaction on keys runs on a copy of the function libraries and index definitions (docs/adr/0069).

Its changes of the copy are submitted to the metadata group once the keys are committed.
"""

from collections.abc import Iterable

from makoredis.base.errors import ClientError
from makoredis.base.levels import SEEN_DEFINITIONS
from makoredis.base.record import changed
from makoredis.cluster.node import Node
from makoredis.cluster.state.definitions import CHANGES
from makoredis.data.access import Access
from makoredis.data.effects import DeleteDefinition, DeleteLibrary, Effect, PutDefinition, PutLibrary
from makoredis.data.keyspace import Keyspace
from makoredis.search.catalog import index_entry
from makoredis.server.sessions.request import Request
from makoredis.txn.shard.definition_times import DefinitionTimes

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


def seen_version(node: Node) -> int:
    """Returns the version of the definitions that a transaction on this node sees, for `Log.seen_ts`."""
    return node.definitions_ts() if node.levels.active >= SEEN_DEFINITIONS else 0


def note_changes(node: Node, request: Request, changes: list[Effect]) -> None:
    """Adds a run's changes of its copy to the request's result."""
    if changes:
        notes = request.own_notes()
        request.notes = changed(notes, definitions=notes.definitions + changes, definitions_ts=seen_version(node))


def apply_changes(access: Access, changes: Iterable[Effect], times: DefinitionTimes, seen_ts: int) -> None:
    """Applies changes that were made on a copy, except to definitions that others have changed since.

    Raises: ClientError if that is no longer known, or if a change would be lost. The caller then rolls back.
    """
    if 0 < seen_ts < times.floor:
        raise ClientError(_TOO_LATE)
    for change in changes:
        if seen_ts and times.has_changed(change, seen_ts):
            if not _may_skip(access.space, change):
                raise ClientError(_TOO_LATE)
            continue
        if isinstance(change, DeleteLibrary) and change.name not in access.space.libraries:
            continue
        if not isinstance(change, DeleteDefinition) or change.name in access.space.catalog:
            access.apply(change)


def _may_skip(space: Keyspace, change: Effect) -> bool:
    """Returns whether an overtaken change counts as done: it would change nothing, or it drops a former index."""
    if isinstance(change, PutLibrary):
        return space.libraries.get(change.name) == change.source
    if isinstance(change, PutDefinition):
        return space.catalog.get(change.name) == change.content
    if isinstance(change, DeleteDefinition):  # a dictionary that was changed still has the deleted words
        return change.name.startswith(index_entry(b"")) or change.name not in space.catalog
    return not isinstance(change, DeleteLibrary) or change.name not in space.libraries
