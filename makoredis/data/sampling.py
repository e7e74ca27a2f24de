"""Random choice for commands. `Random.sample` is interpreted, and slower than the rest of a command."""

from random import Random


def random_place(rng: Random, size: int) -> int:
    """A number below `size`."""
    return int(rng.random() * size)


def random_places(rng: Random, size: int, count: int) -> list[int]:
    """`count` different numbers below `size`, in random order. A negative count allows repetitions, as in Redis."""
    if count < 0:
        return [random_place(rng, size) for _ in range(-count)]
    places: list[int] = []
    swapped: dict[int, int] = {}  # the first steps of a Fisher-Yates shuffle, without the list
    for at in range(count):
        other = at + random_place(rng, size - at)
        places.append(swapped.get(other, other))
        swapped[other] = swapped.get(at, at)
    return places


def random_items(rng: Random, items: list[bytes], count: int) -> list[bytes]:
    """The items at `random_places`."""
    return [items[at] for at in random_places(rng, len(items), count)]
