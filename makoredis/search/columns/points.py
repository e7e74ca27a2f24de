"""GEO (needs numpy)."""

from array import array
from collections.abc import Sequence
from typing import Final

import numpy as np

from makoredis.search.arrays import Places
from makoredis.search.columns.rows import renumbered, seen

_EARTH_RADIUS: Final = 6372797.560856
"""In metres, as Redis has it."""


class Points:
    """Places and coordinates, in radians, side by side."""

    def __init__(self) -> None:
        self._places = array("q")
        self._coordinates = array("d")
        """Longitude, latitude, longitude and so on."""

    def put(self, place: int, values: Sequence[tuple[float, float]]) -> None:
        for point in values:
            self._places.append(place)
            self._coordinates.extend(point)

    def renumber(self, places: Places) -> None:
        self._places, stays = renumbered(self._places, places)
        coordinates = np.frombuffer(self._coordinates).reshape(-1, 2)
        self._coordinates = array("d", coordinates[stays].tobytes())

    def memory_bytes(self) -> int:
        return 24 * len(self._places)

    def __len__(self) -> int:
        return len(self._places)

    def around(self, longitude: float, latitude: float, radius: float) -> Places:
        """Where there is a point at most so many metres away."""
        coordinates = np.frombuffer(self._coordinates).reshape(-1, 2)
        # Most are too far north or south, which takes no trigonometry.
        near = np.flatnonzero(np.abs(coordinates[:, 1] - latitude) <= np.degrees(radius / _EARTH_RADIUS) * 1.000001)
        longitudes, latitudes = np.radians(coordinates[near]).T
        across, up = np.sin((longitudes - np.radians(longitude)) / 2), np.sin((latitudes - np.radians(latitude)) / 2)
        chord = up * up + np.cos(latitudes) * np.cos(np.radians(latitude)) * across * across
        distances = 2 * _EARTH_RADIUS * np.arcsin(np.sqrt(chord))
        found: Places = seen(self._places)[near[distances <= radius]]
        return found
