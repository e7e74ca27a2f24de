"""`makoredis follow --verify`: compares a server with an RDB file of the source, key by key.

Values are compared by content, since encodings differ. Left out is what Redis does not replicate: a consumer's idle
time, consumers without pending entries, delivery counts and times, and the cached count of a HyperLogLog.
"""

import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from makoredis.client.progress import Progress
from makoredis.client.wire import Failed, Refused, Wire, ask_in_databases, database_sizes, error_text, shown
from makoredis.copying.from_redis.export import libraries_of
from makoredis.copying.loader.rdb_batches import batches_of
from makoredis.copying.loader.requests import field_deadlines
from makoredis.data.config import DataConfig
from makoredis.data.rdb.file import Entry, FileFacts, Library
from makoredis.data.rdb.payload import dump, restore
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.values import Array, Hash, List, Set, SortedSet, Stream, Value
from makoredis.server.state.takeovers import released
from resp.replies import Error, Reply

DIFFERENCES_SHOWN = 20
_HYPERLOGLOG = b"HYLL"
_CACHED_COUNT = slice(8, 16)
_REDIS_7 = 10
"""Before this RDB version, a group has no `entries-read`, and XCLAIM keeps a pending entry that the stream has lost."""


def verify(wire: Wire, path: Path, *, has_exact_deadlines: bool, allows_other_keys: bool) -> int:
    """Returns how many keys were compared.

    Args:
        has_exact_deadlines: otherwise only the presence of a deadline is compared.
        allows_other_keys: whether the server may have keys that the file does not.
    Raises: Failed with the differences, Refused, OSError.
    """
    shown_differences: list[str] = []
    count = 0
    found: Counter[int] = Counter()
    for difference in _differences(wire, path, found, released if has_exact_deadlines else bool):
        count += 1
        if count <= DIFFERENCES_SHOWN:
            shown_differences.append(difference)
    for db, size in () if allows_other_keys else database_sizes(wire).items():
        if size > found[db]:
            count += size - found[db]
            shown_differences.append(f"database {db} has {size - found[db]:,} keys that the source does not have")
    if count:
        raise Failed("\n  ".join([f"the copy differs from the source; differences: {count:,}", *shown_differences]))
    return found.total()


def _differences(wire: Wire, path: Path, found: Counter[int], compared: Callable[[int], int]) -> Iterator[str]:
    """
    Args:
        found: counts the file's keys that the server has, by database.
        compared: what is compared of a deadline.
    """
    libraries, facts = set(libraries_of(wire)), FileFacts()
    progress = Progress(sys.stderr, path.stat().st_size)
    try:
        for batch in batches_of(path, facts):
            for item in batch:
                if isinstance(item, Library) and item.source not in libraries:
                    yield f"function library {shown(item.source.splitlines()[0])}: missing or different"
            entries = [item for item in batch if isinstance(item, Entry)]
            replies = ask_in_databases(
                wire, [(entry.db, (name, entry.key)) for entry in entries for name in (b"DUMP", b"PEXPIRETIME")]
            )
            for entry, payload, deadline_ms in zip(entries, replies[::2], replies[1::2]):
                found[entry.db] += payload is not None
                if difference := _difference(entry, payload, deadline_ms, compared, facts.version):
                    yield f"{shown(entry.key)} in database {entry.db}: {difference}"
            progress.show(batch[-1].position, f"{found.total():,} keys compared")
    except BadFormat as error:
        raise Failed(f"the source's keys cannot be read: {error}") from None
    finally:
        progress.end()


def _difference(entry: Entry, payload: Reply, deadline_ms: Reply, compared: Callable[[int], int], version: int) -> str:
    for reply in (payload, deadline_ms):
        if isinstance(reply, Error):
            raise Refused(error_text(reply))
    now_ms = time.time_ns() // 1_000_000
    if not isinstance(payload, bytes) or not isinstance(deadline_ms, int):
        return "" if _has_expired(entry, now_ms) else "missing"
    value, original = (_without_expired_fields(each, now_ms) for each in (restore(payload), entry.value))
    if _content(value, version) != _content(original, version):
        return "different value"
    if compared(max(0, deadline_ms)) != compared(entry.deadline_ms):
        return "different expiry time"
    ours, theirs = ({field: compared(at) for field, at in field_deadlines(v).items()} for v in (value, original))
    return "" if ours == theirs else "different expiry times of fields"


def _has_expired(entry: Entry, now_ms: int) -> bool:
    """A standby hides such a key."""
    fields = [at for at in field_deadlines(entry.value).values() if at <= now_ms]
    return 0 < entry.deadline_ms <= now_ms or 0 < len(fields) == len(entry.value)


def _without_expired_fields(value: Value, now_ms: int) -> Value:
    """Valkey's COPY leaves those out without sending HDEL. Here they go when the deadlines are released."""
    expired = [field for field, at in field_deadlines(value).items() if released(at) <= now_ms]
    return value.without(expired) if expired and isinstance(value, Hash) else value


def _content(value: Value, version: int = _REDIS_7) -> tuple[str, object]:
    if isinstance(value, bytes | bytearray):
        text = bytearray(value)
        if text.startswith(_HYPERLOGLOG):
            del text[_CACHED_COUNT]
        return "string", text
    if isinstance(value, List):
        return "list", list(value)
    if isinstance(value, Set):
        return "set", set(value.members)
    if isinstance(value, Hash):
        return "hash", value.fields
    if isinstance(value, SortedSet):
        return "zset", value.to_dict()
    if isinstance(value, Stream):
        entries, is_old = value.range(0, value.last_id), version < _REDIS_7
        ids, groups = {id for id, _ in entries if is_old}, {}
        for name, group in value.groups.items():
            pending = {id: each.consumer for id, each in group.pending.entries.items() if not is_old or id in ids}
            groups[name] = group.last_id, None if is_old else group.entries_read, pending
        return "stream", (entries, value.last_id, groups)
    if isinstance(value, Array):
        return "array", (list(value.items()), value.cursor)
    return "module", dump(value, DataConfig())
