"""A vector set: elements with a vector each, which VSIM finds by their similarity, and maybe a text of attributes.

Redis links the vectors to a graph (HNSW: Malkov and Yashunin, 2018) and follows the links to those that are probably
the nearest. Here a search goes over all vectors, which lie in one buffer one behind the other: it finds exactly the
nearest, on every replica, and there is no graph to keep up (ADR 59). `data.values.vectors` does the arithmetic.

Vectors are kept as in Redis: with length 1, and quantized. So they look the same to VEMB, and in DUMP.

Invariants:
* Row r of `vectors`, `norms` and `reaches` belongs to the element `names[r]`, and `rows` says so.
* There are no gaps: when an element goes, that of the last row takes its place.

A graph that is read is forgotten, and the stored form has none. `with_links` makes one for what a Redis may load.
"""

from array import array
from collections.abc import Iterator
from enum import IntEnum
from struct import Struct
from typing import TYPE_CHECKING, ClassVar, Final, TypeVar

from sortedcontainers import SortedDict

from makoredis.base.record import Wire
from makoredis.data.rdb_io.errors import EmptyCollection
from makoredis.data.tables import has_room_to_spare, is_due, shrink
from makoredis.data.values.module import ModuleValue

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter

DIMENSION_MAX: Final = 1 << 16
LINKS_DEFAULT: Final = 16
LINKS_MAX: Final = 4096
PROJECTION_MAX: Final = 1 << 22
"""Numbers in the matrix of a projection: 16 MB, which stand in Redis's format with even a single element."""

_WORD_BITS: Final = 64
_HAS_PROJECTION: Final = 1
_HAS_ATTRIBUTES: Final = 2
_NODE: Final = 1 << 24
"""A node of level 0, in the form that also tells its worst link."""
_NODE_NUMBERS: Final = 6
_NODE_NUMBERS_MIN: Final = 5
_TWO_FLOATS = Struct("<ff")
_ROW_BYTES: Final = 170
"""What an element takes beside its vector and the letters of its name: two objects, and its places in lists."""


class Quantization(IntEnum):
    """What is kept of a component of a vector. The numbers are those of Redis's format."""

    NONE = 0
    """A float of 32 bits."""
    Q8 = 1
    """An integer from -127 to 127, which stands for the vector's largest component (its reach)."""
    BINARY = 2
    """Whether it is positive: a bit, in words of 64."""


class VectorForm(Wire):
    """What the first VADD decides for a whole vector set."""

    dimension: int = 1
    """Of the vectors that are kept."""
    quantization: Quantization = Quantization.Q8
    links: int = LINKS_DEFAULT
    """M of Redis's graph, which later VADDs have to repeat."""
    input_dimension: int = 0
    """Of the vectors that are given, if they are projected to fewer dimensions; else 0."""

    def vector_bytes(self) -> int:
        """The size of a quantized vector."""
        if self.quantization is Quantization.BINARY:
            return (self.dimension + _WORD_BITS - 1) // _WORD_BITS * 8
        return self.dimension * (4 if self.quantization is Quantization.NONE else 1)


class Vector(Wire):
    """A vector as it is kept."""

    quantized: bytes
    norm: float
    """Its length before it was scaled to 1; 1 if all its components are 0."""
    reach: float
    """The largest component's absolute value after that, where `Quantization.Q8` needs it; else 0."""


class VectorSet(ModuleValue):
    """Elements with their vectors. Methods that change it are for effects only."""

    name: ClassVar = b"vectorset"
    version: ClassVar = 0

    __slots__ = ("attributes", "form", "names", "norms", "payload_bytes", "reaches", "rows", "vectors")

    def __init__(self, form: VectorForm | None = None) -> None:
        self.form = VectorForm() if form is None else form
        self.rows: SortedDict = SortedDict()
        """The row of each element, by name."""
        self.names: list[bytes] = []
        self.vectors = bytearray()
        self.norms = array("f")
        self.reaches = array("f")
        self.attributes: dict[bytes, bytes] = {}
        """JSON, of those elements that have any; never empty."""
        self.payload_bytes = 0
        """The length of all names and attributes."""

    def __len__(self) -> int:
        return len(self.names)

    def memory_bytes(self) -> int:
        return len(self.vectors) + _ROW_BYTES * len(self) + self.payload_bytes

    def counted_bytes(self) -> int:
        return 2000 + len(self.vectors) + 130 * len(self) + 80 * len(self.attributes) + self.payload_bytes

    # -- reading

    def vector(self, row: int) -> Vector:
        """The vector of a row."""
        size = self.form.vector_bytes()
        return Vector(bytes(self.vectors[row * size : (row + 1) * size]), self.norms[row], self.reaches[row])

    # -- changing; effects only

    def put(self, element: bytes, vector: Vector) -> Vector | None:
        """Gives an element a vector. Returns the one it had, None if it is new: then it has the last row."""
        row = self.rows.get(element)
        if row is None:
            self.rows[element] = len(self.names)
            self.names.append(element)
            self.payload_bytes += len(element)
            self.vectors += vector.quantized
            self.norms.append(vector.norm)
            self.reaches.append(vector.reach)
            return None
        old = self.vector(row)
        self._write(row, vector)
        return old

    def _write(self, row: int, vector: Vector) -> None:
        size = len(vector.quantized)
        self.vectors[row * size : (row + 1) * size] = vector.quantized
        self.norms[row] = vector.norm
        self.reaches[row] = vector.reach

    def remove(self, element: bytes) -> tuple[int, Vector, bytes]:
        """Removes an element that is there. Returns the row it had, its vector and its attributes."""
        row: int = self.rows.pop(element)
        vector = self.vector(row)
        last = len(self.names) - 1
        if row != last:
            self._write(row, self.vector(last))
            self.names[row] = self.names[last]
            self.rows[self.names[row]] = row
        del self.vectors[last * len(vector.quantized) :]
        for column in (self.names, self.norms, self.reaches):
            column.pop()
        self.payload_bytes -= len(element)
        if is_due(last) and has_room_to_spare(self.rows):
            self.rows, self.norms, self.reaches = SortedDict(self.rows), self.norms[:], self.reaches[:]
            shrink(self.attributes)
        return row, vector, self.describe(element, b"")

    def restore(self, element: bytes, row: int, vector: Vector, attributes: bytes) -> None:
        """Takes back `remove`."""
        if row == len(self.names):
            self.put(element, vector)
        else:
            moved = self.names[row]
            self.put(element, self.vector(row))
            self._write(row, vector)
            self.names[row], self.names[-1] = element, moved
            self.rows[element], self.rows[moved] = row, len(self.names) - 1
        self.describe(element, attributes)

    def describe(self, element: bytes, attributes: bytes) -> bytes:
        """Sets the attributes of an element that is there; b"" for none. Returns those it had."""
        old = self.attributes.pop(element, b"")
        if attributes:
            self.attributes[element] = attributes
        self.payload_bytes += len(attributes) - len(old)
        return old

    # -- Redis's format

    def save(self, writer: "ModuleWriter") -> None:
        for _ in self._save_steps(writer):
            continue

    def save_in_steps(self, writer: "ModuleWriter") -> Iterator[None]:
        copy = VectorSet(self.form)
        copy.copy_elements(self)
        return copy._save_steps(writer)

    def copy_elements(self, other: "VectorSet") -> None:
        """Takes a copy of all that saving another set needs."""
        self.names, self.attributes = other.names.copy(), other.attributes.copy()
        self.vectors, self.norms, self.reaches = other.vectors[:], other.norms[:], other.reaches[:]

    def _save_steps(self, writer: "ModuleWriter") -> Iterator[None]:
        form, links = self.form, self.form.links
        writer.unsigned(form.dimension)
        writer.unsigned(len(self))
        writer.unsigned(form.quantization | links << 8)
        writer.unsigned(_HAS_PROJECTION * bool(form.input_dimension) | _HAS_ATTRIBUTES * bool(self.attributes))
        if form.input_dimension:
            writer.unsigned(form.input_dimension)
            writer.string(_projection(form.input_dimension, form.dimension))
        size = form.vector_bytes()
        for row, element in enumerate(self.names):
            writer.string(element)
            if self.attributes:
                writer.string(self.attributes.get(element, b""))
            writer.string(self.vectors[row * size : (row + 1) * size])
            self._save_node(writer, row)
            writer.unsigned(int.from_bytes(_TWO_FLOATS.pack(self.norms[row], self.reaches[row]), "little"))
            yield

    def _save_node(self, writer: "ModuleWriter", row: int) -> None:
        """Writes a node of the graph up to its last number."""
        for number in (_NODE_NUMBERS, row + 1, _NODE, 0, 2 * self.form.links, 0):
            writer.unsigned(number)

    @classmethod
    def load(cls, reader: "ModuleReader", version: int) -> "VectorSet":
        if version != cls.version:
            raise reader.reader.fail("a vector set of an unknown version")
        dimension, count, settings, flags = [reader.unsigned() for _ in range(4)]
        kind, links = settings & 0xFF, settings >> 8 & 0xFFFF
        if not 0 < dimension <= DIMENSION_MAX or kind not in list(Quantization):
            raise reader.reader.fail("vectors of an impossible form")
        input_dimension = _load_projection(reader, dimension) if flags & _HAS_PROJECTION else 0
        links = min(links or LINKS_DEFAULT, LINKS_MAX)
        value = cls(VectorForm(dimension, Quantization(kind), links, input_dimension))
        size = value.form.vector_bytes()
        for _ in range(count):
            element = reader.string()
            attributes = reader.string() if flags & _HAS_ATTRIBUTES else b""
            quantized = reader.string()
            norm, reach = _load_node(reader, kind == Quantization.Q8)
            if len(quantized) != size:
                raise reader.reader.fail("a vector of another size")
            value.names.append(element)
            value.payload_bytes += len(element) + len(attributes)
            value.vectors += quantized
            value.norms.append(norm)
            value.reaches.append(reach)
            if attributes:
                value.attributes[element] = attributes
        value.rows = SortedDict(zip(value.names, range(count)))
        if len(value.rows) != count:
            raise reader.reader.fail("an element twice")
        if not count:
            raise EmptyCollection("an empty vector set")
        return value


_Value = TypeVar("_Value")


def with_links(value: _Value) -> "_Value | VectorSet":
    """Returns a copy of a vector set that is saved as Redis can search it, and any other value as it is."""
    if not isinstance(value, VectorSet):
        return value
    from makoredis.data.values.vector_graph import LinkedVectorSet  # numpy takes a fifth of a second and 17 MB

    return LinkedVectorSet(value)


def _load_projection(reader: "ModuleReader", dimension: int) -> int:
    """Reads a projection. Returns the dimension of what it takes."""
    input_dimension = reader.unsigned()
    if not dimension <= input_dimension <= DIMENSION_MAX or dimension * input_dimension > PROJECTION_MAX:
        raise reader.reader.fail("a projection of an impossible size")
    matrix = reader.string()
    if len(matrix) != 4 * dimension * input_dimension or matrix != _projection(input_dimension, dimension):
        raise reader.reader.fail("an unknown projection")
    return input_dimension


def _projection(input_dimension: int, dimension: int) -> bytes:
    from makoredis.data.values.vectors import projection_matrix  # numpy takes a fifth of a second and 17 MB

    return projection_matrix(input_dimension, dimension)


def _load_node(reader: "ModuleReader", has_reach: bool) -> tuple[float, float]:
    """Reads a node of the graph. Returns the last that it says: its vector's norm and reach."""
    count = reader.unsigned()
    if count < _NODE_NUMBERS_MIN:
        raise reader.reader.fail("a node that lacks something")
    for _ in range(count):
        number = reader.unsigned()
    norm, reach = _TWO_FLOATS.unpack(number.to_bytes(8, "little"))
    return norm, reach if has_reach else 0.0  # otherwise Redis writes what happens to be there
