"""`makoctl changes`: prints the feed as JSON lines, and keeps its position."""

import argparse
import fcntl
import os
import signal
import stat
import struct
import sys
import termios
from base64 import b64encode
from collections import deque
from collections.abc import Iterable
from contextlib import closing, suppress
from math import inf
from mmap import ACCESS_READ, mmap
from pathlib import Path
from threading import Thread

import msgspec

from makoredis.base.files import replace_file
from makoredis.base.yaml_text import as_text
from makoredis.client.wire import Address, Failed
from makoredis.copying.archive.archive import Stopped, report
from makoredis.copying.archive.moments import moment_text
from makoredis.copying.feed.feed import Change, Feed, Lost, Subscription
from makoredis.copying.feed.position import parse_position
from makoredis.copying.new_file import replaceable
from makoredis.server.state.lineage import belongs_to

_LINE = b'{"position":'
"""How each line begins. A word cannot contain it, because its quotes are escaped."""


def run(address: Address, options: argparse.Namespace) -> None:
    """Returns after SIGINT or SIGTERM. Raises: Failed, Refused, OSError."""
    if options.position_file is not None and _Output().is_piped:
        raise Failed(
            "--position-file cannot tell which lines the reader of a pipe or socket has processed; append the output "
            "to a file (>> FILE), or let the reader store each position and resume with --after"
        )
    subscription = Subscription(options.consumer, tuple(options.match or ()), options.node_log_max)
    with closing(Feed(address, subscription, options.timeout, report)) as feed, suppress(Stopped):
        for number in (signal.SIGINT, signal.SIGTERM):
            # The handler may interrupt this thread while it holds the event's lock.
            signal.signal(number, lambda *_: Thread(target=feed.stop.set).start())
        try:
            _print_changes(feed, options)
        except Lost as lost:
            stale = "leave out --after, " if options.after else ""
            stale = f"delete {options.position_file}, " if options.position_file else stale
            advice = f"{stale}start again with --snapshot, and name a --consumer so that nodes keep the log"
            raise Failed(f"{lost.reason}; {advice}") from None


def _print_changes(feed: Feed, options: argparse.Namespace) -> None:
    """The position file follows the output, so a kill loses no line. An output file tells which ones not to repeat."""
    path = None if options.position_file is None else replaceable(Path(options.position_file))
    after = options.after if path is None else _stored(path)
    is_file = path is not None and _appends_to_file()

    def store() -> None:
        if is_file:
            os.fsync(sys.stdout.fileno())
        if path is not None:
            replace_file(path, f"{feed.position}\n".encode())

    if is_file:
        feed.check_cluster()
        after = _resume_output(after, feed.cluster_ids)
    feed.start(after)
    output = _Output()
    if after is None and options.snapshot:
        output.print(each for each in feed.snapshot_changes() if each.position is None)
    store()
    if after is None:
        output.print([Change(feed.position, feed.ts, [])])
    feed.patience_seconds = inf
    while True:
        if changes := feed.poll(output.read_ts()):
            output.print(changes)
            store()


class _Output:
    """Standard output. A line in a pipe or a socket has not been read yet."""

    def __init__(self) -> None:
        mode = os.fstat(sys.stdout.fileno()).st_mode
        self._query = termios.FIONREAD if stat.S_ISFIFO(mode) else termios.TIOCOUTQ if stat.S_ISSOCK(mode) else 0
        self.is_piped = self._query != 0
        self._size = self._read_ts = 0
        self._unread: deque[tuple[int, int]] = deque()
        """Where each line with a position ends, and its timestamp."""

    def print(self, changes: Iterable[Change]) -> None:
        for change in changes:
            commands = [[name, *map(_word, words)] for name, *words in change.commands]
            line = {"position": change.position, "time": moment_text(change.ts), "commands": commands}
            rest = msgspec.json.encode(line) + b"\n"
            self._size += len(rest)
            while rest:  # with PYTHONUNBUFFERED, a write may be short
                rest = rest[sys.stdout.buffer.write(rest) :]
            if self.is_piped and change.position is not None:
                self._unread.append((self._size, change.ts))
        sys.stdout.buffer.flush()

    def read_ts(self) -> int | None:
        """Of the last line that the reader has taken; None if it has all."""
        if self._unread:
            (queued,) = struct.unpack("i", fcntl.ioctl(sys.stdout.fileno(), self._query, bytes(4)))
            while self._unread and self._unread[0][0] <= self._size - queued:
                self._read_ts = self._unread.popleft()[1]
        return self._read_ts if self._unread else None


def _appends_to_file() -> bool:
    descriptor = sys.stdout.fileno()
    status = os.fstat(descriptor)
    return stat.S_ISREG(status.st_mode) and (
        bool(fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_APPEND)
        or os.lseek(descriptor, 0, os.SEEK_CUR) == status.st_size
    )


def _resume_output(stored: str | None, lineage: set[str]) -> str | None:
    """Cuts an unfinished line or snapshot off the output file, and returns the position behind what remains.

    That may name the cluster into which the node of the stored position has grown.
    """
    descriptor = sys.stdout.fileno()
    try:
        file = open(f"/dev/fd/{descriptor}", "rb")  # noqa: SIM115 - only the opening may fail so
    except OSError as error:
        advice = "a restart would repeat lines, so give this user the right to read it"
        raise Failed(f"the output file cannot be read ({error.strerror}); {advice}") from None
    with file:
        if not os.fstat(descriptor).st_size:
            return stored
        with mmap(file.fileno(), 0, access=ACCESS_READ) as text:
            size, end = len(text), text.rfind(b"\n") + 1
            last = text.rfind(_LINE + b'"', 0, end)
            printed = "" if last < 0 else text[last + len(_LINE) + 1 : text.find(b'",', last)].decode("latin-1")
            if stored is None and (snapshot := text.find(_LINE + b"null", last + 1, end)) >= 0:
                size = snapshot
            elif _LINE.startswith(text[end : end + len(_LINE)]):
                size = end
    if size < os.fstat(descriptor).st_size:
        os.ftruncate(descriptor, size)
        os.lseek(descriptor, size, os.SEEK_SET)
    with suppress(ValueError):
        if stored is not None and all(belongs_to(parse_position(at)[1].history, lineage) for at in (printed, stored)):
            return max(stored.strip(), printed)
    return stored


def _stored(path: Path) -> str | None:
    try:
        with path.open("rb") as file:
            text = as_text(file.read(1 << 20))
        parse_position(text)
    except FileNotFoundError:
        return None
    except ValueError as error:
        advice = "put the last position that you have processed into it, or delete it and start again with --snapshot"
        raise Failed(f"{path}: {error}; {advice}") from None
    return text


def _word(word: bytes) -> str | dict[str, str]:
    try:
        return word.decode()
    except UnicodeDecodeError:
        return {"base64": b64encode(word).decode()}
