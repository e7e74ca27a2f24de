"""Places of documents in the order in which their values came, in an array that grows (needs numpy).

What numpy sees of such an array may be used, but not kept: the array cannot grow as long as it is seen.
"""

from array import array

import numpy as np

from makoredis.search.arrays import Mask, Places


def seen(places: "array[int]") -> Places:
    """The same as numpy's."""
    return np.frombuffer(places, np.intp)


def renumbered(old: "array[int]", places: Places) -> tuple["array[int]", Mask]:
    """Where documents are after they moved (`Column.renumber`), and which rows are of living ones."""
    moved = places[seen(old)]
    stays = moved >= 0
    return array("q", moved[stays].tobytes()), stays
