"""XNACK: a consumer gives pending entries back, and any other one may claim them at once (Redis 8.8)."""

from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import INT64_MAX, counted, each_option, int64, ranged
from makoredis.commands.registry import command
from makoredis.commands.stream_arguments import group_of, strict_ids
from makoredis.data.access import Access
from makoredis.data.effects import StreamRelease
from makoredis.data.values.stream import StreamId, pack_id

_MODES = (b"SILENT", b"FAIL", b"FATAL")


@command("XNACK", "Releases pending messages of a consumer group, so that other consumers can claim them at once.")
def xnack(access: Access, key: bytes, name: bytes, mode: bytes, *words: bytes) -> int:
    stream, group = group_of(access, key, name)
    mode = mode.upper()
    if mode not in _MODES:
        raise ClientError("ERR mode must be SILENT, FAIL, or FATAL")
    ids, retry_count, forces = _options(words)
    counts: dict[StreamId, int] = {}
    released = 0
    for id in ids:
        pending = group.pending.get(id)
        if pending is None and not (forces and stream.find(id) is not None):
            continue
        count = counts.pop(id, 0 if pending is None else pending.delivery_count)  # an id may be named twice
        counts[id] = _count_after(mode, count) if retry_count is None else retry_count
        released += 1
    if counts:
        packed, db = [pack_id(id) for id in counts], access.database.id
        access.apply(StreamRelease(db, key, name, packed, list(counts.values()), group.last_release + 1))
    return released


def _count_after(mode: bytes, count: int) -> int:
    """SILENT does not count the last delivery, and FATAL marks an entry that no delivery will help."""
    return INT64_MAX if mode == b"FATAL" else max(0, count - 1) if mode == b"SILENT" else count


def _options(words: tuple[bytes, ...]) -> tuple[list[StreamId], int | None, bool]:
    """Returns the ids, RETRYCOUNT and FORCE, which come in any order. Raises: ClientError."""
    raw_ids: tuple[bytes, ...] = ()
    retry_count, forces = None, False
    for option, values in each_option(words, {b"IDS": counted(1), b"RETRYCOUNT": 1, b"FORCE": 0}, _unrecognized):
        if option == b"IDS":
            count = ranged(values[0], 1, INT64_MAX, ClientError("ERR numids must be a positive integer"))
            raw_ids = values[1:]
            if len(raw_ids) < count:
                raise ClientError("ERR number of IDs doesn't match numids")
        elif option == b"RETRYCOUNT":
            retry_count = int64(values[0])
            if retry_count < 0:
                raise ClientError("ERR Invalid RETRYCOUNT value, must be >= 0")
        else:
            forces = True
    if not raw_ids:
        raise ClientError("ERR syntax error, expected IDS keyword")
    return strict_ids(raw_ids), retry_count, forces


def _unrecognized(word: bytes) -> ClientError:
    return ClientError(f"ERR Unrecognized XNACK option '{printable(word)}'")
