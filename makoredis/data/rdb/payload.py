"""The payloads of DUMP and RESTORE: a type and a value, or function libraries; then two bytes of version, and eight of
CRC64 of all before them."""

from collections.abc import Iterable, Iterator
from io import BytesIO

from makoredis.data.config import DataConfig
from makoredis.data.rdb import types
from makoredis.data.rdb.decode import read_value, skip_key_notes
from makoredis.data.rdb.encode import type_of, write_value
from makoredis.data.rdb_io.crc64 import crc64
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.module import ModuleWriter, write_end, write_type
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.rdb_io.writer import COMPRESSIBLE_BYTES, Writer
from makoredis.data.values import ModuleValue, Value

_CHECKED_BYTES = 1 << 20
"""One step adds this many bytes to a checksum."""
_VERSION_BYTES = 2
_CHECKSUM_BYTES = 8
FOOTER_BYTES = _VERSION_BYTES + _CHECKSUM_BYTES


def dump(value: Value, config: DataConfig, compressible_bytes: int = COMPRESSIBLE_BYTES) -> bytes:
    """The payload of a value."""
    writer = Writer(compressible_bytes)
    type = type_of(value, config)
    writer.byte(type)
    write_value(writer, type, value, config)
    return _finish(writer, types.VERSIONS.get(type, types.VERSION_WRITTEN))


def dump_in_steps(writer: Writer, value: ModuleValue) -> Iterator[None]:
    """Writes the payload of a module's value, which must not change meanwhile."""
    writer.byte(types.MODULE)
    write_type(writer, value.name, value.version)
    yield from value.save_in_steps(ModuleWriter(writer))
    write_end(writer)
    writer.integer(types.VERSIONS.get(types.MODULE, types.VERSION_WRITTEN), _VERSION_BYTES)
    checksum = 0
    for start in range(0, len(writer.out), _CHECKED_BYTES):
        checksum = crc64(writer.out[start : start + _CHECKED_BYTES], checksum)
        yield None
    writer.integer(checksum, _CHECKSUM_BYTES)


def _finish(writer: Writer, version: int) -> bytes:
    writer.integer(version, _VERSION_BYTES)
    writer.integer(crc64(writer.out), _CHECKSUM_BYTES)
    return bytes(writer.out)


def is_intact(payload: bytes) -> bool:
    """Whether the version is one that we read, and the checksum right."""
    if len(payload) < FOOTER_BYTES:
        return False
    version = _version(payload)
    checksum = int.from_bytes(payload[-_CHECKSUM_BYTES:], "little")
    if checksum == 0 and types.VERSION_WITH_TEMPLATES <= version <= types.VERSION_MAX:
        return True  # Redis computes none for the RESTORE by which it replicates HIMPORT
    is_known = version <= types.VERSION_MAX or types.VERSION_VALKEY <= version <= types.VERSION_VALKEY_MAX
    return is_known and crc64(payload[:-_CHECKSUM_BYTES]) == checksum


def _version(payload: bytes) -> int:
    return int.from_bytes(payload[-FOOTER_BYTES:-_CHECKSUM_BYTES], "little")


def restore(payload: bytes) -> Value:
    """The value of an intact payload.

    Raises: BadFormat when there is none in it.
    """
    body = payload[:-FOOTER_BYTES]
    reader = Reader(BytesIO(), body)
    type = reader.byte()
    if type == types.OPCODE_KEY_NOTES:
        skip_key_notes(reader)
        type = reader.byte()
    value = read_value(reader, type, _version(payload))
    if reader.position != len(body):
        raise BadFormat("something behind the value", reader.position)
    return value


def dump_libraries(sources: Iterable[bytes]) -> bytes:
    """The payload of FUNCTION DUMP: the sources of libraries, each behind its opcode."""
    writer = Writer()
    for source in sources:
        writer.byte(types.OPCODE_FUNCTION)
        writer.string(source)
    return _finish(writer, types.VERSION_WRITTEN)


def restore_libraries(payload: bytes) -> list[bytes]:
    """The sources in an intact payload.

    Raises: BadFormat when something else is in it.
    """
    body = payload[:-FOOTER_BYTES]
    reader = Reader(BytesIO(), body)
    sources = []
    while reader.position < len(body):
        opcode = reader.byte()
        if opcode == types.OPCODE_FUNCTION_OLD:
            raise BadFormat("Pre-release function format not supported.")
        if opcode != types.OPCODE_FUNCTION:
            raise BadFormat("given type is not a function")
        sources.append(reader.string())
    return sources
