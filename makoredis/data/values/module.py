"""What values have in common whose types a module defines in Redis: JSON documents, Bloom filters."""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import TYPE_CHECKING, ClassVar, Final, Self

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter

BYTES_PER_ELEMENT: Final = 256
"""A collection's element takes as long to encode as so many bytes take to be copied, where memory is slow."""
_OBJECTS_BYTES: Final = 300
"""What Python's objects take beside the figure of the module."""
TABLE_BYTES_MAX = 2 * 1024**3
"""Of a value that is a table of a size that a client chooses. Making one takes a second, and writing it several."""


class ModuleValue(ABC):
    """A value that is written, in the log and on disk as in RDB files and DUMP, in the form of that module.

    A class that is called without arguments gives an empty value, which stands for one whose type alone matters.
    """

    __slots__ = ()

    name: ClassVar[bytes]
    """What TYPE answers: nine characters, by which RDB knows the type, too."""
    version: ClassVar[int]
    """Of the form that `save` writes, 0 to 1023."""

    @abstractmethod
    def __len__(self) -> int:
        """About how many elements there are to encode."""

    @abstractmethod
    def memory_bytes(self) -> int:
        """About how much memory it takes."""

    def counted_bytes(self) -> int:
        """What it counts against `maxmemory`. The time for this does not grow with its elements."""
        return _OBJECTS_BYTES + self.memory_bytes()

    @abstractmethod
    def save(self, writer: "ModuleWriter") -> None:
        """Writes the content."""

    def save_in_steps(self, writer: "ModuleWriter") -> Iterable[None]:
        """Writes the content as it is now. What takes long may be left to the steps, from a copy."""
        self.save(writer)
        return ()

    @classmethod
    @abstractmethod
    def load(cls, reader: "ModuleReader", version: int) -> Self:
        """Reads what a `save` has written, ours or the module's.

        Raises: BadFormat.
        """
