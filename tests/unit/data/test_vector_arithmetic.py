"""Vector sets in Redis's format, and what is refused of it."""

import numpy as np
import pytest

from makoredis.data.config import DataConfig
from makoredis.data.rdb.payload import dump, restore
from makoredis.data.rdb_io.errors import BadFormat, EmptyCollection
from makoredis.data.rdb_io.module import ModuleWriter
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values import vectors
from makoredis.data.values.vector_set import Quantization, Vector, VectorForm, VectorSet


class Payload:
    """What a module has written, as DUMP has it."""

    def __init__(self, *content: int | bytes) -> None:
        self.content = content

    def restore(self) -> VectorSet:
        writer = Writer()
        writer.raw(dump(VectorSet(), DataConfig())[:10])  # the type
        module = ModuleWriter(writer)
        for each in self.content:
            module.unsigned(each) if isinstance(each, int) else module.string(each)
        writer.raw(bytes(11))  # the end and a footer
        value = restore(bytes(writer.out))
        assert isinstance(value, VectorSet)
        return value


ONE, HALF = 0x3F800000, 0x3F000000
"""Floats of 32 bits."""


def node(id: int, *neighbours: int) -> tuple[int, ...]:
    """A node of two levels, as Redis 8 writes it: each with its links, how many it may have, and which is the worst."""
    links = (len(neighbours), 32, *neighbours, 0)
    body = (id, 1 << 24 | 1, *links, *links, ONE << 32 | HALF)
    return len(body), *body


def test_a_value_of_redis_is_read() -> None:
    """Two elements that are linked; the links are dropped."""
    first, second = (b"a", b"{}", b"\x7f\x01", *node(1, 2)), (b"b", b"", b"\x01\x7f", *node(2, 1))
    value = Payload(2, 2, 1 | 8 << 8, 2, *first, *second).restore()
    assert value.form == VectorForm(2, Quantization.Q8, 8, 0)
    assert (value.names, value.attributes) == ([b"a", b"b"], {b"a": b"{}"})
    assert value.vector(1) == Vector(b"\x01\x7f", 0.5, 1.0)


@pytest.mark.parametrize("quantization", Quantization)
@pytest.mark.parametrize("input_dimension", [0, 70])
def test_a_value_survives(quantization: Quantization, input_dimension: int) -> None:
    value = VectorSet(VectorForm(65, quantization, 5, input_dimension))
    for number in range(3):
        value.put(b"%d" % number, vectors.quantize(vectors.from_numbers([number, -1.5] + 63 * [0.25]), quantization))
    value.describe(b"1", b"{}")
    copy = restore(dump(value, DataConfig()))
    assert isinstance(copy, VectorSet)
    for field in VectorSet.__slots__:
        assert getattr(copy, field) == getattr(value, field), field


@pytest.mark.parametrize(
    ("content", "fault"),
    [
        ((0, 1, 1, 0), "an impossible form"),
        ((1 << 17, 1, 1, 0), "an impossible form"),
        ((1, 1, 3, 0), "an impossible form"),
        ((1, 1 << 60, 1, 0), "no string"),
        ((1, 1, 1, 0, b"a", b"\x7f\x7f", *node(1)), "a vector of another size"),
        ((1, 2, 1, 0, b"a", b"\x7f", *node(1), b"a", b"\x7f", *node(2)), "an element twice"),
        ((1, 1, 1, 0, b"a", b"\x7f", 1 << 60, 1), "no unsigned integer"),
        ((1, 1, 1, 0, b"a", b"\x7f", 4, 1, 1, 1, 1), "a node that lacks something"),
        ((2, 1, 1, 1, 1, b"", b"a"), "a projection of an impossible size"),
        ((1 << 16, 1, 1, 1, 1 << 16, b"", b"a"), "a projection of an impossible size"),
        ((1, 1, 1, 1, 1, b"1234"), "an unknown projection"),
        ((1 << 11, 1, 1, 1, 1 << 11, b"1234"), "an unknown projection"),
    ],
)
def test_what_makes_no_sense_is_refused(content: tuple[int | bytes, ...], fault: str) -> None:
    with pytest.raises(BadFormat, match=fault):
        Payload(*content).restore()


def test_an_empty_value_is_refused() -> None:
    with pytest.raises(EmptyCollection):
        Payload(1, 0, 1, 0).restore()


def test_a_projection_is_a_product_with_the_matrix() -> None:
    vector = np.random.default_rng(1).standard_normal(300).astype(np.float32)
    matrix = np.frombuffer(vectors.projection_matrix(300, 100), "<f4").reshape(100, 300)
    assert np.allclose(matrix @ vector, vectors.project(vector, 100), atol=1e-6)


@pytest.mark.parametrize("quantization", Quantization)
def test_distances_are_those_of_the_restored_vectors(quantization: Quantization) -> None:
    """More components than are compared at once."""
    rng = np.random.default_rng(1)
    value = VectorSet(VectorForm(1000, quantization))
    for number in range(200):
        value.put(b"%d" % number, vectors.quantize(rng.standard_normal(1000).astype(np.float32), quantization))
    rows = np.array([vectors.restored(value, row) for row in range(200)], np.float64)
    rows /= np.linalg.norm(rows, axis=1)[:, None]
    assert np.allclose(vectors.distances(value, value.vector(7)), 1 - rows @ rows[7], atol=2e-3)


def test_several_searches_find_the_same_together() -> None:
    rng = np.random.default_rng(1)
    value = VectorSet(VectorForm(700))
    for number in range(400):
        value.put(b"%d" % number, vectors.quantize(rng.standard_normal(700).astype(np.float32), Quantization.Q8))
    queries = [value.vector(row) for row in range(5)]
    for query, distances in zip(queries, vectors.joint_distances(value, queries)):
        assert np.array_equal(distances, vectors.distances(value, query))


def test_the_nearest_are_chosen_and_ordered() -> None:
    distances = np.array([3, 1, 2, 1, 0], np.float32)
    in_order = [(4, 0.0), (1, 1.0), (3, 1.0), (2, 2.0), (0, 3.0)]
    assert [vectors.nearest(distances, count) for count in (1, 3, 9)] == [in_order[:1], in_order[:3], in_order]
