"""The full copy with which a standby begins: a snapshot of the feed, written by the restore's loader.

Keys whose deadline has passed are copied too. The source may have renewed them since, and sends DEL if it has not.
"""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import cast

from makoredis.base.record import changed
from makoredis.client.wire import Failed, Words, database_sizes
from makoredis.copying.feed.feed import SET_TAKEOVERS, Feed, Snapshot
from makoredis.copying.from_redis.verify import verify
from makoredis.copying.loader.bulk import Bulk, Item, entries_of
from makoredis.copying.loader.load import Existing, Load
from makoredis.copying.loader.target import Target
from makoredis.copying.standby.connection import Standby
from makoredis.copying.standby.users import Users
from makoredis.copying.standby.writer import Writer
from makoredis.data.keyspace import Keyspace
from makoredis.server.state.takeovers import STANDBY_COPY
from makoredis.server.transfer.rdb_file import write_file
from makoredis.server.transfer.standby import Mark
from makoredis.server.transfer.standby_position import POSITION_KEY


def copy(feed: Feed, standby: Standby, mark: Mark, users: Users, *, refusal: str) -> int:
    """Returns the number of keys. The target is unchanged unless it can take them.

    Args:
        refusal: the remedy with which a target that has data is refused; if it is empty, that data is deleted.
    Raises: Failed, Refused, OSError.
    """
    with closing(Target(standby.address, standby.patience_seconds)) as target:
        _check_empty(target, refusal)
        users.check_protection()
        feed.start(None)
        with feed.snapshot() as snapshot:
            if any(each.kind == STANDBY_COPY for each in feed.copies()):
                raise Failed(f"{mark.source} is a standby without a complete copy")
            load, definitions = Load(target, Existing.FLUSHED), snapshot.definitions
            commands: list[Words] = [
                (b"FLUSHALL",),
                (b"FUNCTION", b"FLUSH"),
                *((b"MAKO", b"DEFINE", name, b"") for name in _definitions(target)),
                *((b"FUNCTION", b"LOAD", b"REPLACE", source) for source in definitions.libraries.values()),
                *((b"MAKO", b"DEFINE", name, content) for name, content in definitions.catalog.items()),
            ]
            load.inspect(_items(snapshot))
            load.check([*commands, (b"SET", POSITION_KEY, b"")])
            _check_empty(target, refusal)  # clients may have written during a long download
            standby.set_mark(changed(mark, is_copying=True))
            target.close()  # the next connection may write
            users.copy()  # before there is data to protect
            target.fence_with(lambda: standby.set_mark(standby.mark))  # a hung node may still forward an attempt
            for words in commands:
                target.ask(*words)
            with closing(Writer(standby, standby.patience_seconds)) as writer:
                writer.define((SET_TAKEOVERS, feed.takeovers or b""))
            load.write(load.requests(_items(snapshot)))
    with closing(Writer(standby, standby.patience_seconds)) as writer:
        writer.commit([], feed.position)
    standby.set_mark(changed(standby.mark, is_copying=False))
    return load.total


def _check_empty(target: Target, refusal: str) -> None:
    if not refusal:
        return
    keys = sum(database_sizes(target.wire()).values())
    others = len(cast(list[object], target.ask(b"FUNCTION", b"LIST"))) + len(_definitions(target))
    if keys or others:
        has = f"{keys:,} keys, and {others:,} function libraries or indexes"
        raise Failed(f"{target.address.place} has {has}; {refusal}")


def _definitions(target: Target) -> list[bytes]:
    return cast(list[bytes], target.ask(b"MAKO", b"DEFINITIONS"))[::2]


def _items(snapshot: Snapshot) -> Iterator[Item]:
    for piece in snapshot.items():
        for item in piece:
            if isinstance(item, Bulk):
                item = item.where([not key.startswith(POSITION_KEY) for key in item.keys])
            if item.keys if isinstance(item, Bulk) else not item.key.startswith(POSITION_KEY):
                yield item


def compare(snapshot: Snapshot, standby: Standby, path: Path) -> int:
    """With a standby that is at the snapshot's moment. Returns the number of keys. Raises: Failed, Refused, OSError."""
    definitions = Keyspace(1)
    definitions.libraries.update(snapshot.definitions.libraries)
    keys = ((each.db, each.key, each.value, each.deadline_ms) for each in entries_of(_items(snapshot)))
    with path.open("wb") as file:
        count = write_file(file, definitions, keys)
    with closing(Target(standby.address, standby.patience_seconds)) as target:
        verify(target.wire(), path, has_exact_deadlines=True, allows_other_keys=True)
        if (size := sum(target.repeatable(database_sizes).values()) - 1) != count:  # one is the position
            raise Failed(f"the copy has {size:,} keys, and the source {count:,}")
    return count
