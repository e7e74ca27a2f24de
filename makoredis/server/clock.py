"""The time of the turn: all commands of one turn see the same wall clock."""

import time


class TurnClock:
    """Unix time, read once per turn."""

    def __init__(self) -> None:
        self.now = 0.0
        self.now_ms = 0
        self.wall_us = 0
        self.advance()
        self.started = self.now

    def advance(self) -> None:
        """Reads the system's clock."""
        now_ns = time.time_ns()
        self.now = now_ns / 1e9
        self.now_ms = now_ns // 1_000_000
        self.wall_us = now_ns // 1000
