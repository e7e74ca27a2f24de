"""Writes and reads a whole value of a module's type, such as a Bloom filter."""

from makoredis.data.rdb_io.module import ModuleReader, read_type, write_content
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values.module import ModuleValue
from makoredis.data.values.modules import MODULE_TYPES


def write_module(writer: Writer, value: ModuleValue) -> None:
    """Writes a value with its type."""
    write_content(writer, value.name, value.version, value.save)


def read_module(reader: Reader) -> ModuleValue:
    """Reads what `write_module`, or a module, has written.

    Raises: BadFormat.
    """
    name, version = read_type(reader)
    kind = MODULE_TYPES.get(name)
    if kind is None:
        raise reader.fail(f"a value of a module's type, {name.decode()}")
    content = ModuleReader(reader)
    value = kind.load(content, version)
    content.end()
    return value
