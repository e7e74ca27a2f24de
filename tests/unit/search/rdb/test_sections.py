"""`tests/data/search.rdb` was written by a Redis 8 that had been told what is in `COMMANDS`."""

import io
from pathlib import Path

import pytest
from msgspec.structs import replace

from makoredis.base.record import wire_encode
from makoredis.commands.search.definition_arguments import parse_definition
from makoredis.data.config import DataConfig
from makoredis.data.rdb.file import FileWriter, Section, read_file
from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.rdb_io.writer import Writer
from makoredis.search.catalog import definitions, dictionaries, index_entry
from makoredis.search.definition import Attribute, Definition, Kind, VectorForm
from makoredis.search.rdb import types
from makoredis.search.rdb.decode import read_section
from makoredis.search.rdb.encode import are_same, sections

FILE = Path(__file__).parents[3] / "data" / "search.rdb"
COMMANDS = b"""
plain SCHEMA title TEXT
books ON HASH PREFIX 2 book: paper: FILTER @pages>3 LANGUAGE german LANGUAGE_FIELD language SCORE 0.5 SCORE_FIELD rank \
PAYLOAD_FIELD notes NOFREQS STOPWORDS 2 an zu SCHEMA title AS name TEXT WEIGHT 2.5 NOSTEM SORTABLE \
text TEXT PHONETIC dm:en WITHSUFFIXTRIE INDEXEMPTY INDEXMISSING hidden TEXT SORTABLE UNF NOINDEX \
tags TAG SEPARATOR ; CASESENSITIVE SORTABLE pages NUMERIC SORTABLE place GEO plan GEOSHAPE FLAT land GEOSHAPE \
small VECTOR FLAT 8 TYPE FLOAT32 DIM 3 DISTANCE_METRIC COSINE BLOCK_SIZE 1024 \
large VECTOR HNSW 12 TYPE FLOAT64 DIM 2 DISTANCE_METRIC L2 M 20 EF_CONSTRUCTION 100 EF_RUNTIME 30 \
usual VECTOR HNSW 6 TYPE BFLOAT16 DIM 2 DISTANCE_METRIC IP
bare NOOFFSETS NOFIELDS MAXTEXTFIELDS INDEXALL ENABLE STOPWORDS 0 PREFIX 1 bare: SCHEMA a TEXT b TAG INDEXEMPTY
dark NOHL PREFIX 1 dark: SCHEMA a TEXT
"""
SYNONYMS = [(b"vehicles", [b"auto"]), (b"words", [b"auto"])]


def read(data: bytes) -> dict[bytes, bytes]:
    """The indexes and dictionaries of a file."""
    found: dict[bytes, bytes] = {}
    for item in read_file(io.BytesIO(data), read_section):
        if isinstance(item, Section):
            assert not item.content.left_out
            found |= item.content.entries
    return found


def written(catalog: dict[bytes, bytes]) -> bytes:
    file = io.BytesIO()
    writer = FileWriter(file, DataConfig())
    for section in sections(catalog):
        writer.section(section.name, section.version, section.write)
    writer.finish()
    return file.getvalue()


def test_an_index_is_what_its_command_makes() -> None:
    catalog = read(FILE.read_bytes())
    assert list(dictionaries(catalog)) == [(b"words", [b"apple", b"zebra"])]
    names = set()
    for line in filter(None, COMMANDS.splitlines()):
        name, *words = line.split()
        definition = parse_definition(name, words)
        if name == b"books":
            definition = replace(definition, aliases=[b"works", b"everything"], synonyms=SYNONYMS)  # type: ignore[type-var]
        assert are_same(index_entry(name), wire_encode(definition), catalog[index_entry(name)]), name
        other = wire_encode(replace(definition, score=0.25))  # type: ignore[type-var]
        assert not are_same(index_entry(name), other, catalog[index_entry(name)])
        names.add(name)
    assert names == {definition.name for definition in definitions(catalog)}


def test_what_is_written_is_what_redis_writes() -> None:
    data = FILE.read_bytes()
    catalog = read(data)
    for entries in ({name: catalog[name] for name in catalog if name[:1] == kind} for kind in (b"i", b"d")):
        assert written(entries)[9:-9] in data


def test_documents_of_json() -> None:
    form = VectorForm(b"HNSW", b"INT8", 2, b"IP", [(b"M", 4.0)])
    attributes = [
        Attribute(b"$.tags[*]", b"tags", Kind.TAG),
        Attribute(b"$.vectors[*]", b"vectors", Kind.VECTOR, vector=form),
    ]
    definition = Definition(b"i", is_json=True, attributes=attributes)
    assert list(definitions(read(written({index_entry(b"i"): wire_encode(definition)})))) == [definition]


def section(version: int, kind: int, *numbers: float, language: int = 0) -> ModuleReader:
    """An index `i` with an attribute `a`, of which there are these numbers."""
    writer = Writer()
    content = ModuleWriter(writer)

    def write(*values: float | bytes) -> None:
        for value in values:
            if isinstance(value, bytes):
                content.string(value)
            elif isinstance(value, float):
                content.double(value)
            else:
                content.signed(value)

    write(types.BEFORE_KEYS, 1, b"i\0", 0, 1, b"a\0", *([0] if version >= 18 else []), kind, 0, -1, *numbers)
    write(b"HASH\0", 1, b"\0", 0, 0, 0, 0, 1.0, language, *([0] if version >= 24 else []), -1000, 0)
    writer.length(0)
    return ModuleReader(Reader(io.BytesIO(writer.out)))


HNSW = VectorForm(b"HNSW", b"FLOAT64", 3, b"COSINE", [(b"M", 8)])


@pytest.mark.parametrize(
    ("version", "numbers", "form"),
    [
        (19, (0, 0, 3, 1, 9, 1024), VectorForm(b"FLAT", b"FLOAT32", 3, b"IP")),
        (20, (24, 1, 1, 3, 2, 9, 8, 200, 10), HNSW),
        (21, (24, 1, 1, 3, 2, 0, 9, 8, 200, 10), HNSW),
        (23, (24, 2, 1, 500, 1, 3, 2, 0, 9, 8, 200, 10), HNSW),
        (25, (12, 0, 0, 3, 1, 0), VectorForm(b"FLAT", b"FLOAT32", 3, b"IP")),
        (26, (24, 2, 1, 500, 1, 3, 2, 0, 8, 200, 10, 0.01), HNSW),
        (27, (24, 2, 1, 500, 1, 3, 2, 0, 8, 200, 10, 0.01, 1), HNSW),
        (29, (24, 2, 1, 500, 1, 3, 2, 0, 8, 200, 10, 0.01, 1, 10240, 1), HNSW),
        (27, (24, 2, 3, 500, 1, 3, 2, 0, 8, 32, 200, 0, 10, 0.01), VectorForm(b"SVS-VAMANA", b"FLOAT64", 3, b"COSINE")),
    ],
)
def test_vectors_of_other_versions(version: int, numbers: tuple[float, ...], form: VectorForm) -> None:
    content = section(version, 16, *numbers)
    found = read_section(types.INDEXES, version, content)
    content.end()
    assert found is not None
    (definition,) = definitions(found.entries)
    assert definition == Definition(b"i", attributes=[Attribute(b"a", b"a", Kind.VECTOR, vector=form)], options=[
        b"NOOFFSETS", b"NOFIELDS", b"NOFREQS"
    ])  # fmt: skip


def test_what_is_left_out() -> None:
    found = read_section(types.INDEXES, 30, section(30, 2))
    assert found is not None and found.left_out == ["indexes of search, in a form that is not known (30)"]
    found = read_section(types.INDEXES, 27, section(27, 2, language=29))
    assert found is not None and found.left_out == ["index i, whose language is not known"] and not found.entries
    assert read_section(b"other0000", 1, section(27, 2)) is None
