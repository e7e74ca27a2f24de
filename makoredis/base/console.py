"""What a process says on its console: one line per event, with the time and how much it matters.

`2026-11-22T00:28:44.123Z warning: …`: ISO 8601 with milliseconds, in UTC, so that the lines of several machines can be
put in order. A traceback follows its line without a time of its own.

A line that cannot be written (the console is a file on a full disk, or a pipe that nobody reads any more) is lost: no
node stops for it. So it goes past Python's buffer, which would keep it and fail again with every later line.

With `logfile` it goes there instead. The file is opened for each line, as Redis does it, so that whoever rotates files
need not tell anybody.
"""

import os
import stat
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import ClassVar

STDOUT = 1
STDERR = 2
"""File descriptors."""


class Console:
    """Where lines go, and which."""

    file = ""
    """Instead of standard output."""
    descriptor = STDOUT
    """Where lines go without a file."""
    label = ""
    """Before each text, where several processes share the log."""
    is_quiet = False
    """Whether what is only for information is left out."""
    is_silent = False
    """Whether everything is."""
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
    data = f"{text}\n".encode(errors="replace")
    try:
        if Console.file:
            with open(Console.file, "ab", buffering=0) as file:
                file.write(data)
        elif sys.__stdout__ is not None:  # else it was closed at the start, and its number may be another file's by now
            os.write(Console.descriptor, data)
    except OSError:
        return  # there is nowhere else to say it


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
