"""How the commands of vector sets are given a vector."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import double, ranged
from makoredis.data.values.vector_set import DIMENSION_MAX, VectorSet

if TYPE_CHECKING:
    from makoredis.data.values.vectors import Floats

INVALID_VECTOR: Final = ClientError("ERR invalid vector specification")
_PLAIN_DIGITS: Final = b"0123456789.,-+eE"


def parse_vector(words: Sequence[bytes]) -> tuple["Floats", int]:
    """`FP32 blob` or `VALUES dimension number [number …]`, which other words may follow → the vector, how many words it
    took.

    Raises: ClientError, also where a component is infinite as a float of 32 bits.
    """
    from makoredis.data.values import vectors  # brings numpy

    kind = words[0].upper()
    if kind == b"FP32" and len(words) > 1 and words[1] and not len(words[1]) % 4:
        vector, used = vectors.from_bytes(words[1]), 2
    elif kind == b"VALUES" and len(words) > 1:
        used = 2 + ranged(words[1], 1, DIMENSION_MAX, INVALID_VECTOR)
        if len(words) < used:
            raise INVALID_VECTOR
        vector = vectors.from_numbers(_numbers(words[2:used]))
    else:
        raise INVALID_VECTOR
    if len(vector) > DIMENSION_MAX or not vectors.is_finite(vector):
        raise INVALID_VECTOR
    return vector, used


def _numbers(words: Sequence[bytes]) -> list[float]:
    """Doubles, which are mostly spelled so that Python reads what C does, in a tenth of the time."""
    if not b",".join(words).translate(None, _PLAIN_DIGITS):
        try:
            return list(map(float, words))
        except ValueError:
            raise INVALID_VECTOR from None
    return [double(word, INVALID_VECTOR) for word in words]


def fitted(vector: "Floats", value: VectorSet) -> "Floats":
    """A vector with the dimension of those in a vector set, projected if it has to be.

    Raises: ClientError when it has another dimension than the set takes.
    """
    from makoredis.data.values import vectors

    form = value.form
    if form.input_dimension and len(vector) != form.input_dimension:
        raise ClientError(
            f"ERR Input dimension mismatch for projection - got {len(vector)} but projection expects "
            f"{form.input_dimension}"
        )
    if form.input_dimension:
        return vectors.project(vector, form.dimension)
    if len(vector) != form.dimension:
        raise dimension_mismatch(len(vector), form.dimension)
    return vector


def dimension_mismatch(given: int, dimension: int) -> ClientError:
    return ClientError(f"ERR Vector dimension mismatch - got {given} but set has {dimension}")
