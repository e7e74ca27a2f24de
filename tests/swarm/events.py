"""An event is a row of the tables of actions, copies and faults."""

from collections.abc import Callable
from enum import Enum
from typing import NamedTuple


class When(Enum):
    STORM = "beside the clients and all other events"
    MEMBERS = "in a storm too, but only one of these, because two could lose a majority for good"
    REST = "while no client writes"
    THROUGHOUT = "from the first rest on; it is a generator that is resumed at each rest"


class Event(NamedTuple):
    play: Callable
    """It takes the run and random numbers, and returns False if it was refused or had nothing to do."""
    chance: float
    when: When


class Events(dict):
    """Holds one table's events by name."""

    def row(self, chance, when=When.STORM):
        def add(play):
            self[play.__name__.strip("_").replace("_", "-")] = Event(play, chance, when)
            return play

        return add
