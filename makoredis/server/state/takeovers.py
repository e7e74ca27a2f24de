"""A cluster records each unfinished restore, import and takeover from Redis in one shared setting (docs/adr/0286).

While it has such a record, its data may be incomplete, and health says so. The record's token fences every earlier
writer of that copy (`Conditions.accepts`). During a takeover, deadlines may be *held*:
moved ahead by `SHIFT_MS`, so that only the Redis decides what expires (docs/adr/0220).
"""

from collections.abc import Callable, Mapping
from typing import Final

from makoredis.base.record import Wire, wire_decoder
from makoredis.data.values import Hash, Value

TAKEOVERS: Final = b"takeovers"
"""This is the setting's key. Its value is an encoded list of `Takeover`, or None."""
TAKEOVER: Final = "takeover"
LOADS: Final = ("restore", "import")
STANDBY_COPY: Final = "standby"
"""These are the kinds of a record. A standby's follows from its role, because it changes with the role's token."""
OUTDATED_TOKEN: Final = "ERR another process has repeated, replaced or abandoned this copy"
HIDDEN_BY_OTHER: Final = "ERR no client could use this copy, because "
PROCESS_PREFIX: Final = b"makoredis-follow-"
"""This begins the name of the connection by which the process of a takeover shows that it runs."""
LOADS_MAX: Final = 1000
"""A load is refused while there are this many other records."""
SHIFT_MS: Final = 50_000_000_000_000
"""This is about 1,584 years. The result still fits a hash field's deadline."""
HELD_BEFORE_MS: Final = 5_000_000_000_000
"""This is the year 2128. Later deadlines cannot pass during a replay, and stay as they are."""


class Takeover(Wire):
    """Fields are a file format."""

    token: bytes
    """Only the process with this token may write the copy. It is empty if none may."""
    source: str
    """This is the source's address, or the name of a load's file."""
    history: str
    """This identifies the source: a Redis's replication id, or a file's checksum. A load of 0.10.0 has none."""
    slots: bytes
    """This bitmap has the slots of a Redis Cluster's master. It is empty if the source may have any key."""
    kept: list[bytes] | None
    """These are the digests of the names in those slots that did not come from the source; None if they are unknown."""
    is_shared: bool = False
    """Another source has been followed into the same slots meanwhile."""
    has_failed: bool = False
    is_probed: bool = False
    """Only the tools of 0.10.0 use this, to ask each other whether they run."""
    kind: str = TAKEOVER
    hides_keys: bool = False
    """The target was empty or is being replaced, so clients get LOADING instead of a missing key."""
    is_exclusive: bool = False
    """No other source may be followed into the same slots, because this process would not notice it in time."""


decode_takeovers: Callable[[bytes], list[Takeover]] = wire_decoder(list[Takeover])


def copies_of(encoded: bytes) -> list[Takeover]:
    """Returns the records in the setting's value. Raises: msgspec.DecodeError, UnicodeDecodeError."""
    return decode_takeovers(encoded) if encoded else []


def takeovers_of(encoded: bytes) -> list[Takeover]:
    """Returns only the records of takeovers, whose deadlines may be held."""
    return [each for each in copies_of(encoded) if each.kind == TAKEOVER]


def records_in(settings: Mapping[bytes, list[bytes] | None]) -> list[Takeover]:
    """Returns the records among shared settings, such as those of a backup."""
    return copies_of(b"".join(settings.get(TAKEOVERS) or ()))


def half_copy(records: list[Takeover]) -> Takeover | None:
    """Returns a record that hides the keys. Nothing is copied out of such data, unless the copy carries the record."""
    return next((each for each in records if each.hides_keys), None)


def problem_of(takeover: Takeover) -> str:
    """Returns the reason that health gives."""
    if takeover.kind == STANDBY_COPY:
        remedy = "unless `makoredis follow` is making one, run that with --replace"
        return f"this standby has no complete copy of {takeover.source}; {remedy}"
    if takeover.kind != TAKEOVER:
        remedy = "run it again with the same file, or keep what was copied with `makoctl each MAKO RESTORE ABANDON`"
        return f"the {takeover.kind} of {takeover.source} is not finished; if it has stopped, {remedy}"
    state = "has failed:" if takeover.has_failed else "is not finished, and its keys do not expire; if it was killed,"
    remedy = f"run `makoredis follow {takeover.source}` again with --replace, or with --abandon to keep what was copied"
    return f"the takeover from {takeover.source} {state} {remedy}"


def released(deadline_ms: int) -> int:
    """Returns the true deadline, whether this one is held or not."""
    return deadline_ms - SHIFT_MS if 0 < deadline_ms - SHIFT_MS < HELD_BEFORE_MS else deadline_ms


def release(value: Value | None, deadline_ms: int) -> int:
    """Gives the fields in a copy of a value their true deadlines, and returns that of its key."""
    if isinstance(value, Hash) and value.deadlines is not None:
        for field, held_ms in list(value.deadlines.by_name.items()):
            value.set_deadline(field, released(held_ms))
    return released(deadline_ms)
