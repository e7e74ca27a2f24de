"""Administrative work that waits for a condition. It is checked at each tick, and costs a turn nothing."""

from collections.abc import Callable

Poll = Callable[[], bool]
"""Does what is due, and returns whether the work is finished."""


class Polls:
    """At most one for each waiting connection, so the connection limits bound them."""

    def __init__(self) -> None:
        self._polls: list[Poll] = []

    def add(self, poll: Poll) -> None:
        """Calls it at each tick, until it is finished."""
        self._polls.append(poll)

    def tick(self) -> None:
        polls, self._polls = self._polls, []
        for poll in polls:
            if not poll():
                self._polls.append(poll)
