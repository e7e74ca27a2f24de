"""What a key can hold.

A string is a plain `bytes`, or a `bytearray` once it has been changed in place (SETRANGE, SETBIT, APPEND); everything
else is one of the small classes here. Values are changed by effects only (`makoredis.data.effects`): a command that
calls a mutating method of a value has a bug, because its change would neither reach the log nor be undone.
"""

from makoredis.data.values.array import Array
from makoredis.data.values.document import Document
from makoredis.data.values.hash import Hash
from makoredis.data.values.list import List
from makoredis.data.values.module import ModuleValue
from makoredis.data.values.modules import MODULE_TYPES
from makoredis.data.values.set import Set
from makoredis.data.values.sorted_set import SortedSet
from makoredis.data.values.stream import Stream
from makoredis.data.values.time_series import TimeSeries

Value = bytes | bytearray | List | Hash | Set | SortedSet | Stream | Array | ModuleValue

TYPE_NAMES: dict[type, bytes] = {
    bytes: b"string",
    bytearray: b"string",
    List: b"list",
    Hash: b"hash",
    Set: b"set",
    SortedSet: b"zset",
    Stream: b"stream",
    Array: b"array",
    **{kind: name for name, kind in MODULE_TYPES.items()},
}

__all__ = [
    "MODULE_TYPES",
    "TYPE_NAMES",
    "Array",
    "Document",
    "Hash",
    "List",
    "ModuleValue",
    "Set",
    "SortedSet",
    "Stream",
    "TimeSeries",
    "Value",
]
