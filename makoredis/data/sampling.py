"""Random choice for commands. `Random.sample` is interpreted, and slower than the rest of a command."""

from collections.abc import Callable
from random import Random
from typing import Any, Final

from resp.encode import estimated_size

_UNCHECKED_PICKS: Final = 1024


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


def checked_picks(pick: Callable[[int], list[Any]], count: int, check_reply: Callable[[int], None]) -> list[Any]:
    """Returns `pick(count)`. A negative count asks for any number of repetitions, so those are drawn in pieces.

    Each piece doubles the reply, whose size is checked before the next one.
    """
    if count >= -_UNCHECKED_PICKS:
        return pick(count)
    reply: list[Any] = []
    size = done = 0
    while done < -count:
        check_reply(size)
        wanted = min(max(done, _UNCHECKED_PICKS), -count - done)
        piece = pick(-wanted)
        reply += piece
        size, done = size + estimated_size(piece), done + wanted
    return reply
