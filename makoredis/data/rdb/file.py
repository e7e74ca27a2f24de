"""Whole RDB files: `read_file` goes through one item by item, `FileWriter` makes one.

Both work on a binary file that somebody else opened, keep no more than one value in memory, and say how far they are.
A damaged file is refused at the byte where it stops to make sense; what was handed out before is right up to there, but
only the end of the file has the checksum, so an import should not be visible before `read_file` has ended.
"""

from collections.abc import Callable, Iterable, Iterator
from io import SEEK_CUR
from typing import Any, Protocol

from makoredis.data.config import DataConfig
from makoredis.data.rdb import types
from makoredis.data.rdb.decode import Templates, read_strings, read_value, skip_key_notes
from makoredis.data.rdb.encode import type_of, write_value
from makoredis.data.rdb.items import Library as Library
from makoredis.data.rdb.items import Section as Section
from makoredis.data.rdb.payload import FOOTER_BYTES
from makoredis.data.rdb_io.crc64 import crc64
from makoredis.data.rdb_io.errors import BadFormat, EmptyCollection
from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter, read_type, skip_content, write_content
from makoredis.data.rdb_io.reader import BinarySource, Reader
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values import Value

_MAGIC = b"REDIS"
_VALKEY_MAGIC = b"VALKEY"
_COMPRESSED_MAGIC = b"VCS"
"""Valkey 9.2 can compress a whole file."""
MAGICS = (_MAGIC, _VALKEY_MAGIC, _COMPRESSED_MAGIC)
HEAD_BYTES = 9
"""The magic and the digits of the version."""
_CHECKSUM_SINCE = 5
_FLUSH_BYTES = 1 << 20
_ALL_BYTES = 1 << 60
_KEY_SHOWN_BYTES = 200
_REFUSED_OF_VALKEY = {
    types.VALKEY_OPCODE_SLOT_IMPORT: "an unfinished slot migration (finish or cancel it in Valkey, and save again)",
    types.VALKEY_OPCODE_COMMAND: "a command between the keys, as a replica receives them (save again in Valkey)",
}


class Entry:
    """A key of a file."""

    def __init__(self, db: int, key: bytes, value: Value, deadline_ms: int, position: int) -> None:
        self.db = db
        self.key = key
        self.value = value
        self.deadline_ms = deadline_ms
        """0 = none. It may have passed."""
        self.position = position
        """How many bytes of the file have been read."""


class FileFacts:
    """What `read_file` learns about the file itself."""

    def __init__(self) -> None:
        self.version = 0
        self.aux: dict[bytes, bytes] = {}
        """Auxiliary fields, such as `redis-ver` and `repl-stream-db`."""
        self.end = 0
        """The position after the checksum, where an append-only file continues with commands."""


class BinarySink(Protocol):
    """A file opened for writing, or `io.BytesIO`."""

    def write(self, data: bytes, /) -> object: ...

    def seek(self, offset: int, whence: int, /) -> object: ...


def _nothing(name: bytes, version: int, content: ModuleReader) -> None:
    """Passes over a section."""


def read_file(
    source: BinarySource,
    read_section: Callable[[bytes, int, ModuleReader], Any] = _nothing,
    facts: FileFacts | None = None,
) -> Iterator[Entry | Library | Section]:
    """The keys and function libraries of a file, in its order. Empty collections are passed over, as Redis does.

    Args:
        read_section: reads what a module keeps beside the keys, given its type and version, or returns None.
        facts: filled in while reading.
    Raises: BadFormat with the position, when it is not a whole RDB file of a version that we read.
    """
    reader, facts = Reader(source), facts or FileFacts()
    version = facts.version = _read_version(reader)
    db = deadline_ms = 0
    templates: Templates = {}
    is_protected = False
    while True:
        opcode = reader.byte()
        if opcode == types.OPCODE_END:
            break
        if opcode == types.OPCODE_SELECT:
            db = reader.length()
        elif opcode == types.OPCODE_DEADLINE_MS:
            deadline_ms = reader.integer(8, signed=True)
        elif opcode == types.OPCODE_DEADLINE_S:
            deadline_ms = 1000 * reader.integer(4, signed=True)
        elif opcode == types.OPCODE_FUNCTION:
            yield Library(reader.string(), reader.position)
        elif opcode == types.OPCODE_MODULE_AUX:
            content = read_section(*read_type(reader), ModuleReader(reader))
            skip_content(reader)
            if content is not None:
                yield Section(content, reader.position)
        elif opcode == types.OPCODE_AUX:
            name = reader.string()
            facts.aux[name] = reader.string()
        elif version >= types.VERSION_VALKEY and opcode in _REFUSED_OF_VALKEY:
            raise reader.fail(_REFUSED_OF_VALKEY[opcode])
        elif opcode == types.OPCODE_HASH_TEMPLATE:
            id = reader.length()
            templates[id] = read_strings(reader)
        elif opcode == types.OPCODE_NO_EVICTION:
            is_protected = True
        elif opcode >= types.OPCODE_KEY_NOTES:
            _skip(reader, opcode)
            if opcode == types.OPCODE_SLOT_INFO:
                facts.aux[b"slot-info"] = b""  # Valkey marks a cluster's file with this field
        else:
            key = reader.string()
            try:
                if is_protected:
                    raise reader.fail("protection from eviction, which makoredis lacks (BLESS CLEAR it first)")
                value = read_value(reader, opcode, version, templates)
            except EmptyCollection:
                deadline_ms = 0
                continue
            except BadFormat as error:
                where = f"the key {repr(key[:_KEY_SHOWN_BYTES])[1:]} in database {db}"
                raise BadFormat(f"{where}: {error.text}", error.position) from None
            yield Entry(db, key, value, deadline_ms, reader.position)
            deadline_ms = 0
    _check_end(reader, version)
    facts.end = reader.position


def _read_version(reader: Reader) -> int:
    head = reader.take(HEAD_BYTES)
    if head.startswith(_VALKEY_MAGIC) and head[len(_VALKEY_MAGIC) :].isdigit():
        version = int(head[len(_VALKEY_MAGIC) :])
        if not types.VERSION_VALKEY <= version <= types.VERSION_VALKEY_MAX:
            known = f"{types.VERSION_VALKEY} to {types.VERSION_VALKEY_MAX}"
            raise reader.fail(f"Valkey's RDB version {version}, where only {known} can be read")
        return version
    if head.startswith(_COMPRESSED_MAGIC):
        raise reader.fail("a file that Valkey has compressed as a whole (set `rdbcompression yes`, and save again)")
    if not head.startswith(_MAGIC) or not head[len(_MAGIC) :].isdigit():
        raise reader.fail("not an RDB file")
    version = int(head[len(_MAGIC) :])
    if not 1 <= version <= types.VERSION_MAX:
        raise reader.fail(f"RDB version {version}, where at most {types.VERSION_MAX} can be read")
    return version


def _skip(reader: Reader, opcode: int) -> None:
    """Passes over what means nothing here: hints on sizes and eviction."""
    if opcode == types.OPCODE_RESIZE:
        reader.length()
        reader.length()
    elif opcode == types.OPCODE_SLOT_INFO:
        for _ in range(3):
            reader.length()
    elif opcode == types.OPCODE_KEY_NOTES:
        skip_key_notes(reader)
    elif opcode == types.OPCODE_IDLE:
        reader.length()
    elif opcode == types.OPCODE_FREQUENCY:
        reader.byte()
    else:
        raise reader.fail(f"an opcode that cannot be read ({opcode})")


def _check_end(reader: Reader, version: int) -> None:
    """Compares the checksum; 0 stands for none."""
    if version < _CHECKSUM_SINCE:
        return
    expected = reader.checksum()
    written = reader.integer(8)
    if written not in (0, expected):
        raise reader.fail("a wrong checksum")


def _head(version: int) -> bytes:
    return _MAGIC + b"%04d" % version


class FileWriter:
    """Writes a file item by item: libraries first, then keys by database; `finish` at the end.

    The file gets the lowest version that has the forms of all its values, so that old servers read it if they can.
    """

    def __init__(self, sink: BinarySink, config: DataConfig, *, compresses: bool = False) -> None:
        self._sink = sink
        self._config = config
        self.compressible_bytes = _ALL_BYTES if compresses else 0
        self._writer = Writer(self.compressible_bytes)
        self._crc = 0
        self._db = -1
        self._size = 0
        self._version = types.VERSION_WRITTEN
        self._writer.raw(_head(self._version))

    def aux(self, name: bytes, value: bytes) -> None:
        """A fact on the file's origin, such as `redis-ver`."""
        self._writer.byte(types.OPCODE_AUX)
        self._writer.string(name)
        self._writer.string(value)

    def library(self, source: bytes) -> None:
        """A function library."""
        self._writer.byte(types.OPCODE_FUNCTION)
        self._writer.string(source)

    def section(self, name: bytes, version: int, write: Callable[[ModuleWriter], None]) -> None:
        """What a module keeps beside the keys. Only a Redis with that module reads the file then."""
        self._writer.byte(types.OPCODE_MODULE_AUX)
        write_content(self._writer, name, version, write)

    def put(self, db: int, key: bytes, value: Value, deadline_ms: int) -> None:
        """A key. Deadline 0 = none."""
        type = type_of(value, self._config)
        self._begin_key(db, key, type, deadline_ms)
        write_value(self._writer, type, value, self._config)
        self._flush_if_large()

    def put_payload(self, db: int, key: bytes, payload: bytes, deadline_ms: int) -> None:
        """Writes a key from a reply to DUMP, which has the type and the value in the file's form."""
        self._begin_key(db, key, payload[0], deadline_ms)
        self._writer.raw(payload[1:-FOOTER_BYTES])
        self._flush_if_large()

    def put_pieces(self, db: int, key: bytes, type: int, pieces: Iterable[bytes], deadline_ms: int) -> None:
        """Writes a key from the pieces that `steps.value_pieces` gives."""
        self._begin_key(db, key, type, deadline_ms)
        for piece in pieces:
            self._writer.raw(piece)
            self._flush_if_large()

    def _begin_key(self, db: int, key: bytes, type: int, deadline_ms: int) -> None:
        """Writes what stands in front of a value."""
        self._version = max(self._version, types.VERSIONS.get(type, 0))
        writer = self._writer
        if db != self._db:
            self._db = db
            writer.byte(types.OPCODE_SELECT)
            writer.length(db)
        if deadline_ms:
            writer.byte(types.OPCODE_DEADLINE_MS)
            writer.integer(deadline_ms, 8)
        writer.byte(type)
        writer.string(key)

    def _flush_if_large(self) -> None:
        if len(self._writer.out) >= _FLUSH_BYTES:
            self._flush()

    def finish(self) -> None:
        """Writes the end and the checksum."""
        self._writer.byte(types.OPCODE_END)
        self._flush()
        if self._version != types.VERSION_WRITTEN:
            self._replace_head()
        self._sink.write(self._crc.to_bytes(8, "little"))

    def _replace_head(self) -> None:
        """The checksum is linear, so it changes by that of the difference: some bits of the head, and then zeros."""
        head, rest_bytes = _head(self._version), self._size - HEAD_BYTES
        self._sink.seek(-self._size, SEEK_CUR)
        self._sink.write(head)
        self._sink.seek(rest_bytes, SEEK_CUR)
        difference = crc64(head) ^ crc64(_head(types.VERSION_WRITTEN))
        for start in range(0, rest_bytes, _FLUSH_BYTES):
            difference = crc64(bytes(min(_FLUSH_BYTES, rest_bytes - start)), difference)
        self._crc ^= difference

    def _flush(self) -> None:
        data = bytes(self._writer.out)
        self._writer.out.clear()
        self._crc = crc64(data, self._crc)
        self._size += len(data)
        self._sink.write(data)
