"""How a series falls apart where transactions over several shards are in its way (docs/adr/0065).

* Who wants a key that is locked goes on by itself, and waits for the lock.
* The others are one transaction for each set of shards whose unfinished work they see; mostly there is none. So no
  client waits on another's account for a shard that is down.
"""

from collections.abc import Sequence

from makoredis.base.record import record
from makoredis.server.shards.keys import Name
from makoredis.txn.participant import Participant
from makoredis.txn.pending import NO_SHARDS


class Keys:
    """Those of a series."""

    def __init__(self, database: int, column: Sequence[bytes], counts: list[int]) -> None:
        """
        Args:
            column: those of the first session, of the second, …
            counts: how many that are of each.
        """
        self.database = database
        self.column = column
        self.counts = counts
        self._names: list[Name] | None = None

    @property
    def names(self) -> list[Name]:
        """Each once. Reads mostly get by without."""
        if self._names is None:
            self._names = [(self.database, key) for key in dict.fromkeys(self.column)]
        return self._names


@record
class Parts:
    """Sessions of a series, by their places in it."""

    locked: list[int]
    """They want a key that is."""
    free: list[list[int]]
    """The others, by the shards that they will wait for; the fewest first, since later ones may see what these do."""


def parts_of(participant: Participant, keys: Keys, *, is_exclusive: bool) -> Parts | None:
    """How a series on these keys falls apart; None: nothing is in its way."""
    if not participant.locks and not participant.pending.has_bound:
        return None
    names, column = keys.names, keys.column
    in_place = participant.in_place
    locked = {key for _, key in in_place.locked(names, is_exclusive=is_exclusive)}
    awaited = {key: shards for (_, key), shards in in_place.awaited_shards(names).items()}
    if not locked and not awaited:
        return None
    waiting: list[int] = []
    free: dict[frozenset[int], list[int]] = {}
    end = 0
    for place, count in enumerate(keys.counts):
        shards, is_locked = NO_SHARDS, False
        for at in range(end, end + count):
            is_locked = is_locked or column[at] in locked
            more = awaited.get(column[at])
            if more is not None:
                shards = shards | more if shards else more
        end += count
        (waiting if is_locked else free.setdefault(shards, [])).append(place)
    return Parts(waiting, [free[shards] for shards in sorted(free, key=len)])
