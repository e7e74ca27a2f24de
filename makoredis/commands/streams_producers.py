"""Idempotent producers of a stream: the options IDMP and IDMPAUTO of XADD, XCFGSET and XIDMPRECORD (Redis 8.6).

A record is part of its stream and is logged with its entry, so a retry finds it after a failover too.
"""

import struct
from collections.abc import Sequence

from xxhash import xxh3_128_intdigest

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import each_option, int64
from makoredis.commands.keys import NO_SUCH_KEY
from makoredis.commands.registry import command
from makoredis.commands.stream_arguments import strict_id
from makoredis.data.access import Access
from makoredis.data.effects import StreamConfigure, StreamCountDuplicate, StreamForget, StreamRemember
from makoredis.data.values.stream import SEQUENCE_BITS, Stream, StreamId, pack_id
from makoredis.data.values.stream_producers import DURATION_MAX_SECONDS, SIZE_MAX
from resp.replies import OK, Reply

FORGOTTEN_AT_ONCE = 16
"""Each addition removes up to this many expired records, which is more than it makes."""
GRACE_MS = 1300
"""A record counts for this much longer than its stream's duration. Redis removes expired records once a second, and
as a replica it refuses a new record for an idempotent id until then. The rest allows for its clock and its load."""
_LIMITS = {b"IDMP-DURATION": (DURATION_MAX_SECONDS, "seconds"), b"IDMP-MAXSIZE": (SIZE_MAX, "entries")}
_WORD = 2**64 - 1


def automatic_id(fields: Sequence[bytes]) -> bytes:
    """Returns the idempotent id that IDMPAUTO gives an entry. The order of the fields does not count.

    It is Redis's function, because records go into dumps and come from them.
    """
    sums, xors = [0, 0], [0, 0]
    for name, content in zip(fields[::2], fields[1::2]):
        digest = xxh3_128_intdigest(name + struct.pack("<q", len(name)) + content)
        for half, word in enumerate((digest & _WORD, digest >> 64)):
            sums[half], xors[half] = sums[half] + word, xors[half] ^ word
    return struct.pack("<QQ", *[(total ^ (other << 1 | other >> 63)) & _WORD for total, other in zip(sums, xors[::-1])])


def expiry_ms(access: Access) -> int:
    """Returns the time by which a transaction judges whether a record has expired."""
    return max(0, access.now_ms - GRACE_MS)


def duplicate_of(access: Access, key: bytes, stream: Stream, producer: bytes, idempotent_id: bytes) -> StreamId | None:
    """Returns the entry that an idempotent id has already added, and counts the duplicate."""
    producers = stream.producers
    id = None if producers is None else producers.find(producer, idempotent_id, expiry_ms(access))
    if id is not None:
        access.apply(StreamCountDuplicate(access.database.id, key))
    return id


def is_known(stream: Stream | None, producer: bytes, idempotent_id: bytes, id: StreamId) -> bool:
    """Returns whether a record had not expired at the time of an entry's id."""
    producers = None if stream is None else stream.producers
    return producers is not None and producers.find(producer, idempotent_id, id >> SEQUENCE_BITS) is not None


def remember(access: Access, key: bytes, producer: bytes, idempotent_id: bytes, id: StreamId) -> None:
    """Records an entry of a stream that exists."""
    stream, db = _existing(access, key), access.database.id
    if stream.producers is None:
        access.apply(StreamConfigure(db, key, *_limits_of(access, stream)))
    access.apply(StreamRemember(db, key, producer, idempotent_id, pack_id(id)))


def forget_expired(access: Access, key: bytes, stream: Stream) -> None:
    """Removes some of a stream's expired records."""
    if stream.producers is not None and stream.producers.has_expired(expiry_ms(access)):
        access.apply(StreamForget(access.database.id, key, expiry_ms(access), FORGOTTEN_AT_ONCE))


def _existing(access: Access, key: bytes) -> Stream:
    stream = access.stream(key)
    if stream is None:
        raise NO_SUCH_KEY
    return stream


def _limits_of(access: Access, stream: Stream) -> tuple[int, int]:
    if stream.producers is None:
        return access.space.config.stream_idmp_duration_seconds, access.space.config.stream_idmp_size_max
    return stream.producers.duration_seconds, stream.producers.size_max


@command("XCFGSET", "Sets how long and how many idempotent IDs a stream remembers. A change makes it forget all.")
def xcfgset(access: Access, key: bytes, *words: bytes) -> Reply:
    stream, given = _existing(access, key), dict[bytes, int]()
    for option, (raw,) in each_option(words, dict.fromkeys(_LIMITS, 1)):
        maximum, unit = _LIMITS[option]
        if option in given:
            raise ClientError(f"ERR {option.decode()} specified multiple times")
        given[option] = int64(raw)
        if not 1 <= given[option] <= maximum:
            raise ClientError(f"ERR {option.decode()} must be between 1 and {maximum} {unit}")
    if not given:
        raise ClientError("ERR At least one parameter must be specified")
    old = _limits_of(access, stream)
    new = given.get(b"IDMP-DURATION", old[0]), given.get(b"IDMP-MAXSIZE", old[1])
    if new != old or stream.producers is None:
        access.apply(StreamConfigure(access.database.id, key, *new))
    return OK


@command("XIDMPRECORD", "An internal command for replicating the idempotent ID of a stream's message.")
def xidmprecord(access: Access, key: bytes, producer: bytes, idempotent_id: bytes, raw_id: bytes) -> Reply:
    id = strict_id(raw_id)
    if not producer or not idempotent_id:
        raise ClientError(f"ERR {'idempotent' if producer else 'producer'} ID must be non-empty")
    stream = _existing(access, key)
    if stream.find(id) is None:
        raise ClientError("ERR No such message in stream")
    now_ms = max(access.now_ms, id >> SEQUENCE_BITS)  # the clock of a standby may be behind that of its source
    known = None if stream.producers is None else stream.producers.find(producer, idempotent_id, now_ms)
    if known is None:
        forget_expired(access, key, stream)
        remember(access, key, producer, idempotent_id, id)
    elif known != id:
        raise ClientError("ERR IID already exists for this producer with a different stream ID")
    return OK
