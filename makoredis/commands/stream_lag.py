"""How many entries a consumer group has read, and how many it has yet to read, as Redis 8 counts them.

The counter is exact while no entry ahead of the group is removed. Otherwise it is found again from the stream's ends.
"""

from makoredis.data.values.stream import Stream, StreamId
from makoredis.data.values.stream_group import UNKNOWN_READ, Group, incremented


def entries_read_after(stream: Stream, group: Group, ids: list[StreamId]) -> int:
    """Returns the group's counter after these entries are delivered."""
    read, last, first = group.entries_read, group.last_id, stream.first_entry_id
    for id in ids:
        if read != UNKNOWN_READ and last >= first and not _has_gap_from(stream, last):
            read = incremented(read)
        elif stream.entries_added:
            read = _entries_up_to(stream, id)
        last = id
    return read


def lag(stream: Stream, group: Group) -> int | None:
    """Returns None if it cannot be told."""
    if not stream.entries_added or not stream.length:
        return 0
    if max(group.last_id, stream.max_deleted_id) < stream.first_entry_id:
        return stream.length
    if group.entries_read != UNKNOWN_READ and not _has_gap_from(stream, group.last_id):
        return stream.entries_added - group.entries_read
    read = _entries_up_to(stream, group.last_id)
    return None if read == UNKNOWN_READ else stream.entries_added - read


def _has_gap_from(stream: Stream, id: StreamId) -> bool:
    return stream.max_deleted_id != 0 and id <= stream.max_deleted_id


def _entries_up_to(stream: Stream, id: StreamId) -> int:
    return UNKNOWN_READ if 0 < id < stream.max_deleted_id else stream.entries_before(id)
