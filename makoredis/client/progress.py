"""Output for people: a progress bar, which appears only on a terminal, and sizes."""

import os
from typing import TextIO

from makoredis.base.uptime import monotonic

WIDTH = 30
REDRAW_SECONDS = 0.1


class Progress:
    """`[#####.....]  52 %  1,234,567 keys`"""

    def __init__(self, stream: TextIO, total: int) -> None:
        """`total`: what `show` counts up to; 0 = unknown, and there is no bar."""
        self._stream = stream
        self._total = total
        self._is_shown = stream.isatty()
        self._next_at = 0.0

    def show(self, done: int, text: str) -> None:
        """Draws it, at most ten times a second."""
        now = monotonic()
        if self._is_shown and now >= self._next_at:
            self._next_at = now + REDRAW_SECONDS
            write_quietly(self._stream, f"\r{self._bar(done)}{text}\x1b[K")

    def _bar(self, done: int) -> str:
        if not self._total:
            return ""
        part = min(1.0, done / self._total)
        filled = round(WIDTH * part)
        return f"[{'#' * filled}{'.' * (WIDTH - filled)}] {100 * part:3.0f} %  "

    def end(self) -> None:
        """Takes the bar away."""
        if self._is_shown:
            write_quietly(self._stream, "\r\x1b[K")


def write_quietly(stream: TextIO, text: str) -> None:
    """Writes a message. If the terminal has hung up, the work goes on, and this and all later output is dropped."""
    try:
        stream.write(text)
        stream.flush()
    except OSError:
        with open(os.devnull, "wb") as nowhere:
            os.dup2(nowhere.fileno(), stream.fileno())


def size_text(size: int | None) -> str:
    if size is None:
        return "?"
    return f"{size / 1e6:,.1f} MB" if size >= 1e6 else f"{size / 1e3:.0f} kB"
