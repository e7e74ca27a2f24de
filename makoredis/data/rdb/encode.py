"""Values → RDB, in the forms that Redis 7.0 reads, chosen as it would choose them.

The exceptions are the values for which only later versions have a form (`types.VERSIONS`).
"""

from makoredis.data.config import DataConfig
from makoredis.data.rdb import listpack, types
from makoredis.data.rdb.arrays import write_array
from makoredis.data.rdb.encode_stream import stream_type, write_stream
from makoredis.data.rdb.module_values import write_module
from makoredis.data.rdb.old_packs import encode_intset
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values import Array, Hash, List, ModuleValue, Set, SortedSet, Stream, Value

_INTEGER_SCORE_MAX = 2.0**62
"""Whole scores up to here, of either sign, are integers in a listpack."""


def type_of(value: Value, config: DataConfig) -> int:
    """The number of the form in which a value is written."""
    if isinstance(value, bytes | bytearray):
        return types.STRING
    if isinstance(value, List):
        return types.LIST_QUICKLIST_2
    if isinstance(value, Set):
        return types.SET_INTSET if value.encoding(config) == b"intset" else types.SET
    if isinstance(value, Hash):
        if value.deadlines is not None and value.deadlines.by_name:
            return types.HASH_DEADLINES
        if config.hash_max_listpack_value >= listpack.DISPUTED_MIN and listpack.has_disputed(value.flat()):
            return types.HASH
        return types.HASH if value.encoding(config) == b"hashtable" else types.HASH_LISTPACK
    if isinstance(value, SortedSet):
        if config.zset_max_listpack_value >= listpack.DISPUTED_MIN and listpack.has_disputed(value):
            return types.SORTED_SET
        return types.SORTED_SET if value.encoding(config) == b"skiplist" else types.SORTED_SET_LISTPACK
    if isinstance(value, Array):
        return types.ARRAY
    return types.MODULE if isinstance(value, ModuleValue) else stream_type(value)


def write_value(writer: Writer, type: int, value: Value, config: DataConfig) -> None:
    """Writes a value in the form that `type_of` gave."""
    if isinstance(value, bytes | bytearray):
        writer.string(value)
    elif isinstance(value, List):
        _write_list(writer, value, config)
    elif isinstance(value, Set):
        _write_set(writer, type, value)
    elif isinstance(value, Hash):
        _write_hash(writer, type, value)
    elif isinstance(value, Stream):
        write_stream(writer, value)
    elif isinstance(value, Array):
        for _ in write_array(writer, value):
            pass
    elif isinstance(value, ModuleValue):
        write_module(writer, value)
    else:
        _write_sorted_set(writer, type, value)


def _write_list(writer: Writer, value: List, config: DataConfig) -> None:
    nodes = listpack.encode_nodes(value, config.list_max_listpack_size)
    writer.length(len(nodes))
    for kind, node in nodes:
        writer.length(kind)
        writer.string(node)


def _write_set(writer: Writer, type: int, value: Set) -> None:
    if type == types.SET_INTSET:
        writer.string(encode_intset(value.numbers()))
        return
    writer.length(len(value))
    for member in value.members:
        writer.string(member)


def _write_hash(writer: Writer, type: int, value: Hash) -> None:
    if type == types.HASH_LISTPACK:
        writer.string(listpack.encode(value.flat()))
        return
    deadlines = {} if value.deadlines is None else value.deadlines.by_name
    earliest_ms = min(deadlines.values(), default=0)
    has_deadlines = type == types.HASH_DEADLINES
    if has_deadlines:
        writer.integer(earliest_ms, 8)
    writer.length(len(value))
    for field, content in value.fields.items():
        if has_deadlines:
            deadline_ms = deadlines.get(field, 0)
            writer.length(deadline_ms - earliest_ms + 1 if deadline_ms else 0)
        writer.string(field)
        writer.string(content)


def _write_sorted_set(writer: Writer, type: int, value: SortedSet) -> None:
    if type == types.SORTED_SET_LISTPACK:
        pairs = zip(value.members(0, len(value)), value.scores(0, len(value)))
        writer.string(listpack.encode([each for member, score in pairs for each in (member, _packed_score(score))]))
        return
    writer.length(len(value))
    # From the greatest to the least, so that Redis, reading it, always inserts at its list's head.
    for member, score in reversed(list(value.items())):
        writer.string(member)
        writer.double(score)


def _packed_score(score: float) -> bytes | int:
    """A score as it stands in a listpack."""
    if -_INTEGER_SCORE_MAX <= score <= _INTEGER_SCORE_MAX and float(int(score)) == score:
        return int(score)
    return b"%.17g" % score
