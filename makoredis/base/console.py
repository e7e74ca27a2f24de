"""What a process says on its console: one line per event, with the time and how much it matters.

`2026-11-22T00:28:44.123Z warning: …`: ISO 8601 with milliseconds, in UTC, so that the lines of several machines can be
put in order. A traceback follows its line without a time of its own.

No node stops or waits for its log. A line is lost if the disk is full, or if a pipe, socket or terminal has no room for
it. The next line that is written says how many were lost. Lines go past Python's buffer, which would keep them.

With `logfile` it goes there instead. The file is opened for each line, as Redis does it, so that whoever rotates files
need not tell anybody.
"""

import os
import select
import stat
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import ClassVar

STDOUT = 1
STDERR = 2
"""File descriptors."""
APPEND = os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC | os.O_NONBLOCK | os.O_NOCTTY
"""These flags open a log so that no write waits for a reader."""


class Console:
    """Where lines go, and which."""

    file = ""
    """Instead of standard output."""
    descriptor = STDOUT
    """Where lines go without a file."""
    label = ""
    """Before each text, where several processes share the log."""
    first_remark = ""
    """The next line gets this at its end, unless it has it already."""
    is_quiet = False
    """Whether what is only for information is left out."""
    is_silent = False
    """Whether everything is."""
    lost_count = 0
    """This counts the consecutive lines that could not be written whole."""
    cut_off: ClassVar[set[int | str]] = set()
    """The last write to these descriptors or files ended within a line."""
    loggers: ClassVar[list[Callable[[str, str], None]]] = []
    """Where nodes run in another program: the last of these gets every level and text, in place of all the above."""


def log(level: str, text: str) -> None:
    """One line."""
    if loggers := Console.loggers[-1:]:
        loggers[0](level, text)
    elif not Console.is_silent and (level != "info" or not Console.is_quiet):
        say(line(level, text))


def line(level: str, text: str) -> str:
    """Something that happens now, in the form that all lines have."""
    return f"{time_text(time.time())} {level}: {Console.label}{text}"


def announce(text: str) -> None:
    """One line at the start: as it is for people at a terminal, with the time for everything else."""
    if not Console.file and sys.__stdout__ is not None and sys.__stdout__.isatty():
        say(text)
    else:
        log("info", text)


def say(text: str) -> None:
    """One line as it is."""
    text, Console.first_remark = text + Console.first_remark * (Console.first_remark not in text), ""
    if Console.lost_count and _write(line("warning", f"{Console.lost_count:,} lines of this log could not be written")):
        Console.lost_count = 0
    if Console.lost_count or not _write(text):
        Console.lost_count += 1


def _write(text: str) -> bool:
    """Returns whether the whole line was written."""
    if not Console.file and sys.__stdout__ is None:  # it was closed at the start, and its number may be another file's
        return False
    try:
        return write_line(Console.file or Console.descriptor, f"{text}\n".encode(errors="replace"))
    except OSError:
        return False  # there is nowhere else to say it


def write_line(target: int | str, data: bytes) -> bool:
    """Writes to a standard stream or a file, on a new line. Returns whether there was room. Raises: OSError."""
    data = b"\n" * (target in Console.cut_off) + data
    if isinstance(target, str):
        count = _write_and_close(os.open(target, APPEND | os.O_CREAT, 0o666), data)
    else:
        count = _write_to_stream(target, data)
    if count == len(data):
        Console.cut_off.discard(target)
    elif count:
        Console.cut_off.add(target)
    return count == len(data)


def _write_to_stream(descriptor: int, data: bytes) -> int:
    """Writes what a standard stream has room for, and returns how much that is. Raises: OSError.

    The descriptor stays blocking, because other processes share that flag. It is opened again where that is possible:
    another writer may take the room between a poll and a write.
    """
    if stat.S_ISREG(os.fstat(descriptor).st_mode):
        return os.write(descriptor, data)
    try:
        return _write_and_close(os.open(f"/proc/self/fd/{descriptor}", APPEND), data)
    except BlockingIOError:
        return 0
    except OSError:  # it is a socket, or another user's pipe
        count = 0
        while count < len(data) and select.select([], [descriptor], [], 0)[1]:
            count += os.write(descriptor, data[count : count + select.PIPE_BUF])
        return count


def _write_and_close(descriptor: int, data: bytes) -> int:
    try:
        return os.write(descriptor, data)
    finally:
        os.close(descriptor)


def standard_stream(path: str) -> int | None:
    """Returns the descriptor of standard output or error, if a path such as `/dev/stdout` names it and it is no file.

    Such a stream cannot always be opened again: it may be a socket, as under systemd, or another user's pipe.
    """
    for descriptor in (STDOUT, STDERR):
        with suppress(OSError):
            named = os.stat(path)
            if not stat.S_ISREG(named.st_mode) and os.path.samestat(named, os.fstat(descriptor)):
                return descriptor
    return None


def time_text(seconds: float) -> str:
    """A wall time as ISO 8601 has it."""
    whole, milliseconds = divmod(int(seconds * 1000), 1000)
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(whole))}.{milliseconds:03}Z"
