"""GEOSHAPE (needs numpy)."""

from array import array
from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from makoredis.search.arrays import Places
from makoredis.search.columns.rows import renumbered, seen
from makoredis.search.shapes.solids import Solid, Vectors, View, are_related

_SHAPE_BYTES: Final = 500
"""What a shape takes beside its points."""
_MARGIN: Final = 1e-9


def _bytes_of(solid: Solid) -> int:
    return _SHAPE_BYTES + sum(int(ring.nbytes) for ring in solid.rings)


class Shapes:
    """Places and shapes side by side, with a ball around each that says which may be near another.

    Attributes:
        is_flat: whether they are on a plane.
    """

    def __init__(self, is_flat: bool) -> None:
        self.is_flat = is_flat
        self._places = array("q")
        self._balls = array("d")
        """Centre and radius."""
        self._solids: list[Solid] = []
        self._bytes = 0

    def put(self, place: int, values: Sequence[Solid]) -> None:
        for solid in values:
            self._places.append(place)
            self._balls.extend((*solid.centre, solid.radius))
            self._solids.append(solid)
            self._bytes += _bytes_of(solid)

    def renumber(self, places: Places) -> None:
        self._places, stays = renumbered(self._places, places)
        self._balls = array("d", np.frombuffer(self._balls).reshape(-1, 4)[stays].tobytes())
        self._solids = [solid for solid, is_kept in zip(self._solids, stays) if is_kept]
        self._bytes = sum(map(_bytes_of, self._solids))

    def memory_bytes(self) -> int:
        return self._bytes

    def related(self, relation: str, solid: Solid) -> Places:
        """Where there is a shape that is WITHIN another, CONTAINS, INTERSECTS or is DISJOINT from it."""
        wanted = "INTERSECTS" if relation == "DISJOINT" else relation
        balls = np.frombuffer(self._balls).reshape(-1, 4)
        gaps = np.linalg.norm(balls[:, :3] - solid.centre, axis=1) - balls[:, 3] - solid.radius
        is_near, is_point = gaps <= _MARGIN * np.maximum(np.abs(balls).max(axis=1), 1), balls[:, 3] == 0
        points, polygons = np.flatnonzero(is_near & is_point), np.flatnonzero(is_near & ~is_point).tolist()
        found = np.zeros(len(balls), np.bool_)
        if wanted != "CONTAINS":
            found[points] = self._points_related(wanted, solid, balls[points, :3])
        if solid.rings:
            view = View(solid, is_flat=self.is_flat)
            found[polygons] = [are_related(wanted, self._solids[number], solid, view) for number in polygons]
        elif wanted != "WITHIN":
            found[polygons] = [self._has_point(wanted, self._solids[number], solid) for number in polygons]
        places: Places = seen(self._places)[~found if relation == "DISJOINT" else found]
        return places

    def _points_related(self, relation: str, solid: Solid, points: Vectors) -> NDArray[np.bool_]:
        """Which points are WITHIN a shape, or INTERSECT it."""
        is_across = relation == "INTERSECTS"
        if solid.rings:
            return View(solid, is_flat=self.is_flat).holds(solid, points, has_boundary=is_across)
        are_equal: NDArray[np.bool_] = (points == solid.centre).all(axis=1)
        return are_equal & is_across  # nothing is within a point

    def _has_point(self, relation: str, polygon: Solid, point: Solid) -> bool:
        view = View(polygon, is_flat=self.is_flat)
        return bool(view.holds(polygon, np.array([point.centre]), has_boundary=relation == "INTERSECTS")[0])
