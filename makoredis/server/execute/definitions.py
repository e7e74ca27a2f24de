"""A transaction on keys runs on a copy of the function libraries and index definitions (docs/adr/0069).

Its changes of the copy are submitted to the metadata group once the keys are committed.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from makoredis.cluster.state.definitions import CHANGES
from makoredis.data.access import Access
from makoredis.data.effects import DeleteDefinition, DeleteLibrary, Effect
from makoredis.data.keyspace import Keyspace


def is_change(effect: object) -> bool:
    """Whether an effect, or an inverse, is on a library or an index definition."""
    return isinstance(effect, CHANGES)


@contextmanager
def lent(definitions: Keyspace, access: Access) -> Iterator[list[Effect]]:
    """Gives a transaction a copy of the definitions. Afterwards the list has its changes of them, and `access` none."""
    space, changes = access.space, list[Effect]()
    space.libraries, space.catalog = dict(definitions.libraries), dict(definitions.catalog)
    try:
        yield changes
    finally:
        space.libraries, space.catalog = {}, {}
        changes += filter(is_change, access.effects)
        if changes:
            access.effects[:] = [effect for effect in access.effects if not is_change(effect)]
            access.undo[:] = [undo for undo in access.undo if not is_change(undo)]


def apply_changes(access: Access, changes: Iterable[Effect]) -> None:
    """Applies changes that were made on a copy. Another client may have deleted the same entry meanwhile."""
    for change in changes:
        if isinstance(change, DeleteLibrary) and change.name not in access.space.libraries:
            continue
        if not isinstance(change, DeleteDefinition) or change.name in access.space.catalog:
            access.apply(change)
