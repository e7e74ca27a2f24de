"""Plans the slot moves that spread the slots evenly, for makoctl and for a server with workers."""

from collections.abc import Iterable, Sequence
from typing import Any

from makoredis.base.ids import SLOT_COUNT
from makoredis.base.record import record

Facts = dict[str, Any]
"""The answer of MAKO SLOTS."""
Run = tuple[int, int, int]
"""First and last slot, and a shard."""


@record
class Move:
    """Slots that are to go from one shard to another."""

    first: int
    last: int
    source: int
    target: int

    @property
    def count(self) -> int:
        return self.last - self.first + 1


def runs(facts: Facts) -> list[Run]:
    return [(first, last, shard) for first, last, shard in facts["runs"]]


def plan_of(current: Iterable[Run], first: int, last: int, target: int) -> list[Move]:
    """What moving a run of slots to a shard means."""
    return [
        Move(max(first, start), min(last, end), shard, target)
        for start, end, shard in current
        if shard != target and start <= last and end >= first
    ]


def plan(current: Sequence[Run], shards: Sequence[int]) -> list[Move]:
    """The moves after which these shards have equally many slots and no others have any. No slot goes in vain."""
    have = dict.fromkeys(shards, 0)
    for first, last, shard in current:
        have[shard] = have.get(shard, 0) + last - first + 1
    # What is left over of an equal division stays with those that have most.
    fullest = sorted(shards, key=have.__getitem__, reverse=True)
    wanted = {shard: SLOT_COUNT // len(shards) + (at < SLOT_COUNT % len(shards)) for at, shard in enumerate(fullest)}
    surplus = {shard: count - wanted.get(shard, 0) for shard, count in have.items()}
    missing = [[shard, -count] for shard, count in sorted(surplus.items()) if count < 0]
    moves: list[Move] = []
    for first, last, shard in reversed(current):
        while missing and surplus[shard] > 0 and first <= last:
            target, room = missing[0]
            count = min(room, surplus[shard], last - first + 1)
            moves.append(Move(last - count + 1, last, shard, target))
            last -= count
            surplus[shard] -= count
            missing[0][1] -= count
            if not missing[0][1]:
                missing.pop(0)
    return sorted(moves, key=_first)


def _first(move: Move) -> int:
    return move.first
