"""RDB → values: every form in which Redis up to 8.12 or Valkey 9.2 wrote one, and those of Redis 8's modules.

Nothing is believed: what does not add up, repeats a member, or is empty where nothing may be, is refused.
"""

import math
from collections.abc import Callable
from typing import Final

from makoredis.data.deadlines import FIELD_DEADLINE_MAX
from makoredis.data.rdb import listpack, types
from makoredis.data.rdb.arrays import read_array
from makoredis.data.rdb.decode_stream import read_stream
from makoredis.data.rdb.module_values import read_module
from makoredis.data.rdb.old_packs import decode_intset, decode_ziplist, decode_zipmap
from makoredis.data.rdb.roaring import read_bitmap
from makoredis.data.rdb_io.errors import BadFormat, EmptyCollection
from makoredis.data.rdb_io.module import skip_content
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.values import Hash, List, Set, SortedSet, Value
from makoredis.data.values.packed import PAYLOAD_BYTES_MAX, entry_of, integer_entry, pack, score_entry

Templates = dict[int, list[bytes]]
"""The names of fields that a file's hashes share, by the id of their template."""
_NO_TEMPLATES: Final[Templates] = {}


def read_value(reader: Reader, type: int, version: int, templates: Templates = _NO_TEMPLATES) -> Value:
    """The value of a type, whose number has been read, in a file or payload of that version.

    Raises: BadFormat; EmptyCollection when that is all that is wrong.
    """
    is_valkey = version >= types.VERSION_VALKEY
    try:
        if type == types.STRING:
            return reader.string()
        read = (_VALKEY_READERS if is_valkey else _READERS).get(type)
        if read is not None:
            return read(reader)
        if not is_valkey and types.HASH_TEMPLATE_LISTPACK <= type <= types.HASH_TEMPLATE_ID:
            return _read_hash_of_template(reader, type, templates)
        if is_valkey and type == types.VALKEY_PATH_HASH:
            raise BadFormat("a path hash, which is a type that makoredis lacks")
        kind = "a module's in an old form" if type == types.MODULE_OLD else "of an unknown type"
        raise BadFormat(f"a value that is {kind} ({type})")
    except EmptyCollection:
        raise
    except BadFormat as error:
        if error.position is None:
            raise reader.fail(error.text) from None
        raise
    except IndexError:
        # Packed collections are read by position; a length that leads out of one is damage.
        raise reader.fail("a packed collection that is cut off") from None


def skip_key_notes(reader: Reader) -> None:
    """Passes over what modules say of the next key, such as its number in a search index."""
    for _ in range(reader.length()):
        reader.take(4)  # whose
        skip_content(reader)


def read_strings(reader: Reader) -> list[bytes]:
    """Reads a count, and that many strings."""
    return [reader.string() for _ in range(reader.length())]


def _is_small(data: bytes) -> bool:
    """Returns whether a listpack or intset is converted straight to the packed form, without a dict or set.

    If `from_packed` refuses the result, the long way follows: it names the fault, or sorts the members.
    """
    return len(data) < PAYLOAD_BYTES_MAX


# -- lists


def _list(elements: list[bytes]) -> List:
    if not elements:
        raise EmptyCollection("an empty list")
    return List(elements)


def _read_list(reader: Reader) -> Value:
    return _list(read_strings(reader))


def _read_list_ziplist(reader: Reader) -> Value:
    return _list(listpack.texts(decode_ziplist(reader.string())))


def _read_quicklist(reader: Reader) -> Value:
    elements: list[bytes] = []
    for _ in range(reader.length()):
        elements += listpack.texts(decode_ziplist(reader.string()))
    return _list(elements)


def _read_quicklist_2(reader: Reader) -> Value:
    elements: list[bytes] = []
    for _ in range(reader.length()):
        container = reader.length()
        node = reader.string()
        if container == types.QUICKLIST_PLAIN:
            elements.append(node)
        elif container == types.QUICKLIST_PACKED:
            elements += listpack.texts(listpack.decode(node))
        else:
            raise BadFormat("a list node of an unknown kind")
    return _list(elements)


# -- sets


def _set(members: list[bytes]) -> Set:
    if not members:
        raise EmptyCollection("an empty set")
    if len(set(members)) != len(members):
        raise BadFormat("a set that repeats a member")
    return Set(members)


def _read_set(reader: Reader) -> Value:
    return _set(read_strings(reader))


def _packed_set(members: list[bytes | int], is_small: bool) -> Set:
    try:
        if is_small:
            return Set.from_packed(pack(members))
    except ValueError:
        pass
    return _set(listpack.texts(members))


def _read_intset(reader: Reader) -> Value:
    data = reader.string()
    return _packed_set(decode_intset(data), _is_small(data))


def _read_set_listpack(reader: Reader) -> Value:
    data = reader.string()
    return _packed_set(listpack.decode(data), _is_small(data))


def _read_set_listpack_deadlines(reader: Reader) -> Value:
    """Each member is followed by its deadline. A set keeps this form when the last deadline is gone."""
    reader.integer(8)  # the earliest one
    elements = listpack.decode(reader.string())
    if len(elements) % 2 != 0:
        raise BadFormat("a set whose deadlines are no times")
    if any(deadline != 0 for deadline in elements[1::2]):
        return _refuse_member_deadlines(reader)
    return _set(listpack.texts(elements[::2]))


def _refuse_member_deadlines(reader: Reader) -> Value:
    raise BadFormat("a set with members that expire, which makoredis lacks (SPERSIST them first)")


# -- sorted sets


def _sorted_set(members: list[bytes], scores: list[float]) -> SortedSet:
    if not members:
        raise EmptyCollection("an empty sorted set")
    by_member = dict(zip(members, scores))
    if len(by_member) != len(members) or len(scores) != len(members):
        raise BadFormat("a sorted set that repeats a member")
    for score in scores:
        if math.isnan(score):
            raise BadFormat("a score that is not a number")
    return SortedSet(by_member)


def _read_sorted_set(reader: Reader) -> Value:
    return _read_scores(reader, is_printed=False)


def _read_sorted_set_printed(reader: Reader) -> Value:
    return _read_scores(reader, is_printed=True)


def _read_scores(reader: Reader, *, is_printed: bool) -> Value:
    members: list[bytes] = []
    scores: list[float] = []
    for _ in range(reader.length()):
        members.append(reader.string())
        scores.append(reader.printed_double() if is_printed else reader.double())
    return _sorted_set(members, scores)


def _packed_sorted_set(elements: list[bytes | int]) -> SortedSet:
    try:
        scores = [float(score) for score in elements[1::2]]
    except ValueError, OverflowError:
        raise BadFormat("a score that is not a number") from None
    return _sorted_set(listpack.texts(elements[::2]), scores)


def _read_sorted_set_listpack(reader: Reader) -> Value:
    data = reader.string()
    elements = listpack.decode(data)
    try:
        if _is_small(data) and len(elements) % 2 == 0:
            return SortedSet.from_packed(_scored_entries(elements))
    except ValueError:
        pass
    return _packed_sorted_set(elements)


def _scored_entries(elements: list[bytes | int]) -> bytes:
    """Packs alternating members and scores. Raises: ValueError for a score that is no number."""
    entries: list[bytes] = []
    for at in range(0, len(elements), 2):
        member, score = elements[at], elements[at + 1]
        entries.append(entry_of(member) if isinstance(member, bytes) else integer_entry(member))
        entries.append(score_entry(float(score) if isinstance(score, int) else float(score)))  # noqa: RUF034 - compiled
    return b"".join(entries)


# -- hashes


def _hash(words: list[bytes]) -> Hash:
    if not words:
        raise EmptyCollection("an empty hash")
    fields = dict(zip(words[::2], words[1::2]))
    if 2 * len(fields) != len(words):
        raise BadFormat("a hash that repeats a field")
    return Hash(fields)


def _read_hash(reader: Reader) -> Value:
    return _hash([reader.string() for _ in range(2 * reader.length())])


def _read_hash_listpack(reader: Reader) -> Value:
    data = reader.string()
    words = listpack.decode(data)
    try:
        if _is_small(data):
            return Hash.from_packed(pack(words))
    except ValueError:
        pass
    return _hash(listpack.texts(words))


def _read_hash_of_template(reader: Reader, type: int, templates: Templates) -> Value:
    """A listpack of values begins with the id of their template, which in a payload means nothing."""
    has_names = type in (types.HASH_TEMPLATE_LISTPACK, types.HASH_TEMPLATE)
    names = _read_names(reader) if has_names else []
    if type in (types.HASH_TEMPLATE_LISTPACK, types.HASH_TEMPLATE_ID_LISTPACK):
        elements = listpack.decode(reader.string())
        names = names if has_names else _template(templates, elements[0])
        values = listpack.texts(elements[1:])
    else:
        names = names if has_names else _template(templates, reader.length())
        values = [reader.string() for _ in names]
    if len(values) != len(names) or len(names) == 0:
        raise BadFormat("a hash that does not fit its template")
    return _hash([word for pair in zip(names, values) for word in pair])


def _read_names(reader: Reader) -> list[bytes]:
    form = reader.length()
    if form not in (types.NAMES_IN_LISTPACK, types.NAMES_ONE_BY_ONE):
        raise BadFormat("a hash template of an unknown form")
    return read_strings(reader) if form == types.NAMES_ONE_BY_ONE else listpack.texts(listpack.decode(reader.string()))


def _template(templates: Templates, id: bytes | int) -> list[bytes]:
    if not isinstance(id, int) or id not in templates:
        raise BadFormat("a hash whose template is missing")
    return templates[id]


def _read_hash_deadlines(reader: Reader) -> Value:
    """The deadlines are relative to the earliest one, plus one so that 0 can say that there is none."""
    return _read_fields_and_deadlines(reader, reader.integer(8))


def _read_fields_and_deadlines(reader: Reader, earliest_ms: int) -> Value:
    words: list[bytes] = []
    deadlines: list[int] = []
    for _ in range(reader.length()):
        relative = reader.length()
        deadlines.append(earliest_ms + relative - 1 if relative else 0)
        words += (reader.string(), reader.string())
    return _with_deadlines(words, deadlines)


def _read_hash_listpack_deadlines(reader: Reader) -> Value:
    reader.integer(8)  # the earliest one, which the elements say too
    return _read_listpack_with_deadlines(reader)


def _read_listpack_with_deadlines(reader: Reader) -> Value:
    elements = listpack.decode(reader.string())
    deadlines = elements[2::3]
    if len(elements) % 3 or not all(isinstance(deadline, int) and deadline >= 0 for deadline in deadlines):
        raise BadFormat("a hash whose deadlines are no times")
    del elements[2::3]
    return _with_deadlines(listpack.texts(elements), [int(deadline) for deadline in deadlines])


def _read_valkey_hash_deadlines(reader: Reader) -> Value:
    """Each field is followed by its value and its deadline, which is -1 for none."""
    words: list[bytes] = []
    deadlines: list[int] = []
    for _ in range(reader.length()):
        words += (reader.string(), reader.string())
        deadline_ms = reader.integer(8, signed=True)
        deadlines.append(0 if deadline_ms == -1 else max(1, deadline_ms))
    return _with_deadlines(words, deadlines)


def _with_deadlines(words: list[bytes], deadlines: list[int]) -> Hash:
    value = _hash(words)
    if deadlines and max(deadlines) > FIELD_DEADLINE_MAX:
        raise BadFormat("a field with an impossible deadline")
    for field, deadline_ms in zip(words[::2], deadlines):
        if deadline_ms:
            value.set_deadline(field, deadline_ms)
    return value


_READERS: Final[dict[int, Callable[[Reader], Value]]] = {
    types.LIST: _read_list,
    types.SET: _read_set,
    types.SORTED_SET_PRINTED: _read_sorted_set_printed,
    types.HASH: _read_hash,
    types.SORTED_SET: _read_sorted_set,
    types.MODULE: read_module,
    types.HASH_ZIPMAP: lambda reader: _hash(decode_zipmap(reader.string())),
    types.LIST_ZIPLIST: _read_list_ziplist,
    types.SET_INTSET: _read_intset,
    types.SORTED_SET_ZIPLIST: lambda reader: _packed_sorted_set(decode_ziplist(reader.string())),
    types.HASH_ZIPLIST: lambda reader: _hash(listpack.texts(decode_ziplist(reader.string()))),
    types.LIST_QUICKLIST: _read_quicklist,
    types.STREAM: lambda reader: read_stream(reader, 1),
    types.HASH_LISTPACK: _read_hash_listpack,
    types.SORTED_SET_LISTPACK: _read_sorted_set_listpack,
    types.LIST_QUICKLIST_2: _read_quicklist_2,
    types.STREAM_2: lambda reader: read_stream(reader, 2),
    types.SET_LISTPACK: _read_set_listpack,
    types.STREAM_3: lambda reader: read_stream(reader, 3),
    types.HASH_DEADLINES_EARLY: lambda reader: _read_fields_and_deadlines(reader, 1),  # they are absolute
    types.HASH_LISTPACK_DEADLINES_EARLY: _read_listpack_with_deadlines,
    types.HASH_DEADLINES: _read_hash_deadlines,
    types.HASH_LISTPACK_DEADLINES: _read_hash_listpack_deadlines,
    types.STREAM_4: lambda reader: read_stream(reader, 4),
    types.STREAM_5: lambda reader: read_stream(reader, 5),
    types.ARRAY: read_array,
    types.BITMAP: read_bitmap,
    types.SET_LISTPACK_DEADLINES: _read_set_listpack_deadlines,
    types.SET_DEADLINES: _refuse_member_deadlines,
}
_VALKEY_READERS = {
    **{type: read for type, read in _READERS.items() if type <= types.STREAM_3},
    types.VALKEY_HASH_DEADLINES: _read_valkey_hash_deadlines,
}
