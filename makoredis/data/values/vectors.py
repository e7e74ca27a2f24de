"""The arithmetic of vector sets: vectors quantized and back, and the distances of all from one.

The only place that needs numpy, which takes a fifth of a second and 17 MB: whoever needs this module imports it then.

Distances are those of Redis: 1 - cosine, so 0 to 2, computed from what is left of both vectors when they are quantized.
Over 100,000 vectors of 384 components that takes 9 ms with integers, 10 with floats and 4 with bits. Integers become
floats, some rows at a time, as numpy multiplies these several times as fast, and they stay in the processor's cache.
"""

from collections.abc import Iterator, Sequence
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import NDArray

from makoredis.data.values.vector_set import Quantization, Vector, VectorSet

Floats: TypeAlias = NDArray[np.float32]

_COMPONENTS_AT_ONCE: Final = 1 << 17
"""Half a megabyte of floats."""
_REACH: Final = 127
_FLOAT_MAX: Final = float(np.finfo(np.float32).max)

np.seterr(all="ignore")  # a RESTOREd value may hold anything: that is its owner's business, and no warning's


def from_numbers(numbers: list[float]) -> Floats:
    """A vector of these components; what is too large for a float of 32 bits becomes infinite."""
    return np.array(numbers, np.float64).astype(np.float32)


def from_bytes(blob: bytes) -> Floats:
    """A vector of floats of 32 bits, little-endian."""
    return np.frombuffer(blob, "<f4")


def is_finite(vector: Floats) -> bool:
    """Whether all components are numbers."""
    return bool(np.isfinite(vector).all())


# -- projections


def projection_matrix(input_dimension: int, dimension: int) -> bytes:
    """The matrix by which Redis projects vectors: the first rows and columns of a Hadamard matrix, scaled, row by row
    as floats of 32 bits. Both dimensions are at most 65536."""
    rows, columns = np.arange(dimension, dtype=np.uint16), np.arange(input_dimension, dtype=np.uint16)
    is_negative = np.bitwise_count(rows[:, None] & columns) & 1
    scale = np.float32(input_dimension**-0.5)
    matrix: bytes = np.where(is_negative, -scale, scale).astype("<f4").tobytes()
    return matrix


def project(vector: Floats, dimension: int) -> Floats:
    """The product of that matrix and a vector, by the fast Walsh-Hadamard transform."""
    size = 1 << (len(vector) - 1).bit_length()
    result = np.zeros(size)
    result[: len(vector)] = vector
    half = 1
    while half < size:
        pairs = result.reshape(-1, 2, half)
        first, second = pairs[:, 0], pairs[:, 1]
        result = np.stack((first + second, first - second), axis=1).reshape(size)
        half *= 2
    projected: Floats = (result[:dimension] * len(vector) ** -0.5).astype(np.float32)
    return projected


# -- quantizing


def quantize(vector: Floats, quantization: Quantization) -> Vector:
    """A finite vector as it is kept."""
    norm = float(np.float32(min(float(np.linalg.norm(vector.astype(np.float64))), _FLOAT_MAX))) or 1.0
    unit = vector / np.float32(norm)
    if quantization is Quantization.NONE:
        return Vector(unit.astype("<f4").tobytes(), norm, 0.0)
    if quantization is Quantization.BINARY:
        bits = np.packbits(unit > 0, bitorder="little").tobytes()
        return Vector(bits + bytes(-len(bits) % 8), norm, 0.0)
    reach = float(np.abs(unit).max())
    if not reach:
        return Vector(bytes(len(vector)), norm, 0.0)
    scaled = (unit * np.float32(_REACH / reach)).astype(np.float64)
    rounded = np.trunc(scaled + np.copysign(0.5, scaled))  # away from zero, as C does
    return Vector(rounded.astype(np.int8).tobytes(), norm, reach)


def restored(value: VectorSet, row: int) -> Floats:
    """About the vector that the element of a row was given."""
    vector = value.vector(row)
    if value.form.quantization is Quantization.BINARY:
        bits = np.unpackbits(np.frombuffer(vector.quantized, np.uint8), count=value.form.dimension, bitorder="little")
        return np.where(bits, np.float32(1), np.float32(-1))
    if value.form.quantization is Quantization.Q8:
        unit: Floats = np.frombuffer(vector.quantized, np.int8) * np.float32(vector.reach) / np.float32(_REACH)
    else:
        unit = np.frombuffer(vector.quantized, "<f4")
    return unit * np.float32(vector.norm)


# -- searching


def distances(value: VectorSet, query: Vector) -> Floats:
    """The distance of each row from a vector that is quantized as they are."""
    if value.form.quantization is Quantization.NONE:
        rows = np.frombuffer(value.vectors, "<f4").reshape(len(value), -1)
        cosines: Floats = np.vecdot(rows, np.frombuffer(query.quantized, "<f4"))
        return np.float32(1) - cosines
    if value.form.quantization is Quantization.BINARY:
        return _binary_distances(value, query)
    return next(joint_distances(value, [query]))


def joint_distances(value: VectorSet, queries: Sequence[Vector]) -> Iterator[Floats]:
    """The same for several vectors and `Quantization.Q8`: 16 of them take four times as long as one.

    The sums are whole numbers that a float can hold, so their order makes no difference.
    """
    rows = np.frombuffer(value.vectors, np.int8).reshape(len(value), -1)
    components = np.array([np.frombuffer(query.quantized, np.int8) for query in queries], np.float32)
    products = np.empty((len(queries), len(value)), np.float32)
    step = max(_COMPONENTS_AT_ONCE // value.form.dimension, 1)
    for start in range(0, len(value), step):
        part = rows[start : start + step].astype(np.float32)
        products[:, start : start + step] = components @ part.T
    scales = np.frombuffer(value.reaches, np.float32) / np.float32(_REACH)
    for query, product in zip(queries, products):
        yield np.clip(np.float32(1) - product * (scales * np.float32(query.reach / _REACH)), 0, 2)


def _binary_distances(value: VectorSet, query: Vector) -> Floats:
    """Twice the share of components whose signs differ."""
    words = np.frombuffer(query.quantized, np.uint64)
    rows = np.frombuffer(value.vectors, np.uint64).reshape(len(value), -1)
    different = np.empty(len(value), np.float32)
    step = max(_COMPONENTS_AT_ONCE // len(words), 1)
    for start in range(0, len(value), step):
        bits = np.bitwise_count(rows[start : start + step] ^ words)
        np.sum(bits, axis=1, dtype=np.float32, out=different[start : start + step])
    return different * np.float32(2) / np.float32(value.form.dimension)


def nearest(found: Floats, count: int) -> list[tuple[int, float]]:
    """The `count` smallest distances, or all if there are fewer, in order, each behind its row."""
    rows = np.arange(len(found)) if count >= len(found) else np.sort(np.argpartition(found, count)[:count])
    rows = rows[np.argsort(found[rows], kind="stable")]
    return list(zip(rows.tolist(), found[rows].tolist()))
