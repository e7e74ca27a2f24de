"""The stages that have work in this turn.

A stage announces itself when it has something to do, and the end of a turn visits the announced stages and no others.
So a feature that nobody uses costs a turn nothing. A stage that waits for something announces itself again in its
visit, and is then visited by every turn. Each tick announces all stages.
"""

from typing import Final

LONG_VALUES: Final = 1 << 0
FEED: Final = 1 << 1
SETTINGS: Final = 1 << 2
WAITS: Final = 1 << 3
LONG_REPLIES: Final = 1 << 4
ALL_STAGES: Final = (1 << 5) - 1


class Agenda:
    """The set of announced stages, as bits."""

    def __init__(self) -> None:
        self.stages = ALL_STAGES

    def announce(self, stage: int) -> None:
        self.stages |= stage

    def keep(self, stage: int, is_waiting: bool) -> None:
        """Announces a stage again if it still waits."""
        if is_waiting:
            self.stages |= stage

    def take(self, stage: int) -> bool:
        """Whether a stage is announced. It is no longer afterwards."""
        is_due = self.stages & stage != 0
        self.stages &= ~stage
        return is_due
