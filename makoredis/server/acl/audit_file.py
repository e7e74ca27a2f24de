"""The file of the audit log: one JSON object per line.

* The file is opened for each line, so it can be rotated without a signal, and several workers can share it.
* A line that cannot be written, or exceeds a limit, is counted. A `gap` line reports the count as soon as possible.
* Lines are not synced: a power cut can lose the last ones.
"""

import json
import os
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from makoredis.base import console
from makoredis.base.errors import Fatal

WINDOW_SECONDS = 60.0
SOURCE_FAILURES_MAX = 100
"""Per window, of one host and user. A flood from there does not hide the failures of others."""
FAILURES_MAX = 1000
"""Per window, of all sources."""
GAP_SECONDS = 1.0
"""A gap that lasts is reported this often."""
_FLAGS = console.APPEND | os.O_CREAT

Fields = dict[str, object]


class AuditFile:
    """Writes the lines of one node. After the start, no method raises."""

    def __init__(self, path: str, node: int, data: Path, reserve_bytes: int, now: Callable[[], float]) -> None:
        """
        Args:
            data, reserve_bytes: routine lines leave so much free on the file system of the data directory.
            now: monotonic seconds.
        Raises: Fatal if the file cannot be opened.
        """
        self._path = os.path.abspath(path)
        self._node = node
        self._data = data
        self._reserve_bytes = reserve_bytes
        self._now = now
        self._failures = Counter[object]()
        self._window_ends = self._gap_due = 0.0
        self._lost = Counter[str]()
        """Since the last gap line, by reason."""
        self._lost_since = ""
        self._error = ""
        """Of the last write."""
        self._stream = console.standard_stream(self._path)
        try:
            os.close(self._open())
        except OSError as error:
            raise Fatal(f"audit-log: {path}: {error.strerror}") from None

    def _open(self) -> int:
        """Raises: OSError."""
        return os.open(self._path, _FLAGS, 0o600) if self._stream is None else os.dup(self._stream)

    def write(self, time: str, fields: Fields, *, source: object = None, is_routine: bool = False) -> None:
        """
        Args:
            source: of a failure, for the limits.
            is_routine: whether the line needs no rights, so that anybody can cause many.
        """
        if source is not None and not self._admits(source):
            reason = "too many failures"
        elif is_routine and self._is_disk_short():
            reason = "the disk is short of space"
        else:
            reason = self.report_gap(time) or self._append(time, fields)
        if reason:
            if not self._lost:
                self._lost_since, self._gap_due = time, self._now() + GAP_SECONDS
            self._lost[reason] += 1

    def tick(self, time: str) -> None:
        if self._lost and self._now() >= self._gap_due and not self._is_disk_short():
            self._gap_due = self._now() + GAP_SECONDS
            self.report_gap(time)

    def report_gap(self, time: str) -> str:
        """Writes the gap line, if one is due. Returns the error, if that fails."""
        if not self._lost:
            return ""
        gap: Fields = {"event": "gap", "lost": self._lost.total(), "since": self._lost_since, "reasons": self._lost}
        error = self._append(time, gap)
        if not error:
            self._lost.clear()
        return error

    def _admits(self, source: object) -> bool:
        if self._now() >= self._window_ends:
            self._window_ends = self._now() + WINDOW_SECONDS
            self._failures.clear()
        if self._failures[None] >= FAILURES_MAX or self._failures[source] >= SOURCE_FAILURES_MAX:
            return False
        self._failures.update((None, source))
        return True

    def _is_disk_short(self) -> bool:
        with suppress(OSError):  # the write reports it
            if os.stat(os.path.dirname(self._path)).st_dev == self._data.stat().st_dev:
                space = os.statvfs(self._data)
                return space.f_bavail * space.f_frsize < self._reserve_bytes
        return False

    def _append(self, time: str, fields: Fields) -> str:
        """Returns the error, if there is one. The JSON is ASCII, so no text in it can end the line."""
        line = json.dumps({"time": time, "node": self._node, **fields}, separators=(",", ":")).encode() + b"\n"
        error = ""
        try:
            descriptor = self._open()
            try:
                if self._stream is not None:
                    error = "" if console.write_line(self._stream, line) else "the reader is too slow"
                elif (written := os.write(descriptor, line)) < len(line):
                    error = "the line did not fit"
                    os.ftruncate(descriptor, os.lseek(descriptor, 0, os.SEEK_CUR) - written)
            finally:
                os.close(descriptor)
        except OSError as failure:
            error = failure.strerror or type(failure).__name__
        if error and not self._error:
            console.log("warning", f"the audit log {self._path} loses lines: {error}")
        self._error = error
        return error
