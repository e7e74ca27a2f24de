"""Lists a replica's keys from a cursor. As with SCAN, a key that exists all the time is listed at least once."""

from makoredis.base.record import changed
from makoredis.cluster.net.verify_messages import Cursor, Name
from makoredis.data.digest import CATALOG_DB, LIBRARIES_DB, definitions
from makoredis.data.keyspace import Keyspace

NAMES_PER_STEP = 256
IN_MEMORY, IN_LOG, IN_ROWS, IN_RUN = range(4)
"""The values of `Cursor.source`. A listing of slots has the first three in order, because a checkpoint moves keys from
the log to the rows. The listing of one run has all its keys at once."""


def next_names(space: Keyspace, cursor: Cursor) -> tuple[list[Name], Cursor | None]:
    """Returns some keys of a keyspace, and the cursor behind them; None if there are no more.

    Definitions belong to no slot, and come last.
    """
    names: list[Name] = []
    db, number, position = cursor.db, max(cursor.slot, cursor.first_slot), cursor.position
    while db < len(space.by_id):
        if len(names) >= NAMES_PER_STEP:
            return names, changed(cursor, db=db, slot=number, position=position)
        database = space.by_id[db]
        used = database.first_slot_used(number)
        if used > cursor.last_slot:
            db, number, position = db + 1, cursor.first_slot, 0
            continue
        position, keys = database.scan_slot(used, position if used == number else 0, NAMES_PER_STEP)
        names += [(db, key) for key in keys]
        number = used if position else used + 1
    return names + [(db, name) for db in (LIBRARIES_DB, CATALOG_DB) for name in definitions(space, db)], None


def has_name(space: Keyspace, name: Name) -> bool:
    """Returns whether a keyspace lists a name."""
    db, key = name
    return key in definitions(space, db) if db < 0 else space.by_id[db].stored(key) is not None
