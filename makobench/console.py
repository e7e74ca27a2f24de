"""Progress and errors. Both go to standard error, so that standard output holds only results."""

import sys
import time

PROGRESS_SECONDS = 2.0


class BenchError(Exception):
    """A run cannot go on. The text is for the user."""


def log(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


class Progress:
    """Reports a step that takes long, every few seconds. A quick step prints nothing."""

    def __init__(self, step: str) -> None:
        self._step = step
        self._due = time.monotonic() + PROGRESS_SECONDS

    def show(self, state: str) -> None:
        if time.monotonic() >= self._due:
            self._due = time.monotonic() + PROGRESS_SECONDS
            log(f"  {self._step}: {state}")
