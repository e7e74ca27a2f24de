"""The numbers by which RDB says what follows. They are a file format of Redis (`rdb.h`)."""

from typing import Final

VERSION_WRITTEN = 10
"""Redis 7.0 and later read this."""
VERSION_WITH_FIELD_DEADLINES = 12
"""Redis 7.4: the only form that has deadlines of a hash's fields."""
VERSION_WITH_ARRAYS = 14
"""Redis 8.8: it has arrays, and all that a stream knows of producers and released entries."""
VERSION_WITH_TEMPLATES = 15
"""Redis 8.10: hashes may share their fields' names, and a payload may lack its checksum."""
VERSION_MAX = 17
"""The highest version that is read: Redis 8.12."""
VERSION_VALKEY: Final = 80
VERSION_VALKEY_MAX = 81
"""Valkey 9.0 and 9.2. They share the types up to `STREAM_3` with Redis and number later ones independently."""

STRING: Final = 0
LIST = 1
SET = 2
SORTED_SET_PRINTED = 3
HASH = 4
SORTED_SET = 5
MODULE_OLD = 6
MODULE = 7
HASH_ZIPMAP = 9
LIST_ZIPLIST = 10
SET_INTSET = 11
SORTED_SET_ZIPLIST = 12
HASH_ZIPLIST = 13
LIST_QUICKLIST = 14
STREAM = 15
HASH_LISTPACK = 16
SORTED_SET_LISTPACK = 17
LIST_QUICKLIST_2 = 18
STREAM_2 = 19
SET_LISTPACK = 20
STREAM_3 = 21
VALKEY_HASH_DEADLINES = 22
HASH_DEADLINES_EARLY = 22
HASH_LISTPACK_DEADLINES_EARLY = 23
"""The release candidates of Redis 7.4 wrote these two."""
HASH_DEADLINES = 24
HASH_LISTPACK_DEADLINES = 25
STREAM_4 = 26
STREAM_5 = 27
ARRAY = 28
HASH_TEMPLATE_LISTPACK = 29
HASH_TEMPLATE_ID_LISTPACK = 30
HASH_TEMPLATE = 31
HASH_TEMPLATE_ID = 32
"""A hash's values, behind the names of its fields in a payload, or behind the id of a template in a file."""
BITMAP = 33
SET_LISTPACK_DEADLINES = 34
SET_DEADLINES = 35
VALKEY_PATH_HASH = 23

VERSIONS = {HASH_DEADLINES: VERSION_WITH_FIELD_DEADLINES, STREAM_5: VERSION_WITH_ARRAYS, ARRAY: VERSION_WITH_ARRAYS}
"""The types that are written and that `VERSION_WRITTEN` lacks, with the versions that have them."""

QUICKLIST_PLAIN = 1
"""A node that is one element."""
QUICKLIST_PACKED = 2
"""A node that is a listpack."""

NAMES_IN_LISTPACK = 0
NAMES_ONE_BY_ONE = 1
"""How a payload has the names of a template."""

OPCODE_NO_EVICTION: Final = 241
"""BLESS has protected the next key."""
OPCODE_HASH_TEMPLATE: Final = 242
VALKEY_OPCODE_COMMAND: Final = 242
OPCODE_KEY_NOTES: Final = 243
"""What modules have to say of the next key."""
VALKEY_OPCODE_SLOT_IMPORT: Final = 243
OPCODE_SLOT_INFO: Final = 244
OPCODE_FUNCTION: Final = 245
OPCODE_FUNCTION_OLD: Final = 246
OPCODE_MODULE_AUX: Final = 247
OPCODE_IDLE: Final = 248
OPCODE_FREQUENCY: Final = 249
OPCODE_AUX: Final = 250
OPCODE_RESIZE: Final = 251
OPCODE_DEADLINE_MS: Final = 252
OPCODE_DEADLINE_S: Final = 253
OPCODE_SELECT: Final = 254
OPCODE_END: Final = 255

STREAM_DELETED = 1
"""Flag of an entry in a stream's listpack: it is gone."""
STREAM_SAME_FIELDS = 2
"""Its fields are those of the node's first entry, and left out."""
