"""XDELEX and XACKDEL: deleting entries with a word on the consumer groups that refer to them, as of Redis 8.2.

A group refers to an entry that it has not read yet, or that is pending in it. `KEEPREF` deletes whatever groups do,
`DELREF` makes them forget the entry too, and `ACKED` deletes only what no group refers to. XADD and XTRIM trim so too.
"""

from collections.abc import Iterable, Iterator
from itertools import islice

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX, SYNTAX_ERROR, counted, each_option, ranged
from makoredis.commands.publishing import publish
from makoredis.commands.registry import command
from makoredis.commands.stream_arguments import strict_ids
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import StreamDelete, StreamDeletePending, StreamTrim
from makoredis.data.values import Stream
from makoredis.data.values.stream import ID_MAX, StreamId, pack_id
from resp.replies import Reply

DROP, ACKED = b"DELREF", b"ACKED"
POLICIES = frozenset((b"KEEPREF", DROP, ACKED))
_OPTIONS = {**dict.fromkeys(POLICIES, 0), b"IDS": counted(1)}

_ABSENT, _DELETED, _REFERRED_TO = -1, 1, 2
_COUNT_NOT_POSITIVE = ClientError("ERR Number of IDs must be a positive integer")
_COUNT_WRONG = ClientError("ERR The `numids` parameter must match the number of arguments")


@command("XDELEX", "Deletes messages from a stream, with a choice of what becomes of references in consumer groups.")
def xdelex(access: Access, key: bytes, *rest: bytes) -> Reply:
    policy, ids = _arguments(rest)
    stream = access.stream(key)
    if stream is None:
        return [_ABSENT] * len(ids)
    present = {id for id in ids if stream.find(id) is not None}
    results = _delete(access, key, stream, policy, list(dict.fromkeys(ids)))
    replies: list[Reply] = []
    for id in ids:
        replies.append(results[id] if id in present or results[id] == _REFERRED_TO else _ABSENT)
        if results[id] == _DELETED:
            present.discard(id)  # it may be named twice
    return replies


@command("XACKDEL", "Acknowledges messages for a consumer group, and deletes them as XDELEX does.")
def xackdel(access: Access, key: bytes, name: bytes, *rest: bytes) -> Reply:
    policy, ids = _arguments(rest)
    stream = access.stream(key)
    group = None if stream is None else stream.groups.get(name)
    if stream is None or group is None:
        return [_ABSENT] * len(ids)
    pending = [id for id in dict.fromkeys(ids) if id in group.pending]
    if pending:
        access.apply(StreamDeletePending(access.database.id, key, name, [pack_id(id) for id in pending]))
    results = _delete(access, key, stream, policy, pending)
    return [results.pop(id, _ABSENT) for id in ids]


def _arguments(words: tuple[bytes, ...]) -> tuple[bytes, list[StreamId]]:
    """`[KEEPREF|DELREF|ACKED] IDS numids id …`, in any order → the policy and the ids."""
    policy = b""
    ids: list[StreamId] = []
    for option, values in each_option(words, _OPTIONS):
        if option == b"IDS":
            if ranged(values[0], 1, INT64_MAX, _COUNT_NOT_POSITIVE) >= len(values):
                raise _COUNT_WRONG
            ids = strict_ids(values[1:])
        elif policy:
            raise SYNTAX_ERROR
        else:
            policy = option
    if not ids:
        raise SYNTAX_ERROR
    return policy, ids


def _delete(access: Access, key: bytes, stream: Stream, policy: bytes, ids: list[StreamId]) -> dict[StreamId, int]:
    """Deletes those of the entries that are there and may go. Returns by id what to answer."""
    free = set(_unreferred(stream, sorted(ids)) if policy == ACKED else ids)
    gone = [id for id in ids if id in free and stream.find(id) is not None]
    if gone:
        access.apply(StreamDelete(access.database.id, key, [pack_id(id) for id in gone]))
        access.notify(events.STREAM, b"xdel", key)
    if policy == DROP:
        _drop_references(access, key, stream, ids)
    return {id: _DELETED if id in free else _REFERRED_TO for id in ids}


def trim_entries(access: Access, key: bytes, stream: Stream, policy: bytes, count: int, among: int) -> int:
    """Removes the `count` oldest entries; if only some may go, so many of the `among` oldest. Returns how many went."""
    ids: list[StreamId] = []
    if policy == ACKED and stream.groups:
        ids = list(islice(_unreferred(stream, islice(_ids(stream), among)), count))
        count = len(ids)
        if ids:
            access.apply(StreamDelete(access.database.id, key, [pack_id(id) for id in ids]))
    else:
        if policy == DROP:
            ids = list(islice(_ids(stream), count))
        access.apply(StreamTrim(access.database.id, key, count))
        if access.space.config.is_followed:
            publish(access, key, [b"XTRIM", key, b"MAXLEN", b"%d" % stream.length])
        _drop_references(access, key, stream, ids)
    if count:
        access.notify(events.STREAM, b"xtrim", key)
    return count


def _drop_references(access: Access, key: bytes, stream: Stream, ids: list[StreamId]) -> None:
    """Makes all groups forget that entries are pending."""
    for name, group in stream.groups.items() if ids else ():
        pending = [pack_id(id) for id in ids if id in group.pending]
        if pending:
            access.apply(StreamDeletePending(access.database.id, key, name, pending))


def _ids(stream: Stream) -> Iterator[StreamId]:
    for node in stream.all_nodes():
        yield from node.ids()


def _unreferred(stream: Stream, ids: Iterable[StreamId]) -> Iterator[StreamId]:
    """Those of ascending ids that no group refers to."""
    groups = stream.groups.values()
    last = min((group.last_id for group in groups), default=ID_MAX)
    for id in ids:
        if id > last:
            return
        if not any(id in group.pending for group in groups):
            yield id
