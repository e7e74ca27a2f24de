"""What an index covers: which keys, and which attributes of their values. This is what is stored and replicated."""

from collections.abc import Callable
from enum import IntEnum
from functools import lru_cache
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.record import Wire, field, wire_decoder

LANGUAGES: Final = frozenset((
    "arabic", "armenian", "basque", "catalan", "chinese", "danish", "dutch", "english", "finnish", "french", "german",
    "greek", "hindi", "hungarian", "indonesian", "irish", "italian", "lithuanian", "nepali", "norwegian", "portuguese",
    "romanian", "russian", "serbian", "spanish", "swedish", "tamil", "turkish", "yiddish",
))  # fmt: skip


def language_named(name: bytes | str) -> str | None:
    """Returns the language of that name in any case, or None if there is none."""
    language = (name if isinstance(name, str) else name.decode(errors="replace")).lower()
    return language if language in LANGUAGES else None


def refuse_chinese(language: str) -> None:
    """Refuses a language whose texts are not divided into words. An index that already has it still loads."""
    if language == "chinese":
        raise ClientError(
            "LANGUAGE chinese is refused, because Chinese is not divided into words; put blanks between the words of "
            "texts and queries, and leave the option out"
        )


class Kind(IntEnum):
    """Of an attribute. The values are a file format."""

    TEXT = 0
    TAG = 1
    NUMERIC = 2
    GEO = 3
    VECTOR = 4
    GEOSHAPE = 5


ELEMENT_BYTES: Final = {b"FLOAT32": 4, b"FLOAT64": 8, b"FLOAT16": 2, b"BFLOAT16": 2, b"UINT8": 1, b"INT8": 1}
"""How long each element of a vector is."""

COMPRESSIONS: Final = (
    b"NO_COMPRESSION", b"LVQ8", b"LVQ4", b"LVQ4x4", b"LVQ4x8", b"LeanVec4x8", b"LeanVec8x8",
)  # fmt: skip
"""How SVS-VAMANA may be told to keep vectors; among its options it is a number. Here they stay as they are."""


class VectorForm(Wire):
    """How the vectors of an attribute are given, and compared."""

    algorithm: bytes
    """FLAT, HNSW or SVS-VAMANA, as it was asked for. All are searched from end to end."""
    element: bytes
    """FLOAT32, FLOAT64, FLOAT16, BFLOAT16, INT8 or UINT8."""
    dimension: int
    metric: bytes
    """L2, IP or COSINE."""
    options: list[tuple[bytes, float]] = field(default_factory=list)
    """What else was said, for FT.INFO: M, EF_CONSTRUCTION and so on."""

    @property
    def vector_bytes(self) -> int:
        """How long each vector is."""
        return self.dimension * ELEMENT_BYTES[self.element]


class Attribute(Wire):
    """One column of an index."""

    identifier: bytes
    """The hash's field, or a JSONPath."""
    name: bytes
    """What queries call it (AS)."""
    kind: int
    is_sortable: bool = False
    is_unnormalized: bool = False
    """UNF: texts are sorted and shown as they are, not in lower case."""
    is_searchable: bool = True
    """False: NOINDEX."""
    has_missing: bool = False
    """INDEXMISSING: `ismissing(@name)` may be asked."""
    has_empty: bool = False
    """INDEXEMPTY: empty strings are found."""
    weight: float = 1.0
    is_stemmed: bool = True
    """False: NOSTEM."""
    phonetic: bytes = b""
    """Such as `dm:en`."""
    has_suffixes: bool = False
    """WITHSUFFIXTRIE. For FT.INFO: suffixes are found either way."""
    separator: bytes = b""
    """Between tags; empty: there is one tag in a value."""
    is_case_sensitive: bool = False
    is_flat: bool = False
    """Shapes are on a plane, not on the earth."""
    vector: VectorForm | None = None


class Definition(Wire):
    """An index as FT.CREATE, FT.ALTER and FT.SYNUPDATE have made it."""

    name: bytes
    is_json: bool = False
    prefixes: list[bytes] = field(default_factory=lambda: [b""])
    filter: bytes = b""
    """An expression that a document has to meet (as in FT.AGGREGATE); empty: none."""
    language: bytes = b"english"
    language_field: bytes = b""
    score: float = 1.0
    score_field: bytes = b""
    payload_field: bytes = b""
    options: list[bytes] = field(default_factory=list)
    """Of NOOFFSETS, NOHL, NOFIELDS, NOFREQS, MAXTEXTFIELDS, INDEXALL: for FT.INFO, and for what they forbid."""
    stop_words: list[bytes] | None = None
    """None: the usual ones."""
    attributes: list[Attribute] = field(default_factory=list)
    synonyms: list[tuple[bytes, list[bytes]]] = field(default_factory=list)
    """Groups: an id, and the terms that stand for each other."""
    aliases: list[bytes] = field(default_factory=list)

    def hidden_fields(self) -> set[bytes]:
        """Returns the fields that describe a document to the index, which no reply shows."""
        return {self.language_field, self.score_field, self.payload_field} - {b""}

    def attribute(self, name: bytes) -> Attribute | None:
        """The one that queries call so."""
        for each in self.attributes:
            if each.name == name:
                return each
        return None


decode_definition: Callable[[bytes], Definition] = lru_cache(256)(wire_decoder(Definition))
"""Reads one as it is stored. Each request asks for that of its index, so they are kept."""
