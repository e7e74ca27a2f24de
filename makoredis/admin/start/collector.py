"""Keeps Python's cyclic garbage collector away from the data.

A collection follows every reference of every container in its generations, and the node stops meanwhile: 0.1 s for a
million keys or members. Data has no cycles, and reference counts free it. So a collection that would go over much data
is skipped, and what it would have looked at is frozen. Cyclic garbage of that moment stays, but requests make none.
"""

import gc

THRESHOLDS = (40_000, 50, 100)
"""Young collections run only while the data grows. Each takes up to a microsecond per new object."""
LONG_ITEMS = 32
"""Shorter dicts and lists count as one object. Garbage is made of such, and must not be taken for data."""
REFERENCES_MAX = 300_000
"""So many take 30 ms."""


def tame() -> None:
    """Sets up the process. What exists now stays, and is not looked at again."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(*THRESHOLDS)
    gc.callbacks.append(freeze_data)


def freeze_data(phase: str, info: dict[str, int]) -> None:
    """Before each collection: freezes everything if the two young generations hold much."""
    if phase != "start":
        return
    if _is_much(gc.get_objects(0) + gc.get_objects(1)):
        gc.freeze()


def collect_if_quick() -> None:
    """A former leader's state is a cycle: few objects, which start no collection, but they may hold long values."""
    if not _is_much(gc.get_objects()):
        gc.collect()


def _is_much(objects: list[object]) -> bool:
    if len(objects) > REFERENCES_MAX:
        return True
    lengths = [len(each) for each in objects if type(each) is dict or type(each) is list]
    return len(objects) + sum([length for length in lengths if length > LONG_ITEMS]) > REFERENCES_MAX
