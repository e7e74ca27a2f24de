"""The process itself: its log, its pid file, its processors, and systemd, if that has started it."""

import os
import re
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from makoredis.base import console
from makoredis.base.console import Console, standard_stream
from makoredis.base.errors import Fatal
from makoredis.server.config.config import Config, set_log_level

_PROCESSORS = re.compile(r"(\d{1,5})(?:-(\d{1,5})(?::(\d{1,5}))?)?")


class BadProcessors(Fatal):
    """`server_cpulist` cannot be followed."""


def processors(text: str) -> set[int]:
    """`0,2` → {0, 2}; `4-7` → {4, 5, 6, 7}; `0-7:2` → {0, 2, 4, 6}. Raises: BadProcessors."""
    found: set[int] = set()
    for word in text.split(","):
        match = _PROCESSORS.fullmatch(word.strip())
        if match is None or not int(match[3] or 1):
            raise BadProcessors(f"server_cpulist: '{text}' is not a CPU list such as 0,2 or 4-7 or 0-7:2")
        found.update(range(int(match[1]), int(match[2] or match[1]) + 1, int(match[3] or 1)))
    return found


def begin_log(config: Config) -> None:
    """Puts `logfile` and `loglevel` into effect. Raises: OSError if nothing can be written there."""
    path = config.table["logfile"]
    if (descriptor := standard_stream(path)) is not None:
        Console.descriptor = descriptor
    elif path:
        Path(path).open("ab").close()
        Console.file = path
    set_log_level(config.table["loglevel"])


def stay_on(text: str) -> None:
    """Has the thread that serves clients run on these processors alone. Raises: BadProcessors."""
    if text:
        try:
            os.sched_setaffinity(0, processors(text))
        except (OSError, OverflowError) as error:
            raise BadProcessors(f"server_cpulist: '{text}': this process may not use these CPUs ({error})") from None


def go_on_alone() -> Callable[[], None]:
    """`daemonize`: another process goes on from here. This one ends when that is ready (status 0) or has failed (1).

    Returns: what to call when it is ready; from then on it has no terminal.
    """
    reader, writer = os.pipe()
    if os.fork():
        os.close(writer)
        os._exit(0 if os.read(reader, 1) else 1)
    os.close(reader)
    os.setsid()

    def is_ready() -> None:
        to_null(0, 1, 2)
        os.write(writer, b".")
        os.close(writer)

    return is_ready


def to_null(*descriptors: int) -> None:
    """Lets go of the terminal or the pipes behind them."""
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in descriptors:
        os.dup2(null, descriptor)


def tell_others(path: str, text: str) -> None:
    """Writes a file that this process has no use for. It runs without, as Redis does."""
    try:
        Path(path).write_text(text, encoding="utf-8")
    except OSError as error:
        console.log("warning", f"{path} cannot be written: {error.strerror}")


@contextmanager
def pid_file(path: str) -> Iterator[None]:
    """Has a file say which process this is, as long as it runs."""
    if not path:
        yield
        return
    tell_others(path, f"{os.getpid()}\n")
    try:
        yield
    finally:
        with suppress(OSError):  # somebody else has removed it, or its folder
            os.unlink(path)


def tell_systemd(state: str) -> None:
    """Says how this process is, where systemd wants to know it (`Type=notify`; sd_notify(3))."""
    address = os.environ.get("NOTIFY_SOCKET")
    if not address:
        return
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.sendto(state.encode("ascii"), f"\0{address[1:]}" if address[0] == "@" else address)
    except OSError as error:
        console.log("warning", f"cannot send '{state}' to systemd: {error.strerror}")
