"""The numbers in these sections. They are a file format of RediSearch."""

from enum import IntFlag
from typing import Final

from makoredis.search.definition import Kind

INDEXES: Final = b"ft_index0"
DICTIONARIES: Final = b"scdtype00"
"""The names of the sections."""
BEFORE_KEYS: Final = 1
AFTER_KEYS: Final = 2
"""Where in the file a section is."""

INDEXES_WRITTEN: Final = 24
DICTIONARIES_WRITTEN: Final = 1
"""Versions: those of Redis 8.0."""
VERSION_MAX: Final = 29
"""Redis 8.12."""
WITH_PATHS: Final = 18
WITH_VECTOR_BYTES: Final = 20
WITH_SEVERAL_VECTORS: Final = 21
WITH_COORDINATES: Final = 23
WITH_INDEXALL: Final = 24
WITHOUT_CAPACITY: Final = 25
WITH_RERANK: Final = 27
WITH_QUANTIZATION: Final = 28
"""Since when there is something, or is not."""


class Has(IntFlag):
    """What an index has."""

    OFFSETS = 0x1
    FIELDS = 0x2
    STOP_WORDS = 0x8
    FREQUENCIES = 0x10
    HIGHLIGHTS = 0x40
    MANY_TEXTS = 0x80
    SYNONYMS = 0x100
    PHONETICS = 0x400
    NAMES = 0x4000
    VECTORS = 0x8000
    SUFFIXES = 0x1_0000
    SHAPES = 0x4_0000
    TEXTS_WITHOUT_EMPTY = 0x8_0000


class Option(IntFlag):
    """What was said of an attribute."""

    SORTABLE = 0x1
    NOSTEM = 0x2
    NOINDEX = 0x4
    PHONETIC = 0x8
    OF_ANY_KIND = 0x10
    UNF = 0x20
    WITHSUFFIXTRIE = 0x40
    INDEXEMPTY = 0x100
    INDEXMISSING = 0x200


KINDS: Final = {
    0x1: Kind.TEXT,
    0x2: Kind.NUMERIC,
    0x4: Kind.GEO,
    0x8: Kind.TAG,
    0x10: Kind.VECTOR,
    0x20: Kind.GEOSHAPE,
}
NO_TEXT: Final = 0xFFFF
"""The number of an attribute that is no text to search in."""
NOT_SORTABLE: Final = -1
CASE_SENSITIVE: Final = 0x1
TRIMMED: Final = 0x6
"""Tags are without blanks at their ends, and without accents. All are marked so."""
NO_SEPARATOR: Final = b"\0"
SPHERICAL: Final = 1
NOT_TEMPORARY: Final = -1000

LANGUAGES: Final = (
    b"english", b"arabic", b"basque", b"catalan", b"chinese", b"danish", b"dutch", b"finnish", b"french", b"german",
    b"greek", b"hindi", b"hungarian", b"italian", b"indonesian", b"irish", b"lithuanian", b"nepali", b"norwegian",
    b"portuguese", b"romanian", b"russian", b"spanish", b"swedish", b"tamil", b"turkish", b"armenian", b"serbian",
    b"yiddish",
)  # fmt: skip

# -- vectors

ELEMENTS: Final = (b"FLOAT32", b"FLOAT64", b"BFLOAT16", b"FLOAT16", b"INT8", b"UINT8")
METRICS: Final = (b"L2", b"IP", b"COSINE")
ALGORITHMS: Final = (b"FLAT", b"HNSW", b"", b"SVS-VAMANA")
FLAT: Final = 0
HNSW: Final = 1
IN_TIERS: Final = 2
"""New vectors wait in a flat index; the algorithm follows."""
HNSW_OPTIONS: Final = {b"M": 16, b"EF_CONSTRUCTION": 200, b"EF_RUNTIME": 10}
"""What they are if nothing is said."""
BLOCK_SIZE: Final = 1024
