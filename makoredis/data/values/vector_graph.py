"""Gives a vector set the links that Redis follows in a search, when the set leaves in Redis's format (ADR 59).

The graph is a navigable small world of one layer (Malkov and others, 2014). The elements are shuffled, and each is
linked to the nearest of those before it, so the first elements' links are long. Only elements that share a cluster are
compared, as in an inverted file. The work therefore grows with n^1.5.

Invariants:
* every link has its reverse, and none stands twice, or Redis refuses the value;
* each element is linked to its predecessor, so the graph is connected whatever the vectors are;
* the graph is a function of the value.
"""

from collections.abc import Iterator
from itertools import islice
from math import isqrt
from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

from makoredis.data.rdb_io.module import ModuleWriter
from makoredis.data.values.vector_set import Quantization, VectorSet
from makoredis.data.values.vectors import Floats

Places: TypeAlias = NDArray[np.int32]
"""These are positions in the shuffled order."""

_LINKS_MIN, _LINKS_MAX = 16, 64
_INCOMING_FACTOR = 4
"""An element takes links from this many times as many elements as it links to. Later ones go without that link."""
_CLUSTERS_JOINED = 4
_COMPARED_MAX = 2048
"""This many elements are compared in pairs. A larger cluster is split."""
_PREFIX_SHARE = 8
"""The first eighth of the elements is also linked by itself, in coarser clusters, and so on."""
_STEP_PRODUCTS = 1 << 26
_PAIR_PRODUCTS = 400
"""A step takes about 2 ms. Ranking a pair of elements costs as much as this many products of components."""
_STEP_ELEMENTS = 512
_RECENCY = 1e-4
"""Among equal vectors the later ones are preferred by up to this cosine, so that they do not all link to the same."""
_NONE = -1
_NODE = 0
"""This is a node of level 0 in Redis's older form, whose worst link Redis finds by itself."""
_NUMBER = np.dtype([("kind", ">u2"), ("value", ">u4")])
_UNSIGNED_32 = 0x0280
"""These two bytes begin a module's unsigned number that has four more."""


class LinkedVectorSet(VectorSet):
    """This copy of a vector set is only for saving it. The graph is built in the first steps of that."""

    __slots__ = ("_graph",)

    def __init__(self, value: VectorSet) -> None:
        super().__init__(value.form)
        self.copy_elements(value)

    def save(self, writer: ModuleWriter) -> None:
        for _ in self.save_in_steps(writer):
            continue

    def save_in_steps(self, writer: ModuleWriter) -> Iterator[None]:
        self._graph = _Graph(self)
        yield from self._graph.build()
        yield from islice(self._save_steps(writer), 0, None, _STEP_ELEMENTS)

    def _save_node(self, writer: ModuleWriter, row: int) -> None:
        count, links = self._graph.encoded_links(row)
        for number in (count + 5, row + 1, _NODE, count, max(2 * self.form.links, count)):
            writer.unsigned(number)
        writer.encoded(links)


class _Graph:
    """A graph holds the links of one vector set."""

    def __init__(self, value: VectorSet) -> None:
        self._form, count = value.form, len(value)
        self._vectors = np.frombuffer(value.vectors, np.uint8).reshape(count, -1)
        self._width = min(max(value.form.links, _LINKS_MIN), _LINKS_MAX, count)
        self._rows = _shuffled(count)
        """This is the row of each place. Redis begins its searches at row 0, which keeps the first place."""
        self._places = np.empty(count, np.int32)
        self._places[self._rows] = np.arange(count)
        self._nearest = np.empty((count, self._width), np.int32)
        self._cosines = np.empty((count, self._width), np.float32)
        self._incoming = np.empty((count, self._width * _INCOMING_FACTOR), np.int32)
        self._incoming_counts = np.zeros(count, np.int32)
        self._encoded: tuple[int, list[int], bytes] = (_NONE, [], b"")
        """These are the first row of the last block that was encoded, its rows' offsets in links, and their bytes."""

    def build(self) -> Iterator[None]:
        count = end = len(self._rows)
        for start in range(0, count, _STEP_ELEMENTS):
            self._nearest[start : start + _STEP_ELEMENTS] = _NONE
            self._cosines[start : start + _STEP_ELEMENTS] = -np.inf
            yield
        while end > _COMPARED_MAX:
            yield from self._compare_in_clusters(end)
            end //= _PREFIX_SHARE
        yield from self._compare(np.arange(end, dtype=np.int32))
        for start in range(0, count, _STEP_ELEMENTS):
            self._add_reverse_links(start)
            yield

    def _units(self, places: Places) -> Floats:
        """Returns vectors of length 1. One that has no direction, or is no number, becomes zero."""
        stored, dimension = self._vectors[self._rows[places]], self._form.dimension
        if self._form.quantization is Quantization.BINARY:
            stored = np.unpackbits(stored, axis=1, count=dimension, bitorder="little") * np.uint8(2) - np.uint8(1)
        vectors = stored.view("<f4" if self._form.quantization is Quantization.NONE else np.int8).astype(np.float32)
        scales = 1 / np.sqrt(np.vecdot(vectors, vectors))
        vectors *= scales[:, None]
        vectors[~np.isfinite(scales) | (scales == 0)] = 0
        return vectors

    def _step_rows(self, columns: int) -> int:
        return max(8, _STEP_PRODUCTS // (columns * (self._form.dimension + _PAIR_PRODUCTS)))

    def _compare_in_clusters(self, end: int) -> Iterator[None]:
        """The first elements are the centres, and each element before `end` joins the nearest of them."""
        centres = self._units(np.arange(min(2 * isqrt(end), 1 << 16), dtype=np.int32))
        joined, step = np.empty((end, _CLUSTERS_JOINED), np.uint16), self._step_rows(len(centres))
        for start in range(0, end, step):
            cosines = self._units(np.arange(start, min(start + step, end), dtype=np.int32)) @ centres.T
            joined[start : start + step] = _highest(cosines, _CLUSTERS_JOINED)
            yield
        members = (np.argsort(joined, axis=None, kind="stable") // _CLUSTERS_JOINED).astype(np.int32)
        for cluster in np.split(members, np.cumsum(np.bincount(joined.ravel()))):
            parts = -(-len(cluster) // _COMPARED_MAX)
            for part in range(parts):
                yield from self._compare(cluster[part::parts])

    def _compare(self, members: Places) -> Iterator[None]:
        """Has each of these elements, which are in order, note the nearest of those before it."""
        units, step = self._units(members), self._step_rows(len(members))
        recency = np.linspace(0, _RECENCY, len(members), dtype=np.float32)
        yield
        for start in range(0, len(members), step):
            own, earlier = members[start : start + step], members[: start + step]
            cosines = units[start : start + step] @ units[: start + step].T + recency[: start + step]
            cosines[:, start:][earlier[start:] >= own[:, None]] = -np.inf
            best = _highest(cosines, self._width)
            found, values, known = earlier[best], np.take_along_axis(cosines, best, 1), self._nearest[own]
            values[(found[:, :, None] == known[:, None, :]).any(2) | (found == own[:, None] - 1)] = -np.inf
            found, values = np.hstack((known, found)), np.hstack((self._cosines[own], values))
            found[values == -np.inf] = _NONE
            best = _highest(values, self._width)
            self._nearest[own] = np.take_along_axis(found, best, 1)
            self._cosines[own] = np.take_along_axis(values, best, 1)
            yield

    def _add_reverse_links(self, start: int) -> None:
        """Notes the links of a block of elements at their other ends, and drops those for which there is no room."""
        links = self._nearest[start : start + _STEP_ELEMENTS].reshape(-1)
        order = np.argsort(links, kind="stable")[np.count_nonzero(links == _NONE) :]
        targets = links[order]
        columns = self._incoming_counts[targets] + np.arange(len(targets)) - np.searchsorted(targets, targets)
        fits = columns < self._incoming.shape[1]
        self._incoming[targets[fits], columns[fits]] = start + order[fits] // self._width
        np.add.at(self._incoming_counts, targets[fits], np.int32(1))
        links[order[~fits]] = _NONE

    def encoded_links(self, row: int) -> tuple[int, bytes]:
        """Returns the number of a row's links, and their ids as a module's unsigned numbers."""
        start = row - row % _STEP_ELEMENTS
        if self._encoded[0] != start:
            places = self._places[start : start + _STEP_ELEMENTS]
            is_used = np.arange(self._incoming.shape[1]) < self._incoming_counts[places, None]
            incoming = np.where(is_used, self._incoming[places], _NONE)
            links = np.column_stack((places - 1, places + 1, self._nearest[places], incoming))
            exists = (links != _NONE) & (links < len(self._rows))
            numbers = np.empty(np.count_nonzero(exists), _NUMBER)
            numbers["kind"], numbers["value"] = _UNSIGNED_32, self._rows[links[exists]] + 1
            self._encoded = start, [0, *np.cumsum(exists.sum(1)).tolist()], numbers.tobytes()
        first, end = self._encoded[1][row - start : row - start + 2]
        return end - first, self._encoded[2][first * _NUMBER.itemsize : end * _NUMBER.itemsize]


def _shuffled(count: int) -> Places:
    """Returns the numbers below `count` in an order that looks random, with 0 first."""
    keys = np.arange(count, dtype=np.uint32)
    for factor in (0x9E3779B1, 0x85EBCA6B):
        keys *= np.uint32(factor)
        keys ^= keys >> 16
    return np.argsort(keys.astype(np.uint16), kind="stable").astype(np.int32)


def _highest(values: Floats, count: int) -> NDArray[np.intp]:
    """Returns the columns of each row's highest values, in any order."""
    count = min(count, values.shape[1])
    return np.argpartition(values, -count, axis=1)[:, -count:]
