"""How polygons on a plane lie to each other (needs numpy).

A polygon is its rings; where they run does not matter. All of this is about its edges: whether they touch those of
another, and on which side points between two touches are.
"""

from collections.abc import Iterator, Sequence
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import NDArray

Coordinates: TypeAlias = NDArray[np.float64]
"""A point in each row."""
Edges: TypeAlias = NDArray[np.float64]
"""From where to where, each with x and y."""
Sides: TypeAlias = NDArray[np.int8]
INSIDE, ON, OUTSIDE = 1, 0, -1

_PAIRS_AT_ONCE: Final = 1 << 17
_TOLERANCE: Final = 1e-12
"""What is so near to an edge is on it, in proportion to how large coordinates are."""


def edges_of(rings: Sequence[Coordinates]) -> Edges:
    """All edges, those of holes too."""
    return np.concatenate([np.stack((ring[:-1], ring[1:]), axis=1) for ring in rings])


def sides(points: Coordinates, edges: Edges) -> Sides:
    """For each point whether it is inside, on an edge or outside."""
    step = max(_PAIRS_AT_ONCE // len(edges), 1)
    return np.concatenate([_sides(points[at : at + step], edges) for at in range(0, len(points), step)])


def _sides(points: Coordinates, edges: Edges) -> Sides:
    x, y = points[:, :1], points[:, 1:]
    (x1, y1), (x2, y2) = edges[:, 0].T, edges[:, 1].T
    across, up = x2 - x1, y2 - y1
    lengths = across * across + up * up
    along = np.clip(((x - x1) * across + (y - y1) * up) / np.where(lengths > 0, lengths, 1), 0, 1)
    gaps = np.hypot(x - x1 - along * across, y - y1 - along * up)
    is_on = (gaps <= _tolerance(edges)).any(axis=1)
    is_between = (y1 > y) != (y2 > y)
    crosses = is_between & (x < x1 + (y - y1) * across / np.where(up != 0, up, 1))
    is_inside = crosses.sum(axis=1) % 2 == 1
    found: Sides = np.where(is_on, ON, np.where(is_inside, INSIDE, OUTSIDE)).astype(np.int8)
    return found


def _tolerance(edges: Edges) -> float:
    return _TOLERANCE * max(float(np.abs(edges).max()), _TOLERANCE)


def intersect(first: Edges, second: Edges) -> bool:
    """Whether two polygons have a point in common."""
    if any(touches.any() for _, touches in _touches(first, second)):
        return True
    return bool(sides(first[:1, 0], second)[0] != OUTSIDE or sides(second[:1, 0], first)[0] != OUTSIDE)


def is_within(first: Edges, second: Edges) -> bool:
    """Whether nothing of the first polygon is outside of the second."""
    if (sides(_pieces(first, second), second) == OUTSIDE).any():
        return False
    if (sides(_pieces(second, first), first) == INSIDE).any():
        return False
    return bool(sides(_some_inside(first), second)[0] == INSIDE)  # and not where the second has a hole


def _touches(first: Edges, second: Edges) -> Iterator[tuple[int, NDArray[np.bool_]]]:
    """For some edges of the first at a time: where they begin, and which of the second each of them touches."""
    step = max(_PAIRS_AT_ONCE // len(second), 1)
    boxes, other_boxes = _boxes(first), _boxes(second, _tolerance(second))
    for at in range(0, len(first), step):
        touches = _overlap(boxes[:, at : at + step, None], other_boxes)
        rows, columns = np.nonzero(touches)
        some, others = first[at + rows], second[columns]
        touches[rows, columns] = _are_parted(some, others) & _are_parted(others, some)
        yield at, touches


def _boxes(edges: Edges, margin: float = 0.0) -> NDArray[np.float64]:
    """Returns the bounding boxes of edges in four rows: the least x and y, and the greatest."""
    return np.hstack((edges.min(axis=1) - margin, edges.max(axis=1) + margin)).T.copy()


def _overlap(some: NDArray[np.float64], others: NDArray[np.float64]) -> NDArray[np.bool_]:
    """Returns which boxes have a point in common."""
    found: NDArray[np.bool_] = (some[0] <= others[2]) & (some[2] >= others[0])
    found &= (some[1] <= others[3]) & (some[3] >= others[1])
    return found


def _are_parted(lines: Edges, edges: Edges) -> NDArray[np.bool_]:
    """Whether the ends of edges are not both on the same side of a line."""
    parted: NDArray[np.bool_] = _turn(lines, edges[..., 0, :]) * _turn(lines, edges[..., 1, :]) <= 0
    return parted


def _turn(lines: Edges, points: Coordinates) -> NDArray[np.float64]:
    """On which side of a line a point is: positive on the left, 0 on it."""
    start, way = lines[..., 0, :], lines[..., 1, :] - lines[..., 0, :]
    across = points - start
    turn: NDArray[np.float64] = way[..., 0] * across[..., 1] - way[..., 1] * across[..., 0]
    size = np.abs(way).max(axis=-1) * np.maximum(np.abs(points).max(axis=-1), np.abs(start).max(axis=-1))
    return np.where(np.abs(turn) <= _TOLERANCE * size, 0, turn)


def _pieces(first: Edges, second: Edges) -> Coordinates:
    """A point of each piece into which the second polygon's edges cut those of the first."""
    points = []
    for at, touches in _touches(first, second):
        for number, row in enumerate(touches):
            start, end = first[at + number]
            way = end - start
            cuts = np.array([0.0, 1.0])
            if row.any():
                cuts = np.unique(np.clip([*cuts, *_cuts(start, way, second[row])], 0, 1))
                cuts = cuts[np.diff(cuts, prepend=-1) > _TOLERANCE]
            points.append(start + ((cuts[:-1] + cuts[1:]) / 2)[:, None] * way)
    return np.concatenate(points)


def _cuts(start: Coordinates, way: Coordinates, edges: Edges) -> NDArray[np.float64]:
    """How far along an edge others cross it, or begin and end on it. One too many does no harm."""
    ways = edges[:, 1] - edges[:, 0]
    slant = way[0] * ways[:, 1] - way[1] * ways[:, 0]
    off = edges[:, 0] - start
    crossings = (off[:, 0] * ways[:, 1] - off[:, 1] * ways[:, 0]) / np.where(slant != 0, slant, np.inf)
    ends = ((edges - start) @ way).ravel() / max(float(way @ way), np.finfo(float).tiny)
    return np.concatenate((crossings, ends))


def _some_inside(edges: Edges) -> Coordinates:
    """A point inside of a polygon: between the first two edges that a level line meets."""
    heights = np.unique(edges[:, 0, 1])
    widest = int(np.argmax(np.diff(heights)))
    level = (heights[widest] + heights[widest + 1]) / 2
    (x1, y1), (x2, y2) = edges[:, 0].T, edges[:, 1].T
    met = (y1 > level) != (y2 > level)
    places = np.sort(x1[met] + (level - y1[met]) * (x2 - x1)[met] / (y2 - y1)[met])
    return np.array([[(places[0] + places[1]) / 2, level]])


# -- whether there is such a polygon


def fault(rings: Sequence[Coordinates], written: Sequence[Coordinates]) -> str:
    """What is wrong with a polygon, as RediSearch says it; empty: nothing.

    Args:
        written: the rings as they were given, which may be on the earth.
    """
    if not rings or any(len(ring) < 4 for ring in rings):
        return "Geometry has too few points"
    if any((ring == ring[0]).all() for ring in rings):
        return "Geometry has wrong topological dimension"
    for ring, points in zip(rings, written):
        for number in _spikes(ring):
            x, y = points[number]
            return f"Geometry has spikes. A spike point was found with apex at ({x:g}, {y:g})"
    edges = edges_of(rings)
    if any(crosses.any() for crosses in _proper_crossings(edges)):
        return "Geometry has invalid self-intersections"
    outer, holes = edges_of(rings[:1]), rings[1:]
    if any((sides(hole, outer) == OUTSIDE).any() for hole in holes):
        return "Geometry has interior rings defined outside the outer boundary"
    boxes = np.array([[*hole.min(axis=0), *hole.max(axis=0)] for hole in holes]).T
    for number, hole in enumerate(holes):
        others = [holes[int(at)] for at in np.flatnonzero(_overlap(boxes[:, number], boxes)) if at != number]
        if others and (sides(hole, edges_of(others)) == INSIDE).any():
            return "Geometry has nested interior rings"
    return ""


def _spikes(ring: Coordinates) -> NDArray[np.intp]:
    """At which points a ring turns back on itself."""
    numbers = 1 + np.flatnonzero((ring[1:] != ring[:-1]).any(axis=1))  # without those that are there twice
    ways = np.diff(ring[np.concatenate(([0], numbers, numbers[:1]))], axis=0)
    way, next_way = ways[:-1], ways[1:]
    turns = way[:, 0] * next_way[:, 1] - way[:, 1] * next_way[:, 0]
    is_back = (np.abs(turns) <= _TOLERANCE * np.abs(ring).max() ** 2) & ((way * next_way).sum(axis=1) < 0)
    found: NDArray[np.intp] = numbers[is_back]
    return found


def _proper_crossings(edges: Edges) -> Iterator[NDArray[np.bool_]]:
    """Which edges cross each other, and do not only touch."""
    step = max(_PAIRS_AT_ONCE // len(edges), 1)
    boxes = _boxes(edges)
    for at in range(0, len(edges), step):
        rows, columns = np.nonzero(_overlap(boxes[:, at : at + step, None], boxes[:, at:]))
        some, others = edges[at + rows], edges[at + columns]
        parted = _turn(some, others[..., 0, :]) * _turn(some, others[..., 1, :]) < 0
        yield parted & (_turn(others, some[..., 0, :]) * _turn(others, some[..., 1, :]) < 0)
