"""The wall clock as commands see it: it stands still within a transaction."""

import time


class TurnClock:
    """Unix time, read before each turn and transaction: a deadline must not count from before a slow script."""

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
