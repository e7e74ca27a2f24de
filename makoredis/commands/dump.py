"""DUMP and RESTORE: a value as bytes that Redis understands, and back. MAKO.LOAD restores a block of keys."""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX, SYNTAX_ERROR, each_option, int64
from makoredis.commands.registry import command
from makoredis.commands.time_series.ties import cut_ties
from makoredis.commands.vectors.dumps import dump_vector_set
from makoredis.data import blocks, events
from makoredis.data.access import Access
from makoredis.data.effects import Delete, PutValue
from makoredis.data.effects.base import Forget
from makoredis.data.encoding import encode_put
from makoredis.data.keyspace import Cold, Content
from makoredis.data.rdb.payload import dump as dump_value
from makoredis.data.rdb.payload import is_intact
from makoredis.data.rdb.payload import restore as restore_value
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.uses import USE_COUNT_MAX
from makoredis.data.values import Document, TimeSeries
from makoredis.data.values.vector_set import VectorSet
from resp.replies import OK, Reply

KEY_EXISTS = ClientError("BUSYKEY Target key name already exists.")
NOT_INTACT = ClientError("ERR DUMP payload version or checksum are wrong")
BAD_FORMAT = ClientError("ERR Bad data format")
_MODULE_TAG: Final = 0x6D
_LOADED_TAGS: Final = frozenset(b"s1234m")
"""The tags of `blocks.is_loadable`, whose decoders check what they read."""
_OPTIONS: Final = {b"REPLACE": 0, b"ABSTTL": 0, b"IDLETIME": 1, b"FREQ": 1}


class _Options:
    def __init__(self, replaces: bool, is_absolute: bool, idle_ms: int, use_count: int | None) -> None:
        self.replaces = replaces
        self.is_absolute = is_absolute
        """Whether the time to live is a point in time."""
        self.idle_ms = idle_ms
        """How long ago the key counts as used."""
        self.use_count = use_count
        """For an LFU policy."""


@command("DUMP", "Returns a serialized representation of the value stored at a key.")
def dump(access: Access, key: bytes) -> bytes | None:
    content = access.find(key, is_use=True)
    value = access.database.scan(key) if isinstance(content, Cold) else content
    if type(value) is VectorSet:
        return dump_vector_set(access, value)
    return None if value is None else dump_value(value, access.space.config)


@command("RESTORE", "Creates a key from the serialized representation of a value.")
def restore(access: Access, key: bytes, time_to_live: bytes, payload: bytes, *words: bytes) -> Reply:
    options = _options(words)
    old = access.find(key, is_use=True)
    if old is not None and not options.replaces:
        raise KEY_EXISTS
    ttl_ms = int64(time_to_live)
    if ttl_ms < 0:
        raise ClientError("ERR Invalid TTL value, must be >= 0")
    if not is_intact(payload):
        raise NOT_INTACT
    try:
        value = restore_value(payload)
    except BadFormat:
        raise BAD_FORMAT from None
    db = access.database.id
    deadline_ms = ttl_ms if options.is_absolute or not ttl_ms else access.now_ms + ttl_ms
    if deadline_ms > INT64_MAX or (deadline_ms and access.has_passed(deadline_ms)):  # in Redis the sum wraps around
        if old is not None:
            access.apply(Delete(db, key))
            access.notify(events.GENERIC, b"del", key)
        return OK
    encoded = encode_put(value, access.space, is_new=True)
    access.put_used(PutValue(db, key, encoded, deadline_ms), options.idle_ms, options.use_count)
    if type(value) is TimeSeries:
        cut_ties(access, key)
    _notify_restored(access, key, old, type(value))
    return OK


def _notify_restored(access: Access, key: bytes, old: Content | None, kind: type) -> None:
    if old is not None:  # `Access.apply` has noted a key that did not exist
        access.notify(events.NEW, b"new", key)
    access.notify(events.GENERIC, b"restore", key)
    access.notify_overwritten(key, old, kind)


@command("MAKO.LOAD", "Creates many small keys from a block of values, as RESTORE does for one.")
def load(access: Access, mode: bytes, values: bytes, *keys: bytes) -> Reply:
    """The block has the keys' values and deadlines, with empty names. It takes effect whole or not at all.

    Returns: with NX, the indexes of the keys that exist and are left alone.
    """
    if mode.upper() not in (b"NX", b"REPLACE"):
        raise SYNTAX_ERROR
    replaces, db = mode.upper() == b"REPLACE", access.database.id
    block = _named_block(values, list(keys))
    effects = blocks.put_effects(db, block)
    effect_count, undo_count, notice_count = len(access.effects), len(access.undo), len(access.notices)
    kept: list[Reply] = []
    for at in _left_after_creating(access, block, effects):
        old = access.find(keys[at], is_use=True)
        if old is not None and not replaces:
            kept.append(at)
        elif not _load_key(access, effects[at], old):
            access.rollback_to(effect_count, undo_count)
            del access.notices[notice_count:]
            raise BAD_FORMAT
    return kept


def _left_after_creating(access: Access, block: blocks.Block, effects: list[PutValue]) -> list[int]:
    """Performs many effects at once where new keys go straight into pages. Returns the indexes of the others."""
    database, config = access.database, access.space.config
    resting = database.resting
    if resting is None or not resting.takes_new or config.notify_events & (events.NEW | events.GENERIC):
        return list(range(len(effects)))
    is_created, left = blocks.create_resting(database, block, access.now_ms, config), list[int]()
    for at in range(len(effects)):
        if is_created[at]:
            access.effects.append(effects[at])
            access.undo.append(Forget(database.id, block.keys[at]))
        else:
            left.append(at)
    return left


def _named_block(values: bytes, keys: list[bytes]) -> blocks.Block:
    """Raises: ClientError."""
    try:
        block = blocks.decode_columns(values)
    except ValueError:
        raise BAD_FORMAT from None
    if len(block.keys) != len(keys) or not _LOADED_TAGS.issuperset(block.tags):
        raise BAD_FORMAT
    if min(block.deadlines) < 0 or max(block.deadlines) > INT64_MAX:
        raise ClientError("ERR Invalid TTL value, must be >= 0")
    block.keys = keys
    return block


def _load_key(access: Access, effect: PutValue, old: Content | None) -> bool:
    """Returns False if the value is not valid."""
    key, deadline_ms = effect.key, effect.deadline_ms
    if deadline_ms != 0 and access.has_passed(deadline_ms):
        if old is not None:
            access.apply(Delete(effect.db, key))
            access.notify(events.GENERIC, b"del", key)
        return True
    try:
        access.apply(effect)
    except ValueError, BadFormat:
        return False
    if effect.encoded[0] == _MODULE_TAG and type(access.database.get(key)) is not Document:
        return False
    if access.space.config.notify_events:
        _notify_restored(access, key, old, type(access.database.peek(key)))
    return True


def _options(words: tuple[bytes, ...]) -> _Options:
    """Raises: ClientError when one is malformed."""
    idle_seconds, frequency = 0, None
    replaces = is_absolute = has_idle_time = False
    for option, values in each_option(words, _OPTIONS):
        if option == b"REPLACE":
            replaces = True
        elif option == b"ABSTTL":
            is_absolute = True
        elif option == b"IDLETIME" and frequency is None:
            has_idle_time = True
            idle_seconds = int64(values[0])
            if idle_seconds < 0:
                raise ClientError("ERR Invalid IDLETIME value, must be >= 0")
        elif option == b"FREQ" and not has_idle_time:
            frequency = int64(values[0])
            if not 0 <= frequency <= USE_COUNT_MAX:
                raise ClientError("ERR Invalid FREQ value, must be >= 0 and <= 255")
        else:
            raise SYNTAX_ERROR
    return _Options(replaces, is_absolute, idle_seconds * 1000, frequency)
