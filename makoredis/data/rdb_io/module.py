"""Values of modules' types in RDB: a number for the type and the version of its form; then primitives, each behind a
number for its kind, so that a program can skip what it does not know; then an end."""

from array import array
from collections.abc import Callable, Iterable, Iterator
from struct import Struct
from typing import Final

from makoredis.data.rdb_io.reader import Reader
from makoredis.data.rdb_io.writer import Writer

_END: Final = 0
_SIGNED: Final = 1
_UNSIGNED: Final = 2
_FLOAT: Final = 3
_DOUBLE: Final = 4
_STRING: Final = 5
_BYTES = {_FLOAT: 4, _DOUBLE: 8}
_KINDS = ("an end", "a signed integer", "an unsigned integer", "a float", "a double", "a string")

_FLOAT_FORM = Struct("<f")
_LETTERS = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
"""A type's name has nine of them, six bits each."""
_NAME_LETTERS: Final = 9
_VERSION_BITS: Final = 10
_INT64_END: Final = 1 << 63


class ModuleWriter:
    """Writes the primitives of one value."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer

    def _kind(self, kind: int) -> Writer:
        self._writer.length(kind)
        return self._writer

    def signed(self, value: int) -> None:
        """An integer of 64 bits. As with Redis, its kind is that of those without a sign."""
        self.unsigned(value)

    def unsigned(self, value: int) -> None:
        """An integer of 64 bits. A counter that has outgrown them wraps around, as the module's does."""
        self._kind(_UNSIGNED).length(value % (2 * _INT64_END))

    def encoded(self, primitives: bytes) -> None:
        """Writes primitives that have their kinds already."""
        self._writer.raw(primitives)

    def single(self, value: float) -> None:
        """A number in four bytes."""
        self._kind(_FLOAT).raw(_FLOAT_FORM.pack(value))

    def double(self, value: float) -> None:
        self._kind(_DOUBLE).double(value)

    def string(self, text: bytes | bytearray) -> None:
        self._kind(_STRING).string(text)

    def string_in_steps(self, size: int, pieces: Iterable[bytes]) -> Iterator[None]:
        """A string of so many bytes, with a step for each piece."""
        self._kind(_STRING).length(size)
        for piece in pieces:
            self._writer.raw(piece)
            size -= len(piece)
            yield
        assert not size, "the value would be unreadable"

    def numbers(self, table: "array[int]") -> None:
        """The memory of an array as a string."""
        self._kind(_STRING).numbers(table)


class ModuleReader:
    """Reads the primitives of one value. Raises BadFormat where another kind stands."""

    def __init__(self, reader: Reader) -> None:
        self.reader = reader

    def _kind(self, kind: int) -> Reader:
        found = self.reader.length()
        if found != kind:
            raise self.reader.fail(f"no {_KINDS[kind].partition(' ')[2]} where one should be")
        return self.reader

    def signed(self) -> int:
        """An integer of 64 bits."""
        value = self.unsigned()
        return value - 2 * _INT64_END if value >= _INT64_END else value

    def unsigned(self) -> int:
        """An integer of 64 bits, not negative."""
        return self._kind(_UNSIGNED).length()

    def single(self) -> float:
        """A number in four bytes."""
        value: float = _FLOAT_FORM.unpack(self._kind(_FLOAT).take(_FLOAT_FORM.size))[0]
        return value

    def double(self) -> float:
        return self._kind(_DOUBLE).double()

    def string(self) -> bytes:
        return self._kind(_STRING).string()

    def end(self) -> None:
        """Makes sure that nothing is left."""
        self._kind(_END)


def write_content(writer: Writer, name: bytes, version: int, save: Callable[[ModuleWriter], None]) -> None:
    """Writes a type, and the primitives that belong to it."""
    write_type(writer, name, version)
    save(ModuleWriter(writer))
    write_end(writer)


def write_type(writer: Writer, name: bytes, version: int) -> None:
    """Writes what comes before the primitives."""
    number = 0
    for letter in name:
        number = number << 6 | _LETTERS.index(letter)
    writer.length(number << _VERSION_BITS | version)


def write_end(writer: Writer) -> None:
    """Writes what comes behind them."""
    writer.length(_END)


def read_type(reader: Reader) -> tuple[bytes, int]:
    """Reads a type: its name, and the version of what follows."""
    number = reader.length()
    letters = number >> _VERSION_BITS
    name = bytes([_LETTERS[letters >> 6 * place & 63] for place in reversed(range(_NAME_LETTERS))])
    return name, number % (1 << _VERSION_BITS)


def skip_content(reader: Reader) -> None:
    """Passes over primitives up to the end."""
    while (kind := reader.length()) != _END:
        if kind in (_SIGNED, _UNSIGNED):
            reader.length()
        elif kind == _STRING:
            reader.string()
        elif kind in _BYTES:
            reader.take(_BYTES[kind])
        else:
            raise reader.fail("a module's data of an unknown kind")
